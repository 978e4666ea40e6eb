// The commands that the command line sends to a running daemon through its control socket. Each gets its
// arguments from the query of the request, and its result is sent back as JSON.

import { resolve } from 'node:path';
import { tryParse } from '../base/schema.ts';
import { toAcceptable } from '../core/catalog/accept.ts';
import type { RunResult } from '../core/cluster/jobs/snapshot-job.ts';
import type { ClusterState, DestinationState, Failure } from '../core/cluster/state/cluster-state.ts';
import { ManifestSchema } from '../core/snapshot/manifest.ts';
import { type Fault, SnapshotError, toSnapshotError } from '../errors.ts';
import type { ControlCommand } from '../monitoring/http/http-service.ts';
import type { Problem } from '../monitoring/problems/problem.ts';
import { addressOf } from '../open-cluster.ts';
import type { ClusterRunner } from './cluster-runner.ts';

/** The key of a cluster, with the result of its manual snapshot and its problems afterwards. */
export type RunOfCluster = readonly [key: string, answer: RunResult | Fault, problems: readonly Problem[]];

type OnceResponse =
  | { readonly kind: 'other configuration' }
  | {
      readonly kind: 'run';
      readonly answer: RunResult | Fault;
      readonly node: Pick<ClusterState, 'role' | 'reason' | 'vault'>;
      readonly destinations: readonly Pick<DestinationState, 'name' | 'kind' | 'location'>[];
      readonly problems: readonly Problem[];
    };

/** The parts of the daemon that the commands use. The maps are live: they change with each reload. */
interface DaemonView {
  readonly configurationPath: string;
  readonly runners: ReadonlyMap<string, ClusterRunner>;
  readonly configurationFailures: ReadonlyMap<string, Failure>;
  /** Returns the keys of all clusters, including those with an invalid configuration. */
  listKeys(): readonly string[];
  variableHashes(): Readonly<Record<string, string>>;
  problemsOf(key: string): readonly Problem[];
  /** Reloads the configuration. Resolves with the reason if it is rejected. */
  reload(): Promise<SnapshotError | undefined>;
  retryAlerts(): void;
}

export function createCommands(daemon: DaemonView): Readonly<Record<string, ControlCommand>> {
  return {
    accept: (query) => handleAccept(daemon, query),
    once: (query) => handleOnce(daemon, query),
    refresh: (query) => handleRefresh(daemon, query),
    reload: () => handleReload(daemon),
    snapshot: (query) => takeSnapshot(daemon, query, query.get('cluster')),
    snapshots: (query) => takeSnapshots(daemon, query),
    variables: async () => daemon.variableHashes(),
  };
}

async function handleAccept(daemon: DaemonView, query: URLSearchParams): Promise<object> {
  const { cluster = '', destination = '', what = '', confirm, by } = Object.fromEntries(query);
  return await findRunner(daemon, cluster).loop.accept(
    destination,
    { what: toAcceptable(what), confirm, isUnattended: query.has('unattended') },
    by,
  );
}

async function handleOnce(daemon: DaemonView, query: URLSearchParams): Promise<OnceResponse> {
  const runner = [...daemon.runners.values()].find(
    ({ configuration }) => addressOf(configuration) === query.get('address'),
  );
  if (!runner || query.get('config') !== resolve(daemon.configurationPath))
    return { kind: 'other configuration' };
  const answer = await runner.takeSnapshot().catch(toSnapshotError);
  const { role, reason, vault, key, destinations } = runner.loop.state;
  return {
    kind: 'run',
    answer,
    node: { role, reason, vault },
    destinations: destinations.map(({ name, kind, location }) => ({ name, kind, location })),
    problems: await findProblemsAfterRun(daemon, key),
  };
}

/** Waits until the state shows the effects of a run, because the run might have solved a problem. */
async function findProblemsAfterRun(daemon: DaemonView, key: string): Promise<readonly Problem[]> {
  await daemon.runners.get(key)?.loop.waitForRefresh();
  return daemon.problemsOf(key);
}

/**
 * Lists the destinations and retries jobs now, because an operator has changed or repaired something.
 * Otherwise, the next listing or retry could be hours away.
 */
async function handleRefresh(daemon: DaemonView, query: URLSearchParams): Promise<object> {
  const clusterName = query.get('cluster');
  const jobs = query.get('retry')?.split(',') ?? [];
  for (const { loop } of daemon.runners.values())
    if (!clusterName || loop.state.cluster === clusterName) loop.retryNow(jobs);
  if (jobs.includes('notify')) daemon.retryAlerts();
  return {};
}

async function handleReload(daemon: DaemonView): Promise<object> {
  const rejection = await daemon.reload();
  if (rejection) throw rejection;
  return {};
}

async function takeSnapshot(
  daemon: DaemonView,
  query: URLSearchParams,
  clusterName: string | null,
  { allowsStandby = false } = {},
): Promise<RunResult> {
  const reason = tryParse(ManifestSchema.entries.reason, query.get('reason'));
  const keep = { ms: Number(query.get('keep_ms')) || 0, also: query.get('keep_also')?.split(',') ?? [] };
  const runner = findRunner(daemon, clusterName);
  // Unlike `--once`, which a timer can repeat, this command also ends the backoff of a standby.
  runner.resetLoginBackoff();
  return await runner.takeSnapshot(keep, reason, { allowsStandby });
}

/**
 * Handles the command `snapshot`, which also works on a standby. One request covers all clusters,
 * because a request for each cluster could exceed the number of connections
 * that the control socket accepts.
 */
async function takeSnapshots(daemon: DaemonView, query: URLSearchParams): Promise<readonly RunOfCluster[]> {
  const { cluster: clusterName, config } = Object.fromEntries(query);
  const daemonConfig = resolve(daemon.configurationPath);
  if (config && config !== daemonConfig) {
    const advice = 'leave out --config. To use the other file, replace "snapshot" with --once';
    throw new SnapshotError('usage', `--config: the daemon on this host uses ${daemonConfig}`, { advice });
  }
  const keys = clusterName ? [findRunner(daemon, clusterName).configuration.key] : daemon.listKeys();
  const take = async (key: string): Promise<RunOfCluster> => {
    const answer = await takeSnapshot(daemon, query, key, { allowsStandby: true }).catch(toSnapshotError);
    // A cluster without a runner has only one problem, its invalid configuration. The answer has that already.
    return [key, answer, daemon.runners.has(key) ? await findProblemsAfterRun(daemon, key) : []];
  };
  return await Promise.all(keys.map(take));
}

/** The name can be left out if there is only one cluster. */
function findRunner(daemon: DaemonView, clusterName: string | null): ClusterRunner {
  const runners = [...daemon.runners.values()];
  const matching = runners.filter(({ loop }) => !clusterName || loop.state.cluster === clusterName);
  if (matching.length === 1) return matching[0]!;

  const failure = daemon.configurationFailures.get(clusterName ?? '');
  if (failure) throw SnapshotError.from(failure);
  const names = runners.map(({ loop }) => loop.state.cluster).join(', ');
  throw new SnapshotError('usage', `--cluster: must be one of ${names}`);
}
