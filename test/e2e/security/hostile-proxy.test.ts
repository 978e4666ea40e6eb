// Tests that a run stores nothing if a proxy between the daemon and Vault cuts off or changes the snapshot.

import { expect, it } from 'vitest';
import { type SnapshotFault, SnapshotProxy } from '../../support/fakes/vault/snapshot-proxy.ts';
import {
  createProgramFixture,
  expectOnlySnapshots,
  listTree,
  sharedVault,
} from '../../support/fixtures/program-fixture.ts';
import { type RunningProgram, startProgram } from '../../support/program/program.ts';
import { fillVault } from '../../support/servers/vault/vault-data.ts';

const IS_FULL = process.env.VAULT_SNAPSHOTD_TEST_FULL === '1';
/** With this much data in Vault, the upload starts long before Vault has sent everything. */
const LARGE_BYTES = 1_600_000;

const { vault, role } = await sharedVault();

/** A fault of the proxy, and the error code that the daemon must log for it. */
type FaultAndCode = readonly [SnapshotFault, string];

/**
 * Takes a good snapshot, then starts a run with each of these faults. Checks that all fail without leaving
 * anything behind, and that a run without a fault then succeeds.
 */
async function expectCleanFailures(faultsIn: (archive: Buffer) => readonly FaultAndCode[]): Promise<void> {
  const proxy = await SnapshotProxy.forTest(vault.address);
  const fixture = await createProgramFixture(proxy.address, role);
  const daemon = startProgram(['--config', fixture.config]);
  await daemon.line(/run done/);
  // The catalog is stored right after the run. Its temporary file only disappears after the catalog has appeared.
  const treeBefore = await daemon.until('the catalog', async () => {
    const tree = await listTree(fixture.destination);
    const isWriting = tree.some((path) => path.includes('.partial-'));
    return tree.includes('manifests/catalog-0000000001.json') && !isWriting && tree;
  });
  for (const [fault, code] of faultsIn(proxy.lastArchive)) {
    proxy.fault = fault;
    const line = await nextRun(daemon, /Unable to generate snapshot/);
    expect({ fault, line }).toEqual({ fault, line: expect.stringContaining(` code=${code} `) });
    // The daemon may have started a retry, which fails too.
    await expect
      .poll(async () => ({ fault, tree: await listTree(fixture.destination) }))
      .toEqual({ fault, tree: treeBefore });
  }
  proxy.fault = { kind: 'none' };
  await nextRun(daemon, /run done/);
  daemon.signal('SIGTERM');
  expect((await daemon.ended).code).toBe(0);
  await expectOnlySnapshots(fixture, 2);
}

/** Triggers a run, and returns the next log line that matches `end`. */
async function nextRun(daemon: RunningProgram, end: RegExp): Promise<string> {
  daemon.signal('SIGUSR1');
  return await daemon.line(end);
}

// With `IS_FULL`, this starts thousands of runs, which takes ten minutes on a busy machine.
it('leaves nothing behind if the snapshot is cut off at any position', async () => {
  await expectCleanFailures(({ length }) => {
    // The archives of the runs differ by a few bytes, so the offsets end 64 bytes early to be inside each of
    // them.
    const step = IS_FULL ? 16 : 8192;
    const offsets = Array.from({ length: Math.ceil((length - 64) / step) }, (_, index) => index * step);
    return [...offsets, -1].flatMap((offset): readonly FaultAndCode[] => [
      [{ kind: 'cut', at: offset }, 'vault_error'],
      // A short response is complete as far as HTTP can tell, so only the verification notices it.
      [{ kind: 'short', at: offset }, 'archive_corrupt'],
    ]);
  });
}, 3_600_000);

it('leaves nothing behind if the snapshot was changed, even after the upload has started', async () => {
  await fillVault(vault, LARGE_BYTES);
  await expectCleanFailures(() => [
    [{ kind: 'short', at: 300_000 }, 'archive_corrupt'],
    [{ kind: 'flip', bit: 6_400_003 }, 'archive_corrupt'],
    [{ kind: 'append', bytes: Buffer.alloc(300_000) }, 'archive_corrupt'],
  ]);
});
