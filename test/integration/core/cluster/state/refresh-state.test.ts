// A check asks Vault for the role of this node, lists the destinations, and updates the cluster's state.
// These tests cover what a check finds, with a fake Vault and destinations in memory. The clock starts on
// 2026-03-01 at 12:00.

import { describe, expect, it, vi } from 'vitest';
import { NEVER_ABORTED } from '../../../../../src/base/async/timeout.ts';
import { HOUR_MS, MINUTE_MS } from '../../../../../src/base/units.ts';
import { KEEP_ALL } from '../../../../../src/configuration/keys/retention.ts';
import type { ClusterState } from '../../../../../src/core/cluster/state/cluster-state.ts';
import { refreshState } from '../../../../../src/core/cluster/state/refresh-state.ts';
import { renderManifest } from '../../../../../src/core/snapshot/manifest.ts';
import { drillRecordName } from '../../../../../src/core/snapshot/name.ts';
import { copySnapshot } from '../../../../../src/core/storage/snapshots/copy.ts';
import { SnapshotError } from '../../../../../src/errors.ts';
import { findProblems } from '../../../../../src/monitoring/problems/problems.ts';
import { FakeClock } from '../../../../support/fakes/fake-clock.ts';
import { useFakeTimeouts } from '../../../../support/fakes/fake-timeouts.ts';
import { LEADER, STANDBY } from '../../../../support/fakes/fake-vault.ts';
import { MemoryStorage } from '../../../../support/fakes/memory-storage.ts';
import {
  addSnapshot,
  CLUSTER_ID,
  type ClusterFixture,
  checkNow,
  createClusterFixture,
  destinationOf,
  runFor,
  snapshotNamesIn,
  snapshotTimesIn,
  startLoop,
  startLoopWithRetention,
} from '../../../../support/fixtures/cluster-fixture.ts';
import { exampleDrillRecord } from '../../../../support/fixtures/manifest.ts';
import { until, untilTrue } from '../../../../support/helpers/wait.ts';
import { storageForTest } from '../../../../support/storage/storage-for-test.ts';

const SEALED = new SnapshotError('vault_sealed', 'sealed', { subject: 'vault' });
const DENIED = new SnapshotError('storage_denied', 'no such right');
const todayAt = (time: string) => new Date(`2026-03-01T${time}Z`);

/** Creates a cluster with one destination, "aws", which gets a snapshot every hour. */
async function createHourlyCluster(changes: Parameters<typeof destinationOf>[1] = {}) {
  const clock = new FakeClock();
  const aws = new MemoryStorage({ name: 'aws', now: () => clock.now() });
  return { clock, aws, fixture: await createClusterFixture([destinationOf(aws, changes)], { clock }) };
}

const countListRequests = ({ steps }: MemoryStorage) => steps.filter((step) => step === 'list snaps/').length;

/** Returns the times of day at which the next snapshot is due and overdue at the first destination. */
const dueAndOverdueTimes = ({ destinations: [destination] }: ClusterState) =>
  [destination?.due_at, destination?.overdue_at].map((time) => time?.slice(11, 16));

/**
 * Returns each problem as "DESTINATION TOPIC". The destination is empty if the problem is about the cluster.
 */
const problemsOf = ({ state, clock }: ClusterFixture) =>
  findProblems(state, clock.now()).map(({ destination = '', topic }) => `${destination} ${topic}`);

/** Runs a check in which a server hangs, and lets the time pass that the check waits for it. */
async function checkWhileHanging(fixture: ClusterFixture, server: { readonly isHanging: boolean }) {
  const checking = checkNow(fixture);
  await until('the server to hang', async () => server.isHanging);
  vi.advanceTimersByTime(fixture.cluster.waitTimeoutMs);
  await checking;
}

