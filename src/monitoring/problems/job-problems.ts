// Finds problems in the results of jobs other than taking snapshots, and in the process around them.

import { guideLink } from '../../base/guide.ts';
import { lastSnapshot } from '../../core/cluster/due.ts';
import type { JobName } from '../../core/cluster/jobs/job.ts';
import {
  type CanaryStep,
  type ClusterState,
  type DestinationState,
  type Failure,
  type JobState,
  latestDrill,
  NEVER_RUN,
  toFailure,
} from '../../core/cluster/state/cluster-state.ts';
import {
  dataAccessOf,
  errorOfTestResult,
  isDamage,
  isSnapshotAtFault,
  type LastDrill,
} from '../../core/storage/snapshots/markers.ts';
import { advise, cli, meaningOf } from '../../errors.ts';
import { addReload, type RetryCommand, withRetrySteps } from './fix.ts';
import { type Cause, draftProblem, type ProblemDraft, toCause } from './problem.ts';
import type { Topic } from './topics.ts';

type JobCheck = (job: JobState, state: ClusterState) => Iterable<ProblemDraft>;

const CANNOT_DELETE = {
  topic: 'retention',
  prefix: 'cannot delete old snapshots: ',
  command: 'prune',
} as const;
/** A standby deletes nothing, so its job `retention` can only fail at the catalog. */
const CANNOT_CATALOG = {
  topic: 'retention',
  prefix: 'cannot update the catalog: ',
  command: 'check',
} as const;
const CANNOT_VERIFY = {
  topic: 'verification',
  prefix: 'cannot verify stored snapshots: ',
  command: 'verify',
} as const;

/**
 * How the failures of each job become problems. A new job does not compile without a row. The job `snapshot`
 * is in `snapshot-problems.ts`, because it shares its problems with overdue snapshots and outages.
 */
const JOB_CHECKS: Readonly<Record<Exclude<JobName, 'snapshot'>, JobCheck>> = {
  retention: (job, state) =>
    describeFailures(job, state, state.role === 'standby' ? CANNOT_CATALOG : CANNOT_DELETE),
  verification: (job, state) => describeFailures(job, state, CANNOT_VERIFY),
  changes: checkChanges,
  cleanup: checkCleanup,
};

export function* checkProcess(state: ClusterState): Generator<ProblemDraft> {
  const { process_failures = {}, destinations } = state;
  const { configuration: configurationFailure, secret_store, notify, listen, exit } = process_failures;

  if (configurationFailure) {
    const invalid = toCause(configurationFailure);
    const cause = { ...invalid, advice: addReload(invalid.advice, state) };
    // If the state has destinations, the daemon still runs with an earlier, valid configuration.
    if (destinations.length > 0) yield draftProblem('configuration', cause);
    else
      yield draftProblem('configuration', cause, {
        prefix: 'no snapshots because of an invalid configuration: ',
        level: 'failing',
      });
  }

  if (secret_store) yield draftProblem('secret_store', withRetrySteps(secret_store, state));
  if (notify)
    yield draftProblem('notify', withRetrySteps(notify, state, 'check --send-alert'), {
      prefix: 'cannot deliver alerts: ',
    });
  // The daemon retries listening within seconds, so the fix needs no command.
  if (listen)
    yield draftProblem('listen', withRetrySteps(listen, state), {
      prefix: 'cannot serve status and metrics: ',
    });
  if (exit) yield draftProblem('daemon', toCause(exit), { prefix: 'no more snapshots: ', level: 'failing' });
}

export function* checkJobs(state: ClusterState): Generator<ProblemDraft> {
  for (const [name, check] of Object.entries(JOB_CHECKS)) yield* check(state.jobs[name] ?? NEVER_RUN, state);
}

function* describeFailures(
  { failure, errors }: Pick<JobState, 'failure' | 'errors'>,
  state: ClusterState,
  {
    topic,
    prefix,
    command,
  }: { readonly topic: Topic; readonly prefix: string; readonly command: RetryCommand },
): Generator<ProblemDraft> {
  if (failure) yield draftProblem(topic, withRetrySteps(failure, state, command), { prefix });
  for (const [destination, error] of Object.entries(errors)) {
    // In other jobs, a mismatch is about a file that was just written, not about a stored snapshot.
    if (topic === 'verification' && isDamage(error))
      yield draftProblem('damaged', toCause(error), { destination, level: 'failing' });
    else yield draftProblem(topic, withRetrySteps(error, state, command), { prefix, destination });
  }
}

/** The listing already reports the damage that this job has found, and a destination that cannot be read. */
function checkChanges(job: JobState, state: ClusterState): Iterable<ProblemDraft> {
  const errors = selectUnexplained(
    job,
    state,
    (error, { read_failure }) => isDamage(error) || error.code === read_failure?.code,
  );
  return describeFailures({ ...job, errors }, state, CANNOT_VERIFY);
}

/** If a snapshot has failed, too, that problem already shows the cause. */
function checkCleanup(job: JobState, state: ClusterState): Iterable<ProblemDraft> {
  const { snapshot = NEVER_RUN } = state.jobs;
  const failure = snapshot.failure ? undefined : job.failure;
  const errors = selectUnexplained(job, state, (_, { name }) => name in snapshot.errors);
  const prefix = 'cannot remove temporary files: ';
  return describeFailures({ failure, errors }, state, { topic: 'cleanup', prefix, command: 'check' });
}

