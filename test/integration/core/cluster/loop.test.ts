// Tests when the loop of a cluster runs its jobs: on schedule, after failures, on request, after a reload and
// after a change of the system clock. Vault and the clock are fakes, and the destinations are in memory. The
// clock starts on 2026-03-01 at 12:00.

import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, it, vi } from 'vitest';
import { NEVER_ABORTED, unlessAborted } from '../../../../src/base/async/timeout.ts';
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../../../src/base/units.ts';
import { KEEP_ALL } from '../../../../src/configuration/keys/retention.ts';
import { withDueTimes } from '../../../../src/core/cluster/due.ts';
import { type Job, nextRun } from '../../../../src/core/cluster/jobs/job.ts';
import { retentionJob } from '../../../../src/core/cluster/jobs/retention-job.ts';
import { type RunResult, snapshotJob } from '../../../../src/core/cluster/jobs/snapshot-job.ts';
import { Loop } from '../../../../src/core/cluster/loop.ts';
import {
  type ClusterState,
  type JobState,
  NEVER_RUN,
} from '../../../../src/core/cluster/state/cluster-state.ts';
import { withUpload } from '../../../../src/core/cluster/state/record.ts';
import { initialState } from '../../../../src/core/cluster/state/refresh-state.ts';
import { SavedFile } from '../../../../src/core/cluster/state/saved-file.ts';
import { openStateFile } from '../../../../src/core/cluster/state/state-file.ts';
import type { StoredSnapshot } from '../../../../src/core/snapshot/stored-snapshot.ts';
import { SnapshotError } from '../../../../src/errors.ts';
import { findProblems } from '../../../../src/monitoring/problems/problems.ts';
import { FakeClock } from '../../../support/fakes/fake-clock.ts';
import { useFakeTimeouts } from '../../../support/fakes/fake-timeouts.ts';
import { LEADER, STANDBY } from '../../../support/fakes/fake-vault.ts';
import { MemoryStorage } from '../../../support/fakes/memory-storage.ts';
import { buildArchive } from '../../../support/fixtures/archive.ts';
import {
  addSnapshot,
  type ClusterFixture,
  checkNow,
  createClusterFixture,
  destinationOf,
  runFor,
  snapshotTimesIn,
  startLoop,
  startLoopWithRunningClock,
} from '../../../support/fixtures/cluster-fixture.ts';
import { untilTrue } from '../../../support/helpers/wait.ts';

const DENIED = new SnapshotError('vault_denied', 'permission denied', { subject: 'vault' });
const NEVER_ENDS = new Promise(() => undefined);
const SEALED = new SnapshotError('vault_sealed', 'sealed', { subject: 'vault' });

/** Creates a cluster with one destination, "aws", which gets a snapshot every hour. */
async function createHourlyCluster() {
  const clock = new FakeClock();
  const aws = new MemoryStorage({ name: 'aws', now: () => clock.now() });
  return { clock, aws, fixture: await createClusterFixture([destinationOf(aws)], { clock }) };
}

/** Returns the times of day at which the stored snapshots were taken, such as `12:00`. */
const timesOfDayIn = (storage: MemoryStorage) => snapshotTimesIn(storage).map((time) => time.slice(11));
/**
 * Returns each problem as "DESTINATION TOPIC". The destination is empty if the problem is about the cluster.
 */
const problemsOf = ({ state, clock }: ClusterFixture) =>
  findProblems(state, clock.now()).map(({ destination = '', topic }) => `${destination} ${topic}`);

/** Returns a state store that loads the fixture's current state and saves nothing. */
function readOnlyStore(fixture: ClusterFixture) {
  return { load: async () => fixture.state, save: async () => undefined };
}

