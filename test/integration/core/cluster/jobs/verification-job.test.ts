// Tests the jobs that read stored snapshots to verify them, on a leader and on a watcher. The cleanup job is
// tested at the end. Vault is a fake, and the destinations are in memory. The clock starts at 12:00, and a
// snapshot is taken every hour.

import { generateHybridIdentity, identityToRecipient } from 'age-encryption';
import { describe, expect, it, vi } from 'vitest';
import { Semaphore } from '../../../../../src/base/async/parallel.ts';
import { literalSecret } from '../../../../../src/base/secret.ts';
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../../../../src/base/units.ts';
import { cleanupJob } from '../../../../../src/core/cluster/jobs/cleanup-job.ts';
import type { Job } from '../../../../../src/core/cluster/jobs/job.ts';
import { snapshotJob } from '../../../../../src/core/cluster/jobs/snapshot-job.ts';
import {
  changeVerificationJob,
  verificationJob,
  watcherJob,
} from '../../../../../src/core/cluster/jobs/verification-job.ts';
import { processesOf } from '../../../../../src/core/snapshot/leftover.ts';
import { SpoolDirectory } from '../../../../../src/core/snapshot/spool.ts';
import { isRewritten } from '../../../../../src/core/snapshot/stored-snapshot.ts';
import { SnapshotError } from '../../../../../src/errors.ts';
import { renderPage } from '../../../../../src/monitoring/page/page.ts';
import { findProblems } from '../../../../../src/monitoring/problems/problems.ts';
import { FakeClock } from '../../../../support/fakes/fake-clock.ts';
import { FakeHost } from '../../../../support/fakes/fake-host.ts';
import { useFakeTimeouts } from '../../../../support/fakes/fake-timeouts.ts';
import { LEADER, STANDBY } from '../../../../support/fakes/fake-vault.ts';
import { MemoryStorage } from '../../../../support/fakes/memory-storage.ts';
import {
  type ClusterFixture,
  checkNow,
  createClusterFixture,
  destinationOf,
  runFor,
  snapshotNamesIn,
  startLoop,
  taskOf,
} from '../../../../support/fixtures/cluster-fixture.ts';
import { onTestFinished } from '../../../../support/helpers/test-end.ts';
import { until, untilTrue } from '../../../../support/helpers/wait.ts';

/** With this schedule, the first verification is due two and a half hours after a test starts. */
const AT_HALF_PAST_TWO = { kind: 'cron', expression: '30 14 * * *', timezone: 'UTC' } as const;
const DENIED = new SnapshotError('storage_denied', 'no such right');

function createStorages(clock: FakeClock, ...names: readonly string[]): readonly MemoryStorage[] {
  return names.map((name) => new MemoryStorage({ name, now: () => clock.now() }));
}

/** Returns the destination and time of each snapshot that was logged as verified, such as `aws 14:00`. */
const verifiedSnapshots = ({ log }: ClusterFixture) =>
  log.of('snapshot_verified').map(({ fields: { destination, name } }) => {
    const ms = Number(/(\d{13})\d{6}\.snap/.exec(String(name))?.[1]);
    return `${destination} ${new Date(ms).toISOString().slice(11, 16)}`;
  });

function flipLastBit({ objects }: MemoryStorage, name: string): void {
  const original = objects.get(`snaps/${name}`)!;
  const bytes = Buffer.from(original.bytes);
  bytes.writeUInt8(bytes.readUInt8(bytes.length - 1) ^ 1, bytes.length - 1);
  objects.set(`snaps/${name}`, { ...original, bytes });
}

