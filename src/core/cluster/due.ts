// Decides when a snapshot is due at a destination, and when it is overdue. A tick is a time at which the
// schedule calls for a snapshot. The next snapshot is due at the first tick after the previous snapshot, and
// it is overdue after a grace period. Every node applies these rules to the stored snapshots, so a new leader
// continues the schedule. `schedule-start.ts` decides which snapshot counts as the previous one.

import { createHash } from 'node:crypto';
import { intervalMs, nextTime, type ScheduleRule } from '../../base/time/schedule.ts';
import { HOUR_MS, MINUTE_MS } from '../../base/units.ts';
import type { Destination } from './cluster.ts';
import { findScheduleStart } from './schedule-start.ts';
import {
  type ClusterState,
  type DestinationState,
  type LastSnapshot,
  latestOf,
  notBefore,
  type Time,
  toTime,
} from './state/cluster-state.ts';

/**
 * Returns the first time after `fromMs` at which the schedule calls for a snapshot. For an interval, these
 * times have an offset that is derived from the cluster ID: `1h` means once per hour, at a minute that
 * differs between clusters. Cron expressions are never shifted.
 */
export function tickAfter(rule: ScheduleRule, fromMs: number, clusterId: string): number {
  if (rule.kind === 'cron') return nextTime(rule, new Date(fromMs)).getTime();
  const { everyMs } = rule;
  const seconds = Math.floor((fractionOf(clusterId) * Math.min(everyMs, HOUR_MS)) / 1000);
  const shiftMs = seconds * 1000;
  return (Math.floor((fromMs - shiftMs) / everyMs) + 1) * everyMs + shiftMs;
}

/**
 * Sets `due_at` and `overdue_at` of each destination. `configured` has the same order as the destinations in
 * the state. Each of these times is computed from the time above it:
 *
 *   scheduledAt   when the schedule calls for the next snapshot
 *   delayedAt     a little later, if another node behind the same load balancer should go first
 *   due_at        not before `scheduled_from`, so that a changed schedule does not apply to the past
 *   graceStartAt  not before this node became the leader, because it needs time for its first snapshot
 *   overdue_at    one grace period later
 */
export function withDueTimes(state: ClusterState, configured: readonly Destination[]): ClusterState {
  const latest = lastSnapshot(state.destinations);
  const clusterId = state.vault.id ?? latest?.manifest?.cluster_id ?? '';
  // Behind a load balancer, several nodes can assume that they are the leader. To avoid duplicate snapshots,
  // the node that took the last snapshot goes first. The other nodes continue their schedule from that
  // snapshot, even for their local disks, and wait a little longer.
  const defersToOtherNode = state.vault.is_assumed === true && latest?.counts_as_own === false;

  const destinations = state.destinations.map((destination, index) => {
    const { rule } = configured[index]!;
    const last = defersToOtherNode ? latest : destination.last;
    const scheduledAt = findScheduledTime(destination, { rule, clusterId, last }, state);
    // The extra wait is between a quarter and half of the grace period, and differs between nodes.
    const delayMs = defersToOtherNode ? (graceMs(rule, scheduledAt) * (1 + fractionOf(state.node))) / 4 : 0;
    const delayedAt = toTime(Date.parse(scheduledAt) + delayMs);
    const due_at = notBefore(delayedAt, destination.scheduled_from);
    const graceStartAt = notBefore(due_at, state.leads_since);
    const overdue_at = toTime(Date.parse(graceStartAt) + graceMs(rule, due_at));
    return { ...destination, due_at, overdue_at };
  });
  return { ...state, destinations };
}

interface ScheduleInput {
  readonly rule: ScheduleRule;
  readonly clusterId: string;
  /** The snapshot from which the schedule continues. */
  readonly last: LastSnapshot | undefined;
}

/** Returns the first scheduled time after the latest snapshot at a destination. */
function findScheduledTime(
  destination: DestinationState,
  { rule, clusterId, last }: ScheduleInput,
  state: ClusterState,
): Time {
  const nextTick = (time: Time) => toTime(tickAfter(rule, Date.parse(time), clusterId));
  const continuesFrom = findScheduleStart(destination, last, state, nextTick);
  // A destination without any snapshot has been due since this node first saw it.
  if (!continuesFrom) return destination.since;

  const toleranceMs = uploadToleranceMs(state.role, rule, continuesFrom);
  return toTime(tickAfter(rule, Date.parse(continuesFrom) + toleranceMs, clusterId));
}

/**
 * Returns how long after a file's modification time the leader might still have been busy with its upload.
 * The leader skips a tick during that time, so other hosts must not expect a snapshot for it.
 */
function uploadToleranceMs(role: ClusterState['role'], rule: ScheduleRule, storedAt: Time): number {
  if (role !== 'watcher' && role !== 'standby') return 0;
  // A standby already delays its alerts, so it only has to allow for listings that show whole seconds.
  const maxMs = role === 'watcher' ? MINUTE_MS : 2_000;
  return Math.min(maxMs, graceMs(rule, storedAt) / 4);
}

/**
 * Returns the grace period, after which a due snapshot is overdue: half the interval, but at most an hour.
 */
export function graceMs(rule: ScheduleRule, dueAt: Time): number {
  return Math.min(HOUR_MS, intervalMs(rule, new Date(dueAt)) / 2);
}

export function isOverdue({ overdue_at }: DestinationState, now: Date): boolean {
  return overdue_at <= now.toISOString();
}

/**
 * Returns the latest good snapshot at any of these destinations. If several destinations have that snapshot,
 * it prefers a copy that this node has stored.
 */
export function lastSnapshot(destinations: readonly DestinationState[]): LastSnapshot | undefined {
  const candidates = destinations.flatMap(({ last }) => last ?? []);
  const time = latestOf(candidates.map(({ taken_at }) => taken_at));
  const latest = candidates.filter(({ taken_at }) => taken_at === time);
  return latest.find(({ counts_as_own }) => counts_as_own) ?? latest[0];
}

/** Returns a number between 0 and 1 that looks random, but only depends on the text. */
export function fractionOf(text: string): number {
  return createHash('sha256').update(text).digest().readUInt32BE() / 2 ** 32;
}