describe('the schedule', () => {
  it('does not shift after a long run, and skips snapshots that were due during it', async () => {
    const { clock, aws, fixture } = await createHourlyCluster();
    const runDurationsMs = [20, 70, 10].map((minutes) => minutes * MINUTE_MS);
    fixture.vault.onCall = (call) => {
      if (call === 'openSnapshot') clock.pass(runDurationsMs.shift() ?? 0);
    };
    await runFor(fixture, 4 * HOUR_MS - 1);
    expect(timesOfDayIn(aws)).toEqual(['12:00', '13:00', '15:00']);
  });

  it('is not overdue for a watcher if the leader skips a snapshot that was due as an upload ended', async () => {
    const clock = new FakeClock('2026-03-01T13:00:00Z');
    const aws = new MemoryStorage({ name: 'aws', now: () => clock.now() });
    // The file has this time. The leader was still storing the manifest at 13:00, so it continues at 14:00.
    addSnapshot(aws, new Date('2026-03-01T12:59:58Z'));
    const watcher = await createClusterFixture([destinationOf(aws)], { clock, vault: undefined });

    clock.pass(59 * MINUTE_MS);
    await checkNow(watcher);
    expect(problemsOf(watcher)).toEqual([]);

    clock.pass(31 * MINUTE_MS);
    await checkNow(watcher);
    expect(problemsOf(watcher)).toEqual(['aws snapshots']);
  });

  it('follows a cron expression across a daylight saving change', async () => {
    const clock = new FakeClock('2026-03-28T12:00:00Z');
    const aws = new MemoryStorage();
    const rule = { kind: 'cron', expression: '30 2 * * *', timezone: 'Europe/Berlin' } as const;
    await runFor(await createClusterFixture([destinationOf(aws, { rule })], { clock }), 1.6 * DAY_MS);
    expect(snapshotTimesIn(aws).map((time) => time.slice(8))).toEqual(['28T12:00', '29T01:00', '30T00:30']);
  });

  it('can differ between destinations, which share runs if possible', async () => {
    const [often, rarely] = [new MemoryStorage({ name: 'often' }), new MemoryStorage({ name: 'rarely' })];
    const rule = { kind: 'interval', everyMs: 3 * HOUR_MS } as const;
    const fixture = await createClusterFixture([destinationOf(often), destinationOf(rarely, { rule })]);
    await runFor(fixture, 4 * HOUR_MS - 1);
    expect(timesOfDayIn(often)).toEqual(['12:00', '13:00', '14:00', '15:00']);
    expect(timesOfDayIn(rarely)).toEqual(['12:00', '15:00']);
    expect(fixture.vault.calls.filter((call) => call === 'openSnapshot')).toHaveLength(4);
  });

  it('survives a crash loop', async () => {
    const { aws, fixture } = await createHourlyCluster();
    for (let restart = 0; restart < 70; restart++) await runFor(fixture, MINUTE_MS);
    expect(timesOfDayIn(aws)).toEqual(['12:00', '13:00']);
  });

  it('catches up with one snapshot right away if one is overdue', async () => {
    const { clock, aws, fixture } = await createHourlyCluster();
    addSnapshot(aws, new Date('2026-02-27T10:00:00Z'));
    clock.pass(MINUTE_MS);
    await runFor(fixture, HOUR_MS);
    expect(snapshotTimesIn(aws)).toEqual(['2026-02-27T10:00', '2026-03-01T12:01', '2026-03-01T13:00']);
  });

  it('uses the modification time of a snapshot with a static name', async () => {
    const clock = new FakeClock();
    const aws = new MemoryStorage({ name: 'aws', now: () => clock.now() });
    const fixture = await createClusterFixture([destinationOf(aws, { staticName: 'latest' })], { clock });
    await runFor(fixture, 10 * MINUTE_MS);
    fixture.vault.calls.length = 0;
    await runFor(fixture, 49 * MINUTE_MS);
    expect(fixture.vault.calls).not.toContain('openSnapshot');
    await runFor(fixture, 2 * MINUTE_MS);
    expect(fixture.vault.calls.filter((call) => call === 'openSnapshot')).toHaveLength(1);
  });

  it('ignores a snapshot with a static name that is dated in the future', async () => {
    const clock = new FakeClock();
    const aws = new MemoryStorage({ name: 'aws', now: () => clock.now() });
    const fixture = await createClusterFixture([destinationOf(aws, { staticName: 'latest' })], { clock });
    await runFor(fixture, 10 * MINUTE_MS);
    aws.objects.set('snaps/latest.snap', { bytes: Buffer.alloc(5), modifiedAt: new Date('2099-01-01') });
    await runFor(fixture, 2 * HOUR_MS);
    expect(fixture.vault.calls.filter((call) => call === 'openSnapshot')).toHaveLength(3);
  });
});

