// Stores the record of a drill at the destinations. The records are evidence for audits: each record contains
// the hash of the previous record, so that a missing record is noticed. Each record also carries the
// "drill status" in its field `latest`, which is what `status` and alerts show on every node from then on.

import type { Host } from '../../base/host.ts';
import { writeHostLog } from '../../base/host-log.ts';
import type { Destination } from '../../core/cluster/cluster.ts';
import { drillRecordName } from '../../core/snapshot/name.ts';
import {
  type DataAccess,
  type DrillRecord,
  dataAccessOf,
  isSnapshotAtFault,
  type LastDrill,
  makeTestResult,
} from '../../core/storage/snapshots/markers.ts';
import {
  listDrills,
  readLatestDrill,
  type StoredDrill,
  storeDrill,
} from '../../core/storage/snapshots/results.ts';
import { thisHost } from '../../core/vault/leader.ts';
import { type SnapshotError, toExpectedError } from '../../errors.ts';
import type { Snapshot } from '../../selection/read-snapshot.ts';
import type { Recovery } from '../recovery.ts';
import { splitHostPort } from '../sandbox/isolation.ts';
import type { AgeLimit } from './stale-data.ts';

/** What an isolated server has shown about a snapshot. These fields appear in the output of `drill`. */
export interface DrillFindings {
  readonly result: 'restored and read' | 'accepted, not opened';
  /** The time when the restored canary was written. */
  readonly canary?: string | undefined;
  /** The number of secrets engines and auth methods that have responded. */
  readonly mounts?: number;
  readonly server?: string;
}

export interface DrillResult {
  readonly snapshot: Snapshot | undefined;
  /** The name of the snapshot that the drill has tried to read. It is known even if every copy is damaged. */
  readonly attemptedName: string | undefined;
  /**
   * What the restored server has shown. It is undefined if the drill ended early, and then `error` is always
   * set.
   */
  readonly findings: DrillFindings | undefined;
  readonly error: SnapshotError | undefined;
  readonly ageLimit: AgeLimit | undefined;
  readonly seconds: DrillRecord['seconds'];
  /**
   * Whether the drill used the latest snapshot and the usual binary. Only such a drill changes what `status`
   * and alerts say about drills.
   */
  readonly isRegular: boolean;
  /** Nobody reads the output of a scheduled drill, so even a problem of its host must cause an alert. */
  readonly isScheduled: boolean;
  readonly dataAccess: DataAccess;
}

/**
 * Writes the record of a drill to the host's log, and stores it at every destination. If no destination has
 * stored it, returns the first error.
 */
export async function storeDrillResult(
  result: DrillResult,
  { destinations, host, signal }: Recovery,
): Promise<SnapshotError | undefined> {
  if (destinations.length === 0) return undefined;
  const record = makeRecord(result, await findPreviousDrill(destinations, host.clock.now(), signal), host);

  // Without syslog, `writeHostLog` prints the record to stderr, where a container platform collects it.
  // Suppress that on a terminal, where the record would only be noise.
  const err = host.isStderrTerminal ? () => undefined : host.err;
  writeHostLog(`ran a restore drill: ${JSON.stringify(record)}`, { ...host, err });

  const fileName = drillRecordName(new Date(record.at));
  const outcomes = await Promise.allSettled(
    destinations.map((destination) => storeDrill(destination, fileName, record, signal)),
  );
  const errors: SnapshotError[] = [];
  for (const outcome of outcomes)
    if (outcome.status === 'rejected') errors.push(toExpectedError(outcome.reason, signal));
  return errors.length === outcomes.length ? errors[0] : undefined;
}

/**
 * Returns the record of the latest drill. Every destination is asked, because a destination that is new or
 * was unreachable lacks that record.
 */
async function findPreviousDrill(
  destinations: readonly Destination[],
  now: Date,
  signal: AbortSignal,
): Promise<StoredDrill | undefined> {
  const readLatest = async (destination: Destination) =>
    await readLatestDrill(destination, await listDrills(destination, signal), now, signal);
  const drills: StoredDrill[] = [];
  for (const outcome of await Promise.allSettled(destinations.map(readLatest)))
    if (outcome.status === 'fulfilled' && outcome.value) drills.push(outcome.value);
  return drills.toSorted((a, b) => (a.record.at < b.record.at ? 1 : -1))[0];
}

