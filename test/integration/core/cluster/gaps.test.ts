// A gap is a time in which snapshots were due, but none was taken. Manifests record gaps, so that they can be
// told apart from the holes that retention leaves. These tests cover how gaps are recorded and found.

import { expect, it } from 'vitest';
import { HOUR_MS } from '../../../../src/base/units.ts';
import { KEEP_ALL } from '../../../../src/configuration/keys/retention.ts';
import { planRetention } from '../../../../src/core/catalog/retention/retention.ts';
import { findGaps } from '../../../../src/core/cluster/gaps.ts';
import { snapshotJob } from '../../../../src/core/cluster/jobs/snapshot-job.ts';
import { FakeClock } from '../../../support/fakes/fake-clock.ts';
import { STANDBY } from '../../../support/fakes/fake-vault.ts';
import { MemoryStorage } from '../../../support/fakes/memory-storage.ts';
import {
  createClusterFixture,
  destinationOf,
  runFor,
  snapshotTimesIn,
  startLoop,
  startLoopWithRetention,
} from '../../../support/fixtures/cluster-fixture.ts';
import { EXAMPLE_SUMMARY } from '../../../support/fixtures/manifest.ts';
import { untilTrue } from '../../../support/helpers/wait.ts';

const NOW = new Date('2026-12-20T12:30:00Z');
const RETAIN = { ...KEEP_ALL, last: 48, daily: 60 };

/** A time without snapshots. Both ends are in hours before now, so `from` is the larger number. */
type Outage = readonly [from: number, to: number];

const timeAt = (hoursAgo: number) => new Date(NOW.getTime() - hoursAgo * HOUR_MS).toISOString();

/** Returns what retention keeps of 90 days of hourly snapshots, if none were taken during the outages. */
function retainedSnapshots(...outages: readonly Outage[]) {
  const allHours = Array.from({ length: 90 * 24 }, (_, index) => 90 * 24 - index);
  const isInOutage = (hoursAgo: number) => outages.some(([from, to]) => hoursAgo <= from && hoursAgo > to);
  const snapshots = allHours
    .filter((hoursAgo) => !isInOutage(hoursAgo))
    .map((hoursAgo) => {
      const earlierOutages = outages.filter(([, to]) => to >= hoursAgo);
      const gaps = earlierOutages.map(([from, to]) => ({ from: timeAt(from + 1), to: timeAt(to) }));
      const manifest = { ...EXAMPLE_SUMMARY, gaps };
      const taken_at = timeAt(hoursAgo);
      return { name: taken_at, taken_at, stored_at: taken_at, size: 1, state: 'verified', manifest } as const;
    });

  const subject = { snapshots, policy: RETAIN, missing: [], pins: [], losses: [], breaks: [] };
  const { keep } = planRetention(subject, { now: NOW, clusterId: undefined });
  const keptNames = new Set(keep.map(({ name }) => name));
  return snapshots.filter(({ name }) => keptNames.has(name));
}

it('finds no gap in a history that retention has thinned out', () => {
  expect(retainedSnapshots().length).toBeLessThan(120);
  expect(findGaps(retainedSnapshots())).toEqual([]);
});

it.each([
  ['three hours yesterday', [[20, 17]] as const, 4],
  ['two days in the past month', [[20 * 24, 18 * 24]] as const, 48],
])('finds %s without snapshots', (_, outages, hours) => {
  const [gap, ...otherGaps] = findGaps(retainedSnapshots(...outages));
  expect(otherGaps).toEqual([]);
  const durationMs = Date.parse(gap!.to) - Date.parse(gap!.from);
  expect(durationMs).toBeGreaterThanOrEqual(hours * HOUR_MS);
  expect(durationMs).toBeLessThan((hours + 24) * HOUR_MS);
});

it('finds the time in which no node took a snapshot, but not a change of the leader', async () => {
  const clock = new FakeClock('2026-03-01T12:00:00Z');
  const aws = new MemoryStorage({ name: 'aws', now: () => clock.now() });
  const nodes = await Promise.all(
    ['vault-0', 'vault-1'].map((node) => createClusterFixture([destinationOf(aws)], { clock, node })),
  );
  // The nodes take turns. During the third turn, the running node is a standby, so nobody takes snapshots.
  for (const [turn, hours] of [2, 2, 3, 2].entries()) {
    const node = nodes[turn % 2]!;
    if (hours === 3) node.vault.leaderships = [STANDBY];
    await runFor(node, hours * HOUR_MS);
  }
  const gaps = findGaps(nodes[1]!.state.destinations[0]!.snapshots);
  expect(gaps).toEqual([{ from: '2026-03-01T16:00:00.000Z', to: '2026-03-01T19:00:00.000Z' }]);
});

it('still finds a gap after all snapshots from before it were deleted', async () => {
  const clock = new FakeClock();
  const aws = new MemoryStorage({ name: 'aws', now: () => clock.now() });
  const fixture = await createClusterFixture([destinationOf(aws, { retain: { ...KEEP_ALL, last: 2 } })], {
    clock,
  });
  const runHours = async (hours: number) => {
    const { stop } = startLoopWithRetention(fixture);
    await clock.advance(hours * HOUR_MS);
    await stop();
  };
  await runHours(1);
  clock.pass(5 * HOUR_MS);
  await runHours(4);
  expect(snapshotTimesIn(aws)).toHaveLength(2);
  const gaps = findGaps(fixture.state.destinations[0]!.snapshots);
  expect(gaps).toEqual([{ from: '2026-03-01T13:00:00.000Z', to: '2026-03-01T18:00:00.000Z' }]);
});

it('finds no gap in the past if a new schedule requires more snapshots', async () => {
  const clock = new FakeClock();
  const aws = new MemoryStorage({ name: 'aws', now: () => clock.now() });
  const daily = { kind: 'interval', everyMs: 24 * HOUR_MS } as const;
  const fixture = await createClusterFixture([destinationOf(aws, { rule: daily })], { clock });
  const { loop, stop } = startLoop(fixture);
  await clock.advance(10 * HOUR_MS);
  const cluster = { ...fixture.cluster, destinations: [destinationOf(aws)] };
  const store = { load: async () => fixture.state, save: async () => undefined };
  void loop.reconfigure({ cluster, store, jobs: [snapshotJob(cluster)] });
  const snapshots = () => loop.state.destinations[0]!.snapshots;
  await untilTrue(() => snapshots().length >= 2);
  await stop();
  expect(findGaps(snapshots())).toEqual([]);
});