describe('a failed run', () => {
  it.each([
    // The delays are 5, 10, 20, … seconds, up to five minutes.
    { error: new SnapshotError('vault_error', 'cut', { subject: 'vault' }), runs: 17 },
    // The delays are 1, 2, 4 and 8 minutes, and then always 15 minutes.
    { error: DENIED, runs: 7 },
  ])('is retried with backoff: $error.code', async ({ error, runs }) => {
    const { fixture } = await createHourlyCluster();
    fixture.vault.archive = error;
    await runFor(fixture, HOUR_MS - 1);
    expect(fixture.log.of('run_failed')).toHaveLength(runs);
    expect(fixture.state.jobs.snapshot).toMatchObject({
      failures: runs,
      total: runs,
      failure: { code: error.code, since: '2026-03-01T12:00:00.000Z' },
    });
    expect(problemsOf(fixture)).toEqual([' snapshots']);
  });

  it('is no longer a problem after another leader has taken a snapshot', async () => {
    const { clock, aws, fixture } = await createHourlyCluster();
    fixture.vault.archive = DENIED;
    await runFor(fixture, MINUTE_MS);
    fixture.vault.leaderships = [STANDBY];
    addSnapshot(aws, clock.now());
    await runFor(fixture, MINUTE_MS);
    fixture.vault.leaderships = [LEADER];
    await runFor(fixture, MINUTE_MS);
    expect(problemsOf(fixture)).toEqual([]);
  });

  it('is retried even if another version saved an unknown error code', async () => {
    const { aws, fixture } = await createHourlyCluster();
    fixture.vault.archive = DENIED;
    await runFor(fixture, MINUTE_MS);
    const text = JSON.stringify(fixture.state).replaceAll(DENIED.code, 'of_another_version');
    fixture.state = JSON.parse(text);
    fixture.vault.archive = buildArchive();
    await runFor(fixture, 5 * MINUTE_MS);
    expect(timesOfDayIn(aws)).toHaveLength(1);
  });

  it('is retried within a minute after Vault is unsealed', async () => {
    const { aws, fixture } = await createHourlyCluster();
    fixture.vault.leaderships = [SEALED, SEALED, LEADER];
    await runFor(fixture, 3 * MINUTE_MS);
    expect(timesOfDayIn(aws)).toEqual(['12:02']);
    expect(fixture.state.jobs.snapshot).toMatchObject({ failures: 0, total: 1 });
  });

  it('shows the failing destination right away, while the upload is still retried', async () => {
    const { clock, aws } = await createHourlyCluster();
    const bad = new MemoryStorage({ name: 'bad' });
    bad.step = async () => {
      throw new SnapshotError('storage_unavailable', 'down');
    };
    const fixture = await createClusterFixture([destinationOf(aws), destinationOf(bad)], { clock });
    const { archive } = fixture.vault;
    fixture.vault.archive = DENIED;
    const { loop, stop } = startLoop(fixture);
    await clock.advance(1);
    expect(loop.state.jobs.snapshot).toMatchObject({ failure: { code: 'vault_denied' } });

    fixture.vault.archive = archive;
    clock.finish(MINUTE_MS);
    const isReported = ({ errors, last_success }: Partial<JobState> = {}) => errors?.bad && last_success?.aws;
    await untilTrue(() => isReported(loop.state.jobs.snapshot));
    expect(loop.state.jobs.snapshot).not.toHaveProperty('ended_at');
    expect(loop.state.jobs.snapshot?.failure).toBeUndefined();
    await stop();
    expect(timesOfDayIn(aws)).toEqual(['12:01']);
  });

  it('still shows when the last snapshot was taken, even if its upload took long', async () => {
    const { clock, aws, fixture } = await createHourlyCluster();
    aws.step = async (step) => {
      if (step === 'list') throw new SnapshotError('storage_unavailable', 'down');
      if (step === 'commit') clock.pass(20 * MINUTE_MS);
    };
    await runFor(fixture, HOUR_MS / 2);
    fixture.vault.archive = DENIED;
    await runFor(fixture, 2 * HOUR_MS);
    expect(fixture.state.jobs.snapshot?.total_failures).toBeGreaterThan(1);
    expect(fixture.state.destinations[0]?.last?.taken_at).toBe('2026-03-01T12:00:00.000Z');
  });
});

