// Pure functions that record an event in the state: an upload, a listing, a new catalog, or the start and end
// of a run. Each returns a new state.

import { isRecord } from '../../../base/fields.ts';
import type { SnapshotError } from '../../../errors.ts';
import { type CatalogMemory, expectedFiles, rememberCatalog, rememberFiles } from '../../catalog/memory.ts';
import { MAX_SNAPSHOTS } from '../../catalog/read/listing.ts';
import { takenAt } from '../../snapshot/name.ts';
import { isStandInSnapshot, MAX_CLOCK_SKEW_MS, type StoredSnapshot } from '../../snapshot/stored-snapshot.ts';
import { isDamage } from '../../storage/snapshots/markers.ts';
import type { Destination, DestinationListing } from '../cluster.ts';
import { findLast, isLatestLost } from '../schedule-start.ts';
import {
  type CanaryStep,
  type ClusterState,
  type DestinationState,
  type Failure,
  type JobState,
  latestDrill,
  notBefore,
  type Time,
  toFailure,
  toTime,
} from './cluster-state.ts';

export function withUpload(destination: DestinationState, snapshot: StoredSnapshot): DestinationState {
  const { name, stored_at: from } = snapshot;
  const otherSnapshots = destination.snapshots.filter((stored) => stored.name !== name);
  return {
    ...destination,
    ...rememberFiles(destination, takenAt(name) ? [name] : []),
    // Limit the length of the list. With write-only credentials, no listing ever replaces it, so it would
    // grow forever.
    snapshots: [{ ...snapshot, is_own_upload: true as const }, ...otherSnapshots].slice(0, MAX_SNAPSHOTS),
    last: { ...snapshot, from, counts_as_own: true },
    latest_upload: name,
    ...(isStandInSnapshot(snapshot) && { stand_in_upload: snapshot }),
    replaced_at: isLatestLost({ ...destination, snapshots: otherSnapshots }, new Date(from))
      ? from
      : destination.replaced_at,
  };
}

/** Records a verification, and forgets those of deleted snapshots. The next listing applies the result. */
export function withVerification(
  destination: DestinationState,
  { name, sum, stored_at }: StoredSnapshot,
  outcome: 'intact' | 'damaged' | 'not read',
): DestinationState {
  const listed = new Set(destination.snapshots.map((snapshot) => snapshot.name));
  const earlier = Object.entries(destination.verifications ?? {}).filter(([other]) => listed.has(other));
  const previous = destination.verifications?.[name];
  const previousResult = previous?.sum === sum ? previous?.result : undefined;
  const result =
    outcome === 'not read' ? previousResult : { is_damaged: outcome === 'damaged', checked_at: stored_at };
  const verifications = { ...Object.fromEntries(earlier), [name]: { sum, tried_at: stored_at, result } };
  return { ...destination, verifications };
}

export type StepField = 'alias_failure' | 'protection_failure';

export function withStepResult(
  destination: DestinationState,
  field: StepField,
  error: SnapshotError | undefined,
  now: Date,
): DestinationState {
  return { ...destination, [field]: error && toFailure(error, now, destination[field]) };
}

export function withCanaryResult(
  state: ClusterState,
  step: CanaryStep,
  error: SnapshotError | undefined,
  now: Date,
): ClusterState {
  const { canary_failures = [] } = state;
  const previous = canary_failures.find((failure) => failure.step === step);
  const failures = canary_failures.filter((failure) => failure !== previous);
  if (error) failures.push({ ...toFailure(error, now, previous), step, is_repeated: previous !== undefined });
  return { ...state, canary_failures: failures };
}

/** Replaces this node's copy of the catalog. A file that it no longer lists stops counting as missing. */
export function withMemory(destination: DestinationState, memory: CatalogMemory): DestinationState {
  const expected = new Set(expectedFiles(memory));
  const missing = destination.missing.filter((name) => expected.has(name));
  if (missing.length === 0)
    return { ...destination, ...memory, missing, missing_since: undefined, moved_from: undefined };
  return {
    ...destination,
    ...memory,
    missing,
    missing_since: destination.missing_since ?? destination.listed_at,
  };
}

/**
 * Records the result of a listing. It keeps any snapshot or catalog that this node has stored since the
 * listing began.
 */