describe('scheduled verification', () => {
  /**
   * Starts a leader with these destinations. `share` is the fraction of older snapshots that is also read.
   */
  async function startVerifyingLeader({
    share = 0,
    names = ['aws'],
  }: {
    share?: number;
    names?: readonly string[];
  } = {}) {
    const clock = new FakeClock();
    const storages = createStorages(clock, ...names);
    const fixture = await createClusterFixture(
      storages.map((storage) => destinationOf(storage)),
      { clock },
    );
    const { cluster } = fixture;
    const job = verificationJob(cluster, { rule: AT_HALF_PAST_TWO, reads: new Semaphore(1), share });
    return { clock, storages, fixture, ...startLoop(fixture, [snapshotJob(cluster), job]) };
  }

  it('reads the latest snapshot of each destination on the leader', async () => {
    const { clock, fixture, stop } = await startVerifyingLeader({ names: ['aws', 'disk'] });
    await clock.advance(2.5 * HOUR_MS - 1);
    expect(verifiedSnapshots(fixture)).toEqual([]);
    await clock.advance(HOUR_MS);
    expect(verifiedSnapshots(fixture)).toEqual(['aws 14:00', 'disk 14:00']);

    clock.pass(22 * HOUR_MS);
    fixture.vault.leaderships = [STANDBY];
    await clock.advance(2 * HOUR_MS);
    expect(verifiedSnapshots(fixture)).toHaveLength(2);

    // A new leader catches up.
    fixture.vault.leaderships = [LEADER];
    await clock.advance(2 * MINUTE_MS);
    await stop();
    expect(verifiedSnapshots(fixture)).toHaveLength(4);
  });

  it('fails if a new leader cannot list its disk, and so does not know the latest snapshot', async () => {
    const { clock, storages, fixture, stop } = await startVerifyingLeader();
    await clock.advance(HOUR_MS);
    await stop();
    const destinations = fixture.state.destinations.map((destination) => ({
      ...destination,
      last: undefined,
    }));
    fixture.state = { ...fixture.state, destinations };
    storages[0]!.step = () => Promise.reject(DENIED);

    const restarted = startLoop(fixture, [
      verificationJob(fixture.cluster, { rule: AT_HALF_PAST_TWO, reads: new Semaphore(1), share: 0 }),
    ]);
    clock.finish(2 * HOUR_MS);
    await clock.advance(MINUTE_MS);
    await restarted.stop();
    expect(fixture.state.jobs.verification?.errors).toMatchObject({ aws: { code: 'storage_denied' } });
  });

  it('skips the latest snapshot without an alert if it is in an archive tier', async () => {
    const { clock, storages, fixture, stop } = await startVerifyingLeader();
    await clock.advance(2.5 * HOUR_MS - 1);
    storages[0]!.step = async (step, key) => {
      if (step === 'read' && key.endsWith('.snap')) throw new SnapshotError('object_cold', 'is archived');
    };
    await clock.advance(20 * MINUTE_MS);
    await stop();
    expect(verifiedSnapshots(fixture)).toEqual([]);
    expect(fixture.log.of('snapshot_archived')).toMatchObject([{ fields: { destination: 'aws' } }]);
    expect(fixture.state.jobs.verification?.failures).toBe(0);
    expect(renderPage([fixture.state], clock.now())).toContain('skipped archived ones at aws');
  });

  it('also reads a share of the older snapshots', async () => {
    const { clock, fixture, stop } = await startVerifyingLeader({ share: 1 });
    await clock.advance(3 * HOUR_MS - 1);
    await stop();
    expect(verifiedSnapshots(fixture)).toEqual(['aws 14:00', 'aws 13:00', 'aws 12:00']);
  });

  it('reads at most three older snapshots, and the same ones until it succeeds', async () => {
    const clock = new FakeClock();
    const [aws] = createStorages(clock, 'aws');
    const fixture = await createClusterFixture([destinationOf(aws!)], { clock });
    const rule = { ...AT_HALF_PAST_TWO, expression: '30 18 * * *' };
    const job = verificationJob(fixture.cluster, { rule, reads: new Semaphore(1), share: 1 });
    onTestFinished(startLoop(fixture, [snapshotJob(fixture.cluster), job]).stop);
    await clock.advance(6.5 * HOUR_MS - 1);
    const olderKeys = snapshotNamesIn(aws!)
      .slice(0, -1)
      .map((name) => `snaps/${name}`);
    const readKeys = new Set<string>();
    aws!.step = async (step, key) => {
      if (step !== 'read' || !olderKeys.includes(key)) return;
      readKeys.add(key);
      throw DENIED;
    };

    await clock.advance(8 * HOUR_MS);
    const sample = new Set(readKeys);
    expect(sample.size).toBe(3);

    readKeys.clear();
    await clock.advance(7 * HOUR_MS);
    expect(readKeys).toEqual(sample);
  });

  it('keeps failing until it has read the snapshot that it could not read, even after a newer one', async () => {
    const { clock, storages, fixture, stop } = await startVerifyingLeader();
    const [aws] = storages;
    await clock.advance(2.5 * HOUR_MS - 1);
    let unreadable = snapshotNamesIn(aws!).at(-1);
    aws!.step = async (step, key) => {
      if (step === 'read' && key === `snaps/${unreadable}`) throw DENIED;
    };
    await clock.advance(3 * HOUR_MS);
    expect(fixture.state.jobs.verification?.errors).toMatchObject({ aws: { code: 'storage_denied' } });

    unreadable = undefined;
    await clock.advance(7 * HOUR_MS);
    await stop();
    expect(verifiedSnapshots(fixture)).toContain('aws 14:00');
    expect(fixture.state.jobs.verification?.errors).toEqual({});
  });

  it('marks a damaged snapshot instead of deleting it, and a new one is taken right away', async () => {
    const { clock, storages, fixture, stop } = await startVerifyingLeader();
    const [aws] = storages;
    await clock.advance(2.5 * HOUR_MS - 1);
    const latest = snapshotNamesIn(aws!).at(-1)!;
    flipLastBit(aws!, latest);
    const keysBefore = [...aws!.objects.keys()];
    await clock.advance(20 * MINUTE_MS);
    await stop();

    expect([...aws!.objects.keys()].slice(0, keysBefore.length + 1)).toEqual([
      ...keysBefore,
      `snaps/manifests/${latest}.damaged.json`,
    ]);
    expect(fixture.state.destinations[0]?.snapshots.map(({ state }) => state).slice(0, 2)).toEqual([
      'verified',
      'damaged',
    ]);
    expect(fixture.log.of('snapshot_damaged')).toMatchObject([{ level: 'error', fields: { name: latest } }]);
    expect(verifiedSnapshots(fixture)).toEqual(['aws 14:30']);
  });

  it('does not delay snapshots if it takes longer than their interval', async () => {
    const { clock, storages, fixture, stop } = await startVerifyingLeader();
    const [aws] = storages;
    const read = aws!.read.bind(aws);
    aws!.read = async function* (key, signal) {
      if (key.endsWith('.snap')) clock.pass(3 * HOUR_MS);
      yield* read(key, signal);
    };
    await clock.advance(8 * HOUR_MS);
    await stop();
    expect(verifiedSnapshots(fixture)).toEqual(['aws 14:00']);
    expect(snapshotNamesIn(aws!).length).toBeGreaterThan(5);
  });

  it('reads the next one if the latest snapshot is deleted in the meantime', async () => {
    const { clock, storages, fixture, stop } = await startVerifyingLeader();
    const [aws] = storages;
    await clock.advance(2.5 * HOUR_MS - 1);
    const latest = snapshotNamesIn(aws!).at(-1)!;
    const read = aws!.read.bind(aws);
    aws!.read = async function* (key, signal) {
      if (key.endsWith(latest)) aws!.objects.delete(key);
      yield* read(key, signal);
    };
    await clock.advance(1);
    expect(fixture.state.jobs.verification?.errors.aws).toMatchObject({ code: 'not_found' });

    await clock.advance(5 * MINUTE_MS);
    await stop();
    // A new snapshot has replaced the deleted one.
    expect(verifiedSnapshots(fixture)).toEqual(['aws 14:30']);
    expect(fixture.state.jobs.verification?.errors).toEqual({});
  });

  it('continues with the others if a destination hangs, then retries it', async () => {
    const { clock, storages, fixture, stop } = await startVerifyingLeader({ names: ['aws', 'disk'] });
    const [aws] = storages;
    await clock.advance(2.5 * HOUR_MS - 1);
    aws!.setIdleTimeout(MINUTE_MS);
    // The seventh read is the snapshot itself.
    aws!.inject({ step: 'read', nth: 7, error: 'hang' });
    useFakeTimeouts();
    const verifying = clock.advance(1);
    await until('the read to hang', async () => aws!.isHanging);
    vi.advanceTimersByTime(MINUTE_MS);
    await verifying;
    expect(verifiedSnapshots(fixture)).toEqual(['disk 14:00']);
    expect(fixture.state.jobs.verification?.errors).toMatchObject({ aws: { code: 'storage_unavailable' } });

    await clock.advance(10 * MINUTE_MS);
    await stop();
    expect(verifiedSnapshots(fixture)).toEqual(['disk 14:00', 'aws 14:00']);
    expect(fixture.state.jobs.verification?.errors).toEqual({});
  });
});