describe('a slow destination', () => {
  /**
   * Starts a loop with the destinations "fast" and "slow". Uploads to "slow" hang until the test resolves
   * `slowUpload`, and the clock keeps running meanwhile.
   */
  async function startWithSlowDestination({ fastFreeBytes = Number.POSITIVE_INFINITY } = {}) {
    const clock = new FakeClock();
    const [fast, slow] = ['fast', 'slow'].map((name) => new MemoryStorage({ name, now: () => clock.now() }));
    fast!.freeBytes = fastFreeBytes;
    const slowUpload = Promise.withResolvers<void>();
    slow!.step = async (step, _, signal) => {
      if (step === 'commit') await unlessAborted(slowUpload.promise, signal);
    };
    const retain = { ...KEEP_ALL, last: 2 };
    const destinations = [fast!, slow!].map((storage) => destinationOf(storage, { retain }));
    const fixture = await createClusterFixture(destinations, { clock });
    const { cluster } = fixture;
    const jobs = [snapshotJob(cluster), retentionJob(cluster)];
    const loop = startLoopWithRunningClock(fixture, jobs);
    const untilLatestIs = async (storage: MemoryStorage, timeOfDay: string) => {
      await untilTrue(() => timesOfDayIn(storage).at(-1) === timeOfDay);
    };
    const countSpoolFiles = async () => (await readdir(fixture.directory)).length;
    return {
      clock,
      fast: fast!,
      slow: slow!,
      slowUpload,
      fixture,
      loop,
      jobs,
      untilLatestIs,
      countSpoolFiles,
    };
  }

  it('does not delay the others, and gets the latest snapshot after each upload', async () => {
    const { clock, fast, slow, slowUpload, loop, untilLatestIs, countSpoolFiles } =
      await startWithSlowDestination();
    await untilLatestIs(fast, '12:00');
    for (const timeOfDay of ['13:00', '14:00', '15:00']) {
      await clock.advance(HOUR_MS);
      await untilLatestIs(fast, timeOfDay);
    }
    // Retention doesn't wait for the slow destination either.
    await untilTrue(() => timesOfDayIn(fast).length <= 2);
    expect(timesOfDayIn(slow)).toEqual([]);
    expect(await countSpoolFiles()).toBe(1);

    slowUpload.resolve();
    await untilLatestIs(slow, '12:00');
    await untilTrue(() => loop.state.jobs.snapshot?.last_success?.slow);
    await clock.advance(HOUR_MS);
    await untilLatestIs(slow, '16:00');
    expect(timesOfDayIn(slow)).toEqual(['12:00', '16:00']);
  });

  it('does not block another one that was full when the run began, nor cause more runs', async () => {
    const { clock, fast, fixture, loop, untilLatestIs } = await startWithSlowDestination({
      fastFreeBytes: 1,
    });
    await untilTrue(() => loop.state.jobs.snapshot?.errors.fast);
    await clock.advance(50 * MINUTE_MS);
    expect(fixture.log.of('run_started')).toHaveLength(1);
    fast.freeBytes = Number.POSITIVE_INFINITY;
    await clock.advance(10 * MINUTE_MS);
    await untilLatestIs(fast, '13:00');
  });

  it('does not delay the response to a requested snapshot', async () => {
    const { clock, fast, loop, jobs, untilLatestIs } = await startWithSlowDestination();
    await untilLatestIs(fast, '12:00');
    await clock.advance(10 * MINUTE_MS);
    const requested = loop.request(jobs[0] as Job<RunResult>);
    await clock.advance(MINUTE_MS);
    expect(await requested).toMatchObject({
      stored: [{ destination: 'fast' }],
      errors: { slow: { message: 'slow: still receiving the previous snapshot' } },
    });
  });

  it('loses its spool file if the next snapshot needs the disk space', async () => {
    const { clock, fast, slow, fixture, loop, untilLatestIs } = await startWithSlowDestination();
    await untilLatestIs(fast, '12:00');
    // The disk is full until the slow upload has failed, which releases its spool file.
    fixture.cluster.spools.measureDisk = async () => ({
      id: 'spool',
      freeBytes: loop.state.jobs.snapshot?.errors.slow ? 10 ** 9 : 0,
      reserveBytes: 0,
    });
    await clock.advance(HOUR_MS);
    await untilLatestIs(fast, '13:00');
    expect(timesOfDayIn(slow)).toEqual([]);
    expect(loop.state.jobs.snapshot?.errors.slow?.message).toContain('needed its disk space');
  });
});