export function applyListing(
  destination: DestinationState,
  listing: DestinationListing,
  folder: Destination,
  role: ClusterState['role'],
  now: Date,
): DestinationState {
  const { listed_at, catalog, catalog_version, missing, readError } = listing;
  const snapshots = withLaterUploads(listing, destination, now);
  // Use the later of two restore drills: the drill that this node remembers, and the drill in the listing.
  // That way, an attacker cannot hide a drill by putting an older record back. Ignore a drill that is dated
  // in the future, because it would hide the results of later drills.
  const drills = [destination, { last_drill: listing.lastDrill }].filter(
    ({ last_drill }) => last_drill && last_drill.at <= toTime(now.getTime() + MAX_CLOCK_SKEW_MS),
  );
  const wasMissing = new Set(destination.missing);
  const hasNewLoss = missing.some((name) => takenAt(name) && !wasMissing.has(name));
  const storesSnapshots = role !== 'standby' || destination.stand_in_upload !== undefined;
  const listed = {
    ...destination,
    listed_at,
    snapshots,
    missing,
    last_loss_after: hasNewLoss ? (lastCheckedAt(destination) ?? listed_at) : destination.last_loss_after,
    unrelated_catalog: listing.unrelated_catalog,
    has_more: listing.truncatedBefore !== undefined,
    // With a static name, each run overwrites the only snapshot, which briefly has no valid manifest. Keep
    // the previous value of `last` during that moment.
    last: findLast(destination, snapshots, role, now) ?? (folder.staticName ? destination.last : undefined),
    failure: undefined,
    read_failure: readError && toFailure(readError, now, destination.read_failure),
    // A standby forgets the alias and protection failures of its earlier snapshots. The node that stores
    // the snapshots now reports such failures itself. Only the leader updates the alias.
    alias_failure: role === 'standby' ? undefined : destination.alias_failure,
    protection_failure: storesSnapshots ? destination.protection_failure : undefined,
    // A listing that began during an outage can succeed with a retry, so only its end shows that the outage
    // is over.
    reachable_since: destination.failure ? now.toISOString() : (destination.reachable_since ?? listed_at),
    last_drill: latestDrill(drills),
    // Keep listing while snapshots are missing or damaged, because an operator might copy them back at any
    // time. The same holds for a mass deletion, which an operator can accept on another node.
    is_outdated:
      missing.length > 0 ||
      snapshots.some(({ state }) => state === 'damaged') ||
      Boolean(catalog?.losses.length),
  };
  const merged = rememberFiles(rememberCatalog(destination, catalog, folder), listing.added);
  return withMemory(listed, { ...merged, catalog_version });
}

/** A restart resets `listed_at` to 1970, so the latest snapshot of the saved state stands in for it. */
function lastCheckedAt({ listed_at, last }: DestinationState): Time | undefined {
  return listed_at && listed_at > toTime(0) ? listed_at : last?.taken_at;
}

/**
 * Returns the listed snapshots, plus the snapshots that this node stored while the listing was in progress.
 * The listing might have missed those uploads or their manifests.
 */
function withLaterUploads(
  { listed_at, snapshots }: DestinationListing,
  destination: DestinationState,
  now: Date,
): readonly StoredSnapshot[] {
  const later = destination.snapshots.filter(
    ({ stored_at }) => stored_at >= listed_at && stored_at <= now.toISOString(),
  );
  const names = new Set(later.map(({ name }) => name));
  return [...later, ...snapshots.filter(({ name }) => !names.has(name))];
}

export interface JobRun {
  readonly started_at: Time;
  readonly before: JobState;
  readonly destinations: readonly DestinationState[];
}

/**
 * Records the start of a run. Until it succeeds, it counts as failed, because the process can be killed at
 * any time.
 */
export function withRunStarted(before: JobState, { started_at, destinations }: JobRun): JobState {
  // If all destinations were still busy, the run does nothing and is not recorded.
  if (destinations.length === 0) return before;
  const { ended_at: _, ...job } = before;
  const names = destinations.map(({ name }) => name);
  return { ...job, started_at, pending: [...new Set([...job.pending, ...names])] };
}

/**
 * Records the result of a run at one destination: a success, or the `cause` of a failure that the run might
 * still retry.
 */