it('forgets a failed verification when another node becomes the leader, so that the next alert is new', async () => {
  const clock = new FakeClock();
  const [aws] = createStorages(clock, 'aws');
  const fixture = await createClusterFixture([destinationOf(aws!)], { clock });
  const failing: Job = {
    ...verificationJob(fixture.cluster, { rule: AT_HALF_PAST_TWO, reads: new Semaphore(1) }),
    trigger: { dueAt: () => clock.now().toISOString() },
    run: async ({ report }) => report('aws', DENIED),
  };
  await runFor(fixture, MINUTE_MS);
  const { stop } = startLoop(fixture, [failing]);
  await clock.advance(MINUTE_MS);
  expect(fixture.state.jobs.verification?.errors).toHaveProperty('aws');

  fixture.vault.leaderships = [STANDBY];
  await clock.advance(2 * MINUTE_MS);
  await stop();
  expect(fixture.state.jobs.verification?.errors).toEqual({});
});

describe('a watcher', () => {
  /**
   * Lets a leader store one snapshot that is encrypted to `keys.encrypt`, then starts a watcher that decrypts
   * with `keys.identity`.
   */
  async function startWatcher(keys: { readonly encrypt: string; readonly identity: string }) {
    const clock = new FakeClock();
    const storages = createStorages(clock, 'aws');
    const destinations = storages.map((storage) => destinationOf(storage));
    const read = async () => [await identityToRecipient(keys.encrypt)];
    const leader = await createClusterFixture(destinations, { clock, recipients: { read } });
    await runFor(leader, MINUTE_MS);

    const identity = literalSecret(keys.identity);
    const fixture = await createClusterFixture(
      destinations.map((destination) => ({ ...destination, cache: new Map() })),
      { clock, vault: undefined, identity },
    );
    return {
      clock,
      leader,
      fixture,
      aws: storages[0]!,
      ...startLoop(fixture, [watcherJob(fixture.cluster, new Semaphore(1))]),
    };
  }

  it('decrypts each new snapshot once and writes nothing', async () => {
    const identity = await generateHybridIdentity();
    const { clock, leader, fixture, aws, stop } = await startWatcher({ encrypt: identity, identity });
    await clock.advance(30 * MINUTE_MS);
    expect(verifiedSnapshots(fixture)).toEqual(['aws 12:00']);
    await stop();

    clock.pass(HOUR_MS);
    await runFor(leader, MINUTE_MS);
    const stepCountBefore = aws.steps.length;
    const restarted = startLoop(fixture, [watcherJob(fixture.cluster, new Semaphore(1))]);
    await clock.advance(30 * MINUTE_MS);
    await restarted.stop();
    expect(verifiedSnapshots(fixture)).toEqual(['aws 12:00', 'aws 13:31']);
    expect(aws.steps.slice(stepCountBefore).filter((step) => !/^(list|read|stat) /.test(step))).toEqual([]);
  });

  it('reads a snapshot only once, even if another destination takes longer', async () => {
    const clock = new FakeClock();
    const [aws, slow] = createStorages(clock, 'aws', 'slow');
    const destinations = [destinationOf(aws!), destinationOf(slow!)];
    await runFor(await createClusterFixture(destinations, { clock }), MINUTE_MS);
    const fixture = await createClusterFixture(destinations, { clock, vault: undefined });
    const slowRead = Promise.withResolvers<void>();
    const read = slow!.read.bind(slow);
    slow!.read = async function* (key, signal) {
      if (key.endsWith('.snap')) await slowRead.promise;
      yield* read(key, signal);
    };

    const { loop, stop } = startLoop(fixture, [watcherJob(fixture.cluster, new Semaphore(2))]);
    await untilTrue(() => loop.state.jobs.verification?.last_success?.aws);
    await clock.untilAsleep();
    clock.finish(MINUTE_MS);
    await clock.untilAsleep();
    slowRead.resolve();
    await clock.advance(MINUTE_MS);
    await stop();
    expect(verifiedSnapshots(fixture)).toEqual(['aws 12:00', 'slow 12:00']);
  });

  it('reads a snapshot only once after a reload, even if it can no longer list the destination', async () => {
    const identity = await generateHybridIdentity();
    const { clock, fixture, aws, loop, stop } = await startWatcher({ encrypt: identity, identity });
    await clock.advance(MINUTE_MS);
    aws.step = async (step) => {
      if (step === 'list') throw DENIED;
    };

    const cluster = { ...fixture.cluster, destinations: [destinationOf(aws)] };
    const store = { load: async () => fixture.state, save: async () => undefined };
    const job = watcherJob(cluster, new Semaphore(1));
    await loop.reconfigure({ cluster, store, jobs: [job] });
    await until('the second verification', async () => (loop.state.jobs.verification?.total ?? 0) > 1);
    await loop.waitForRefresh();
    const { total, pending } = loop.state.jobs.verification!;
    await stop();
    expect({ total, pending }).toEqual({ total: 2, pending: [] });
  });

  it('reports a changed encryption key', async () => {
    const keys = { encrypt: await generateHybridIdentity(), identity: await generateHybridIdentity() };
    const { clock, fixture, stop } = await startWatcher(keys);
    await clock.advance(MINUTE_MS);
    await stop();
    expect(fixture.state.jobs.verification?.errors.aws).toMatchObject({
      code: 'no_identity',
      advice: expect.stringMatching(/^the encryption key has changed/),
    });
  });

  it('reports a damaged snapshot and reads it only once', async () => {
    const identity = await generateHybridIdentity();
    const { clock, fixture, aws, stop } = await startWatcher({ encrypt: identity, identity });
    flipLastBit(aws, snapshotNamesIn(aws)[0]!);
    await clock.advance(50 * MINUTE_MS);
    await stop();
    expect(fixture.state.jobs.verification?.errors.aws).toMatchObject({ code: 'storage_mismatch' });
    expect(fixture.log.of('snapshot_damaged')).toHaveLength(1);
    expect([...aws.objects.keys()].filter((key) => key.includes('damaged'))).toEqual([]);
  });
});

