// Decides which node sends the alert about a problem. A daemon runs on each Vault node, and several of them
// can find the same problem, but the operator should get one alert.
//
// - Each node reports the problems that only it can see, such as its clock, its token or its local disk.
//   If a credential is about to expire, the leader alerts first, because the nodes often share it.
// - The leader's daemon reports the problems of the cluster, because it sees their cause. So does a watcher,
//   which monitors the destinations from another host.
// - The standbys only report the problems of the cluster if the leader's daemon seems to have stopped, or if
//   it cannot know that files are missing.

import { DAY_MS } from '../../base/units.ts';
import { findingsOf } from '../../core/catalog/memory.ts';
import { isOverdue, lastSnapshot } from '../../core/cluster/due.ts';
import type { ClusterState, DestinationState, Time } from '../../core/cluster/state/cluster-state.ts';
import type { Problem } from './problem.ts';
import { rulesOfTopic } from './topics.ts';

export function isReporter(state: ClusterState, problem: Problem, now: Date): boolean {
  const isOnlyVaultDown = problem.topic === 'vault' && problem.level === 'attention';
  if (isOnlyVaultDown) return reportsVaultOutage(state);
  if (letsLeaderWarnFirst(state, problem, now)) return false;
  return isNodeProblem(state, problem) || isUnknownToLeader(state, problem) || reportsForCluster(state, now);
}

/** Whether this node misses files that the leader's catalog knows nothing about. */
export function isUnknownToLeader({ destinations }: ClusterState, { topic, destination }: Problem): boolean {
  if (topic !== 'missing' && topic !== 'drill_records') return false;
  return destinations.filter(({ name }) => name === destination).some(hasUnrelatedCatalog);
}

/**
 * Whether another node has stored a catalog that does not continue the one that this node remembers. That
 * happens if the leader loses its state while the catalog is deleted or replaced by an old one. The leader
 * then cannot know what is missing.
 */
export function hasUnrelatedCatalog({ catalog_version, unrelated_catalog }: DestinationState): boolean {
  return unrelated_catalog !== undefined && unrelated_catalog === catalog_version;
}

/**
 * Whether a standby still holds back its alert about a credential. It cannot know whether the leader has the
 * same one. If so, the operator can replace it on all nodes after a single alert. The standby waits for half
 * of the time that is left, or for a day if no end is known.
 */
function letsLeaderWarnFirst(
  { role, vault, credentials }: ClusterState,
  { topic, since }: Problem,
  now: Date,
): boolean {
  const credential = credentials?.find(({ kind }) => kind === topic);
  if (role !== 'standby' || !credential || vault.token_failure) return false;
  const sinceMs = Date.parse(since);
  const hasDeadline = credential.status !== 'last use' && credential.expires_at !== undefined;
  const waitMs = hasDeadline ? (Date.parse(credential.expires_at) - sinceMs) / 2 : DAY_MS;
  return now.getTime() < sinceMs + waitMs;
}

/**
 * Whether this node sends an alert that its Vault is unreachable or sealed, while no snapshot is overdue yet.
 * The node that was the last leader always sends it. Any other node waits for a snapshot from after the start
 * of its outage, which shows that the rest of the cluster works. So an outage of the whole cluster causes
 * only one alert.
 */
function reportsVaultOutage(state: ClusterState): boolean {
  if (!isAnotherNodeLeader(state)) return true;
  const latestSnapshotAt = lastSnapshot(state.destinations)?.taken_at ?? '';
  return latestSnapshotAt > (state.vault.failure?.since ?? '');
}

/**
 * Whether only this node can see the problem, because it is about the node itself or about its local disk.
 */
export function isNodeProblem({ destinations }: ClusterState, { topic, destination }: Problem): boolean {
  if (rulesOfTopic(topic).reportedBy === 'each node') return true;
  // A lack of new snapshots is a problem of the cluster, even if they are stored on local disks.
  if (topic === 'snapshots') return false;

  // The problem about a mass deletion has no `destination`. So use the destinations whose catalogs record the
  // deletion.
  const affected =
    topic === 'mass_deletion'
      ? destinations.filter(hasMassDeletion)
      : destinations.filter(({ name }) => name === destination);
  return affected.length > 0 && affected.every(({ is_per_node }) => is_per_node);
}

