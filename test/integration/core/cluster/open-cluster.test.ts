// Tests how the state of a cluster survives restarts: what the state file keeps, and what happens if that
// file is invalid or unreadable. The state file is in a real directory.

import { hash } from 'node:crypto';
import { mkdir, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { MINUTE_MS } from '../../../../src/base/units.ts';
import { load } from '../../../../src/configuration/load.ts';
import { Loop } from '../../../../src/core/cluster/loop.ts';
import { NEVER_RUN } from '../../../../src/core/cluster/state/cluster-state.ts';
import { SavedFile } from '../../../../src/core/cluster/state/saved-file.ts';
import { openStateFile } from '../../../../src/core/cluster/state/state-file.ts';
import { DRIVERS } from '../../../../src/drivers/drivers.ts';
import { buildStatus } from '../../../../src/monitoring/status.ts';
import { openCluster } from '../../../../src/open-cluster.ts';
import { FakeClock } from '../../../support/fakes/fake-clock.ts';
import { FakeHost } from '../../../support/fakes/fake-host.ts';
import { STANDBY } from '../../../support/fakes/fake-vault.ts';
import { MemoryStorage } from '../../../support/fakes/memory-storage.ts';
import { RecordingLog } from '../../../support/fakes/recording-log.ts';
import {
  addSnapshot,
  checkNow,
  createClusterFixture,
  destinationOf,
} from '../../../support/fixtures/cluster-fixture.ts';
import { scratchDirectory } from '../../../support/helpers/scratch.ts';

/**
 * Creates two real directories, `locations`, with the same three snapshots, and a watcher that can check
 * either of them.
 */
async function createWatcher() {
  const root = await scratchDirectory();
  const [stateDirectory, ...locations] = ['state', 'one', 'two'].map((name) => join(root, name));
  const source = new MemoryStorage();
  for (let hour = 1; hour <= 3; hour++) addSnapshot(source, new Date(Date.now() - hour * 3_600_000));
  for (const location of locations) {
    await mkdir(join(location, 'manifests'), { recursive: true });
    for (const [key, { bytes }] of source.objects)
      await writeFile(join(location, key.slice('snaps/'.length)), bytes);
  }

  const log = new RecordingLog();
  const manifestsRead: string[] = [];
  /** Checks the location once, like a new process. */
  const watch = async (path = locations[0]!, env: Readonly<Record<string, string>> = {}) => {
    const file = join(root, 'snapshot.json');
    const text = JSON.stringify({ token: 'x', spool_path: stateDirectory, local_storage: { path } });
    await writeFile(file, text, { mode: 0o600 });
    const { clusters } = await load({ path: file, env, kinds: DRIVERS });
    const options = { host: new FakeHost({ env }), log, isWatcher: true };
    const { cluster, store, close } = openCluster(clusters[0]!, options);

    const { storage } = cluster.destinations[0]!;
    const read = storage.read.bind(storage);
    storage.read = (key, signal) => {
      if (key.endsWith('.snap.json')) manifestsRead.push(key);
      return read(key, signal);
    };

    const loop = new Loop({ cluster, store, jobs: [] });
    await loop.once([], { stop: NEVER_ABORTED, abort: NEVER_ABORTED });
    await close();
    // Commands and alerts are built from the status, so computing it must not throw.
    buildStatus([loop.state], new Date());
    return loop.state.destinations[0];
  };

  const findStateFile = async () => join(stateDirectory!, (await readdir(stateDirectory!))[0]!);
  const removeManifests = async () => await rm(join(locations[0]!, 'manifests'), { recursive: true });
  return { locations, watch, findStateFile, removeManifests, log, manifestsRead };
}

it('does not read known manifests again after a restart by systemd', async () => {
  const { watch, manifestsRead } = await createWatcher();
  for (const INVOCATION_ID of ['a', 'b']) {
    await watch(undefined, { INVOCATION_ID });
    expect(manifestsRead).toHaveLength(3);
  }
});

it('reads all manifests again after an upgrade, which can change what is trusted', async () => {
  const { watch, findStateFile, manifestsRead } = await createWatcher();
  await watch();
  const file = await findStateFile();
  const { sum: _, version: __, ...saved } = JSON.parse(await readFile(file, 'utf8'));
  await writeFile(file, withChecksum(saved));

  await watch();

  expect(manifestsRead).toHaveLength(6);
});

it('reports snapshots that were deleted before a restart, but not if the location has changed', async () => {
  const { locations, watch, removeManifests } = await createWatcher();
  expect(await watch()).toMatchObject({ location: locations[0], snapshots: [{}, {}, {}], missing: [] });
  await removeManifests();
  expect((await watch())?.missing).toHaveLength(3);
  expect(await watch(locations[1])).toMatchObject({ location: locations[1], missing: [] });
});

it('does not rewrite the state file of a standby if nothing has changed', async () => {
  const clock = new FakeClock();
  const storages = [new MemoryStorage(), new MemoryStorage({ name: 'disk', kind: 'local' })];
  const fixture = await createClusterFixture(
    storages.map((storage) => destinationOf(storage)),
    { clock },
  );
  fixture.vault.leaderships = [STANDBY];
  const path = join(fixture.directory, 'state.json');
  const owner = { host: 'vault-0', pid: 1, startedMs: 1 };
  const saved = new SavedFile({ path: async () => path, owner, log: fixture.log });
  const file = openStateFile(fixture.cluster, '', saved);
  // Each write replaces the file, so an unchanged inode means that nothing was written.
  const saveAndGetInode = async () => {
    clock.pass(MINUTE_MS);
    await file.save(await checkNow(fixture));
    return (await stat(path)).ino;
  };
  await saveAndGetInode();
  expect(await saveAndGetInode()).toBe(await saveAndGetInode());
});

it('keeps its state after two restarts if the first run of a job was canceled', async () => {
  const fixture = await createClusterFixture([destinationOf(new MemoryStorage())]);
  const path = join(fixture.directory, 'state.json');
  const owner = { host: 'vault-0', pid: 1, startedMs: 1 };
  const file = openStateFile(
    fixture.cluster,
    '',
    new SavedFile({ path: async () => path, owner, log: fixture.log }),
  );
  await file.save({ ...(await checkNow(fixture)), jobs: { drill: { ...NEVER_RUN, total: 1 } } });
  await file.save(await file.load());
  expect((await file.load()).jobs.drill).toMatchObject({ started_at: '', failures: 0 });
});

function withChecksum(content: unknown): string {
  return JSON.stringify({ ...Object(content), sum: hash('sha256', JSON.stringify(content)) });
}

it.each([
  ['', 1],
  [withChecksum({ format: 2 }), 0],
  [withChecksum({ format: 3 }), 1],
  ['null', 1],
  [withChecksum({ format: 3, at: {}, state: { destinations: [{}], jobs: {} } }), 1],
  ['{"format":99}', 1],
  [withChecksum({ format: 99 }), 0],
])('replaces a state file that is invalid or from another version: %s', async (text, warningCount) => {
  const { watch, findStateFile, log } = await createWatcher();
  await watch();
  const file = await findStateFile();
  await writeFile(file, text);
  expect(await watch()).toMatchObject({ snapshots: [{}, {}, {}], missing: [] });
  expect(JSON.parse(await readFile(file, 'utf8'))).toMatchObject({ format: 3 });
  expect(log.lines.map(({ level }) => level)).toEqual(Array(warningCount).fill('warn'));
});

/** Returns a copy of the value for each of its fields, at any depth, in which that field is replaced. */
function replaceEachField(value: unknown, replacement: unknown): unknown[] {
  if (typeof value !== 'object' || value === null) return [];
  // Only the first item of a list is replaced, because the others have the same shape.
  const fields = Array.isArray(value) ? Object.entries(value).slice(0, 1) : Object.entries(value);
  return fields.flatMap(([name, field]) =>
    [replacement, ...replaceEachField(field, replacement)].map((changed) =>
      Object.assign(structuredClone(value), { [name]: changed }),
    ),
  );
}

it.each([
  [null],
  ['text'],
  [[{}]],
])('still starts if any field of its state file is %j', async (replacement) => {
  const { watch, findStateFile, removeManifests, log } = await createWatcher();
  await watch();
  await removeManifests();
  await watch();
  const file = await findStateFile();
  const { sum: _, ...saved } = JSON.parse(await readFile(file, 'utf8'));
  for (const changed of replaceEachField(saved, replacement)) {
    await writeFile(file, withChecksum(changed));
    await expect(watch(), JSON.stringify(changed)).resolves.toBeDefined();
  }
  expect(log.lines.filter(({ fields }) => fields.code === 'internal')).toEqual([]);
});

it('logs the disk error if the state can be neither loaded nor saved', async () => {
  const { watch, findStateFile, log } = await createWatcher();
  await watch();
  const file = await findStateFile();
  await rm(file);
  await mkdir(join(file, 'in-the-way'), { recursive: true });
  await watch();
  const fields = { code: 'spool_failed', error: expect.stringContaining('EISDIR') };
  expect(log.lines).toMatchObject([
    { level: 'warn', fields: { event: 'state_not_loaded', ...fields } },
    { level: 'warn', fields: { event: 'state_not_saved', ...fields } },
  ]);
});