describe('a reload', () => {
  it('never delays a snapshot, and cancels and restarts a long job', async () => {
    const { clock, aws, fixture } = await createHourlyCluster();
    const signals: AbortSignal[] = [];
    const verification: Job = {
      name: 'verification',
      trigger: { dueAt: () => '2026-03-01T12:00:00.000Z' },

      runsOn: 'leader',
      async run({ signal }) {
        signals.push(signal);
        await unlessAborted(NEVER_ENDS, signal);
      },
    };

    const { cluster } = fixture;
    const store = readOnlyStore(fixture);
    const loop = new Loop({ cluster, store, jobs: [verification] });
    const stop = new AbortController();
    const ended = loop.run({ stop: stop.signal, abort: stop.signal });

    await untilTrue(() => signals.length !== 0);
    await loop.reconfigure({ cluster, store, jobs: [verification, snapshotJob(cluster)] });
    await untilTrue(() => timesOfDayIn(aws).length !== 0 && signals.length !== 1);
    expect(signals.map(({ aborted }) => aborted)).toEqual([true, false]);

    stop.abort();
    await ended;
    expect(clock.now().toISOString()).toBe('2026-03-01T12:00:00.000Z');
  });

  it('resolves the problem of a job that is no longer scheduled', async () => {
    const { clock, fixture } = await createHourlyCluster();
    const verification: Job = {
      name: 'verification',
      trigger: { dueAt: () => '2026-03-01T12:00:00.000Z' },
      runsOn: 'leader',
      run: () => Promise.reject(DENIED),
    };
    const { loop, stop } = startLoop(fixture, [verification]);
    const topics = () => findProblems(loop.state, clock.now()).map(({ topic }) => topic);
    await clock.advance(MINUTE_MS);
    expect(topics()).toContain('verification');

    const store = readOnlyStore(fixture);
    void loop.reconfigure({ cluster: fixture.cluster, store, jobs: [] });
    await clock.advance(MINUTE_MS);
    await stop();
    expect(topics()).not.toContain('verification');
  });

  it('checks the destinations again and still detects missing snapshots', async () => {
    const { clock, aws, fixture } = await createHourlyCluster();
    const [lostName] = [10, 0].map((minutes) =>
      addSnapshot(aws, new Date(clock.now().getTime() - minutes * MINUTE_MS)),
    );
    const { loop, stop } = startLoop(fixture, []);
    await clock.advance(MINUTE_MS);

    aws.objects.delete(`snaps/${lostName}`);
    const store = readOnlyStore(fixture);
    const cluster = {
      ...fixture.cluster,
      destinations: [destinationOf(aws, { retain: { ...KEEP_ALL, last: 9 } })],
    };
    void loop.reconfigure({ cluster, store, jobs: [] });
    await clock.advance(MINUTE_MS);
    await stop();
    expect(loop.state.destinations[0]?.missing.map((name) => ({ name }))).toMatchObject([{ name: lostName }]);
  });

  it('keeps an acceptance if it interrupts the check that follows', async () => {
    const { clock, aws, fixture } = await createHourlyCluster();
    addSnapshot(aws, clock.now());
    const { loop, stop } = startLoop(fixture, []);
    await clock.advance(MINUTE_MS);
    aws.objects.clear();
    await clock.advance(20 * MINUTE_MS);
    expect(loop.state.destinations[0]?.missing).toHaveLength(1);

    const store = readOnlyStore(fixture);
    // Reload once, at the first call to Vault after the acceptance.
    fixture.vault.onCall = () => {
      fixture.vault.onCall = () => undefined;
      void loop.reconfigure({ cluster: fixture.cluster, store, jobs: [] });
    };
    await loop.accept('aws', { what: 'missing', confirm: 'all' });
    await clock.advance(MINUTE_MS);
    await stop();
    expect(loop.state.destinations[0]?.missing).toEqual([]);
  });

  it('cancels a slow listing that uses the old credentials, even one from an earlier check', async () => {
    const { clock, aws, fixture } = await createHourlyCluster();
    aws.inject({ step: 'list', error: 'hang' });
    // The checks do not wait for the listing at all.
    const impatient = { ...fixture, cluster: { ...fixture.cluster, waitTimeoutMs: 0 } };
    const { loop, stop } = startLoop(impatient, []);
    await clock.advance(3 * MINUTE_MS);
    const listing = fixture.cluster.listings.get('aws');
    const store = readOnlyStore(fixture);
    const cluster = { ...fixture.cluster, listings: new Map() };
    await loop.reconfigure({ cluster, store, jobs: [] });
    expect(await listing).toMatchObject({ code: 'stopped' });
    await stop();
  });

  it('discards the snapshots of the previous location, even while the state is loading', async () => {
    const { clock, aws, fixture } = await createHourlyCluster();
    addSnapshot(aws, clock.now());
    const oldState = { ...(await checkNow(fixture)) };
    const loading = Promise.withResolvers<ClusterState>();
    const store = { load: () => loading.promise, save: async () => undefined };
    const loop = new Loop({ cluster: fixture.cluster, store, jobs: [] });
    const stop = new AbortController();
    const ended = loop.run({ stop: stop.signal, abort: stop.signal });

    const movedDestination = destinationOf(new MemoryStorage({ name: 'aws' }), { location: 'elsewhere' });
    const newStore = { ...store, load: async () => fixture.state };
    fixture.state = initialState(fixture.cluster);
    void loop.reconfigure({
      cluster: { ...fixture.cluster, destinations: [movedDestination] },
      store: newStore,
      jobs: [],
    });
    loading.resolve(oldState);
    await clock.advance(MINUTE_MS);
    stop.abort();
    await ended;
    expect(loop.state.destinations).toMatchObject([{ snapshots: [], missing: [] }]);
  });

  it('applies a shorter interval right away, but allows time for the next snapshot', async () => {
    const clock = new FakeClock();
    const aws = new MemoryStorage({ name: 'aws' });
    const rule = { kind: 'interval', everyMs: DAY_MS } as const;
    addSnapshot(aws, clock.now());
    const fixture = await createClusterFixture([destinationOf(aws, { rule })], { clock, vault: undefined });
    const { loop, stop } = startLoop(fixture, []);
    await clock.advance(10 * HOUR_MS);
    const cluster = { ...fixture.cluster, destinations: [destinationOf(aws)] };
    const store = readOnlyStore(fixture);

    const codesAfterEachStep: string[] = [];
    for (const minutes of [1, 28, 2]) {
      // Reloads without changes don't delay the alert.
      void loop.reconfigure({ cluster, store, jobs: [] });
      await clock.advance(minutes * MINUTE_MS);
      const codes = findProblems(loop.state, clock.now()).map(({ code }) => code);
      codesAfterEachStep.push(codes.join());
    }
    await stop();
    expect(codesAfterEachStep).toEqual(['', '', 'stale']);
  });
});

