// Tests the job that deletes old snapshots, with a fake Vault and destinations in memory. Most tests have one
// snapshot per day, and identify it by its day: 1 is January 1, 2026.

import { describe, expect, it, vi } from 'vitest';
import { NEVER_ABORTED } from '../../../../../src/base/async/timeout.ts';
import { keyPrefix } from '../../../../../src/base/object-key.ts';
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../../../../src/base/units.ts';
import { KEEP_ALL } from '../../../../../src/configuration/keys/retention.ts';
import type { Cluster, Destination } from '../../../../../src/core/cluster/cluster.ts';
import { planPrune, retentionJob } from '../../../../../src/core/cluster/jobs/retention-job.ts';
import { snapshotJob } from '../../../../../src/core/cluster/jobs/snapshot-job.ts';
import { SnapshotError } from '../../../../../src/errors.ts';
import { findProblems } from '../../../../../src/monitoring/problems/problems.ts';
import { FakeClock } from '../../../../support/fakes/fake-clock.ts';
import { useFakeTimeouts } from '../../../../support/fakes/fake-timeouts.ts';
import { LEADER, STANDBY } from '../../../../support/fakes/fake-vault.ts';
import { MemoryStorage, type StorageFault } from '../../../../support/fakes/memory-storage.ts';
import {
  addSnapshot,
  CLUSTER_ID,
  type ClusterFixture,
  checkNow,
  createClusterFixture,
  destinationOf,
  snapshotNamesIn,
  snapshotTimesIn,
  startLoopWithRetention,
  taskOf,
} from '../../../../support/fixtures/cluster-fixture.ts';
import { until, untilTrue } from '../../../../support/helpers/wait.ts';

const keepLast = (count: number) => ({ retain: { ...KEEP_ALL, last: count } });
const DENIED = new SnapshotError('storage_denied', 'no such right');
const dayOf = (day: number) => new Date(Date.UTC(2026, 0, day, 12));
const nameOf = (day: number) => `raft_snapshot-${dayOf(day).getTime()}000000.snap`;
/** Returns the numbers from `from` to `to`, including both. */
const range = (from: number, to: number) => Array.from({ length: to - from + 1 }, (_, index) => from + index);
/** Returns the day of each stored snapshot. A file that belongs to no day is returned by its name. */
const remainingDays = (storage: MemoryStorage) =>
  snapshotNamesIn(storage).map((name) => range(1, 400).find((day) => nameOf(day) === name) ?? name);

/**
 * Returns a destination with ten-byte snapshots from these days. Snapshots without a manifest are like those
 * of the Lucretius agent.
 */
function storageWith(
  verifiedDays: readonly number[],
  daysWithoutManifest: readonly number[] = [],
): MemoryStorage {
  const storage = new MemoryStorage({ name: 'aws' });
  for (const day of verifiedDays) addSnapshot(storage, dayOf(day));
  for (const day of daysWithoutManifest) putFile(storage, nameOf(day), 'x'.repeat(10));
  return storage;
}

/** Counts all stored files except for the catalogs. */
function countFiles({ objects }: MemoryStorage): number {
  return [...objects.keys()].filter((key) => !key.includes('/catalog-')).length;
}

function putFile({ objects }: MemoryStorage, name: string, bytes: string | Buffer): void {
  objects.set(`snaps/${name}`, { bytes: Buffer.from(bytes), modifiedAt: new Date(0) });
}

/** Creates a cluster with this destination, and runs its first check. The clock is at February 1, 2027. */
async function createCheckedCluster(
  storage: MemoryStorage,
  changes: Partial<Destination> = keepLast(2),
  clusterChanges: Partial<Cluster> = {},
): Promise<ClusterFixture> {
  const clock = new FakeClock('2027-02-01T00:00:00Z');
  const fixture = await createClusterFixture([destinationOf(storage, changes)], { ...clusterChanges, clock });
  await checkNow(fixture);
  return fixture;
}

/** Runs the retention job once. Returns the destination's error, or undefined if the job succeeded. */
async function prune(
  { cluster, state }: ClusterFixture,
  signal = NEVER_ABORTED,
): Promise<SnapshotError | undefined> {
  let reportedError: SnapshotError | undefined;
  const report = (_: string, error: SnapshotError | undefined) => {
    reportedError = error;
  };
  await retentionJob(cluster).run(taskOf(state, { report, signal }));
  return reportedError;
}