export function hasMassDeletion(destination: DestinationState): boolean {
  return findingsOf(destination).losses.length > 0;
}

export function reportsForCluster(state: ClusterState, now: Date): boolean {
  if (isAnotherNodeLeader(state)) return seemsLeaderDaemonStopped(state);
  // Vault does not say who the leader is, and this node might have been the last leader. So this node reports
  // as soon as a snapshot is overdue.
  if (state.role === 'unknown') return state.destinations.some((destination) => isOverdue(destination, now));
  // This is the leader or a watcher.
  return true;
}

/**
 * Whether another node is the leader. If Vault cannot say that for sure, the node that stored the latest
 * snapshot counts as the leader.
 */
function isAnotherNodeLeader({ role, vault, destinations }: ClusterState): boolean {
  if (role === 'standby') return true;
  const isRoleUncertain = role === 'unknown' || vault.is_assumed === true;
  return isRoleUncertain && lastSnapshot(destinations)?.counts_as_own === false;
}

/**
 * Whether the leader's daemon seems to have stopped, so that this node has to report in its place. A wrong
 * `true` duplicates the leader's alert, and a wrong `false` can leave overdue snapshots unreported.
 *
 * This only looks at the destinations that this node can list now. A snapshot must be long overdue at one of
 * those destinations. Without a canary, a snapshot must be long overdue at all of them.
 */
function seemsLeaderDaemonStopped(state: ClusterState): boolean {
  const reachable = visibleDestinations(state).filter(({ failure }) => !failure);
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

/**
 * Whether the leader's daemon has had enough time to store the due snapshot at this destination, or to report
 * why it cannot. The wait lasts for two grace periods. A grace period is the time from when a snapshot is due
 * until it is overdue. The wait starts at the latest of these times:
 *
 * - when the snapshot became due
 * - `outageEndedAt`, if the caller passes it
 * - one grace period after the leader's daemon last tried to take a snapshot, if the canary shows that time
 */
function hasWaitedForLeader(
  destination: DestinationState,
  state: ClusterState,
  { outageEndedAt }: { readonly outageEndedAt?: Time | undefined } = {},
): boolean {
  const { is_per_node, due_at, overdue_at, listed_at = '' } = destination;
  const dueMs = Date.parse(due_at);
  const graceMs = Date.parse(overdue_at) - dueMs;
  const outageEndMs = outageEndedAt === undefined ? dueMs : Date.parse(outageEndedAt);
  const attemptEndMs = state.leader_tried_at ? Date.parse(state.leader_tried_at) + graceMs : 0;
  const waitEndMs = Math.max(dueMs, outageEndMs, attemptEndMs) + 2 * graceMs;

  // The wait only counts as over if this node has looked for the snapshot after the end of the wait. For a
  // shared destination, that is the time of the last listing. This node cannot list the leader's local disk,
  // but reads the name of the latest snapshot there from the canary, at each refresh of the state.
  const lastCheckedAt = is_per_node ? state.at : listed_at;
  return waitEndMs <= Date.parse(lastCheckedAt);
}

/**
 * Returns the destinations at which this node would notice a new snapshot. If another node is the leader, new
 * local snapshots go to the disk of that node, so local disks are left out. The exception is a standby that
 * learns about those snapshots from the canary.
 */
export function visibleDestinations(state: ClusterState): readonly DestinationState[] {
  if (!isAnotherNodeLeader(state)) return state.destinations;
  return state.destinations.filter(({ is_per_node, last }) => {
    const isAnnouncedByLeader = state.role === 'standby' && last?.counts_as_own === false;
    return !is_per_node || isAnnouncedByLeader;
  });
}