it('does not take a second snapshot if the listing is older than the last upload', async () => {
  const { clock, fixture } = await createHourlyCluster();
  const state = await checkNow(fixture);
  const isDue = (candidate: ClusterState) =>
    nextRun(snapshotJob(fixture.cluster), candidate, HOUR_MS).destinations.length > 0;
  expect(isDue(state)).toBe(true);
  const destinations = state.destinations.map((destination) =>
    withUpload(destination, snapshotAt(clock.now())),
  );
  expect(isDue(withDueTimes({ ...state, destinations }, fixture.cluster.destinations))).toBe(false);
});

it('runs retention after each snapshot that this leader has stored, even during the last run', async () => {
  const { clock, aws, fixture } = await createHourlyCluster();
  // Another node has stored this snapshot, so it does not trigger retention here.
  addSnapshot(aws, clock.now());
  const state = await checkNow(fixture);
  const [retentionStart, storedAt] = [1, 2].map(
    (minutes) => new Date(clock.now().getTime() + minutes * MINUTE_MS),
  );
  const jobs = { retention: { ...NEVER_RUN, last_success: { aws: retentionStart!.toISOString() } } };
  // Times are compared as strings, so this one is later than any real time.
  const farFuture = '9';
  const countDueDestinations = (changes: Partial<ClusterState>) => {
    const changedState = { ...state, at: farFuture, jobs, ...changes };
    return nextRun(retentionJob(fixture.cluster), changedState, HOUR_MS).destinations.length;
  };

  expect(countDueDestinations({})).toBe(0);
  const destinations = state.destinations.map((destination) =>
    withUpload(destination, snapshotAt(storedAt!)),
  );
  expect(countDueDestinations({ destinations })).toBe(1);
  // A snapshot from before this node became the leader again does not trigger retention.
  expect(countDueDestinations({ destinations, leads_since: farFuture })).toBe(0);
});

function snapshotAt(takenAt: Date): StoredSnapshot {
  const time = takenAt.toISOString();
  return { name: 'new.snap', taken_at: time, stored_at: time, size: 10, state: 'verified' };
}

describe('a requested snapshot', () => {
  it('is taken right away and does not change the schedule', async () => {
    const { clock, aws, fixture } = await createHourlyCluster();
    const { snapshots, stop } = startLoop(fixture);
    await clock.advance(10 * MINUTE_MS);
    void snapshots.request();
    await clock.advance(HOUR_MS);
    await stop();
    expect(timesOfDayIn(aws)).toEqual(['12:00', '12:10', '13:00']);
  });

  it('is refused after the daemon has stopped', async () => {
    const { clock, aws, fixture } = await createHourlyCluster();
    const { snapshots, stop } = startLoop(fixture);
    await clock.advance(MINUTE_MS);
    await stop();
    await expect(snapshots.request()).rejects.toMatchObject({ code: 'no_daemon' });
    expect(timesOfDayIn(aws)).toEqual(['12:00']);
  });

  it('is retried if it fails, although the next one is not due yet', async () => {
    const { clock, aws, fixture } = await createHourlyCluster();
    const { archive } = fixture.vault;
    const { snapshots, stop } = startLoop(fixture);
    await clock.advance(10 * MINUTE_MS);
    fixture.vault.archive = DENIED;
    await expect(snapshots.request()).rejects.toMatchObject({ code: 'vault_denied' });
    fixture.vault.archive = archive;
    await clock.advance(2 * MINUTE_MS);
    await stop();
    expect(timesOfDayIn(aws)).toEqual(['12:00', '12:11']);
    expect(problemsOf(fixture)).toEqual([]);
  });

  it('does not wait for the backoff of a failed run', async () => {
    const { clock, aws, fixture } = await createHourlyCluster();
    const { archive } = fixture.vault;
    fixture.vault.archive = DENIED;
    const { snapshots, stop } = startLoop(fixture);
    await clock.advance(16 * MINUTE_MS);
    fixture.vault.archive = archive;
    void snapshots.request();
    await clock.advance(MINUTE_MS);
    await stop();
    expect(timesOfDayIn(aws)).toEqual(['12:16']);
  });
});