it('deletes old snapshots after each run', async () => {
  const clock = new FakeClock();
  const aws = new MemoryStorage({ name: 'aws', now: () => clock.now() });
  const fixture = await createClusterFixture([destinationOf(aws, keepLast(3))], { clock });
  const { stop } = startLoopWithRetention(fixture);
  await clock.advance(6 * HOUR_MS);
  await stop();
  expect(snapshotTimesIn(aws).map((time) => time.slice(11))).toEqual(['16:00', '17:00', '18:00']);
  expect(countFiles(aws)).toBe(6);
  expect(fixture.log.of('snapshot_pruned')).toHaveLength(4);
  expect(fixture.state.jobs.retention).toMatchObject({ total: 7, failures: 0, errors: {} });
});

it('deletes old snapshots even if the next run is due whenever one ends', async () => {
  const clock = new FakeClock();
  const [good, slow] = ['good', 'slow'].map((name) => new MemoryStorage({ name, now: () => clock.now() }));
  const destinations = [good!, slow!].map((storage) => destinationOf(storage, keepLast(2)));
  const fixture = await createClusterFixture(destinations, { clock });
  const { loop, stop } = startLoopWithRetention(fixture);

  const countsAtGood: number[] = [];
  // The first six uploads to "slow" wait until "good" has the snapshot, and then take longer than the
  // interval.
  slow!.step = async (step, key) => {
    if (step !== 'open' || !key.includes('raft_snapshot')) return;
    const previousSuccess = loop.state.jobs.snapshot?.last_success?.good;
    while (countsAtGood.length < 6 && loop.state.jobs.snapshot?.last_success?.good === previousSuccess)
      await new Promise(setImmediate);
    countsAtGood.push(snapshotTimesIn(good!).length);
    if (countsAtGood.length <= 6) clock.pass(1.5 * HOUR_MS);
    throw DENIED;
  };

  await clock.advance(9 * HOUR_MS);
  await stop();
  expect(countsAtGood.length).toBeGreaterThanOrEqual(6);
  expect(Math.max(...countsAtGood)).toBeLessThan(5);
});

it('keeps all old snapshots at a destination that did not get the new one', async () => {
  const clock = new FakeClock();
  const storages = ['good', 'bad'].map((name) => new MemoryStorage({ name, now: () => clock.now() }));
  for (const storage of storages)
    for (const hours of [2, 3, 4]) addSnapshot(storage, new Date(clock.now().getTime() - hours * HOUR_MS));
  const [good, bad] = storages as [MemoryStorage, MemoryStorage];
  bad.step = async (step) => {
    if (step === 'open') throw DENIED;
  };
  const fixture = await createClusterFixture(
    storages.map((storage) => destinationOf(storage, keepLast(2))),
    { clock },
  );
  const { stop } = startLoopWithRetention(fixture);
  await clock.advance(3 * HOUR_MS);
  await stop();
  expect(snapshotTimesIn(good)).toHaveLength(2);
  expect(snapshotTimesIn(bad)).toHaveLength(3);
});

it('retries a failed deletion, but only on the leader', async () => {
  const clock = new FakeClock();
  const aws = new MemoryStorage({ name: 'aws', now: () => clock.now() });
  for (const hours of [2, 3, 4]) addSnapshot(aws, new Date(clock.now().getTime() - hours * HOUR_MS));
  aws.inject({ step: 'delete' });
  const fixture = await createClusterFixture([destinationOf(aws, keepLast(2))], { clock });
  const { stop } = startLoopWithRetention(fixture);
  await clock.advance(1);
  expect(snapshotTimesIn(aws)).toEqual(['2026-03-01T08:00', '2026-03-01T10:00', '2026-03-01T12:00']);

  fixture.vault.leaderships = [STANDBY];
  await clock.advance(20 * MINUTE_MS);
  expect(snapshotTimesIn(aws)).toHaveLength(3);

  fixture.vault.leaderships = [LEADER];
  await clock.advance(HOUR_MS);
  expect(snapshotTimesIn(aws)).toEqual(['2026-03-01T12:00', '2026-03-01T13:00']);
  await stop();
});