describe('a snapshot that was replaced', () => {
  const invertBytes = (bytes: Buffer): Buffer => Buffer.from(bytes.map((byte) => byte ^ 0xff));
  /** Returns the state of each snapshot, oldest first. */
  const statesIn = ({ state }: ClusterFixture) =>
    state.destinations[0]?.snapshots.map((snapshot) => snapshot.state).reverse();

  async function createClusterWithTwoSnapshots() {
    const clock = new FakeClock();
    const [aws] = createStorages(clock, 'aws');
    const fixture = await createClusterFixture([destinationOf(aws!)], { clock });
    await runFor(fixture, 1.5 * HOUR_MS);
    return { clock, aws: aws!, fixture, keys: snapshotNamesIn(aws!).map((name) => `snaps/${name}`) };
  }

  const replaceObject = ({ objects }: MemoryStorage, key: string, modifiedAt: Date, change = invertBytes) =>
    objects.set(key, { bytes: change(objects.get(key)!.bytes), modifiedAt });

  it.each([
    { what: 'alone', isWatcher: false, hasManifest: false },
    { what: 'with its manifest', isWatcher: false, hasManifest: true },
    { what: 'alone, for a watcher', isWatcher: true, hasManifest: false },
  ])('is read again, even without a schedule: $what', async ({ isWatcher, hasManifest }) => {
    const { clock, aws, fixture, keys } = await createClusterWithTwoSnapshots();
    const manifestKey = `${keys[0]!.replace('snaps/', 'snaps/manifests/')}.json`;
    // A watcher is a cluster without a Vault client.
    const cluster = isWatcher ? { ...fixture.cluster, vault: undefined } : fixture.cluster;

    clock.pass(6 * MINUTE_MS);
    replaceObject(aws, keys[0]!, clock.now());
    if (hasManifest) replaceObject(aws, manifestKey, clock.now(), (bytes) => bytes);
    const node = { ...fixture, cluster };
    clock.pass(HOUR_MS / 2);
    await checkNow(node);
    expect(node.state.destinations[0]?.snapshots.map(isRewritten)).toEqual([false, true]);

    const createJob = isWatcher ? watcherJob : changeVerificationJob;
    const { stop } = startLoop(node, [createJob(cluster, new Semaphore(1))]);
    await clock.advance(MINUTE_MS);
    await stop();
    expect(statesIn(node)).toEqual(['damaged', 'verified']);
    expect(fixture.log.of('snapshot_damaged')).toHaveLength(1);
  });

  it('does not count as verified if its manifest was deleted after the listing', async () => {
    const { aws, fixture, keys } = await createClusterWithTwoSnapshots();
    const name = keys[1]!.slice('snaps/'.length);
    aws.objects.set(keys[1]!, aws.objects.get(keys[0]!)!);
    aws.objects.delete(`snaps/manifests/${name}.json`);

    const errors: (string | undefined)[] = [];
    const job = verificationJob(fixture.cluster, {
      rule: AT_HALF_PAST_TWO,
      reads: new Semaphore(1),
      share: 0,
    });
    await job.run(taskOf(fixture.state, { report: (_, error) => errors.push(error?.message) }));
    expect(errors).toEqual([`${name}: has lost its manifest`]);
    expect(verifiedSnapshots(fixture)).toEqual([]);
  });

  it('is verified again if it is intact, even after a restart, and is read only once', async () => {
    const { clock, aws, fixture, keys } = await createClusterWithTwoSnapshots();
    clock.pass(HOUR_MS);
    replaceObject(aws, keys[0]!, clock.now(), (bytes) => bytes);
    for (let restart = 0; restart < 3; restart++) {
      const destinations = [destinationOf(aws)];
      const cluster = { ...fixture.cluster, destinations };
      const node = { ...fixture, cluster };
      const { stop } = startLoop(node, [changeVerificationJob(cluster, new Semaphore(1))]);
      await clock.advance(20 * MINUTE_MS);
      await stop();
      expect(statesIn(node)).toEqual(['verified', 'verified']);
      fixture.state = node.state;
    }
    expect(verifiedSnapshots(fixture)).toEqual(['aws 12:00']);
  });

  it('does not stay damaged if someone puts an old damage marker back', async () => {
    const { clock, aws, fixture, keys } = await createClusterWithTwoSnapshots();
    const marker = { name: keys[0]!.slice('snaps/'.length), at: clock.now().toISOString(), by: 'vault-0' };
    const bytes = Buffer.from(
      JSON.stringify({ ...marker, error: { code: 'archive_corrupt', message: 'x' } }),
    );
    clock.pass(2 * HOUR_MS);
    const key = `${keys[0]!.replace('snaps/', 'snaps/manifests/')}.damaged.json`;
    aws.objects.set(key, { bytes, modifiedAt: clock.now() });

    const { stop } = startLoop(fixture, [changeVerificationJob(fixture.cluster, new Semaphore(1))]);
    await clock.advance(MINUTE_MS);
    await stop();
    expect(statesIn(fixture)).toEqual(['verified', 'verified']);
    expect(aws.objects.has(key)).toBe(false);
  });
});

