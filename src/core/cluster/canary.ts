// The canary has two purposes. After a restore, its value proves that the server has the data of exactly this
// snapshot. And it shows the standbys that the leader's daemon is alive, even if snapshots are only stored on
// the leader's disk.
//
// This file uses two more secrets beside the canary: `latest` announces the latest stored snapshot, and
// `alive` is written repeatedly during a long run.

import { bestEffort } from '../../base/async/timeout.ts';
import type { Fields } from '../../base/fields.ts';
import { MINUTE_MS } from '../../base/units.ts';
import { SnapshotError } from '../../errors.ts';
import type { Manifest } from '../snapshot/manifest.ts';
import { isFromStandby, isInFuture } from '../snapshot/stored-snapshot.ts';
import { canarySibling, parseAnnouncement, timeInField } from '../vault/canary.ts';
import type { Cluster } from './cluster.ts';
import { graceMs, lastSnapshot, withDueTimes } from './due.ts';
import type { Task } from './jobs/job.ts';
import { type ClusterState, type LastSnapshot, type Time, toTime } from './state/cluster-state.ts';

/**
 * How often a standby reads the canary while no snapshot is due, so that its status also shows manual
 * snapshots.
 */
const IDLE_READ_INTERVAL_MS = 15 * MINUTE_MS;

/**
 * Writes the canary, and returns what the manifest records about it. Call this at the start of each attempt,
 * because the write also shows the standbys that the leader's daemon is alive. If the write fails, this only
 * rejects if the configuration sets `canary.required`.
 */
export async function writeSnapshotCanary(
  { vault, clock, log, canary: settings }: Cluster,
  { reportCanary, signal }: Task,
): Promise<Pick<Manifest, 'canary' | 'notes'>> {
  if (settings === undefined) return { canary: null, notes: [] };
  const { mount, path, namespace = null, required } = settings;
  const written_at = clock.now().toISOString();
  const value = `${Math.floor(Date.parse(written_at) / 1000)}`;
  const round_id = written_at.replace(/\W/g, '');
  const write = (requestSignal: AbortSignal) =>
    vault!.writeCanary(settings, { value, round_id }, requestSignal);
  const result = await bestEffort(write, signal);
  if (result instanceof SnapshotError) {
    if (required) throw result.about('canary');
    reportCanary('canary', result);
    log.warn({ event: 'canary_failed', err: result }, 'the snapshot has no canary');
    return { canary: null, notes: [`no canary: ${result.message}`] };
  }
  reportCanary('canary', undefined);
  return { canary: { mount, path, namespace, kv_version: result, value, round_id, written_at }, notes: [] };
}

/**
 * Writes the name of a stored snapshot to a secret in Vault beside the canary. That way, every node knows
 * about the snapshot, even if it is only on this host's disk. Never rejects, unless the signal aborts.
 */
export async function announceSnapshot(
  { vault, log, canary: settings }: Cluster,
  { canary, name, node, taken_at }: Manifest,
  { reportCanary, signal }: Task,
): Promise<void> {
  if (!settings || !canary) return;
  const secret = canarySibling(settings, 'latest');
  const write = (requestSignal: AbortSignal) =>
    vault!.writeCanary(secret, { name, node, taken_at }, requestSignal);
  const result = await bestEffort(write, signal);
  const error = result instanceof SnapshotError ? result : undefined;
  reportCanary('latest', error);
  if (error) log.warn({ event: 'canary_failed', err: error }, 'other nodes cannot see this snapshot');
}

/**
 * Writes a sign of life to Vault while a snapshot is unfinished, because an upload and its retries can take
 * hours. Without it, the standbys would report that this daemon has stopped. It is written once per grace
 * period. The written time is backdated by one grace period, so that the standbys notice a stopped daemon as
 * early as they would after a normal attempt.
 */
export async function showAlive(
  { vault, canary, clock, destinations }: Cluster,
  { at: lastCheckAt, jobs }: ClusterState,
  signal: AbortSignal,
): Promise<void> {
  const now = clock.now();
  const everyMs = Math.min(...destinations.map(({ rule }) => graceMs(rule, now.toISOString())));
  const isDue = hasNewPeriodBegun(everyMs, lastCheckAt, now);
  if (!canary || !isDue || !isStillTrying(jobs)) return;
  const fields = { alive: `${Math.floor((now.getTime() - everyMs) / 1000)}` };
  await bestEffort(
    (requestSignal) => vault!.writeCanary(canarySibling(canary, 'alive'), fields, requestSignal),
    signal,
  );
}

/**
 * Writes the name of the latest snapshot to Vault again, if Vault names an older snapshot. That happens after
 * a manual restore, or after copying production data to a staging cluster. A standby that has missed the
 * newer name would otherwise report that this daemon has stopped.
 */