describe('a check', () => {
  it('finds the role of this node, the stored snapshots, and when the next one is due', async () => {
    const { aws, fixture } = await createHourlyCluster();
    const name = addSnapshot(aws, todayAt('11:30'));
    const state = await checkNow(fixture);
    expect(state).toMatchObject({
      cluster: 'prod',
      role: 'leader',
      vault: { id: CLUSTER_ID, version: '1.21.0', index: 40 },
      destinations: [
        { name: 'aws', location: 'memory://aws/snaps', snapshots: [{ name, state: 'verified' }] },
      ],
    });
    expect(dueAndOverdueTimes(state)).toEqual(['12:00', '12:30']);
  });

  it('only lists a bucket again when something could have changed', async () => {
    const { clock, aws, fixture } = await createHourlyCluster();
    fixture.vault.leaderships = [STANDBY];
    addSnapshot(aws, todayAt('12:00'));
    const { stop } = startLoop(fixture);
    await clock.advance(4 * MINUTE_MS);
    expect(countListRequests(aws)).toBe(1);
    await clock.advance(55 * MINUTE_MS);
    expect(countListRequests(aws)).toBe(12);
    // The next snapshot is due, so this standby lists the bucket every minute until the leader has stored it.
    await clock.advance(5 * MINUTE_MS);
    expect(countListRequests(aws)).toBe(17);
    addSnapshot(aws, todayAt('13:00'));
    await clock.advance(4 * MINUTE_MS);
    // This is only one more listing, but it takes two requests now that there are two snapshots.
    expect(countListRequests(aws)).toBe(19);
    fixture.vault.leaderships = [LEADER];
    await clock.advance(MINUTE_MS);
    await stop();
    expect(countListRequests(aws)).toBe(21);
  });

  it.each(['vault', 'aws'])('does not wait for a hanging server, and reports it: %s', async (server) => {
    const { clock, aws } = await createHourlyCluster();
    const bad = new MemoryStorage({ name: 'bad' });
    const fixture = await createClusterFixture([destinationOf(aws), destinationOf(bad)], { clock });
    addSnapshot(bad, todayAt('11:30'));
    if (server === 'vault') fixture.vault.leaderships = ['hang'];
    else aws.inject({ step: 'list', error: 'hang' });
    aws.setIdleTimeout(HOUR_MS);
    useFakeTimeouts();
    await checkWhileHanging(fixture, server === 'vault' ? fixture.vault : aws);
    expect(fixture.state.destinations[1]?.snapshots).toHaveLength(1);
    if (server === 'vault') expect(fixture.state.vault.failure?.code).toBe('vault_unreachable');
    else {
      // The listing continues in the background, because it might only be slow.
      expect(fixture.state.destinations[0]).not.toHaveProperty('failure');
      vi.advanceTimersByTime(HOUR_MS);
      await Promise.all(fixture.cluster.listings.values());
      await checkNow(fixture);
      expect(fixture.state.destinations[0]?.failure?.code).toBe('storage_unavailable');
    }
  });

  it('records when an outage has ended, even if the listing began during it', async () => {
    const { clock, aws, fixture } = await createHourlyCluster();
    aws.inject({ step: 'list', error: DENIED });
    await checkNow(fixture);

    aws.step = async () => {
      aws.step = async () => undefined;
      clock.pass(MINUTE_MS);
    };
    await checkNow(fixture);

    // A standby gives the leader one interval from this time before it sends an alert.
    expect(fixture.state.destinations[0]?.reachable_since).toBe(todayAt('12:01').toISOString());
  });

  it('reports an overdue snapshot even if the first listing hangs', async () => {
    const { clock, aws, fixture } = await createHourlyCluster();
    aws.inject({ step: 'list', error: 'hang' });
    aws.setIdleTimeout(HOUR_MS);
    useFakeTimeouts();
    await checkWhileHanging(fixture, aws);
    // Only the check that starts a listing waits for it.
    vi.useRealTimers();
    expect(problemsOf(fixture)).toEqual([]);
    clock.pass(2 * HOUR_MS);
    await checkNow(fixture);
    expect(problemsOf(fixture)).toEqual(['aws snapshots']);
  });

  it('reports an overdue snapshot even if the clock was set back', async () => {
    const { clock, fixture } = await createHourlyCluster();
    fixture.vault.leaderships = [STANDBY];
    const { stop } = startLoop(fixture);
    await clock.advance(MINUTE_MS);
    clock.jump(-24 * HOUR_MS);
    await clock.advance(3 * HOUR_MS);
    await stop();
    expect(problemsOf(fixture)).toEqual(['aws snapshots']);
  });

  it('only rejects if it is stopped', async () => {
    const { aws, fixture } = await createHourlyCluster();
    aws.inject({ step: 'list', error: 'hang' });
    const stop = new AbortController();
    const checking = refreshState(fixture.cluster, fixture.state, stop.signal);
    await untilTrue(() => aws.steps.length !== 0);
    stop.abort();
    await expect(checking).rejects.toMatchObject({ code: 'stopped' });
  });

  it('still detects snapshots from another cluster while Vault is sealed', async () => {
    const { clock, aws, fixture } = await createHourlyCluster();
    await checkNow(fixture);
    fixture.vault.leaderships = [SEALED];
    addSnapshot(aws, todayAt('11:00'));
    addSnapshot(aws, todayAt('11:30'), { cluster_id: 'id-2' });
    clock.pass(MINUTE_MS);
    const { role, vault, destinations } = await checkNow(fixture);
    expect({ role, vault }).toMatchObject({
      role: 'unknown',
      vault: { id: CLUSTER_ID, failure: { code: 'vault_sealed' } },
    });
    expect(destinations[0]?.snapshots.map(({ state }) => state)).toEqual(['suspicious', 'verified']);
  });
});

