// The status alone does not show whether a daemon is idle. If a job ends during a check, that check looks like
// the last one, but another follows. So this file also asks the daemon's clock whether all loops are asleep.

import { expect } from 'vitest';
import type { JobState } from '../../../src/core/cluster/state/cluster-state.ts';
import type { ShiftedClock } from '../fakes/shifted-clock.ts';
import type { Status } from '../fixtures/example-states.ts';

/** A process has loops for its alerts, its state directory, its access to its files, and Kubernetes volumes. */
const LOOPS_PER_PROCESS = 4;
/** Each cluster has a loop for its jobs. In a daemon, another loop renews its token. */
const LOOPS_PER_CLUSTER = { daemon: 2, watcher: 1 };

/** Returns the status of a daemon or watcher, and throws unless all of its loops are asleep. Call it in `until`. */
export async function readStatusWhileAsleep(
  kind: 'daemon' | 'watcher',
  clock: ShiftedClock,
  readStatus: () => Promise<Status>,
): Promise<Status> {
  const { wakeUps, sleeperCount } = clock;
  const status = await readStatus();
  const { clusters } = status;
  // Until the first check of a cluster, `at` is in the year 1970.
  if (clusters.length === 0 || clusters.some(({ at }) => Date.parse(at) === 0))
    throw new Error('a cluster was not checked yet');
  // A cluster whose configuration was never valid has no destinations, and no loops.
  const clusterCount = clusters.filter(({ destinations }) => destinations.length > 0).length;
  expect(sleeperCount, 'sleeping loops').toBe(LOOPS_PER_PROCESS + clusterCount * LOOPS_PER_CLUSTER[kind]);
  // The status is only conclusive if no loop was awake at any time during the request.
  expect(clock.wakeUps, 'wake-ups').toBe(wakeUps);
  return status;
}

export function hasRunningJob({ clusters }: Status): boolean {
  return clusters.some(({ jobs }) => Object.values(jobs).some(isRunning));
}

/** The daemon's own failures look like jobs that never end. Unlike a running job, they have nothing pending. */
function isRunning({ ended_at, pending, failure }: JobState): boolean {
  return !ended_at && (pending.length > 0 || !failure);
}
