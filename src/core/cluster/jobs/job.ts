// This folder has the jobs of a cluster. A job is recurring work, a run is one execution of it, and a task is
// what the loop passes to a run. A job only declares what triggers it. `nextRun` in this file works out the
// time from the saved state, so no restart, reload or long run can change a schedule.
//
// - `snapshot-job.ts` takes a snapshot, with the steps in `prepare.ts` and `deliver.ts`.
// - `retention-job.ts` deletes old snapshots, with the code in `catalog/retention/`.
// - `verification-job.ts` reads stored snapshots again to find damage.
// - `cleanup-job.ts` removes what killed processes have left behind.
//
// `daemon/cluster-runner.ts` chooses the jobs of a daemon, and `cli/once.ts` those of `--once`.
//
// One snapshot takes this path: `core/cluster/due.ts` makes it due, and the loop starts `snapshot-job.ts`.
// `core/snapshot/receive.ts` downloads and verifies it, while `deliver.ts` uploads it through
// `core/storage/snapshots/store-snapshot.ts`. The snapshot job never calls retention. It only records the upload
// in the state, which makes `retention-job.ts` due.

import type { Log } from '../../../base/log.ts';
import { backoffMs, intervalMs, nextTime, type ScheduleRule } from '../../../base/time/schedule.ts';
import { MINUTE_MS } from '../../../base/units.ts';
import { meaningOf, type SnapshotError, throwIfAborted, toSnapshotError } from '../../../errors.ts';
import type { KeepRequest, Manifest } from '../../snapshot/manifest.ts';
import type { StoredSnapshot } from '../../snapshot/stored-snapshot.ts';
import type { Cluster, Destination } from '../cluster.ts';
import {
  type CanaryStep,
  type ClusterState,
  type DestinationState,
  type JobState,
  NEVER_RUN,
  type Time,
  toTime,
} from '../state/cluster-state.ts';

/** Each job needs a row in `monitoring/problems/job-problems.ts`, which turns its failures into problems. */
export const JOB_NAMES = ['snapshot', 'retention', 'verification', 'changes', 'cleanup'] as const;
export type JobName = (typeof JOB_NAMES)[number];

/**
 * Recurring work. Runs of the same job can overlap, but never at the same destination. Runs of different jobs
 * can use a destination at the same time.
 */
export interface Job<Result = unknown> {
  readonly name: JobName;
  readonly trigger: Trigger;
  readonly runsOn: 'leader' | 'every node';
  /**
   * If a leader's job has this, it can also run on a standby, where this replaces the trigger. It only runs at
   * the destinations that accept standbys. See `../stand-in.ts`.
   */
  dueOnStandby?(destination: DestinationState, job: JobState, state: ClusterState): Time | undefined;
  /**
   * If this is set, a run finishes even if the process stops or the configuration changes. Otherwise, a stop
   * or a reload cancels the run.
   */
  readonly finishesOnStop?: true;
  /** A run that takes longer than this is aborted. The default is a day. */
  readonly timeoutMs?: number;
  /**
   * How long to wait before retrying a failed destination, as long as the job works at another destination.
   * If this is not set, the first retry comes soon, and the delay grows with each failure.
   */
  readonly retryMs?: number;
  /**
   * Does the work. It reports failures at single destinations through the task, and only rejects if it fails
   * as a whole.
   */
  run(task: Task): Promise<Result>;
}

/** What makes a job run, at each destination separately. */
export type Trigger =
  /**
   * A schedule triggers the job. An interval counts from the job's last success at the destination. Before
   * the first success, it counts from when the destination was first used.
   */
  | { readonly schedule: ScheduleRule }
  /**
   * The job decides itself: `dueAt` returns when it is due at this destination, or undefined if there is
   * nothing to do.
   */
  | { dueAt(destination: DestinationState, job: JobState, state: ClusterState): Time | undefined };

/** What a run has to do, and the callbacks through which it records its results in the state. */
export interface Task {
  readonly state: ClusterState;
  /** The destinations at which the job is due. */
  readonly destinations: readonly DestinationState[];
  /** Why the run was started. For any reason but `schedule`, an operator is waiting for the result. */
  readonly reason: Manifest['reason'];
  /** How long to keep the snapshot, from `snapshot --keep`. This overrides the retention setting `retain`. */
  readonly keep?: KeepRequest | undefined;
  /**
   * Reports that the run has ended at a destination, so the next run can begin there. If `error` is
   * undefined, the run has succeeded there.
   */
  report(destination: string, error: SnapshotError | undefined): void;
  /** Reports that a snapshot is stored at a destination, although the run has not ended there yet. */
  reportStored(destination: string, snapshot: StoredSnapshot): void;
  /** Records any other fact about a destination, usually with a function from `state/record.ts`. */
  record(destination: string, change: (state: DestinationState) => DestinationState): void;
  /** Reports that the canary or a secret next to it was written, or why that has failed. */
  reportCanary(step: CanaryStep, error: SnapshotError | undefined): void;
  /** Reports a failure at a destination that the run is going to retry. */
  reportRetry(destination: string, error: SnapshotError): void;
  readonly signal: AbortSignal;
  /**
   * Aborts when a manual run or a stop is waiting for this run. From then on, the job must not retry
   * failures.
   */
  readonly skipRetries: AbortSignal;
  /** Ends the older runs of this job, to free their disk space. */
  displaceOlderRuns(): Promise<void>;
}