it('deletes old snapshots even if the run ends before they are listed', async () => {
  const clock = new FakeClock();
  const listed = Promise.withResolvers<void>();
  const storage = new MemoryStorage({
    name: 'disk',
    kind: 'local',
    now: () => clock.now(),
    wrap: (driver) => ({
      ...driver,
      async *list(prefix, signal) {
        await listed.promise;
        yield* driver.list(prefix, signal);
      },
    }),
  });

  for (const day of range(1, 5)) addSnapshot(storage, dayOf(day));
  const fixture = await createClusterFixture([destinationOf(storage, keepLast(2))], {
    clock,
    waitTimeoutMs: 0,
  });
  const { loop, stop } = startLoopWithRetention(fixture);
  await untilTrue(() => loop.state.jobs.retention);
  listed.resolve();
  await clock.advance(MINUTE_MS);
  await stop();
  expect(snapshotTimesIn(storage)).toEqual(['2026-01-05T12:00', '2026-03-01T12:00']);
});

describe('retention', () => {
  it('deletes the snapshot first, then its markers, and its manifest last', async () => {
    const storage = storageWith([3, 4], [2]);
    addSnapshot(storage, dayOf(1));
    putFile(storage, `manifests/${nameOf(1)}.damaged.json`, '{}');
    const fixture = await createCheckedCluster(storage);
    expect(await prune(fixture)).toBeUndefined();
    expect(storage.steps.filter((step) => step.includes(nameOf(1)) && step.startsWith('delete'))).toEqual([
      `delete snaps/${nameOf(1)}`,
      `delete snaps/manifests/${nameOf(1)}.damaged.json`,
      `delete snaps/manifests/${nameOf(1)}.json`,
    ]);
    expect(countFiles(storage)).toBe(4);
    expect(fixture.log.of('snapshot_pruned').map(({ fields }) => fields.name)).toEqual([
      nameOf(1),
      nameOf(2),
    ]);
  });

  it('does not delete files with other names or under other prefixes', async () => {
    const storage = storageWith([3, 4], [1]);
    const otherNames = [
      'notes.txt',
      'manifests/notes.txt',
      'raft_snapshot-1.snap',
      `${nameOf(1)}.bak`,
      `deep/${nameOf(1)}`,
    ];
    for (const name of otherNames) putFile(storage, name, 'x');
    storage.objects.set(nameOf(1), { bytes: Buffer.from('x'), modifiedAt: new Date(0) });
    await prune(await createCheckedCluster(storage));
    // Besides those files, the one outside the prefix and two snapshots with their manifests remain.
    expect(countFiles(storage)).toBe(otherNames.length + 1 + 4);
  });

  it('works without a prefix', async () => {
    const storage = new MemoryStorage({ name: 'aws' });
    // `addSnapshot` needs a prefix, so add the snapshots under "./" and then remove that from the keys.
    for (const day of [1, 2, 3]) addSnapshot(storage, dayOf(day), {}, '.');
    for (const [key, object] of [...storage.objects]) {
      storage.objects.delete(key);
      storage.objects.set(key.slice('./'.length), object);
    }
    await prune(await createCheckedCluster(storage, { ...keepLast(2), prefix: keyPrefix('') }));
    expect([...storage.objects.keys()].filter((key) => !key.includes('/'))).toEqual([nameOf(2), nameOf(3)]);
  });

  it('lists the snapshots again, because others might have been deleted since the last check', async () => {
    const storage = storageWith([1, 2, 3, 4]);
    const fixture = await createCheckedCluster(storage);
    for (const day of [3, 4]) storage.objects.delete(`snaps/${nameOf(day)}`);
    await prune(fixture);
    expect(remainingDays(storage)).toEqual([1, 2]);
  });

  it.each([
    { what: 'belongs to another cluster', changes: { cluster_id: 'id-2' } },
    { what: 'is suspicious', changes: { suspicious: ['keys out of order'] } },
    { what: 'belongs to another snapshot', changes: { name: nameOf(9) } },
  ])('neither counts nor deletes a snapshot whose manifest $what', async ({ changes }) => {
    const storage = storageWith([1, 2, 3, 4]);
    addSnapshot(storage, dayOf(2), changes);
    if (changes.name) {
      const key = (day: number) => `snaps/manifests/${nameOf(day)}.json`;
      storage.objects.set(key(2), storage.objects.get(key(9))!);
    }
    expect(await prune(await createCheckedCluster(storage, keepLast(1)))).toBeUndefined();
    expect(remainingDays(storage).filter((day) => day !== 9)).toEqual([2, 4]);
  });

  it('deletes nothing before Vault has returned its cluster ID', async () => {
    const storage = storageWith([1, 2, 3]);
    const fixture = await createCheckedCluster(storage);
    const { id: _, ...vault } = fixture.state.vault;
    expect(await prune({ ...fixture, state: { ...fixture.state, vault } })).toMatchObject({
      code: 'refused',
    });
    expect(remainingDays(storage)).toEqual([1, 2, 3]);
  });

  it('prefers the cluster ID in the configuration to the one from Vault', async () => {
    const storage = storageWith([]);
    for (const day of [1, 2, 3]) addSnapshot(storage, dayOf(day), { cluster_id: 'id-2' });
    await prune(await createCheckedCluster(storage, keepLast(2), { id: 'id-2' }));
    expect(remainingDays(storage)).toEqual([2, 3]);
  });

  it('keeps snapshots that are missing at another destination', async () => {
    const storage = storageWith([1, 2, 3, 4]);
    const fixture = await createCheckedCluster(storage);
    const [destination] = fixture.state.destinations;
    const otherDestination = {
      ...destination!,
      name: 'gcp',
      missing: [nameOf(1)],
    };
    await prune({ ...fixture, state: { ...fixture.state, destinations: [destination!, otherDestination] } });
    expect(remainingDays(storage)).toEqual([1, 3, 4]);
  });

  it('is skipped if the listing is denied', async () => {
    const storage = storageWith([1, 2, 3]);
    for (const nth of [1, 2]) storage.inject({ step: 'list', nth, error: DENIED });
    expect(await prune(await createCheckedCluster(storage))).toBeUndefined();
    expect(remainingDays(storage)).toEqual([1, 2, 3]);
  });

  it('deletes nothing at a destination with a static name, even manually', async () => {
    const storage = storageWith([1, 2, 3]);
    const { cluster, state } = await createCheckedCluster(storage, { ...keepLast(1), staticName: 'latest' });
    const { plan } = await planPrune(cluster, cluster.destinations[0]!, state, {}, NEVER_ABORTED);
    expect(plan).toMatchObject({ keep: [{}, {}, {}], remove: [] });
  });
});

