// Tests how often the daemon retries a destination that denies uploads. Each retry makes Vault send a whole
// snapshot, so retries must be rare, but a repaired destination must still get a snapshot soon.

import { expect, it } from 'vitest';
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../../src/base/units.ts';
import { SnapshotError } from '../../../src/errors.ts';
import { FakeClock } from '../../support/fakes/fake-clock.ts';
import { MemoryStorage } from '../../support/fakes/memory-storage.ts';
import {
  createClusterFixture,
  destinationOf,
  snapshotTimesIn,
  startLoop,
} from '../../support/fixtures/cluster-fixture.ts';

const DENIED = new SnapshotError('storage_denied', 'AccessDenied');

/**
 * Creates a cluster with the destinations "good" and "bad". `denied` says which uploads "bad" denies:
 * "nothing", "snapshots", or "everything" including small files.
 */
async function createDenyingCluster(everyMs: number, denied: string) {
  const clock = new FakeClock();
  const [good, bad] = ['good', 'bad'].map((name) => new MemoryStorage({ name, now: () => clock.now() }));
  const originalStep = bad!.step;
  bad!.step = async (step, key, signal) => {
    const isDenied = denied === 'everything' || (denied === 'snapshots' && key.endsWith('.snap'));
    if (step === 'open' && isDenied) throw DENIED;
    await originalStep.call(bad, step, key, signal);
  };
  const rule = { kind: 'interval', everyMs } as const;
  const fixture = await createClusterFixture(
    [destinationOf(good!, { rule }), destinationOf(bad!, { rule })],
    {
      clock,
    },
  );
  const repair = () => {
    bad!.step = originalStep;
  };
  return { clock, good: good!, bad: bad!, fixture, repair };
}

const countSnapshotsSentBy = ({ calls }: { readonly calls: readonly string[] }) =>
  calls.filter((call) => call === 'openSnapshot').length;

it.each([
  { denied: 'nothing', everyMs: HOUR_MS, days: 1, maxSnapshots: 24 },
  { denied: 'everything', everyMs: HOUR_MS, days: 1, maxSnapshots: 25 },
  { denied: 'everything', everyMs: DAY_MS, days: 3, maxSnapshots: 5 },
  { denied: 'snapshots', everyMs: HOUR_MS, days: 1, maxSnapshots: 25 },
])('makes Vault send hardly more snapshots than scheduled: a destination denies $denied for $days days', async ({
  denied,
  everyMs,
  days,
  maxSnapshots,
}) => {
  const { clock, good, fixture } = await createDenyingCluster(everyMs, denied);
  const { stop } = startLoop(fixture);
  await clock.advance(days * DAY_MS - 1);
  await stop();
  expect(snapshotTimesIn(good).length).toBeGreaterThanOrEqual((days * DAY_MS) / everyMs);
  expect(countSnapshotsSentBy(fixture.vault)).toBeLessThanOrEqual(maxSnapshots);
});

it('stores a snapshot within an hour after the destination accepts files again', async () => {
  const { clock, bad, fixture, repair } = await createDenyingCluster(DAY_MS, 'everything');
  const { stop } = startLoop(fixture);
  await clock.advance(5.5 * HOUR_MS);
  expect(snapshotTimesIn(bad)).toEqual([]);
  repair();
  await clock.advance(HOUR_MS);
  await stop();
  expect(snapshotTimesIn(bad)).toHaveLength(1);
});

it('stores a snapshot within 15 minutes of a repair if no other destination works', async () => {
  const clock = new FakeClock();
  const aws = new MemoryStorage({ name: 'aws', now: () => clock.now() });
  const fixture = await createClusterFixture([destinationOf(aws)], { clock });
  const { step } = aws;
  aws.step = async () => {
    throw DENIED;
  };
  const { stop } = startLoop(fixture);
  await clock.advance(3.1 * HOUR_MS);
  aws.step = step;
  await clock.advance(15 * MINUTE_MS);
  await stop();
  expect(snapshotTimesIn(aws)).toHaveLength(1);
});

it('retries right after a restart, because someone might have repaired the destination', async () => {
  const { clock, bad, fixture, repair } = await createDenyingCluster(DAY_MS, 'everything');
  const { stop } = startLoop(fixture);
  await clock.advance(MINUTE_MS);
  await stop();
  repair();
  const restarted = startLoop(fixture);
  await clock.advance(MINUTE_MS);
  await restarted.stop();
  expect(snapshotTimesIn(bad)).toHaveLength(1);
});