describe('the next snapshot', () => {
  it.each([
    { what: 'at the next full hour', stored: [['11:59']], times: ['12:00', '12:30'] },
    { what: 'now if there is none', stored: [], times: ['12:00', '12:30'] },
    {
      what: 'on time even if a restore has saved the former state',
      stored: [['11:40'], ['11:50', 'before a restore']],
      times: ['12:00', '12:30'],
    },
    {
      what: 'on time after a leader change',
      stored: [['10:59', 'schedule', 'vault-1']],
      times: ['11:00', '12:30'],
    },
  ] as const)('is due $what', async ({ stored, times }) => {
    const { aws, fixture } = await createHourlyCluster();
    for (const [time, reason = 'schedule', node = 'vault-0'] of stored)
      addSnapshot(aws, todayAt(time), { reason, node });
    expect(dueAndOverdueTimes(await checkNow(fixture))).toEqual(times);
  });

  it('is only due in a local directory while its node is the leader', async () => {
    const clock = new FakeClock();
    const disk = new MemoryStorage({ name: 'disk', kind: 'local', now: () => clock.now() });
    const fixture = await createClusterFixture([destinationOf(disk)], { clock });
    addSnapshot(disk, new Date('2026-02-01T12:00:00Z'));
    fixture.vault.leaderships = [STANDBY];
    await runFor(fixture, HOUR_MS);
    expect(problemsOf(fixture)).toEqual([]);
    fixture.vault.leaderships = [LEADER];
    await checkNow(fixture);
    expect(problemsOf(fixture)).toEqual([]);
    await runFor(fixture, 1);
    expect(snapshotTimesIn(disk)).toEqual(['2026-02-01T12:00', '2026-03-01T13:00']);
  });
});

