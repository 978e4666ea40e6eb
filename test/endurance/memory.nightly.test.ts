// Measures the peak memory of the built program, with a real server and snapshots of 10 MB and 1 GB.

import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { createProgramFixture } from '../support/fixtures/program-fixture.ts';
import { runProgram } from '../support/program/program.ts';
import { removeVault, startVault } from '../support/servers/vault/vault.ts';
import { appRole, fillVault } from '../support/servers/vault/vault-data.ts';
import type { VaultNode } from '../support/servers/vault/vault-node.ts';

const MB = 1_000_000;
const SMALL_BYTES = 10 * MB;
const LARGE_BYTES = 1_000 * MB;
/**
 * The allowed growth leaves room for garbage that V8 has not collected yet. Without reused buffers, the
 * difference would be at least 64 MB.
 */
const MAX_GROWTH_BYTES = 35 * MB;
/** On Vault, the test takes about four minutes. On a busy machine, it can take ten times as long. */
const TIMEOUT_MS = 40 * 60_000;

describe('the memory usage of a run', () => {
  let vault: VaultNode;

  beforeAll(async () => {
    vault = await startVault();
  });

  afterAll(() => removeVault(vault));

  it('does not depend on the snapshot size', { timeout: TIMEOUT_MS }, async () => {
    await fillVault(vault, SMALL_BYTES, 'small');
    const small = await measure(vault);
    await fillVault(vault, LARGE_BYTES - SMALL_BYTES, 'large');
    const large = await measure(vault);
    console.log(`peak memory: ${describeMeasurement(small)}; ${describeMeasurement(large)}`);
    expect(small.snapshotBytes).toBeGreaterThan(0.9 * SMALL_BYTES);
    expect(large.snapshotBytes).toBeGreaterThan(0.9 * LARGE_BYTES);
    expect(large.peakBytes - small.peakBytes).toBeLessThan(MAX_GROWTH_BYTES);
    expect(large.peakBytes).toBeLessThan(130 * MB);
  });
});

interface Measurement {
  readonly snapshotBytes: number;
  readonly peakBytes: number;
}

/**
 * This module saves the kernel's memory statistics when the program exits. It is plain JavaScript, because
 * loading TypeScript takes 30 MB.
 */
const SAVE_STATUS = `
import { readFileSync, writeFileSync } from 'node:fs';
process.on('exit', () => writeFileSync(process.env.STATUS_FILE, readFileSync('/proc/self/status')));
`;

/** Runs the built program once, with a directory as its destination. */
async function measure(vault: VaultNode): Promise<Measurement> {
  const fixture = await createProgramFixture(vault.address, await appRole(vault), {
    snapshot_timeout: '10m',
  });
  const file = join(fixture.directory, 'status');
  const env = {
    NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(SAVE_STATUS)}`,
    STATUS_FILE: file,
  };
  const { code, stdout, stderr } = await runProgram(['--once', '--json', '--config', fixture.config], env);
  expect(code, stderr).toBe(0);
  const peakKiB = /^VmHWM:\s+(\d+) kB$/m.exec(await readFile(file, 'utf8'))?.[1];
  return { snapshotBytes: JSON.parse(stdout).rows[0]!.size, peakBytes: Number(peakKiB) * 1024 };
}

function describeMeasurement({ snapshotBytes, peakBytes }: Measurement): string {
  return `${Math.round(peakBytes / MB)} MB for a snapshot of ${Math.round(snapshotBytes / MB)} MB`;
}
