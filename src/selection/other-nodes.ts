// If each node stores snapshots on its own disk, no node has the whole history. Suppose that node 1 takes a
// snapshot, a password changes, and node 2 becomes the leader and takes the next one. Nothing on node 1 shows
// that its snapshot is outdated. So a snapshot only counts as the latest if this host has been the leader ever
// since. In every other case, the operator decides.

import { bestEffort } from '../base/async/timeout.ts';
import { systemClock } from '../base/time/clock.ts';
import { intervalMs } from '../base/time/schedule.ts';
import { formatDuration, formatTime } from '../base/units.ts';
import { graceMs } from '../core/cluster/due.ts';
import { connect } from '../core/vault/http/server.ts';
import { findRole, thisHost } from '../core/vault/leader.ts';
import { advise, cli, SnapshotError } from '../errors.ts';
import type { SelectionContext } from './context.ts';
import { mightHideData, type TimelineGap } from './decide.ts';
import type { Snapshot } from './read-snapshot.ts';
import { listClusterIds, type Timeline, UNKNOWN_TIME } from './timeline.ts';

/** Finds out whether other nodes might have snapshots on their own disks. It asks Vault at most once. */
export class OtherNodes {
  #tenure: Promise<Date | string> | undefined;

  /** Returns a gap if they might have a newer snapshot than this one, or without one, any snapshot. */
  async findGap(
    context: SelectionContext,
    timeline: Timeline,
    snapshot?: Snapshot,
  ): Promise<TimelineGap | undefined> {
    const hasSeveralNodes = snapshot
      ? snapshot.summary.meta.servers.length > 1
      : timeline.listed.some(({ manifest }) => manifest && manifest.raft_nodes.length > 1);
    if (!hasSeveralNodes) return undefined;
    return await this.findGapSince(context, snapshot?.takenAt, listClusterIds(timeline)[0]);
  }

  /** Returns a gap if another node might have stored a snapshot since this time, or without one, ever. */
  async findGapSince(
    context: SelectionContext,
    time: Date | undefined,
    clusterId?: string,
  ): Promise<TimelineGap | undefined> {
    const { addr } = context.loaded.values;
    // With a list of URLs, one daemon takes all snapshots.
    if (typeof addr !== 'string') return undefined;
    if (!context.destinations.some(({ storage }) => storage.definition.isLocal)) return undefined;

    this.#tenure ??= readTenure(context, addr, clusterId);
    const tenure = await this.#tenure;
    if (time && tenure instanceof Date && tenure < time) return undefined;
    const reason =
      tenure instanceof Date ? `this host has only been the leader since ${formatTime(tenure)}` : tenure;
    const error = new SnapshotError(
      'refused',
      `other nodes might have snapshots on their own disks, and ${reason}`,
      {
        advice: advise`if another node still has its disk, run ${cli('list')} there, and compare the times`,
      },
    );
    return { kind: 'elsewhere', error };
  }
}

/** Returns since when this host has been the leader of the cluster, or why that is not known. */
async function readTenure(
  { loaded, signal }: SelectionContext,
  addr: string,
  clusterId: string | undefined,
): Promise<Date | string> {
  const ask = (asking: AbortSignal) =>
    findRole(connect(addr, loaded.values.tls), thisHost, systemClock, asking);
  const role = await bestEffort(ask, signal);
  if (role instanceof SnapshotError || (clusterId && role.sealStatus?.cluster_id !== clusterId))
    return 'no leader of that cluster responds';
  const { leadership, leaderStatus } = role;
  if (leadership.role === 'standby' || leadership.isAssumed) return 'this host is not the leader';
  // A server that does not know the time leaves it out, or sends the year 1.
  const since = new Date(leaderStatus.active_time ?? 0);
  return since > UNKNOWN_TIME ? since : 'the server does not say since when it has been the leader';
}

/**
 * The rule for a pod's bootstrap, which has nobody to ask and never has a running cluster. It returns a gap if
 * the schedule expects a newer snapshot than the latest one here, and there is a place where that could be.
 */
export function findOverdue(
  context: SelectionContext,
  timeline: Timeline,
  before: Date | undefined,
): TimelineGap | undefined {
  const latest = timeline.entries.find(({ gaps }) => gaps.every(mightHideData))?.takenAt;
  if (!latest || latest <= UNKNOWN_TIME || timeline.seesAllSnapshots) return undefined;
  const now = context.host.clock.now();
  const isOnSchedule = context.destinations.every(
    ({ rule }) =>
      Number(before ?? now) - Number(latest) <=
      intervalMs(rule, latest) + graceMs(rule, latest.toISOString()),
  );
  if (isOnSchedule) return undefined;
  const age = formatDuration(Number(now) - Number(latest));
  const fact = `the latest snapshot here is ${age} old, but another node or destination might have a newer one`;
  const error = new SnapshotError('refused', fact, {
    advice: 'look for it on the other volumes and destinations',
  });
  return { kind: 'elsewhere', error };
}