describe('missing snapshots', () => {
  it.each([
    // A new snapshot replaces the latest one right away, and counts as one of the three.
    { retain: { ...KEEP_ALL, last: 3 }, lostCount: 2 },
    { retain: KEEP_ALL, lostCount: 5 },
  ])('are reported if "retain" would keep them, until they are copied back: $lostCount', async ({
    retain,
    lostCount,
  }) => {
    const { clock, aws, fixture } = await createHourlyCluster({ retain });
    const { loop, stop } = startLoopWithRetention(fixture);
    await clock.advance(4 * HOUR_MS);
    const objectsBefore = [...aws.objects];
    aws.objects.clear();
    await clock.advance(20 * MINUTE_MS);
    const { missing } = loop.state.destinations[0]!;
    expect(missing).toHaveLength(lostCount);

    for (const [key, object] of objectsBefore)
      if (missing.some((name) => key.includes(name))) aws.objects.set(key, object);
    await clock.advance(MINUTE_MS);
    await stop();
    expect(problemsOf(fixture)).toEqual([]);
  });

  it('are reported with the time at which the loss was first noticed', async () => {
    const { clock, aws, fixture } = await createHourlyCluster();
    const { loop, stop } = startLoop(fixture);
    const sinceOf = () =>
      findProblems(loop.state, clock.now()).find(({ topic }) => topic === 'missing')?.since;
    await clock.advance(2 * HOUR_MS);
    aws.objects.clear();
    await clock.advance(20 * MINUTE_MS);
    const since = sinceOf();
    await clock.advance(20 * MINUTE_MS);
    await stop();
    expect([since, sinceOf()]).toEqual([expect.any(String), since]);
  });

  it('are reported even if they disappear before they are listed', async () => {
    const { aws, fixture } = await createHourlyCluster();
    aws.step = async (step) => {
      if (step === 'list' && fixture.log.of('snapshot_delivered').length === 2) aws.objects.clear();
    };
    await runFor(fixture, HOUR_MS + 2 * MINUTE_MS);
    expect(fixture.state.destinations[0]?.missing).toHaveLength(2);
    expect(problemsOf(fixture)).toContain('aws missing');
  });

  it('are not reported if retention has deleted them, even on a node with another "retain"', async () => {
    const { clock, aws, fixture } = await createHourlyCluster({ retain: { ...KEEP_ALL, last: 2 } });
    const standby = await createClusterFixture([destinationOf(aws, { retain: { ...KEEP_ALL, last: 9 } })], {
      clock,
    });
    standby.vault.leaderships = [STANDBY];
    const loops = [startLoopWithRetention(fixture), startLoop(standby)];
    for (let hour = 0; hour < 5; hour++) {
      await clock.advance(HOUR_MS, 2);
      expect(standby.state.destinations[0]?.missing).toEqual([]);
    }
    for (const { stop } of loops) await stop();
    expect(snapshotNamesIn(aws)).toHaveLength(2);
  });

  it('are no longer reported after you accept them', async () => {
    const { clock, aws, fixture } = await createHourlyCluster();
    const { loop, stop } = startLoop(fixture);
    await clock.advance(2 * HOUR_MS);
    aws.objects.clear();
    await clock.advance(20 * MINUTE_MS);
    await loop.accept('aws', { what: 'missing', confirm: 'all' });
    await clock.advance(1);
    await stop();
    expect(fixture.state.destinations[0]?.missing).toEqual([]);
    expect(problemsOf(fixture)).toEqual([]);
  });
});

it('uses the current name of the cluster, not the saved one, so that its alerts find their receivers', async () => {
  const { fixture } = await createHourlyCluster();
  fixture.state = { ...fixture.state, key: '', cluster: 'vault-cluster-1' };
  expect(await checkNow(fixture)).toMatchObject({ key: 'prod', cluster: 'prod' });
});

it('recognizes copies from another destination, even after a restart', async () => {
  const clock = new FakeClock();
  const [aws, gcp] = ['aws', 'gcp'].map((name) => new MemoryStorage({ name, now: () => clock.now() }));
  const rule = { kind: 'interval', everyMs: 10 * MINUTE_MS } as const;
  const fixture = await createClusterFixture([destinationOf(aws!, { rule }), destinationOf(gcp!, { rule })], {
    clock,
  });
  gcp!.step = async (step) => {
    if (step === 'open') throw DENIED;
  };
  await runFor(fixture, 30 * MINUTE_MS);

  const { loop, stop } = startLoop(fixture, []);
  await clock.advance(10 * MINUTE_MS);
  for (const [key, object] of aws!.objects) gcp!.objects.set(key, { ...object, modifiedAt: clock.now() });
  await clock.advance(10 * MINUTE_MS);
  await stop();
  expect(loop.state.destinations[1]).toMatchObject({ snapshots: [{}, {}, {}, {}], missing: [] });
});

