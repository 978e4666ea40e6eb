// Decides from what a standby can see whether the leader's daemon has stopped. The standby then stands in
// (`stand-in.ts`), and reports the problems of the cluster (`monitoring/problems/reporter.ts`).

import type { ClusterState, DestinationState, Time } from './state/cluster-state.ts';

/**
 * Whether the leader's daemon seems to have stopped, judging by these destinations. A wrong `true` duplicates
 * the leader's alert or snapshot, and a wrong `false` can leave overdue snapshots unreported.
 *
 * This only looks at the destinations that this node can list now. A snapshot must be long overdue at one of
 * those destinations. Without a canary, a snapshot must be long overdue at all of them.
 */
export function seemsLeaderDaemonStopped(
  state: ClusterState,
  destinations: readonly DestinationState[],
): boolean {
  const reachable = destinations.filter(({ failure }) => !failure);
  // The leader might have been unable to store a snapshot during an outage of the destination. So the wait
  // starts again when that outage ends.
  const hasWaitedSomewhere = reachable.some((destination) =>
    hasWaitedForLeader(destination, state, { outageEndedAt: destination.reachable_since }),
  );
  if (!hasWaitedSomewhere) return false;

  // With a canary, each attempt of the leader's daemon to take a snapshot restarts the wait. The wait is
  // over, so that daemon has stopped trying.
  const hasCanary = state.leader_tried_at !== undefined;
  if (hasCanary) return true;

  // Without a canary, the only sign that the leader's daemon is alive is a new snapshot at any destination.
  // So the wait must be over at all destinations. Here, the end of an outage does not restart the wait,
  // because a destination that comes back says nothing about the leader's daemon.
  return reachable.every((destination) => hasWaitedForLeader(destination, state));
}

interface WaitOptions {
  readonly outageEndedAt?: Time | undefined;
  readonly extraMs?: number;
}

/**
 * Whether the leader's daemon has had enough time to store the due snapshot at this destination, or to report
 * why it cannot. The wait lasts for two grace periods, plus `extraMs`. It starts at the latest of these times:
 *
 * - when the snapshot became due
 * - `outageEndedAt`, if the caller passes it
 * - one grace period after the leader's daemon last tried to take a snapshot, if the canary shows that time
 */
export function hasWaitedForLeader(
  destination: DestinationState,
  state: ClusterState,
  { outageEndedAt, extraMs = 0 }: WaitOptions = {},
): boolean {
  const { is_per_node, due_at, listed_at = '' } = destination;
  const dueMs = Date.parse(due_at);
  const graceMs = gracePeriodMs(destination);
  const outageEndMs = outageEndedAt === undefined ? dueMs : Date.parse(outageEndedAt);
  const attemptEndMs = state.leader_tried_at ? Date.parse(state.leader_tried_at) + graceMs : 0;
  const waitEndMs = Math.max(dueMs, outageEndMs, attemptEndMs) + 2 * graceMs + extraMs;

  // The wait only counts as over if this node has looked for the snapshot after the end of the wait. For a
  // shared destination, that is the time of the last listing. This node cannot list the leader's local disk,
  // but reads the name of the latest snapshot there from the canary, at each refresh of the state.
  const lastCheckedAt = is_per_node ? state.at : listed_at;
  return waitEndMs <= Date.parse(lastCheckedAt);
}

/** Returns the time from when the next snapshot is due at a destination until it is overdue. */
export function gracePeriodMs({ due_at, overdue_at }: DestinationState): number {
  return Date.parse(overdue_at) - Date.parse(due_at);
}
