// Decides how long the other nodes rely on the leader's daemon. A standby keeps quiet at first, so that you get
// one alert instead of three. But it cannot know whether the leader's alert has arrived, so that ends at the
// *deadline*: one grace period after a snapshot became overdue. Neither a failed attempt nor an outage moves the
// deadline. With hourly snapshots in a bucket, the grace period is half an hour:
//
//   12:00  The leader stores its last snapshot.
//   13:00  The next one is *due*. If it fails, the leader alerts.
//   13:30  It is *overdue*. A watcher alerts, and the standbys only show it in their status.
//   14:00  The deadline. The first standby to notice *stands in*: it takes the snapshot itself, and sends a
//          warning about that. If two start together, only one continues. A standby that cannot stand in
//          alerts that the snapshot is overdue.
//   14:15  If the stand-in's snapshot has not arrived either, that node alerts, too.
//   14:30  The snapshot has been overdue for one interval, which is the latest that we promise an alert.
//
// Each node works out these times by itself, for each destination. Nobody can stand in at the leader's disk, so the
// standbys just alert at 14:00. They know about the snapshots there because the leader *announces* each one in
// Vault (`canary.ts`). If a standby cannot list the bucket, but the announcements continue, its alert at 14:00 is
// only a warning about its own access.
//
// `stand-in.ts` has the rest of a stand-in's life, and `monitoring/problems/reporter.ts` says who reports the
// other problems.

import type { Destination } from './cluster.ts';
import { graceMs as graceMsOfRule, lastSnapshot, tickAfter } from './due.ts';
import { type ClusterState, type DestinationState, type Time, toTime } from './state/cluster-state.ts';

/**
 * Whether the due snapshot had not arrived at a destination by the deadline, or `extraMs` after it. This node
 * must have looked for it since then, or have been unable to for half a grace period. Otherwise, a standby that
 * returns after days would alert from its saved state.
 */
export function isPastDeadline(destination: DestinationState, state: ClusterState, extraMs = 0): boolean {
  const { is_per_node, since: firstSeenAt, overdue_at, listed_at = '' } = destination;
  const graceMs = gracePeriodMs(destination);
  const deadlineMs = Date.parse(overdue_at) + graceMs + extraMs;
  if (Date.parse(state.at) < deadlineMs) return false;

  const blindSince = is_per_node ? state.announcement_unread_since : destination.failure?.since;
  if (blindSince && msSince(blindSince, state) >= graceMs / 2) return true;
  if (!is_per_node) return Date.parse(listed_at) >= deadlineMs;
  // Each refresh reads the announcement. But a restore brings back an old one, and a new node remembers no
  // later one, so it gives the leader time to announce again.
  return !blindSince && msSince(firstSeenAt, state) >= 2 * graceMs;
}

/**
 * Whether the leader's daemon seems to have stopped storing snapshots, so that a standby has to do its work. Of
 * these destinations, only those count that this node can list. One of them must be past the deadline, and none
 * may have received a snapshot since that one became due, except for those with a longer grace period.
 */
export function seemsLeaderDaemonStopped(
  state: ClusterState,
  destinations: readonly DestinationState[],
): boolean {
  const reachable = destinations.filter(({ failure }) => !failure);
  return reachable.some((destination) => {
    const { due_at, reachable_since = due_at } = destination;
    // After an outage of the destination, the leader gets time to retry. With a longer wait, nobody would ever
    // stand in at a bucket that keeps failing for a few minutes.
    const hasLeaderHadTime = msSince(reachable_since, state) >= gracePeriodMs(destination) / 2;
    // A daily bucket that still gets its snapshots must not keep the stand-in away from an hourly one.
    const comparable = reachable.filter((other) => gracePeriodMs(other) <= gracePeriodMs(destination));
    const latestSnapshotAt = lastSnapshot(comparable)?.taken_at ?? '';
    return hasLeaderHadTime && latestSnapshotAt < due_at && isPastDeadline(destination, state);
  });
}

/** Whether the leader has announced a snapshot so recently that the next one is not past its deadline yet. */
export function isAnnouncementRecent({ at, announcement_expires_at = '' }: ClusterState): boolean {
  return at < announcement_expires_at;
}

/** Returns the deadline for the snapshot after one that was stored at this time, by the shortest schedule. */
export function firstDeadlineAfter(
  storedAt: Time,
  destinations: readonly Destination[],
  { vault }: ClusterState,
): Time {
  const deadlinesMs = destinations.map(({ rule }) => {
    const dueMs = tickAfter(rule, Date.parse(storedAt), vault.id ?? '');
    return dueMs + 2 * graceMsOfRule(rule, toTime(dueMs));
  });
  return toTime(Math.min(...deadlinesMs));
}

/** Returns the time from when the next snapshot is due at a destination until it is overdue. */
export function gracePeriodMs({ due_at, overdue_at }: DestinationState): number {
  return Date.parse(overdue_at) - Date.parse(due_at);
}

function msSince(time: Time, state: ClusterState): number {
  return Date.parse(state.at) - Date.parse(time);
}