it.each([
  false,
  true,
])('recognizes lost snapshots that were copied back: restarted %s', async (isRestarted) => {
  const clock = new FakeClock();
  const [first, second] = ['one', 'two'].map((name) => new MemoryStorage({ name, now: () => clock.now() }));
  const rule = { kind: 'interval', everyMs: 15 * MINUTE_MS } as const;
  const destinations = [first!, second!].map((storage) => destinationOf(storage, { rule }));
  const fixture = await createClusterFixture(destinations, { clock });
  let daemon = startLoop(fixture);
  await clock.advance(HOUR_MS);

  for (const name of snapshotNamesIn(second!).slice(-3, -1))
    for (const key of [`snaps/${name}`, `snaps/manifests/${name}.json`]) second!.objects.delete(key);
  if (isRestarted) {
    await daemon.stop();
    daemon = startLoop(fixture);
  }
  await clock.advance(6 * MINUTE_MS);
  const { missing } = daemon.loop.state.destinations[1]!;
  expect(missing).toHaveLength(2);

  const [from, to] = destinations;
  const { snapshots } = daemon.loop.state.destinations[0]!;
  for (const snapshot of snapshots.filter(({ name }) => missing.includes(name)))
    await copySnapshot(to!, { snapshot, from: [from!] }, { clock, onBytes: () => undefined }, NEVER_ABORTED);
  await clock.advance(20 * MINUTE_MS);
  await daemon.stop();
  expect(daemon.loop.state.destinations[1]).toMatchObject({ missing: [] });
});

describe('write-only credentials', () => {
  class WriteOnlyStorage extends MemoryStorage {
    override async step(...[step, key, signal]: Parameters<MemoryStorage['step']>): Promise<void> {
      await super.step(step, key, signal);
      if (!['open', 'write', 'commit', 'commit-answer'].includes(step)) throw DENIED;
    }
  }

  it('are no problem for a daemon, which knows whether its uploads succeed', async () => {
    const clock = new FakeClock();
    const writeOnly = new WriteOnlyStorage({ name: 'strict', now: () => clock.now() });
    const fixture = await createClusterFixture([destinationOf(writeOnly, { isWriteOnly: true })], { clock });
    await runFor(fixture, HOUR_MS / 2);
    await runFor(fixture, 2 * HOUR_MS);
    expect(snapshotTimesIn(writeOnly).map((time) => time.slice(11))).toEqual(['12:00', '13:00', '14:00']);
    expect(problemsOf(fixture)).toEqual([]);
    expect(writeOnly.steps.filter((step) => step.startsWith('list'))).toHaveLength(1);
  });

  it('show their location before the first upload', async () => {
    const destination = destinationOf(
      storageForTest({ kind: 'aws', block: { s3_bucket: 'snapshots', s3_region: 'eu-west-1' } }),
      { isWriteOnly: true },
    );
    const { destinations } = await checkNow(await createClusterFixture([destination]));
    expect(destinations).toMatchObject([{ location: 'https://snapshots.s3.eu-west-1.amazonaws.com/snaps' }]);
  });

  it('are a problem for a watcher', async () => {
    const destination = destinationOf(new WriteOnlyStorage({ name: 'strict' }), { isWriteOnly: true });
    const fixture = await createClusterFixture([destination], { vault: undefined });
    const { role, destinations } = await checkNow(fixture);
    expect({ role, destinations }).toMatchObject({
      role: 'watcher',
      destinations: [{ failure: { code: 'storage_denied' } }],
    });
  });
});

