// Vault's data, the state directory and the local snapshots share one small disk. A bucket gets snapshots, too.

import { execFile } from 'node:child_process';
import { mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import { measureDisk } from '../../../src/base/file-system.ts';
import { Bucket } from '../../support/catalog/bucket.ts';
import { ProgramHost, stopDaemon } from '../../support/catalog/program-host.ts';
import type { Settings } from '../../support/fixtures/program-fixture.ts';
import { freePorts } from '../../support/helpers/ports.ts';
import { smallDisk } from '../../support/helpers/scratch.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { makeRepository, REPOSITORY_PASSWORD } from '../../support/servers/storage/restic.ts';
import { sharedSeaweedfs } from '../../support/servers/storage/seaweedfs.ts';
import { fillVault } from '../../support/servers/vault/vault-data.ts';
import { vaultForTest } from '../../support/servers/vault/vault-for-test.ts';

const run = promisify(execFile);
const MB = 1_000_000;
/** Vault's reserve on this disk is 5 MB. */
const DISK_BYTES = 100 * MB;
/** A write makes Vault copy the entries next to it, so large secrets would use up the disk in random steps. */
const SECRET_BYTES = 20_000;

const s3 = await sharedSeaweedfs({ checksSignatures: false });

type Layout = (path: string) => Promise<Settings>;

const LAYOUTS = {
  'a directory': async (path) => ({ local_storage: { path } }),
  // In the systemd unit, each writable directory is a bind mount, which rules out hard links.
  'a bind mount with an alias': async (path) => {
    await mkdir(path);
    await run('mount', ['--bind', path, path]);
    onTestFinished(async () => void (await run('umount', ['--lazy', path])));
    return { local_storage: { path, latest_alias: 'latest.snap' } };
  },
  'a restic repository': async (repository) => {
    await makeRepository(repository);
    return { restic_storage: { name: 'local', repository, password: REPOSITORY_PASSWORD } };
  },
} satisfies Record<string, Layout>;

async function createSharedDisk(layout: Layout, { dataMb = 2, freeMb = 26 } = {}) {
  const disk = await smallDisk(DISK_BYTES);
  const vault = await vaultForTest({ parentDirectory: disk });
  await fillVault(vault, dataMb * MB, 'filling', SECRET_BYTES);
  const bucket = await Bucket.create(s3);
  const settings = {
    spool_path: join(disk, 'state'),
    retain: 30,
    ...(await layout(join(disk, 'snapshots'))),
  };
  const host = await ProgramHost.create(vault, { ...settings, ...bucket.settings() }, 'vault-1');
  const ballast = join(disk, 'ballast');
  await writeFile(ballast, Buffer.alloc((await measureDisk(disk)).freeBytes - freeMb * MB));
  return { disk, vault, bucket, host, makeRoom: () => writeFile(ballast, '') };
}

it('warns, then only stops the local snapshots, while Vault and the bucket continue', async () => {
  const { disk, vault, bucket, host, makeRoom } = await createSharedDisk(LAYOUTS['a directory']);
  const alertsBeforeRun: (readonly string[])[] = [];
  const failures: (string | undefined)[] = [];
  for (let round = 0; round < 15; round++) {
    alertsBeforeRun.push([...host.alerts]);
    const { problems } = await host.run('--once');
    failures.push(problems.find(({ topic }) => topic === undefined)?.message);
    await vault.write(`filling/round-${round}`, { value: 'x'.repeat(SECRET_BYTES) });
  }

  expect(await bucket.snapshots()).toHaveLength(15);
  expect((await measureDisk(disk)).freeBytes).toBeGreaterThan(10 * MB);
  const firstFailure = failures.findIndex(Boolean);
  expect(failures[firstFailure]).toMatch(/MB free, about .* MB needed, including a reserve for Vault/);
  expect(alertsBeforeRun[firstFailure - 3]).toEqual(['disk_space']);
  expect(host.alerts).toEqual(['disk_space', 'snapshots']);
  expect(await host.run('check')).toMatchObject({ code: 73, problems: [{ code: 'storage_no_space' }] });

  await makeRoom();
  expect(await host.run('--once')).toMatchObject({ code: 0, rows: [{ at: 'local' }, { at: 'aws' }] });
});

it.each(
  Object.entries(LAYOUTS),
)('leaves the room of the spool free if the first snapshot is too large for %s', async (_, layout) => {
  const { vault, bucket, host } = await createSharedDisk(layout, { dataMb: 10, freeMb: 20 });

  for (let round = 0; round < 2; round++)
    expect(await host.run('--once')).toMatchObject({ code: 73, rows: [{ at: 'aws' }] });

  expect(await bucket.snapshots()).toHaveLength(2);
  await vault.write('filling/after', { value: 'x'.repeat(500_000) });
});

it('says in "check" whether "retain" will fit, and only warns if it will not', async () => {
  const { host } = await createSharedDisk(LAYOUTS['a directory'], { freeMb: 30 });
  const checkSpace = async () => (await host.run('check')).rows.find(({ proof }) => proof === 'space');
  expect((await checkSpace())?.detail).toMatch(/"retain" fits snapshots under 6\d\d kB/);

  await host.configure({ retain: 3 });
  await host.takeSnapshots(5);
  expect(await checkSpace()).toMatchObject({ result: 'ok', detail: expect.stringMatching(/"retain" fits$/) });
  expect(host.alerts).toEqual([]);

  await host.configure({ retain: 30 });
  expect(await checkSpace()).toMatchObject({
    result: 'note',
    detail: expect.stringMatching(/"retain" will not fit: .* but it keeps 27 more: keep \d+ fewer, or add/),
  });
});

it('fails "check" if a snapshot like those of the Lucretius agent would not fit', async () => {
  const { host } = await createSharedDisk(LAYOUTS['a directory']);
  const path = await smallDisk(10_000_000);
  await writeFile(join(path, 'raft_snapshot-1772366400000000000.snap'), Buffer.alloc(6_000_000));
  await host.configure({ local_storage: { path } });
  const { rows } = await host.run('check');
  expect(rows.find(({ proof }) => proof === 'space')).toMatchObject({ result: 'FAIL' });
});

it('exports the free bytes', async () => {
  const { host } = await createSharedDisk(LAYOUTS['a directory']);
  const [port] = await freePorts('127.0.0.1', 1);
  await host.configure({ listen: { address: `127.0.0.1:${port}` } });
  const daemon = host.startDaemon();
  await daemon.line(/run_done/);

  const metrics = await (await fetch(`http://127.0.0.1:${port}/metrics`)).text();
  expect(metrics).toMatch(/^vault_snapshotd_spool_free_bytes\{.*\} 2\d{7}$/m);
  expect(metrics).toMatch(/^vault_snapshotd_destination_free_bytes\{.*destination="local"\} 2\d{7}$/m);
  await stopDaemon(daemon);
});
