// Decides how long the other nodes rely on the leader's daemon. A standby keeps quiet at first, so that you get
// one alert instead of three. But it cannot know whether the leader's alert has arrived, so that ends at the
// *deadline*: one grace period after a snapshot became overdue. Only a stored snapshot moves the deadline, never
// an attempt or an outage. With hourly snapshots, the grace period is half an hour:
//
//   12:00  The leader stores its last snapshot.
//   13:00  The next one is *due*. If it fails, the leader alerts.
//   13:30  It is *overdue*. A watcher alerts, and the standbys only show it in their status.
//   14:00  The deadline. A standby that can list the bucket *stands in*: it takes the snapshot itself, and sends
//          a warning about that. Every node that cannot stand in alerts that the snapshot is overdue.
//   14:15  If the stand-in's snapshot has not arrived either, that node alerts, too.
//   14:30  By now, you have the promised alert, if any daemon runs and can deliver it.
//
// Each node works out these times by itself, for each destination. It sees the leader's snapshots in its own
// listings, except for those on the leader's disk, which the leader announces in Vault (`canary.ts`). A standby
// that cannot list the bucket only warns at 14:00 if the announcements show that snapshots continue.
//
// `stand-in.ts` has the rest of a stand-in's life, and `monitoring/problems/reporter.ts` says who reports the
// other problems.

import { lastSnapshot } from './due.ts';
import type { ClusterState, DestinationState, Time } from './state/cluster-state.ts';

/**
 * Whether the due snapshot had not arrived at a destination by the deadline, plus `extraMs`. This node must have
 * looked for it since then, or have been unable to for half a grace period. Otherwise, a standby that returns
 * after days would alert from its saved state.
 */
export function isPastDeadline(destination: DestinationState, state: ClusterState, extraMs = 0): boolean {
  const { is_per_node, since, overdue_at, listed_at = '' } = destination;
  const graceMs = gracePeriodMs(destination);
  const deadlineMs = Date.parse(overdue_at) + graceMs + extraMs;
  if (Date.parse(state.at) < deadlineMs) return false;

  const failure = is_per_node ? state.vault.failure : destination.failure;
  if (failure && msSince(failure.since, state) >= graceMs / 2) return true;
  if (!is_per_node) return Date.parse(listed_at) >= deadlineMs;
  // Each refresh reads the announcement. But a restore brings back an old one, and a new node remembers no
  // later one, so it gives the leader time to announce again.
  return !failure && msSince(since, state) >= 2 * graceMs;
}

/**
 * Whether the leader's daemon seems to have stopped storing snapshots, so that a standby has to do its work. Of
 * these destinations, only those count that this node can list. One of them must be past the deadline, and none
 * may have received a snapshot since that one became due.
 */
export function seemsLeaderDaemonStopped(
  state: ClusterState,
  destinations: readonly DestinationState[],
): boolean {
  const reachable = destinations.filter(({ failure }) => !failure);
  const latestSnapshotAt = lastSnapshot(reachable)?.taken_at ?? '';
  return reachable.some((destination) => {
    const { due_at, reachable_since = due_at } = destination;
    // After an outage of the destination, the leader goes first. With a longer wait, nobody would ever stand in
    // at a bucket that keeps failing for a few minutes.
    const hasLeaderHadTime = msSince(reachable_since, state) >= gracePeriodMs(destination) / 2;
    return hasLeaderHadTime && latestSnapshotAt < due_at && isPastDeadline(destination, state);
  });
}

/** Returns the time from when the next snapshot is due at a destination until it is overdue. */
export function gracePeriodMs({ due_at, overdue_at }: DestinationState): number {
  return Date.parse(overdue_at) - Date.parse(due_at);
}

function msSince(time: Time, state: ClusterState): number {
  return Date.parse(state.at) - Date.parse(time);
}