describe('a job', () => {
  const dueTime = '2026-03-01T12:00:00.000Z';

  it('cannot stop the loop or other jobs with an exception', async () => {
    const { clock, aws, fixture } = await createHourlyCluster();
    const broken: Job = {
      name: 'verification',
      trigger: { dueAt: () => dueTime },
      runsOn: 'leader',
      finishesOnStop: true,
      run: () => Promise.reject(new TypeError('no such function')),
    };
    const { loop, stop } = startLoop(fixture, [broken, snapshotJob(fixture.cluster)]);
    await clock.advance(HOUR_MS);
    await stop();
    expect(timesOfDayIn(aws)).toEqual(['12:00', '13:00']);
    expect(loop.state.jobs.verification?.failure).toMatchObject({ code: 'internal' });
  });

  it.each([
    { what: 'a job that may finish first', options: { finishesOnStop: true } },
    { what: 'a job that is canceled right away', options: {} },
  ] as const)('does not fail if it is aborted by a stop: $what', async ({ options }) => {
    const { clock, fixture } = await createHourlyCluster();
    const stop = new AbortController();
    const abort = new AbortController();
    const started = Promise.withResolvers<void>();
    const job: Job = {
      name: 'verification',
      trigger: { dueAt: () => dueTime },
      runsOn: 'leader',
      ...options,
      run({ signal }) {
        started.resolve();
        return new Promise((_, reject) => signal.addEventListener('abort', () => reject(new Error('cut'))));
      },
    };

    const store = readOnlyStore(fixture);
    const loop = new Loop({ cluster: fixture.cluster, store, jobs: [job] });
    let hasEnded = false;
    const ended = loop.run({ stop: stop.signal, abort: abort.signal }).then(() => {
      hasEnded = true;
    });

    await started.promise;
    await clock.untilAsleep();
    stop.abort();
    for (let turn = 0; turn < 20; turn++) await new Promise(setImmediate);
    expect(hasEnded).toBe(!('finishesOnStop' in options));

    abort.abort();
    await ended;
    expect(loop.state.jobs).toEqual({});
  });

  it('cannot block a stop or reload by hanging', async () => {
    const { clock, fixture } = await createHourlyCluster();
    const hang = () => new Promise(() => undefined);
    const job: Job = {
      name: 'verification',
      trigger: { dueAt: () => dueTime },
      runsOn: 'every node',
      run: hang,
    };
    const stop = new AbortController();
    const store = readOnlyStore(fixture);
    const loop = new Loop({ cluster: fixture.cluster, store, jobs: [job] });
    useFakeTimeouts();
    const ended = loop.run({ stop: stop.signal, abort: NEVER_ABORTED });
    await clock.untilAsleep();
    stop.abort();
    await vi.advanceTimersByTimeAsync(fixture.cluster.waitTimeoutMs);
    await ended;
    expect(loop.state.jobs).toEqual({});
  });

  it('runs only once with `once`, even if it is due again when it ends', async () => {
    const { clock, aws, fixture } = await createHourlyCluster();
    fixture.vault.onCall = (call) => {
      if (call === 'openSnapshot') clock.pass(2 * HOUR_MS);
    };
    const store = readOnlyStore(fixture);
    const loop = new Loop({ cluster: fixture.cluster, store, jobs: [] });
    const stages = [[snapshotJob(fixture.cluster)], [retentionJob(fixture.cluster)]];
    await loop.once(stages, { stop: NEVER_ABORTED, abort: NEVER_ABORTED });
    expect(timesOfDayIn(aws)).toEqual(['12:00']);
    expect(loop.state.jobs).toMatchObject({ snapshot: { total: 1 }, retention: { total: 1 } });
  });

  it('is retried with backoff if it crashes the process', async () => {
    const { clock, aws, fixture } = await createHourlyCluster();
    addSnapshot(aws, new Date('2026-02-01T00:00:00Z'));
    const startMinutes: number[] = [];
    const weekly: Job = {
      name: 'verification',
      trigger: { schedule: { kind: 'interval', everyMs: 7 * DAY_MS } },
      runsOn: 'leader',
      finishesOnStop: true,
      run({ signal }) {
        startMinutes.push(clock.monotonicMs() / MINUTE_MS);
        return new Promise((_, reject) => signal.addEventListener('abort', () => reject(signal.reason)));
      },
    };

    const owner = { host: 'vault-0', pid: 1, startedMs: 1 };
    const path = async () => join(fixture.directory, 'state.json');
    // Start a new process every minute, and kill it while the job runs. A killed process saves nothing more.
    for (let minute = 0; minute < 60; minute++) {
      const file = openStateFile(fixture.cluster, '', new SavedFile({ path, owner, log: fixture.log }));
      let isAlive = true;
      const save = async (state: ClusterState) => {
        if (isAlive) await file.save(state);
      };
      const kill = new AbortController();
      const store = { load: () => file.load(), save };
      const loop = new Loop({ cluster: fixture.cluster, store, jobs: [weekly] });
      const ended = loop.run({ stop: kill.signal, abort: kill.signal });
      await clock.untilAsleep();
      await file.save(loop.state);
      isAlive = false;
      kill.abort();
      await ended;
      clock.pass(MINUTE_MS);
    }
    expect(startMinutes).toEqual([0, 1, 2, 3, 4, 6, 9, 15, 26, 48]);
  });

  it.each([
    { start: 'the last run, or the first check', isStateLost: false, expected: [8, 16] },
    { start: 'the oldest snapshot if the state is lost', isStateLost: true, expected: [8, 12, 16] },
  ])('counts its interval from $start', async ({ isStateLost, expected }) => {
    const { clock, aws, fixture } = await createHourlyCluster();
    const emptyState = fixture.state;
    if (isStateLost) addSnapshot(aws, clock.now());
    const runDays: number[] = [];
    const weekly: Job = {
      name: 'verification',
      trigger: { schedule: { kind: 'interval', everyMs: 7 * DAY_MS } },
      runsOn: 'leader',
      async run({ destinations, report }) {
        runDays.push((clock.now().getTime() - Date.parse('2026-03-01T12:00:00Z')) / DAY_MS);
        for (const { name } of destinations) report(name, undefined);
      },
    };

    for (let restart = 0; restart < 5; restart++) {
      const { stop } = startLoop(fixture, [weekly]);
      await clock.advance(MINUTE_MS);
      await stop();
      if (isStateLost) fixture.state = emptyState;
      clock.pass(4 * DAY_MS - MINUTE_MS);
    }
    expect(runDays).toEqual(expected);
  });
});