function makeRecord(
  result: DrillResult,
  previous: StoredDrill | undefined,
  { hostname, clock, env }: Host,
): DrillRecord {
  const { snapshot, attemptedName, findings, error, seconds } = result;
  const checks: string[] = [];
  if (findings?.mounts) checks.push(`${findings.mounts} secrets engines and auth methods`);
  if (findings?.canary) checks.push(`canary from ${findings.canary}`);
  const record = {
    at: clock.now().toISOString(),
    by: hostname,
    on_node: isNodeOfCluster(hostname, snapshot),
    name: snapshot?.name ?? null,
    taken_at: snapshot?.takenAt.toISOString() ?? null,
    bytes: snapshot?.summary.bytes ?? null,
    result: error ? `failed: ${error.message}` : findings!.result,
    server: findings?.server ?? null,
    checks,
    seconds,
    previous: previous?.sha256 ?? null,
  };

  const previousStatus = previous?.record.latest ?? null;
  if (!changesStatus(result, previousStatus)) return { ...record, latest: previousStatus };
  const snapshotName = snapshot?.name ?? attemptedName ?? 'no snapshot';
  const status = updateStatus(previousStatus, snapshotName, result, record);
  return { ...record, latest: { ...status, in_pod: Boolean(env.KUBERNETES_SERVICE_HOST) } };
}

function changesStatus(result: DrillResult, previous: LastDrill | null): boolean {
  const { snapshot, attemptedName, isRegular, isScheduled, error, ageLimit } = result;
  if (!isRegular) return false;
  if (error && isSnapshotAtFault(error) && (snapshot || attemptedName)) return true;
  if (cannotResolve(result, previous)) return false;
  // The daemons already report a snapshot that is overdue, and they know the real schedule. This host might
  // only have the default `frequency`.
  if (error?.code === 'stale') return ageLimit?.source !== 'frequency';
  if (!error) return true;
  // This drill has not tested a snapshot, so it must not replace what an earlier drill has found in one.
  if (previous?.error && isSnapshotAtFault(previous.error)) return false;
  return isScheduled;
}

/**
 * Returns whether the open alert is from a drill that was set up to read data, while this drill is not. This
 * drill then cannot tell whether the cause is gone.
 */
function cannotResolve({ dataAccess, snapshot }: DrillResult, previous: LastDrill | null): boolean {
  if (dataAccess !== 'none' || !previous?.error || dataAccessOf(previous) === 'none') return false;
  // A newer snapshot has already resolved an alert about stale data.
  return previous.error.code !== 'stale' || previous.name === snapshot?.name;
}

function isNodeOfCluster(hostname: string, snapshot: Snapshot | undefined): boolean {
  const localNames = [hostname, ...thisHost.localAddresses()];
  const nodeAddresses = snapshot?.summary.meta.servers.flatMap(({ address = [] }) => address) ?? [];
  // The host name can be short, such as `vault-0`, while the node's address is fully qualified.
  return nodeAddresses
    .map(splitHostPort)
    .some(({ host }) => localNames.includes(host) || host.startsWith(`${hostname}.`));
}

const NEVER_SUCCEEDED = { succeeded_at: null, success_seconds: null, success_bytes: null, kit: null };

/**
 * Returns what `status` and alerts show after this drill. The time, duration and size of the last successful
 * drill are kept until another drill succeeds.
 */
function updateStatus(
  previous: LastDrill | null,
  snapshotName: string,
  result: DrillResult,
  { at, by, bytes, seconds }: Omit<DrillRecord, 'latest'>,
): LastDrill {
  const { snapshot, findings, error } = result;
  const thisDrill = makeTestResult(snapshotName, { at: new Date(at), by, error });
  // If this drill replaces an error that it cannot resolve, the new alert still needs a drill that reads data.
  // The fix names this host, which has no keys in its configuration.
  const data_access = cannotResolve(result, previous) ? 'flag' : result.dataAccess;
  const status = { ...NEVER_SUCCEEDED, ...previous, ...thisDrill, data_access };
  // Stale data is no success, but it was restored, so the drill still says something about keys and kits.
  if (error && error.code !== 'stale') return status;

  if (snapshot?.kit) {
    const { seal_fingerprint = null, kms_fingerprint = null } = snapshot.manifest ?? {};
    status.kit = { made_at: snapshot.kit.made_at, seal_fingerprint, kms_fingerprint };
  }
  if (error || findings?.result !== 'restored and read') return status;
  return { ...status, succeeded_at: at, success_seconds: seconds.total, success_bytes: bytes };
}