export function withResult(
  job: JobState,
  destinationName: string,
  { started_at }: JobRun,
  cause: Failure | undefined,
): JobState {
  const { [destinationName]: _, ...errors } = job.errors;
  if (cause) return { ...job, errors: { ...errors, [destinationName]: cause } };
  const pending = job.pending.filter((name) => name !== destinationName);
  const last_success = { ...job.last_success, [destinationName]: started_at };
  // If the latest run succeeds at any destination, clear the failure of the whole job right away. The run
  // itself might not end for hours, while it retries other destinations.
  const failure = job.started_at === started_at ? undefined : job.failure;
  return { ...job, errors, pending, last_success, failure };
}

/** `error` is set if the run has failed as a whole. */
export function withRunEnded(job: JobState, run: JobRun, now: Date, error?: SnapshotError): JobState {
  const { destinations, started_at } = run;
  if (destinations.length === 0) return job;
  const { failure: previous, ...rest } = job;
  // A newer run might still be in progress, or might have failed. The end of an older run changes neither.
  const isLatest = job.started_at === started_at;
  const remaining = isLatest ? undefined : previous;
  const failure = error ? toFailure(error, now, previous) : remaining;
  const hasFailed = error !== undefined || destinations.some(({ name }) => job.errors[name]);
  const hasSucceeded = !failure && Object.keys(job.errors).length === 0;
  const endsFailures = isLatest ? !hasFailed : hasSucceeded;
  return {
    ...rest,
    ...(isLatest && { ended_at: now.toISOString() }),
    total: job.total + 1,
    failures: endsFailures ? 0 : job.failures + Number(hasFailed),
    total_failures: job.total_failures + Number(hasFailed),
    ...(failure && { failure }),
    ...(hasSucceeded && { succeeded_at: isLatest ? started_at : notBefore(started_at, job.succeeded_at) }),
  };
}

/**
 * Forgets the failures of a job that is no longer scheduled, except for failures that report a damaged
 * snapshot. Removing the job does not repair that damage.
 */
export function withoutFailures(job: JobState): JobState {
  const errors = Object.entries(job.errors).filter(([, failure]) => isDamage(failure));
  return { ...job, failure: undefined, errors: Object.fromEntries(errors) };
}

/**
 * Undoes the start of a canceled run, so that the job is still due. What the run has finished stays on
 * record.
 */
export function withRunCanceled(job: JobState, { before, started_at }: JobRun): JobState {
  if (job.started_at !== started_at) return job;
  const { ended_at } = before;
  const pending = before.pending.filter((name) => job.pending.includes(name));
  return { ...job, started_at: before.started_at, pending, ...(ended_at && { ended_at }) };
}

/**
 * Replaces recorded times that are in the future with the current time. Such times appear when the clock is
 * set back. They are corrected here, so that no other code has to handle them.
 */
export function withoutFutureTimes(state: ClusterState, now: Date): ClusterState {
  // Tolerate a little skew, because some of these times are from other nodes, whose clocks can be ahead.
  const latestPlausible = toTime(now.getTime() + MAX_CLOCK_SKEW_MS);
  const clamp = <Value>(value: Value) => replaceFutureTimes(value, latestPlausible, now.toISOString());
  const destinations = state.destinations.map((destination) => {
    const is_outdated = destination.is_outdated === true || state.at > latestPlausible;
    return { ...clamp(destination), is_outdated };
  });
  return { ...clamp(state), destinations };
}

/**
 * The times in these fields are not corrected even if they are in the future, because they are either copied
 * from stored files or derived from other fields.
 */
const FIELDS_WITH_FUTURE_TIMES = [
  'taken_at',
  'manifest',
  'catalog',
  'due_at',
  'overdue_at',
  'announcement_expires_at',
];

function replaceFutureTimes<Value>(value: Value, latestPlausible: Time, replacement: Time): Value {
  if (typeof value === 'string')
    return (/^\d{4}-.*Z$/.test(value) && value > latestPlausible ? replacement : value) as Value;
  if (!isRecord(value)) return value;
  const entries = Object.entries(value).map(([name, inner]) => {
    return [
      name,
      FIELDS_WITH_FUTURE_TIMES.includes(name)
        ? inner
        : replaceFutureTimes(inner, latestPlausible, replacement),
    ];
  });
  return Object.fromEntries(entries) as Value;
}