describe('a failure during retention', () => {
  it.each<StorageFault & { readonly line: string }>([
    { step: 'list', nth: 3, line: 'Error when retrieving existing snapshots for delete action.' },
    { step: 'delete', error: DENIED, line: `Error when deleting snapshot snaps/${nameOf(1)}` },
  ])("is reported, logged with the Lucretius agent's message, and retried: $step", async ({
    line,
    ...fault
  }) => {
    const storage = storageWith([1, 2, 3, 4]);
    const fixture = await createCheckedCluster(storage);
    storage.inject(fault);
    expect(await prune(fixture)).toMatchObject({
      code: fault.error ? 'storage_denied' : 'storage_unavailable',
    });
    expect(fixture.log.messages('warn')).toEqual([line]);
    expect(remainingDays(storage)).toEqual(fault.step === 'list' ? [1, 2, 3, 4] : [1, 3, 4]);
    expect(await prune(fixture)).toBeUndefined();
    expect(remainingDays(storage)).toEqual([3, 4]);
  });

  it('does not delete the manifest of a snapshot that an incomplete listing omits', async () => {
    const hidden = `snaps/${nameOf(2)}`;
    const storage = new MemoryStorage({
      name: 'aws',
      wrap: (driver) => ({
        ...driver,
        async *list(prefix, signal) {
          for await (const file of driver.list(prefix, signal)) if (file.name !== hidden) yield file;
        },
      }),
    });
    for (const day of [1, 2, 3, 4]) addSnapshot(storage, dayOf(day));
    expect(await prune(await createCheckedCluster(storage))).toBeUndefined();
    expect(remainingDays(storage)).toEqual([2, 3, 4]);
    expect(countFiles(storage)).toBe(6);
  });

  it.each([2, 3])('leaves only files that a later run deletes: failure at request %i', async (nth) => {
    const storage = storageWith([1, 2, 3]);
    const fixture = await createCheckedCluster(storage);
    storage.inject({ step: 'delete', nth });
    expect(await prune(fixture)).toMatchObject({ code: 'storage_unavailable' });
    expect(remainingDays(storage)).toEqual([2, 3]);

    // A manifest is only deleted after a `stat` has shown that its snapshot is gone. That is the third
    // `stat`, because the first two are for the catalog.
    storage.inject({ step: 'stat', nth: 3 });
    expect(await prune(fixture)).toMatchObject({ code: 'storage_unavailable' });

    // The first deletion is that of an old catalog, and the second that of the manifest.
    storage.inject({ step: 'delete', nth: 2 });
    expect(await prune(fixture)).toMatchObject({ code: 'storage_unavailable' });
    expect(countFiles(storage)).toBe(5);

    expect(await prune(fixture)).toBeUndefined();
    expect(countFiles(storage)).toBe(4);
  });

  it('ends the run after ten denied deletions', async () => {
    const storage = storageWith(range(1, 72));
    const fixture = await createCheckedCluster(storage);
    for (const nth of range(1, 72)) storage.inject({ step: 'delete', nth, error: DENIED });
    await prune(fixture);
    expect(storage.steps.filter((step) => step.startsWith('delete'))).toHaveLength(10);
  });

  it.each([
    'list',
    'delete',
  ] as const)('times out, and ends right away if the daemon stops: %s', async (step) => {
    const storage = storageWith([1, 2, 3]);
    const fixture = await createCheckedCluster(storage);
    storage.setIdleTimeout(MINUTE_MS);
    useFakeTimeouts();
    storage.inject({ step, error: 'hang' });
    const timingOut = prune(fixture);
    await until('the first run to hang', async () => storage.isHanging);
    vi.advanceTimersByTime(MINUTE_MS);
    expect(await timingOut).toMatchObject({ code: 'storage_unavailable' });

    const stop = new AbortController();
    storage.inject({ step, error: 'hang' });
    const stopping = prune(fixture, stop.signal);
    await until('the second run to hang', async () => storage.isHanging);
    stop.abort();
    await expect(stopping).rejects.toMatchObject({ code: 'stopped' });
    // Only the first run has logged a failure. A stop does not count as one.
    expect(fixture.log.of('prune_failed')).toHaveLength(1);
  });

  it('ends before the next snapshot is due if freeing disk space takes too long', async () => {
    const storage = Object.assign(storageWith([1, 2, 3]), {
      reclaim: (signal: AbortSignal) =>
        new Promise<void>((_, reject) => signal.addEventListener('abort', () => reject(signal.reason))),
    });
    const fixture = await createCheckedCluster(storage);
    expect(await prune(fixture)).toMatchObject({ message: expect.stringContaining('timed out') });
    expect(remainingDays(storage)).toEqual([2, 3]);
  });

  it('has a whole interval to free disk space with --once, whatever the schedule says', async () => {
    const fixture = await createCheckedCluster(
      Object.assign(storageWith([1, 2, 3]), {
        async reclaim(signal: AbortSignal) {
          await vi.advanceTimersByTimeAsync(59 * MINUTE_MS);
          signal.throwIfAborted();
        },
      }),
    );
    useFakeTimeouts();
    await retentionJob(fixture.cluster, { isOnce: true }).run(taskOf(fixture.state));
    expect(fixture.log.of('snapshot_pruned')).toHaveLength(1);
    expect(fixture.log.of('prune_failed')).toEqual([]);
  });

  it('does not retry freeing disk space while the catalog cannot be read', async () => {
    let reclaimCount = 0;
    const storage = Object.assign(storageWith([1, 2, 3]), { reclaim: async () => void reclaimCount++ });
    putFile(storage, 'manifests/catalog-0000000001.json', '{}');
    const { cluster, state, log } = await createCheckedCluster(storage);
    const destinations = state.destinations.map((destination) => ({ ...destination, needs_reclaim: true }));
    await retentionJob(cluster).run(taskOf({ ...state, destinations }));
    expect(log.of('retention_paused')).toHaveLength(1);
    expect(reclaimCount).toBe(0);
  });

  it('stays a problem until the space is freed, even in runs that delete nothing, and after a restart', async () => {
    const clock = new FakeClock();
    let reclaimError: SnapshotError | undefined = DENIED;
    const reclaim = async () => {
      if (reclaimError) throw reclaimError;
    };
    const storage = new MemoryStorage({
      name: 'restic',
      now: () => clock.now(),
      wrap: (driver) => ({ ...driver, reclaim }),
    });
    const fixture = await createClusterFixture([destinationOf(storage, keepLast(1))], { clock });
    const problems = () => findProblems(fixture.state, clock.now()).map(({ message }) => message);
    const runDaemonFor = async (ms: number) => {
      const { stop } = startLoopWithRetention(fixture);
      await clock.advance(ms);
      await stop();
    };

    for (const ms of [HOUR_MS + 10 * MINUTE_MS, 10 * MINUTE_MS]) {
      await runDaemonFor(ms);
      expect(problems()).toEqual([
        'cannot delete old snapshots: pruning the repository has failed: no such right',
      ]);
    }
    expect(fixture.log.of('prune_failed')[0]).toMatchObject({ level: 'warn' });

    reclaimError = undefined;
    await runDaemonFor(MINUTE_MS);
    expect(problems()).toEqual([]);
  });
});

