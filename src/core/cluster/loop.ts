// This folder takes care of one Vault cluster. The loop in this file repeats three steps: it refreshes the
// state of the cluster, starts the jobs that are due, and sleeps until the next job is due. A job is
// recurring work, such as taking a snapshot or applying retention, and a run is one execution of it. Runs
// continue in the background, so a slow upload never blocks the loop.
//
// - `cluster.ts` defines the clients and settings of a cluster, and `src/open-cluster.ts` creates them from
//   the configuration.
// - `state/` has the facts about a cluster that change over time, and `jobs/` has the jobs.
// - `space/` measures the free disk space, and predicts when it runs out.
// - `due.ts` decides when a snapshot is due and overdue, and `schedule-start.ts` from which snapshot it
//   counts.
// - `canary.ts` lets the standbys see through Vault which snapshot the leader has stored last.
// - `deadline.ts` decides when they stop relying on the leader's daemon, and `stand-in.ts` lets a standby take
//   the snapshots then.
// - `gaps.ts` and `mounts.ts` collect details for the manifest.
// - `lock.ts` keeps two processes on one host from doing the same work.

import { abandonAfter, anySignal, NEVER_ABORTED, withTimeout } from '../../base/async/timeout.ts';
import { intervalMs } from '../../base/time/schedule.ts';
import { DAY_MS, formatDuration, MINUTE_MS } from '../../base/units.ts';
import { ignoreCodes, SnapshotError, toSnapshotError } from '../../errors.ts';
import { type AcceptedItems, type AcceptRequest, planAcceptance } from '../catalog/accept.ts';
import { type CommitContext, commit } from '../catalog/commit.ts';
import { differsFromManifest } from '../snapshot/stored-snapshot.ts';
import { type Cluster, canList, locationsOf } from './cluster.ts';
import { withDueTimes } from './due.ts';
import { type Job, logIfBug, nextRun, type Task, type Trigger } from './jobs/job.ts';
import { acceptsStandbys, withoutEndedStandIn } from './stand-in.ts';
import {
  type ClusterState,
  type DestinationState,
  NEVER_RUN,
  toFailure,
  toTime,
  withLocations,
} from './state/cluster-state.ts';
import { LiveState } from './state/live-state.ts';
import {
  type JobRun,
  withCanaryResult,
  withMemory,
  withoutFailures,
  withResult,
  withRunCanceled,
  withRunEnded,
  withRunStarted,
  withUpload,
} from './state/record.ts';
import { initialState, refreshState } from './state/refresh-state.ts';
import type { StateFile } from './state/state-file.ts';

export interface StopSignals {
  /**
   * Asks for a graceful stop: no new run starts, snapshots in progress finish, and other runs are canceled.
   */
  readonly stop: AbortSignal;
  /** Cancels all runs, including snapshots. */
  readonly abort: AbortSignal;
}

/** The cluster, the jobs and the state file of a loop. A reload replaces all three. */
export interface LoopSetup {
  readonly cluster: Cluster;
  readonly jobs: readonly Job[];
  readonly store: StateFile;
}

/** Is called after each refresh, with the new state and the shortest interval of the destinations. */
export type RefreshListener = (state: ClusterState, intervalMs: number) => void;

/** Delays a refresh while the process is busy with other clusters. */
interface RefreshThrottle {
  wait(timeoutMs: number, signal: AbortSignal): Promise<void>;
}

/** A refresh waits for at most this share of the interval, so that snapshots and alerts are still in time. */
const MAX_THROTTLED_SHARE = 1 / 6;

/** The timeout of the command `accept` is short, because an operator is waiting for the result. */
const ACCEPT_TIMEOUT_MS = MINUTE_MS;

interface ActiveRun extends JobRun {
  readonly job: Job;
  /** The cluster as it was configured when the run started. A reload only affects later runs. */
  readonly cluster: Cluster;
  /** The names of the destinations at which the run has not ended yet. */
  readonly busyDestinations: Set<string>;
  readonly cancel: AbortController;
  /** Tells the run to stop retrying, because a manual run is waiting for it. */
  readonly skipRetries: AbortController;
  /** The request that started the run. It is undefined for a scheduled run. */
  readonly request: RunRequest | undefined;
}

