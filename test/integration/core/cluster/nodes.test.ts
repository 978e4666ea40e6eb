// Tests how several daemons of one cluster share the work, with a fake Vault and one fake clock. The second
// argument of `clock.advance` is the number of daemons that are running.

import { describe, expect, it } from 'vitest';
import { HOUR_MS, MINUTE_MS } from '../../../../src/base/units.ts';
import { FakeClock } from '../../../support/fakes/fake-clock.ts';
import { LEADER, STANDBY } from '../../../support/fakes/fake-vault.ts';
import { MemoryStorage } from '../../../support/fakes/memory-storage.ts';
import {
  type ClusterFixture,
  createClusterFixture,
  destinationOf,
  snapshotNamesIn,
  snapshotTimesIn,
  startLoop,
} from '../../../support/fixtures/cluster-fixture.ts';

/**
 * This is what each daemon sees behind a load balancer: it cannot identify the leader, and assumes that its
 * own does.
 */
const ASSUMED_LEADER = {
  role: 'leader',
  reason: 'perhaps',
  isAssumed: true,
  appliedIndex: undefined,
} as const;

/**
 * Creates the daemons of one cluster. They share a bucket, and each has a local directory. The first node is
 * the leader.
 */
async function createNodes(size: number, everyMs = HOUR_MS) {
  const clock = new FakeClock();
  const createStorage = (name: string, kind = 'aws') =>
    new MemoryStorage({ name, kind, now: () => clock.now() });
  const rule = { kind: 'interval', everyMs } as const;
  const bucket = createStorage('aws');
  const directories = Array.from({ length: size }, () => createStorage('disk', 'local'));

  const nodes: ClusterFixture[] = [];
  for (const [index, directory] of directories.entries()) {
    const destinations = [destinationOf(bucket, { rule }), destinationOf(directory, { rule })];
    nodes.push(await createClusterFixture(destinations, { clock, node: `vault-${index}` }));
  }

  const makeLeader = (leaderIndex: number) => {
    for (const [index, { vault }] of nodes.entries())
      vault.leaderships = [index === leaderIndex ? LEADER : STANDBY];
  };
  makeLeader(0);

  const loops: ReturnType<typeof startLoop>[] = [];
  /** Starts the daemons one after the other, and advances the clock by `offsetMs` after each. */
  const startAll = async (offsetMs: number) => {
    for (const node of nodes) {
      loops.push(startLoop(node));
      await clock.advance(offsetMs, loops.length);
    }
  };
  const stop = async () => void (await Promise.all(loops.map((loop) => loop.stop())));
  return { clock, bucket, directories, nodes, makeLeader, loops, startAll, stop };
}

/** Returns the times of day at which the stored snapshots were taken, such as `12:00`. */
const timesOfDayIn = (storage: MemoryStorage) => snapshotTimesIn(storage).map((time) => time.slice(11));
const minutesBetween = (storage: MemoryStorage) => {
  const times = snapshotTimesIn(storage).map((time) => Date.parse(`${time}Z`));
  return times.slice(1).map((time, index) => (time - times[index]!) / MINUTE_MS);
};

describe('several daemons in one cluster', () => {
  it("store one snapshot per interval, and the standbys log the Lucretius agent's message", async () => {
    const { clock, bucket, directories, nodes, startAll, stop } = await createNodes(3);
    await startAll(10 * MINUTE_MS);
    await clock.advance(2 * HOUR_MS, 3);
    await stop();
    expect(timesOfDayIn(bucket)).toEqual(['12:00', '13:00', '14:00']);
    expect(directories.map(timesOfDayIn)).toEqual([timesOfDayIn(bucket), [], []]);
    expect(nodes[1]?.log.lines).toMatchObject(
      ['12:10', '13:00', '14:00'].map(() => ({
        level: 'info',
        fields: { event: 'standby', reason: 'another node is the leader' },
        message: 'Not running on leader node, skipping.',
      })),
    );
  });

  it.each([0, 30, 59.5])('keep the interval if the leader changes after %d minutes', async (minutes) => {
    const { clock, bucket, directories, makeLeader, startAll, stop } = await createNodes(2);
    await startAll(MINUTE_MS);
    await clock.advance(minutes * MINUTE_MS, 2);
    makeLeader(1);
    await clock.advance(2 * HOUR_MS, 2);
    await stop();
    expect(minutesBetween(bucket)).toEqual(minutesBetween(bucket).map(() => 60));
    // The new leader's local directory is empty, so it takes a snapshot right away.
    const [first, ...laterTimes] = timesOfDayIn(directories[1]!);
    expect(first).toMatch(/^12:0[23]|^12:3[23]|^13:0[12]/);
    expect(laterTimes).toEqual(timesOfDayIn(bucket).slice(-laterTimes.length));
  });

  it('store one snapshot per interval even if leadership keeps moving between them', async () => {
    const { clock, bucket, makeLeader, startAll, stop } = await createNodes(2);
    await startAll(15 * MINUTE_MS);
    for (let halfHour = 1; halfHour <= 8; halfHour++) {
      makeLeader(halfHour % 2);
      await clock.advance(20 * MINUTE_MS, 2);
      makeLeader((halfHour + 1) % 2);
      await clock.advance(10 * MINUTE_MS, 2);
    }
    await stop();
    expect(timesOfDayIn(bucket)).toEqual(['12:00', '13:00', '14:00', '15:00', '16:00']);
  });

  it('are at most a quarter of an interval late if the leader dies right before a snapshot is due', async () => {
    const { clock, bucket, makeLeader, loops, startAll, stop } = await createNodes(2, 20_000);
    await startAll(1_000);
    await clock.advance(57_500, 2);
    await loops[0]?.stop();
    makeLeader(1);
    await clock.advance(60_000);
    await stop();
    // These are the last five digits of the Unix time in each name. 66400 is 12:00:00.
    const seconds = snapshotNamesIn(bucket).map((name) => name.slice(-19, -14));
    expect(seconds).toEqual(['66400', '66420', '66440', '66461', '66480', '66500']);
  });

  it('store one snapshot per interval behind a load balancer, and take over if one dies', async () => {
    const { clock, bucket, directories, nodes, loops, startAll, stop } = await createNodes(3);
    for (const { vault } of nodes) vault.leaderships = [ASSUMED_LEADER];
    await startAll(MINUTE_MS);
    await clock.advance(3 * HOUR_MS, 3);
    expect(timesOfDayIn(bucket)).toEqual(['12:00', '13:00', '14:00', '15:00']);
    expect(directories.map(timesOfDayIn)).toEqual([timesOfDayIn(bucket), [], []]);
    await loops[0]?.stop();
    await clock.advance(3 * HOUR_MS, 2);
    await stop();
    expect(timesOfDayIn(bucket).slice(4)).toEqual(['16:12', '17:00', '18:00']);
  });
});