/**
 * Returns when a job runs next, and the destinations at which it is due now. `at` is undefined if nothing
 * triggers the job.
 */
export function nextRun(
  job: Pick<Job, 'name' | 'trigger' | 'retryMs'>,
  state: ClusterState,
  shortestIntervalMs: number,
): { readonly at: Time | undefined; readonly destinations: readonly DestinationState[] } {
  const history = state.jobs[job.name] ?? NEVER_RUN;
  // `job.retryMs` only applies while the job works at some destination. A destination with a run in progress
  // counts for that, too. The caller leaves such busy destinations out of `state.destinations`, but their
  // names are in `history.pending`.
  const names = [...state.destinations.map(({ name }) => name), ...history.pending];
  const worksSomewhere = names.some((name) => !history.errors[name]);
  const fixedRetryMs = worksSomewhere ? job.retryMs : undefined;

  let earliest: Time | undefined;
  const destinations: DestinationState[] = [];
  for (const destination of state.destinations) {
    const due = dueAt(job.trigger, destination, history, state);
    if (!due) continue;
    // Busy destinations are not in this loop, so `pending` can only mean that the last run has failed here.
    const isWaitingForRetry = history.pending.includes(destination.name);
    const startAt = isWaitingForRetry
      ? retryAt(job.trigger, fixedRetryMs, history, destination.name, shortestIntervalMs)
      : due;
    if (earliest === undefined || startAt < earliest) earliest = startAt;
    // A destination that is waiting for its retry does not cause a run. But if a run starts for other
    // destinations, the waiting destination is included.
    if (due <= state.at || startAt <= state.at) destinations.push(destination);
  }
  return { at: earliest, destinations };
}

/**
 * Returns when the trigger makes a job due at a destination, without regard to failures and their backoff.
 */
function dueAt(
  trigger: Trigger,
  destination: DestinationState,
  history: JobState,
  state: ClusterState,
): Time | undefined {
  if ('dueAt' in trigger) return trigger.dueAt(destination, history, state);
  const { name, since, listed_at, snapshots } = destination;
  if (!listed_at) return undefined;

  const lastSuccess = history.last_success?.[name];
  // Before the first run, count from the first use of the destination. If the state directory was lost, only
  // the oldest snapshot shows when that was.
  const oldestSnapshotAt = snapshots.at(-1)?.taken_at ?? since;
  const firstUse = oldestSnapshotAt < since ? oldestSnapshotAt : since;
  return nextTime(trigger.schedule, new Date(lastSuccess || firstUse)).toISOString();
}

const TEMPORARY_ERROR_BACKOFF = { firstMs: 5_000, maxMs: 5 * MINUTE_MS };
const PERMANENT_ERROR_BACKOFF = { firstMs: MINUTE_MS, maxMs: 15 * MINUTE_MS };

/** Returns when to retry a job at a destination where its last run did not succeed. */
function retryAt(
  trigger: Trigger,
  fixedRetryMs: number | undefined,
  { started_at, ended_at = started_at, failures, failure, errors }: JobState,
  destination: string,
  shortestIntervalMs: number,
): Time {
  const cause = failure ?? errors[destination];
  const endedMs = Date.parse(ended_at);
  const hasFailedOnlyHere = !failure && cause !== undefined;
  if (hasFailedOnlyHere && fixedRetryMs) return toTime(endedMs + Math.min(fixedRetryMs, shortestIntervalMs));

  // If the process was killed during the run, no cause is on record. That counts as a temporary error.
  const isRetryable = !cause || meaningOf(cause.code).isRetryable;
  const { firstMs, maxMs } = isRetryable ? TEMPORARY_ERROR_BACKOFF : PERMANENT_ERROR_BACKOFF;
  const maxDelayMs =
    'schedule' in trigger
      ? intervalMs(trigger.schedule, new Date(started_at)) / 4
      : Math.min(maxMs, shortestIntervalMs);
  return toTime(endedMs + backoffMs(Math.max(1, failures), firstMs, maxDelayMs));
}

/**
 * Does the work at all destinations of a task in parallel, and reports each result. A failure at one
 * destination does not stop the work at the others.
 */
export async function forEachDestination(
  { destinations: configured }: Pick<Cluster, 'destinations'>,
  { destinations, report, signal }: Task,
  work: (destination: Destination, state: DestinationState) => Promise<void>,
): Promise<void> {
  const attempt = async (state: DestinationState) => {
    const destination = configured.find(({ storage }) => storage.name === state.name)!;
    try {
      await work(destination, state);
      report(state.name, undefined);
    } catch (error) {
      if (!signal.aborted) report(state.name, toSnapshotError(error));
    }
  };
  await Promise.all(destinations.map(attempt));
  throwIfAborted(signal);
}

/**
 * Logs an internal error with its stack trace. `log` should name the job. Alerts and the status only show the
 * error's message.
 */
export function logIfBug(log: Log, error: SnapshotError): void {
  if (error.code !== 'internal') return;
  log.error({ event: 'job_failed', err: error }, 'bug in vault-snapshotd');
}