/** A request for a manual run that has not started yet. Its promise settles with the result of that run. */
interface RunRequest extends PromiseWithResolvers<unknown> {
  /**
   * The request waits for a run in progress to end, but only until this time on the monotonic clock, because
   * a slow upload can take hours. After that, the manual run starts without the destinations that are still
   * busy.
   */
  readonly waitUntilMs: number;
  readonly reason: Task['reason'];
  readonly keep?: Task['keep'];
  readonly allowsStandby?: boolean;
}

export class Loop {
  /** Runs in progress, each with a promise that resolves when it ends. */
  readonly #runs = new Map<ActiveRun, Promise<unknown>>();
  /** The requests for manual runs that have not started yet, by the name of the job. */
  readonly #requests = new Map<string, RunRequest>();
  #setup: LoopSetup;
  readonly #state: LiveState;
  readonly #onRefresh: RefreshListener | undefined;
  readonly #throttle: RefreshThrottle | undefined;
  #hasEnded = false;
  /** Aborts at a reload, which cancels the refresh in progress. */
  #reconfigured = new AbortController();
  /** Aborting this wakes the loop before the next job is due. */
  #wake = new AbortController();
  /** Resolves after a refresh that has not begun yet, because one that is in progress might be outdated. */
  #nextRefresh = Promise.withResolvers<void>();

  constructor(setup: LoopSetup, onRefresh?: RefreshListener, throttle?: RefreshThrottle) {
    this.#setup = setup;
    this.#onRefresh = onRefresh;
    this.#throttle = throttle;
    this.#state = new LiveState(initialState(setup.cluster));
  }

  get state(): ClusterState {
    return this.#state.current;
  }