export async function repeatAnnouncement(
  { vault, canary, clock, destinations, node }: Cluster,
  { at: lastCheckAt, jobs, destinations: states }: ClusterState,
  signal: AbortSignal,
): Promise<void> {
  const now = clock.now();
  const gracesMs = destinations.map(({ rule }) => graceMs(rule, now.toISOString()));
  const everyMs = Math.min(IDLE_READ_INTERVAL_MS, ...gracesMs);
  const isDue = hasNewPeriodBegun(everyMs, lastCheckAt, now);
  const last = lastSnapshot(states);
  // While a snapshot is unfinished, nothing is repeated, because its run writes the new name to Vault.
  if (!canary || !isDue || !last?.counts_as_own || isStillTrying(jobs)) return;
  // A snapshot from this node's time as a standby is not on its disk.
  if (isFromStandby(last)) return;
  const secret = canarySibling(canary, 'latest');
  const repeat = async (requestSignal: AbortSignal) => {
    const { name, taken_at } = last;
    const announced = parseAnnouncement(await vault!.readCanary(secret, requestSignal));
    if ((announced?.taken_at ?? '') < taken_at)
      await vault!.writeCanary(secret, { name, node, taken_at }, requestSignal);
  };
  await bestEffort(repeat, signal);
}

/** Whether a snapshot is in progress at any destination, or has failed there and is waiting for a retry. */
function isStillTrying({ snapshot }: ClusterState['jobs']): boolean {
  return snapshot !== undefined && snapshot.pending.length > 0;
}

/**
 * Divides time into periods of `periodMs`, and returns whether a new period has begun since the last check.
 */
function hasNewPeriodBegun(periodMs: number, lastCheckAt: Time, now: Date): boolean {
  return Math.floor(now.getTime() / periodMs) > Math.floor(Date.parse(lastCheckAt) / periodMs);
}

interface LeaderActivity {
  /** When the leader's daemon last tried to take a snapshot. */
  readonly triedAt?: Time | undefined;
  /** The leader's latest snapshot, which might only be on the leader's local disk. */
  readonly last?: LastSnapshot | undefined;
}

/**
 * Adds what the canary shows about the leader's daemon to the `current` state of a standby. What the
 * `previous` state knew about the leader is kept after a temporary read error, and if a restore has rolled
 * the canary back. It is dropped after a permanent error, such as a missing permission.
 */
export async function askLeader(
  cluster: Cluster,
  previous: ClusterState,
  current: ClusterState,
  signal: AbortSignal,
): Promise<ClusterState> {
  const { vault, canary, clock } = cluster;
  if (!canary || !vault) return withActivity(current, {});
  const last = previous.destinations.find(
    ({ is_per_node, last }) => is_per_node && last?.counts_as_own === false,
  )?.last;
  const activity = { triedAt: previous.leader_tried_at, last };
  const unchanged = withActivity(current, activity);
  if (!shouldReadCanary(withDueTimes(unchanged, cluster.destinations), previous.at, clock.now()))
    return unchanged;

  const paths = [canarySibling(canary, 'latest'), canarySibling(canary, 'alive'), canary];
  const secrets = await bestEffort((requestSignal) => vault.readCanaries(paths, requestSignal), signal);
  if (secrets instanceof SnapshotError) return secrets.isRetryable ? unchanged : withActivity(current, {});
  return withActivity(current, updateActivity(activity, secrets, clock.now()));
}

/**
 * Adds the leader's activity to the state. A standby cannot see the leader's disk, so the leader's latest
 * snapshot counts as the latest one on the standby's own disk.
 */
function withActivity(state: ClusterState, { triedAt, last }: LeaderActivity): ClusterState {
  const destinations = state.destinations.map((destination) =>
    destination.is_per_node ? { ...destination, last } : destination,
  );
  return { ...state, leader_tried_at: triedAt, destinations };
}

/**
 * Whether a standby has to read the canary in this check. The canary can only postpone the time at which a
 * snapshot is due, and it only affects alerts after that time. So the standby saves requests by reading it
 * rarely until a snapshot seems due. That delays no alert.
 */
function shouldReadCanary(state: ClusterState, lastCheckAt: Time, now: Date): boolean {
  if (state.leader_tried_at === undefined) return true;
  // If the token could not be renewed, for example during an outage, read now. A successful read shows that
  // the token works again, without waiting for the next renewal.
  if (state.vault.token_failure) return true;
  if (state.destinations.some(({ due_at }) => due_at <= now.toISOString())) return true;
  return (
    Math.floor(now.getTime() / IDLE_READ_INTERVAL_MS) !==
    Math.floor(Date.parse(lastCheckAt) / IDLE_READ_INTERVAL_MS)
  );
}

/**
 * Updates the leader's activity from the secrets in Vault. A time or a snapshot in Vault is ignored if
 * `activity` already has a later one.
 */
function updateActivity(
  activity: LeaderActivity,
  [announced = {}, alive = {}, canary = {}]: readonly Fields[],
  now: Date,
): LeaderActivity {
  let { triedAt, last } = activity;
  const writtenMs = Math.max(timeInField(canary, 'value') ?? 0, timeInField(alive, 'alive') ?? 0);
  const writtenAt = toTime(Math.min(writtenMs, now.getTime()));
  if (writtenMs > 0 && writtenAt > (triedAt ?? '')) triedAt = writtenAt;
  const latest = parseAnnouncement(announced);
  if (latest && latest.taken_at > (last?.taken_at ?? '') && !isInFuture(latest, now))
    last = { ...latest, from: latest.taken_at, counts_as_own: false };
  return { triedAt, last };
}