it("logs the Lucretius agent's message once per interval while Vault is sealed", async () => {
  const { fixture } = await createHourlyCluster();
  fixture.vault.leaderships = [SEALED];
  await runFor(fixture, HOUR_MS);
  expect(fixture.log.messages('error')).toEqual([
    'Unable to determine leader instance: vault: sealed',
    'Unable to determine leader instance: vault: sealed',
  ]);
});

it.each([
  { minutes: 30, next: ['13:00', '13:30'] },
  { minutes: 150, next: ['15:00', '15:30'] },
])('does not expect a snapshot that another node skipped during an upload of $minutes minutes', async ({
  minutes,
  next,
}) => {
  const { clock, aws, fixture } = await createHourlyCluster();
  const name = addSnapshot(aws, todayAt('11:50'));
  const modifiedAt = new Date(todayAt('11:50').getTime() + minutes * MINUTE_MS);
  for (const key of [`snaps/${name}`, `snaps/manifests/${name}.json`])
    aws.objects.set(key, { ...aws.objects.get(key)!, modifiedAt });
  clock.pass((minutes + 10) * MINUTE_MS);
  fixture.vault.leaderships = [STANDBY];
  expect(dueAndOverdueTimes(await checkNow(fixture))).toEqual(next);
  expect(problemsOf(fixture)).toEqual([]);
});

it('reports an overdue snapshot on time if the destination reports times from the future', async () => {
  const { clock, aws, fixture } = await createHourlyCluster();
  const name = addSnapshot(aws, todayAt('11:50'));
  for (const key of [`snaps/${name}`, `snaps/manifests/${name}.json`])
    aws.objects.set(key, { ...aws.objects.get(key)!, modifiedAt: todayAt('20:50') });
  fixture.vault.leaderships = [STANDBY];
  expect(dueAndOverdueTimes(await checkNow(fixture))).toEqual(['12:00', '12:30']);
  clock.pass(HOUR_MS);
  await checkNow(fixture);
  expect(problemsOf(fixture)).toEqual(['aws snapshots']);
});

function addDrillRecord(aws: MemoryStorage, day: string): string {
  const file = drillRecordName(new Date(day));
  const bytes = renderManifest(exampleDrillRecord(new Date(day)));
  aws.objects.set(`snaps/manifests/${file}`, { bytes, modifiedAt: todayAt('11:30') });
  return file;
}

it('reports deleted and changed drill records, but not those that a lifecycle rule has deleted', async () => {
  const { clock, aws, fixture } = await createHourlyCluster({ expiresAfterMs: 28 * 24 * HOUR_MS });
  const { loop, stop } = startLoop(fixture);
  const files = [1, 2, 3, 4].map((day) => addDrillRecord(aws, `2026-02-0${day}`));
  /** Waits for the next listing, and returns the day of the last drill and the missing files. */
  const check = async () => {
    await clock.advance(20 * MINUTE_MS);
    const [destination] = loop.state.destinations;
    return [destination?.last_drill?.at.slice(0, 10), destination?.missing];
  };
  expect(await check()).toEqual(['2026-02-04', []]);
  // The first record is older than the lifecycle rule allows, so its deletion is expected.
  aws.objects.delete(`snaps/manifests/${files[0]}`);
  expect(await check()).toEqual(['2026-02-04', []]);
  aws.objects.delete(`snaps/manifests/${files[2]}`);
  aws.objects.set(`snaps/manifests/${files[3]}`, { bytes: Buffer.from('{}'), modifiedAt: todayAt('11:30') });
  expect(await check()).toEqual(['2026-02-04', [files[3], files[2]]]);
  await stop();
});

it('ignores a drill record that is dated in the future, so that drills continue', async () => {
  const { aws, fixture } = await createHourlyCluster();
  addDrillRecord(aws, '2030-01-01');
  expect((await checkNow(fixture)).destinations[0]?.last_drill).toBeUndefined();
});