/**
 * Returns the errors of a job whose cause no other problem shows. An outage explains an error if the
 * destination fails now, or if the run began before the destination's last outage ended.
 */
function selectUnexplained(
  job: JobState,
  { destinations }: ClusterState,
  isReportedElsewhere: (error: Failure, destination: DestinationState) => boolean,
): JobState['errors'] {
  const errors: Record<string, Failure> = {};
  for (const destination of destinations) {
    const { name, failure, reachable_since = '' } = destination;
    const error = job.errors[name];
    const isFromOutage = failure !== undefined || job.started_at < reachable_since;
    if (error && !isFromOutage && !isReportedElsewhere(error, destination)) errors[name] = error;
  }
  return errors;
}

const CANARY_PREFIXES = {
  canary: 'snapshots have no canary: ',
  latest: 'other nodes cannot see the latest snapshot: ',
} as const satisfies Record<CanaryStep, string>;

/**
 * Reports failed writes of the canary and the secrets next to it. A temporary error only counts from its
 * second run, because a single write can fail during any election.
 */
export function* checkCanaryWrites(state: ClusterState): Generator<ProblemDraft> {
  for (const failure of state.canary_failures ?? []) {
    if (!failure.is_repeated && meaningOf(failure.code).isRetryable) continue;
    const prefix = CANARY_PREFIXES[failure.step];
    yield draftProblem('canary', withRetrySteps(failure, state, 'snapshot'), { prefix });
  }
}

/** Checks the latest restore drill, on whichever host it ran. */
export function* checkDrill({ destinations }: ClusterState, now: Date): Generator<ProblemDraft> {
  const recorded = selectDrillToReport(destinations);
  const error = recorded && errorOfTestResult(recorded);
  if (!error) return;
  // Stale data is no longer a problem once there is a newer snapshot. And if a snapshot is due, it either
  // arrives or causes its own alert, which says why it does not.
  const isSnapshotDue = destinations.some(({ due_at }) => due_at <= now.toISOString());
  const latest = lastSnapshot(destinations);
  if (error.code === 'stale' && (isSnapshotDue || latest?.name !== recorded.name)) return;
  const recordedFailure = toFailure(error, new Date(recorded.at));
  const cause = withNextDrill(recordedFailure, recorded);
  yield draftProblem('drill', cause, { prefix: 'restore drill failed: ' });
}

/**
 * Returns the latest drill, unless an earlier one at another destination has failed in a way that the latest
 * does not disprove: it has found damage, or it was set up to read data, and no drill has read any since.
 */
function selectDrillToReport(destinations: readonly DestinationState[]): LastDrill | undefined {
  const withDamage = destinations.filter(({ last_drill }) => last_drill?.error && isDamage(last_drill.error));
  const latest = latestDrill(withDamage) ?? latestDrill(destinations);
  if (latest === undefined || latest.error) return latest;
  const lastReadAt = latest.succeeded_at ?? '';
  const stillFailed = destinations.filter(
    ({ last_drill: drill }) => drill?.error && dataAccessOf(drill) !== 'none' && drill.at > lastReadAt,
  );
  return latestDrill(stillFailed) ?? latest;
}

/**
 * Adds the command for a new drill to the fix. Unless the data was stale, only a drill resolves the alert, and
 * the next scheduled drill can be weeks away.
 */
function withNextDrill(failure: Failure, recorded: LastDrill): Cause {
  // The fix tells the operator on which host to run a command, and that name comes from the stored drill
  // record. Without signatures, an attacker could put a command into that record, so only a plain host name
  // is shown.
  const host = /^[\w.-]+$/.test(recorded.by) ? recorded.by : 'the host of that drill';
  const cause = toCause(failure);
  if (failure.code === 'stale') {
    const where = recorded.in_pod ? "in the drill's job" : `on ${host}`;
    const prevention = `shorten "frequency", or allow older data with "drill.max_age" or --max-age ${where}`;
    return { ...cause, advice: advise`run ${cli('snapshot')}. Then ${prevention}` };
  }
  const needsKeys = dataAccessOf(recorded) === 'flag';
  const command = cli(needsKeys ? 'drill --keys -' : 'drill');
  const drillInPod = needsKeys
    ? advise`${command} in a new pod (${guideLink('docs/chart.md#drills-without-auto-unseal')})`
    : advise`the drill's job again (${guideLink('docs/chart.md#drill-every-week')})`;
  const drill = recorded.in_pod ? drillInPod : advise`${command} on ${host}`;
  // A record has no fix, because an attacker could forge one.
  if (!isSnapshotAtFault(failure))
    return {
      ...cause,
      advice: advise`apply the fix in the log of that drill. Then run ${drill}`,
    };
  // For a damaged copy, the error's own advice does not fit. It was written for a corrupt download from
  // Vault, not for a stored snapshot.
  const repair = isDamage(failure)
    ? advise`run ${cli('verify')} on the leader to mark the damaged copy, and ${cli('snapshot')} to get an intact one`
    : cause.advice;
  return { ...cause, advice: advise`${repair}. Then run ${drill}` };
}