describe('a system clock change', () => {
  it.each([
    -365 * DAY_MS,
    -10 * MINUTE_MS,
    10 * MINUTE_MS,
    365 * DAY_MS,
  ])('never stops snapshots for more than two intervals: %i ms', async (ms) => {
    const { clock, aws, fixture } = await createHourlyCluster();
    const { stop } = startLoop(fixture);
    await clock.advance(90 * MINUTE_MS);
    const countBefore = timesOfDayIn(aws).length;
    clock.jump(ms);
    await clock.advance(2 * HOUR_MS);
    await stop();
    expect([1, 2, 3]).toContain(timesOfDayIn(aws).length - countBefore);
  });

  it.each([LEADER, STANDBY])('does not stop snapshots if it happens during a check: $role', async (role) => {
    const { clock, aws, fixture } = await createHourlyCluster();
    fixture.vault.leaderships = [role];
    fixture.vault.onCall = () => {
      const isFirstCall = fixture.vault.calls.length === 1;
      if (isFirstCall) clock.jump(-DAY_MS);
    };
    const { stop } = startLoop(fixture);
    await clock.advance(HOUR_MS);
    fixture.vault.leaderships = [LEADER];
    await clock.advance(HOUR_MS);
    await stop();
    expect(timesOfDayIn(aws).length).toBeGreaterThanOrEqual(1);
  });

  it('does not delay the retry of a failed run', async () => {
    const { clock, aws, fixture } = await createHourlyCluster();
    const { archive } = fixture.vault;
    fixture.vault.archive = DENIED;
    const { stop } = startLoop(fixture);
    await clock.advance(1);
    fixture.vault.archive = archive;
    clock.jump(-DAY_MS);
    await clock.advance(2 * MINUTE_MS);
    await stop();
    expect(timesOfDayIn(aws)).toHaveLength(1);
  });

  it('does not stop snapshots if it leaves one dated in the future', async () => {
    const { clock, aws, fixture } = await createHourlyCluster();
    clock.jump(30 * DAY_MS);
    await runFor(fixture, 1);
    clock.jump(-30 * DAY_MS);
    await runFor(fixture, 2 * HOUR_MS + 1);
    // The snapshot from the future counts as if it had just been taken, so the next one is due at 13:00.
    expect(snapshotTimesIn(aws).slice(0, 2)).toEqual(['2026-03-01T13:00', '2026-03-01T14:00']);
    expect(problemsOf(fixture)).toEqual([]);
  });
});