describe('many snapshots', () => {
  it('are deleted in steps, oldest first, so that you can notice a wrong "retain" in time', async () => {
    const storage = storageWith(range(1, 150));
    const fixture = await createCheckedCluster(storage, keepLast(1));
    const counts: number[] = [];
    let remainingCount = 150;
    while (remainingCount > 1) {
      await prune(fixture);
      const remaining = remainingDays(storage);
      expect(remaining).toEqual(range(151 - remaining.length, 150));
      remainingCount = remaining.length;
      counts.push(remainingCount);
    }
    expect(counts.slice(0, 6)).toEqual([135, 121, 108, 97, 87, 77]);
    expect(fixture.log.of('prune_postponed')[0]?.fields).toMatchObject({ deleted: 15, postponed: 134 });
  });

  it('are deleted even if some of them are locked', async () => {
    const storage = storageWith(range(1, 40));
    for (const day of range(1, 25)) storage.locked.add(`snaps/${nameOf(day)}`);
    storage.locked.add(`snaps/manifests/${nameOf(26)}.json`);
    const fixture = await createCheckedCluster(storage, keepLast(1));
    expect(await prune(fixture)).toBeUndefined();
    expect(remainingDays(storage)).toEqual([...range(1, 25), ...range(36, 40)]);
    storage.locked.clear();
    await prune(fixture);
    expect(remainingDays(storage)).toEqual([...range(11, 25), ...range(36, 40)]);
    expect(fixture.log.of('snapshot_locked')).toMatchObject([{ level: 'info', fields: { count: 26 } }]);
  });
});