  /**
   * Handles the command `accept` for the destination with this name: lists the items of one kind, such as
   * missing snapshots, and accepts them if the request confirms that. `by` names the operator for the log.
   */
  async accept(name: string, request: AcceptRequest, by?: string): Promise<AcceptedItems> {
    const { cluster } = this.#setup;
    const destination = cluster.destinations.find(({ storage }) => storage.name === name);
    const names = cluster.destinations.map(({ storage }) => storage.name);
    if (!destination) throw new SnapshotError('usage', `--destination: must be one of ${names.join(', ')}`);
    const destinationState = this.state.destinations.find((candidate) => candidate.name === name);
    // Right after a start, the saved state has not been loaded yet.
    if (!destinationState)
      throw new SnapshotError('refused', `accept: ${name} was not checked yet`, {
        advice: 'run this again in a minute',
      });

    // The daemon reports nothing about the contents of a write-only destination, so there is nothing to
    // accept.
    if (!canList(cluster, destination)) return { items: [], digest: '' };
    const isWatcher = cluster.vault === undefined;
    const context: CommitContext = {
      clock: cluster.clock,
      log: cluster.log,
      previous: destinationState,
      clusterId: cluster.id ?? this.state.vault.id,
      remember: (change) => {
        // A reload might have changed the destination's bucket or path in the meantime. The result is then about
        // the former location, so it is not recorded in the state.
        if (locationsOf(this.#setup.cluster)[name] !== destination.location) return;
        this.#state.updateDestination(name, (state) => withMemory(state, change(state)));
      },
    };
    const timeoutError = () => new SnapshotError('run_timeout', 'timed out');
    const { change } = await withTimeout(NEVER_ABORTED, ACCEPT_TIMEOUT_MS, timeoutError, (signal) =>
      commit(
        destination,
        (view, now) => planAcceptance(view, request, { destination: name, isWatcher, now }),
        context,
        signal,
      ),
    );
    const { items, digest } = change;
    if (items.length === 0 || request.confirm === undefined) return { items, digest };

    const fields = { event: 'accepted', destination: name, what: request.what, count: items.length, by };
    cluster.log.info(fields, `accepted: ${request.what}`);
    this.#listAgain();
    return { items, digest };
  }

  /**
   * Runs a job now, for all destinations, and resolves with its result. Rejects if the loop ends first, and
   * on a standby unless `allowsStandby` is set.
   */
  async request<Result>(
    { name }: Job<Result>,
    reason?: Task['reason'],
    keep?: Task['keep'],
    { allowsStandby = false } = {},
  ): Promise<Result> {
    if (this.#hasEnded) throw stoppingError();
    const { cluster } = this.#setup;
    // Allow a new login to Vault right away, because the operator might just have repaired the credentials.
    // A standby keeps waiting, or a timer that runs `--once` on each node would make Vault lock the role.
    if (this.state.role === 'leader') cluster.vault?.resetLoginBackoff();

    // Requests that are waiting at the same time are merged, and share one run.
    const waitUntilMs = cluster.clock.monotonicMs() + cluster.waitTimeoutMs;
    const earlier: RunRequest = this.#requests.get(name) ?? {
      ...Promise.withResolvers(),
      waitUntilMs,
      reason: 'on request',
    };
    const request = {
      ...earlier,
      reason: reason ?? earlier.reason,
      keep: mergeKeep(earlier.keep, keep),
      allowsStandby: earlier.allowsStandby || allowsStandby,
    };
    this.#requests.set(name, request);

    // A timer also runs `--once` on a stand-in. That request will be rejected, so it must not end any retries.
    if (allowsStandby || this.state.role !== 'standby')
      for (const run of this.#runsOf(name)) run.skipRetries.abort();
    this.#listAgain();
    return (await request.promise) as Result;
  }

  /** Refreshes the state now. Resolves when that refresh is done, or when the loop ends. */
  async waitForRefresh(): Promise<void> {
    this.#wake.abort();
    await this.#nextRefresh.promise;
  }

  /**
   * Switches to another configuration. Snapshots in progress keep the former configuration. Other runs are
   * canceled and start again. Resolves when nothing uses the former configuration any more.
   */
  async reconfigure(next: LoopSetup): Promise<void> {
    const { cluster: former } = this.#setup;
    this.#setup = next;
    const now = next.cluster.clock.now().toISOString();
    this.#state.replace(withLocations(this.state, locationsOf(former), locationsOf(next.cluster), now));
    this.#forgetRemovedJobs();
    for (const { job, cancel } of this.#runs.keys()) if (!job.finishesOnStop) cancel.abort();
    this.#reconfigured.abort();
    this.#reconfigured = new AbortController();
    // List the destinations again, because the new settings can change which snapshots count as verified.
    this.#listAgain();
    await Promise.all(this.#runs.values());
  }

  /** Runs the loop until it is stopped. Then waits for snapshots in progress, and cancels all other runs. */
  async run(stopping: StopSignals): Promise<void> {
    const stopped = anySignal([stopping.stop, stopping.abort]);
    await this.#load();
    this.#forgetRemovedJobs();
    while (!stopped.aborted) {
      // Keep the token alive even on a standby, which can become the leader at any time.
      this.#setup.cluster.vault?.keepAlive();
      this.#wake = new AbortController();
      const waking = anySignal([stopped, this.#wake.signal]);
      const thisRefresh = this.#nextRefresh;
      this.#nextRefresh = Promise.withResolvers();
      const wasRefreshed = await this.#refresh(stopped);
      thisRefresh.resolve(wasRefreshed ? undefined : this.#nextRefresh.promise);
      if (wasRefreshed) {
        this.#onRefresh?.(this.state, this.#shortestIntervalMs());
        const wakeAt = this.#startDue(this.#setup.jobs, stopping);
        await this.#setup.cluster.clock.waitUntil(wakeAt, waking);
      }
      await this.#throttle?.wait(this.#shortestIntervalMs() * MAX_THROTTLED_SHARE, stopped);
    }
    await this.#end();
  }

  /**
   * Runs the steps in order and then ends, for `--once`. Each step refreshes the state, starts those of its
   * jobs that are due, and waits for them.
   */
  async once(steps: readonly (readonly Job[])[], stopping: StopSignals): Promise<void> {
    await this.#load();
    // The extra, empty step refreshes the state once more, so that it shows the results of the last jobs.
    for (const jobs of [...steps, []]) {
      if (!(await this.#refresh(stopping.abort))) break;
      this.#startDue(jobs, stopping);
      await Promise.all(this.#runs.values());
    }
    await this.#end();
  }

  /**
   * If a reload happens meanwhile, loads the state again, because the saved state has to be matched to the
   * destinations of the new configuration.
   */
  async #load(): Promise<void> {
    const { store } = this.#setup;
    const state = await store.load();
    if (store === this.#setup.store) this.#state.replace(state);
    else await this.#load();
  }

  /**
   * Forgets the failures of jobs that are no longer configured. They never run again, so nothing else would
   * resolve their alerts.
   */
  #forgetRemovedJobs(): void {
    const names: readonly string[] = this.#setup.jobs.map(({ name }) => name);
    const jobs = Object.entries(this.state.jobs).map(
      ([name, job]) => [name, names.includes(name) ? job : withoutFailures(job)] as const,
    );
    this.#state.replace({ ...this.state, jobs: Object.fromEntries(jobs) });
  }

  async #end(): Promise<void> {
    this.#hasEnded = true;
    this.#nextRefresh.resolve();
    await Promise.all(this.#runs.values());
    for (const { reject } of this.#requests.values()) reject(stoppingError());
    // End the backoff of all jobs, because whoever restarts the daemon might have repaired the cause of a
    // failure.
    for (const job of this.#setup.jobs)
      this.#state.updateJob(job.name, (state) => ({ ...state, pending: [] }));
    await this.#setup.store.save(this.state);
  }

  /** Refreshes and saves the state. Resolves with false if a stop or a reload has canceled the refresh. */
  async #refresh(stopped: AbortSignal): Promise<boolean> {
    const setup = this.#setup;
    const signal = anySignal([stopped, this.#reconfigured.signal]);
    const refreshed = await ignoreCodes(
      refreshState(setup.cluster, this.#state.beginRefresh(), signal),
      'stopped',
    );
    if (!refreshed || signal.aborted) return false;

    const wasRepaired = hasLessDamage(refreshed, this.state);
    const wasElected = refreshed.role === 'leader' && this.state.leads_since === undefined;
    this.#state.finishRefresh(refreshed);
    // A job might have stored a snapshot during the refresh, so compute again when the next snapshot is due.
    this.#state.replace(withoutEndedStandIn(withDueTimes(this.state, setup.cluster.destinations)));

    // If a damaged snapshot was deleted or replaced, verify again now. Otherwise, the failed verification
    // would keep reporting the damage until its next retry.
    if (wasRepaired) this.#endBackoff('verification');
    if (wasElected) this.#forgetFailures(setup.jobs);
    if (refreshed.role === 'standby')
      this.#forgetFailures(setup.jobs.filter((job) => !hasWorkOnStandby(job, this.state)));
    void setup.store.save(this.state);
    return true;
  }

  /**
   * Forgets the failures of the leader's jobs, so that only new failures count when this node next
   * runs them, as the leader or as a stand-in.
   */
  #forgetFailures(jobs: readonly Job[]): void {
    for (const job of jobs) {
      if (job.runsOn !== 'leader') continue;
      this.#state.updateJob(job.name, ({ failure: _, ...state }) => ({ ...state, errors: {}, pending: [] }));
    }
  }

  /** Starts the jobs that are due or requested. Returns when the loop has to refresh the state again. */
  #startDue(jobs: readonly Job[], stopping: StopSignals): Date {
    // All jobs are planned from the same state, so that starting a job cannot change the schedule of another
    // job.
    const { state } = this;
    const now = new Date(state.at);
    const shortestIntervalMs = this.#shortestIntervalMs();
    // Even if nothing is due, refresh every minute, and at least four times per snapshot interval.
    let wakeAt = toTime(now.getTime() + Math.min(MINUTE_MS, shortestIntervalMs / 4));

    for (const job of jobs) {
      const request = this.#requests.get(job.name);
      if (!canRun(job, request, state)) {
        request?.reject(notLeaderError(state, request));
        this.#requests.delete(job.name);
        continue;
      }
      const { startAt, destinations } = this.#planRun(job, request, state, shortestIntervalMs);
      if (!startAt) continue;
      if (startAt <= state.at) this.#start(job, destinations, stopping, request);
      else if (startAt < wakeAt) wakeAt = startAt;
    }
    return new Date(wakeAt);
  }

  #shortestIntervalMs(): number {
    const now = new Date(this.state.at);
    return Math.min(...this.#setup.cluster.destinations.map(({ rule }) => intervalMs(rule, now)));
  }

  #planRun(job: Job, request: RunRequest | undefined, state: ClusterState, shortestIntervalMs: number) {
    const busy = this.#busyDestinationsOf(job.name);
    const dueOnStandby = state.role === 'standby' ? job.dueOnStandby : undefined;
    const usable = dueOnStandby ? state.destinations.filter(acceptsStandbys) : state.destinations;
    const free = usable.filter(({ name }) => !busy.has(name));
    if (!request) {
      // A standby decides from all destinations, including the busy ones.
      const trigger: Trigger = dueOnStandby
        ? { dueAt: (destination, history) => dueOnStandby(destination, history, state) }
        : job.trigger;
      const next = nextRun({ ...job, trigger }, { ...state, destinations: free }, shortestIntervalMs);
      return { startAt: next.at, destinations: next.destinations };
    }
    const waitMs = busy.size > 0 ? request.waitUntilMs - this.#setup.cluster.clock.monotonicMs() : 0;
    return { startAt: toTime(Date.parse(state.at) + waitMs), destinations: free };
  }

  #start(
    job: Job,
    destinations: readonly DestinationState[],
    stopping: StopSignals,
    request?: RunRequest,
  ): void {
    this.#requests.delete(job.name);
    const { cluster, store } = this.#setup;
    const run: ActiveRun = {
      job,
      cluster,
      started_at: cluster.clock.now().toISOString(),
      before: this.state.jobs[job.name] ?? NEVER_RUN,
      destinations,
      busyDestinations: new Set(destinations.map(({ name }) => name)),
      cancel: new AbortController(),
      skipRetries: new AbortController(),
      request,
    };
    this.#state.updateJob(job.name, (state) => withRunStarted(state, run));
    // Save the start, so that the next process counts this run as failed if this process is killed.
    void store.save(this.state);
    const result = this.#execute(run, stopping);
    request?.resolve(result);
    this.#runs.set(run, Promise.allSettled([result]));
  }

  #createTask(run: ActiveRun, stop: AbortSignal, signal: AbortSignal): Task {
    const { job, cluster, destinations, request } = run;
    const olderRuns = this.#runsOf(job.name);

    // A reload can change the bucket or path of a destination during the run. The run's results are then
    // about the former location, so they are dropped.
    const hasMoved = (name: string) => locationsOf(cluster)[name] !== locationsOf(this.#setup.cluster)[name];
    const updateDestination = (name: string, change: (state: DestinationState) => DestinationState) => {
      if (!hasMoved(name)) this.#state.updateDestination(name, change);
    };
    const recordResult: Task['report'] = (name, error) => {
      if (hasMoved(name)) return;
      const previous = this.state.jobs[job.name]?.errors[name];
      const failure = error && toFailure(error, cluster.clock.now(), previous);
      this.#state.updateJob(job.name, (state) => withResult(state, name, run, failure));
    };

    return {
      state: this.state,
      destinations,
      reason: request?.reason ?? 'schedule',
      keep: request?.keep,
      report: (name, error) => {
        if (error) logIfBug(cluster.log.child({ job: job.name, destination: name }), error);
        recordResult(name, error);
        run.busyDestinations.delete(name);
        this.#wake.abort();
      },
      reportRetry: recordResult,
      reportStored: (name, snapshot) => {
        recordResult(name, undefined);
        updateDestination(name, (state) => withUpload(state, snapshot));
      },
      record: updateDestination,
      reportCanary: (step, error) => {
        const now = cluster.clock.now();
        this.#state.update((state) => withCanaryResult(state, step, error, now));
      },
      signal,
      skipRetries: anySignal([stop, run.skipRetries.signal]),
      displaceOlderRuns: async () => {
        for (const olderRun of olderRuns) olderRun.cancel.abort(displacedError());
        await Promise.all(olderRuns.map((olderRun) => this.#runs.get(olderRun)));
      },
    };
  }

  async #execute(run: ActiveRun, { stop, abort }: StopSignals): Promise<unknown> {
    const { job, cluster, cancel } = run;
    const { log } = cluster;
    const { timeoutMs = DAY_MS } = job;
    const stopped = anySignal(job.finishesOnStop ? [abort, cancel.signal] : [abort, cancel.signal, stop]);
    const timeoutError = () =>
      new SnapshotError('run_timeout', `not finished after ${formatDuration(timeoutMs)}`);
    try {
      // If a run ignores its signal, it is abandoned, so that it blocks neither the next run nor a stop.
      const result = await withTimeout(stopped, timeoutMs, timeoutError, (signal) =>
        abandonAfter(job.run(this.#createTask(run, stop, signal)), signal, cluster.waitTimeoutMs),
      );
      const now = cluster.clock.now();
      this.#state.updateJob(job.name, (state) => withRunEnded(state, run, now));
      return result;
    } catch (thrown) {
      const error = toSnapshotError(thrown);
      logIfBug(log.child({ job: job.name }), error);
      const now = cluster.clock.now();
      this.#state.updateJob(job.name, (state) =>
        stopped.aborted ? withRunCanceled(state, run) : withRunEnded(state, run, now, error),
      );
      throw error;
    } finally {
      this.#runs.delete(run);
      // The run might have changed what is stored at the destinations.
      this.#listAgain();
    }
  }

  /**
   * Lists the destinations or tests their credentials now, and ends the backoff of these jobs, because the
   * cause of their failure might be gone.
   */
  retryNow(jobs: readonly string[]): void {
    for (const name of jobs) this.#endBackoff(name);
    this.#state.updateAllDestinations((destination) => ({ ...destination, login_tested_at: undefined }));
    this.#listAgain();
  }

  /**
   * Lets a failed job run again right away. It removes the destinations that are waiting for a retry from
   * `pending`, which ends their backoff. Busy destinations stay in `pending`. The failure stays on record
   * until a run succeeds.
   */
  #endBackoff(name: string): void {
    const busy = this.#busyDestinationsOf(name);
    this.#state.updateJob(name, (job) => ({
      ...job,
      pending: job.pending.filter((destination) => busy.has(destination)),
    }));
  }

  /** Wakes the loop and makes it list all destinations, even if their last listing is recent. */
  #listAgain(): void {
    this.#state.updateAllDestinations((destination) => ({ ...destination, is_outdated: true }));
    this.#wake.abort();
  }

  #busyDestinationsOf(jobName: string): ReadonlySet<string> {
    return new Set(this.#runsOf(jobName).flatMap((run) => [...run.busyDestinations]));
  }

  #runsOf(name: string): readonly ActiveRun[] {
    return [...this.#runs.keys()].filter(({ job }) => job.name === name);
  }
}

function canRun(job: Job, request: RunRequest | undefined, { role, destinations }: ClusterState): boolean {
  if (job.runsOn === 'every node' || role === 'leader') return true;
  if (role !== 'standby' || !job.dueOnStandby || (request && !request.allowsStandby)) return false;
  return destinations.some(acceptsStandbys);
}

function hasWorkOnStandby(job: Job, state: ClusterState): boolean {
  const history = state.jobs[job.name] ?? NEVER_RUN;
  return state.destinations.some((destination) => job.dueOnStandby?.(destination, history, state));
}

function hasLessDamage(current: ClusterState, previous: ClusterState): boolean {
  const countDamaged = ({ destinations }: ClusterState) =>
    destinations.flatMap(({ snapshots }) => snapshots.filter(differsFromManifest)).length;
  return countDamaged(current) < countDamaged(previous);
}

/** Merges the `--keep` options of two requests, so that the shared snapshot satisfies both. */
function mergeKeep(first: Task['keep'], second: Task['keep']): Task['keep'] {
  if (!first || !second) return first ?? second;
  return { ms: Math.max(first.ms, second.ms), also: [...first.also, ...second.also] };
}

function displacedError(): SnapshotError {
  const message = 'the upload was too slow, and the next snapshot needed its disk space';
  const advice = 'set "spool_path" to a disk with room for two snapshots';
  return new SnapshotError('storage_unavailable', message, { advice });
}

function stoppingError(): SnapshotError {
  return new SnapshotError('no_daemon', 'the daemon is stopping', { advice: 'run the command again' });
}

function notLeaderError(
  { role, reason, vault: { failure } }: ClusterState,
  request: RunRequest,
): SnapshotError {
  if (failure) return SnapshotError.from(failure);
  const note = request.allowsStandby ? ', and no destination accepts snapshots from a standby' : '';
  return new SnapshotError('standby', `this node does not take the snapshots: ${reason || role}${note}`);
}
