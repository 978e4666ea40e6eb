// Tests one run that delivers to local directories, S3, Google Cloud Storage and Azure at the same time.

import { watch } from 'node:fs';
import { mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { generateX25519Identity, identityToRecipient } from 'age-encryption';
import { expect, it } from 'vitest';
import { SnapshotProxy } from '../support/fakes/vault/snapshot-proxy.ts';
import { buildArchive } from '../support/fixtures/archive.ts';
import { runCommand } from '../support/fixtures/cli-fixture.ts';
import { createProgramFixture, sharedVault } from '../support/fixtures/program-fixture.ts';
import { verifyArchiveBuffer } from '../support/fixtures/verify-archive-buffer.ts';
import { sha256Hex } from '../support/helpers/sha256.ts';
import { onTestFinished } from '../support/helpers/test-end.ts';
import { until } from '../support/helpers/wait.ts';
import { bytesAt, configurationOf, localDestination, namesAt } from '../support/program/destinations.ts';
import { runProgram } from '../support/program/program.ts';
import { newDestination, STORE_NAMES, unfinishedUploads } from '../support/program/storage-servers.ts';

/** A snapshot of this size is uploaded in two parts. */
const SNAPSHOT_BYTES = 10_000_000;

const { vault, role } = await sharedVault(SNAPSHOT_BYTES);

it('delivers the same verified snapshot to two directories and three stores', async () => {
  const fixture = await createProgramFixture(vault.address, role);
  const locals = ['one', 'two'].map((name) => localDestination(name, join(fixture.directory, name)));
  const remotes = await Promise.all(STORE_NAMES.map((name) => newDestination(name)));
  const destinations = [...locals, ...remotes];
  // Retention removes the first snapshot.
  await fixture.configure({ ...configurationOf(destinations), retain: 1 });
  for (const value of ['first', 'second']) {
    await vault.write('filling/value', { value });
    const { code, stdout, stderr } = await runProgram(['--once', '--json', '--config', fixture.config]);
    const { rows, problems } = JSON.parse(stdout);
    expect({ code, problems }, stderr).toEqual({ code: 0, problems: [] });
    const [{ name }] = rows;
    expect(rows).toHaveLength(destinations.length);
    const archive = await bytesAt(destinations[0]!, name);
    await verifyArchiveBuffer(archive);
    for (const destination of destinations) {
      expect(await namesAt(destination), destination.name).toEqual({
        snapshots: [name],
        manifests: [`${name}.json`],
      });
      expect(sha256Hex(await bytesAt(destination, name)), destination.name).toBe(sha256Hex(archive));
    }
  }
  for (const destination of remotes) expect(await unfinishedUploads(destination)).toEqual([]);
});

/** Returns a damaged archive whose many records take much longer to verify than to encrypt and upload. */
function buildSlowArchive(): Buffer {
  const value = Buffer.alloc(1_000);
  const entries = Array.from({ length: 30_000 }, (_, index) => ({
    key: `logical/${100_000 + index}`,
    value,
  }));
  return buildArchive({ entries, sumsText: 'wrong', level: 1 });
}

it.each([
  'unencrypted',
  'encrypted',
])('never shows a damaged snapshot at any destination, not even for a moment: %s', async (kind) => {
  const vaultProxy = await SnapshotProxy.forTest(vault.address);
  // Only the checksums at the end of the archive reveal the damage, long after the uploads have started.
  vaultProxy.fault =
    kind === 'encrypted' ? { kind: 'replace', body: buildSlowArchive() } : { kind: 'flip', bit: 6_400_003 };
  const fixture = await createProgramFixture(vaultProxy.address, role);
  const remotes = await Promise.all(STORE_NAMES.map((name) => newDestination(name)));
  const completedUploads: string[] = [];
  for (const { name, proxy } of remotes)
    proxy.interfere = (request) => {
      if (request?.upload === 'commit') completedUploads.push(name);
      return undefined;
    };
  const listCreatedFiles = await watchDirectory(fixture.destination);
  const encrypt =
    kind === 'encrypted' ? await identityToRecipient(await generateX25519Identity()) : undefined;
  await fixture.configure({ ...configurationOf(remotes), encrypt });

  const { code, stderr } = await runCommand(['--once', '--config', fixture.config]);

  expect(completedUploads).toEqual([]);
  expect((await listCreatedFiles()).filter((name) => name.startsWith('raft_snapshot-'))).toEqual([]);
  expect(code, stderr).toBe(65);
  expect(stderr).toContain('archive_corrupt');
});

/** Creates a directory. The returned function lists every file that has appeared there, even if it is gone. */
async function watchDirectory(directory: string): Promise<() => Promise<readonly string[]>> {
  await mkdir(directory);
  const names: string[] = [];
  const watcher = watch(directory, (_event, name) => names.push(String(name)));
  onTestFinished(() => watcher.close());
  return async () => {
    // Events arrive in order, so no earlier event is pending once this file is reported.
    await writeFile(join(directory, 'last'), '');
    await until('the events of the directory', async () => names.includes('last'));
    return names;
  };
}