it("deletes nothing if the clock is more than a year ahead of Vault's", async () => {
  const storage = storageWith(range(1, 9));
  const fixture = await createCheckedCluster(storage);
  fixture.vault.clockSkewMs = 400 * DAY_MS;
  await checkNow(fixture);
  expect(await prune(fixture)).toMatchObject({
    message: expect.stringContaining("400 days ahead of Vault's clock"),
  });
  expect(remainingDays(storage)).toHaveLength(9);
  expect(fixture.state.vault.id).toBe(CLUSTER_ID);
});

it.each([
  3, 30,
])('keeps the snapshot that was just taken, although another is dated %i minutes ahead', async (minutes) => {
  const storage = new MemoryStorage({ name: 'aws', now: () => clock.now() });
  addSnapshot(storage, dayOf(1));
  const fixture = await createCheckedCluster(storage, keepLast(1));
  const clock: FakeClock = fixture.clock;
  const ahead = addSnapshot(storage, new Date(clock.now().getTime() + minutes * MINUTE_MS));
  const { loop, stop } = startLoopWithRetention(fixture);
  await loop.request(snapshotJob(fixture.cluster), 'on request');
  await clock.advance(MINUTE_MS);
  await stop();
  expect(remainingDays(storage)).toEqual([expect.stringContaining('raft_snapshot-18014400'), ahead]);
});