describe('cleanup', () => {
  it('removes the leftovers of killed processes at startup and every day', async () => {
    const clock = new FakeClock();
    const [aws, denying] = createStorages(clock, 'aws', 'strict');
    const fixture = await createClusterFixture([destinationOf(aws!), destinationOf(denying!)], { clock });
    for (let nth = 1; nth < 9; nth++) denying!.inject({ step: 'sweep', nth, error: DENIED });
    aws!.leftovers = ['half a snapshot'];
    const loop = startLoop(fixture, [cleanupJob(fixture.cluster)]);
    await clock.advance(MINUTE_MS);
    expect(fixture.log.of('leftover_removed').map(({ fields }) => fields.what)).toEqual(['half a snapshot']);

    aws!.leftovers = ['another one'];
    clock.pass(DAY_MS);
    await clock.advance(MINUTE_MS);
    expect(fixture.log.of('leftover_removed')).toHaveLength(2);
    await loop.stop();
    expect(fixture.state.jobs.cleanup).toMatchObject({ total: 2, errors: {} });

    aws!.leftovers = ['by a crash loop'];
    const restarted = startLoop(fixture, [cleanupJob(fixture.cluster)]);
    await clock.advance(MINUTE_MS);
    await restarted.stop();
    expect(fixture.log.of('leftover_removed')).toHaveLength(3);
  });

  /** Starts the job with the destinations "good" and "bad". The first sweeps at "bad" fail with this error. */
  async function startFailing(error: SnapshotError, failures: number) {
    const clock = new FakeClock();
    const [good, bad] = createStorages(clock, 'good', 'bad');
    const fixture = await createClusterFixture([destinationOf(good!), destinationOf(bad!)], { clock });
    for (let nth = 1; nth <= failures; nth++) bad!.inject({ step: 'sweep', nth, error });
    const { loop, stop } = startLoop(fixture, [cleanupJob(fixture.cluster)]);
    onTestFinished(stop);
    const problems = () => findProblems(loop.state, clock.now()).filter(({ topic }) => topic === 'cleanup');
    return { fixture, clock, good: good!, problems };
  }

  it('logs and reports a failure until a retry succeeds', async () => {
    const { fixture, clock, problems } = await startFailing(
      new SnapshotError('storage_failed', 'disk error'),
      5,
    );
    await clock.advance(MINUTE_MS / 2);
    expect(problems()).toMatchObject([
      {
        destination: 'bad',
        level: 'attention',
        message: expect.stringMatching(/^cannot remove temporary files: .*disk error$/),
      },
    ]);
    await clock.advance(10 * MINUTE_MS);
    expect(problems()).toEqual([]);
    expect(fixture.log.of('cleanup_failed').filter(({ level }) => level !== 'debug')).toMatchObject([
      { level: 'warn', fields: { destination: 'bad', code: 'storage_failed' } },
    ]);
  });

  it('continues every day at the other destinations while one keeps failing', async () => {
    const { fixture, clock, good } = await startFailing(
      new SnapshotError('storage_misconfigured', 'no'),
      200,
    );
    await clock.advance(MINUTE_MS);
    good.leftovers = ['half a snapshot'];
    for (let hour = 0; hour < 25; hour++) {
      clock.pass(HOUR_MS);
      await clock.advance(MINUTE_MS);
    }
    expect(fixture.log.of('leftover_removed')).toHaveLength(1);
  });

  it('reports nothing if the service cannot list unfinished uploads', async () => {
    const error = new SnapshotError('storage_misconfigured', 'NotImplemented', { cause: { status: 501 } });
    const { clock, problems } = await startFailing(error, 20);
    await clock.advance(MINUTE_MS);
    expect(problems()).toEqual([]);
  });

  it('logs and reports that it cannot clean up the state directory', async () => {
    const clock = new FakeClock();
    const spools = new SpoolDirectory(
      () => Promise.reject(new SnapshotError('spool_failed', 'no usable directory')),
      processesOf(new FakeHost({})),
    );
    const fixture = await createClusterFixture([destinationOf(createStorages(clock, 'aws')[0]!)], {
      clock,
      spools,
    });
    const { loop, stop } = startLoop(fixture, [cleanupJob(fixture.cluster)]);
    onTestFinished(stop);
    await clock.advance(MINUTE_MS);
    expect(fixture.log.events()).toEqual(['warn cleanup_failed']);
    expect(findProblems(loop.state, clock.now())).toMatchObject([{ topic: 'cleanup', code: 'spool_failed' }]);
  });
});
