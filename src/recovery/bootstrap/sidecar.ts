// Runs `bootstrap --sidecar`, which lives in a container beside each node. A pod is unready while one of its
// containers has exited, so the sidecar never exits by itself. It retries until its node has data, and then
// only waits for the pod to stop. Nobody is there to confirm anything, so if a cluster might still exist, the
// sidecar says why and waits.

import { existsSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import type { Host } from '../../base/host.ts';
import { pause } from '../../base/time/clock.ts';
import { backoffMs } from '../../base/time/schedule.ts';
import { HOUR_MS, MINUTE_MS } from '../../base/units.ts';
import { findStateDirectory } from '../../configuration/state-directory.ts';
import { connect } from '../../core/vault/http/server.ts';
import { type Advice, advise, hasCode, quotedCommand, SnapshotError, toSnapshotError } from '../../errors.ts';
import { readTimeline } from '../../selection/read-timeline.ts';
import { listClusterIds } from '../../selection/timeline.ts';
import { lockRecovery, type Recovery } from '../recovery.ts';
import { RecoveryServer } from '../recovery-server.ts';
import { isBootstrapComplete } from './bootstrap-server.ts';
import { findOwnPeer, findReasonToWait, readNodeState } from './peers.ts';
import { describeMissingKeys, progressFilePath, readTemporaryKeys } from './progress-file.ts';
import {
  type BootstrapJob,
  type BootstrapOptions,
  describeNoSnapshots,
  restoreSelected,
} from './restore-selected.ts';
import { readSentSnapshot } from './sent-snapshot.ts';

export interface SidecarContext {
  readonly options: BootstrapOptions & { readonly peerUrls: readonly string[] };
  readonly host: Host;
  readonly signal: AbortSignal;
  /**
   * Reads the configuration. Each attempt calls this, so that a correction takes effect without a restart of
   * the pod.
   */
  loadConfiguration(): Promise<Recovery['loaded']>;
  withRecovery<Result>(
    configuration: Recovery['loaded'],
    work: (recovery: Recovery) => Promise<Result>,
  ): Promise<Result>;
  print(line: Advice): void;
  printError(error: SnapshotError): void;
}

type AttemptOutcome =
  | { readonly state: 'done' | 'waiting for nodes' | 'no snapshots'; readonly message: Advice }
  | { readonly state: 'failed'; readonly error: SnapshotError };

const NODE_POLL_INTERVAL_MS = 2_000;
/**
 * The longest pause between failed attempts. It is long because each attempt can download a whole snapshot.
 */
const MAX_BACKOFF_MS = 5 * MINUTE_MS;

/** Bootstraps this pod's node if that is needed. Only returns when the pod is asked to stop. */
export async function runSidecar(context: SidecarContext): Promise<void> {
  const { signal } = context;
  let lastMessage = '';
  let failedAttempts = 0;
  while (!signal.aborted) {
    const outcome = await attemptBootstrap(context).catch(
      (thrown: unknown): AttemptOutcome => ({ state: 'failed', error: toSnapshotError(thrown) }),
    );
    if (outcome.state !== 'done' && signal.aborted) break;

    const message = outcome.state === 'failed' ? outcome.error.message : outcome.message;
    if (String(message) !== lastMessage) {
      if (outcome.state === 'failed') context.printError(outcome.error);
      else context.print(message);
    }
    lastMessage = String(message);

    if (outcome.state === 'done') break;
    if (outcome.state === 'waiting for nodes') await pause(NODE_POLL_INTERVAL_MS, signal);
    else await pause(backoffMs(++failedAttempts, NODE_POLL_INTERVAL_MS, MAX_BACKOFF_MS), signal);
  }
  while (!signal.aborted) await pause(HOUR_MS, signal);
}

/** Checks the state of this pod's node and its peers once, and restores a snapshot if that is safe. */
async function attemptBootstrap(context: SidecarContext): Promise<AttemptOutcome> {
  const { options, host, signal } = context;
  const { peerUrls } = options;
  const configuration = await context.loadConfiguration();
  const { addr, tls, spool_path } = configuration.values;
  const ownUrl = findOwnPeer(peerUrls, host.hostname, typeof addr === 'string' ? addr : undefined);
  const stateDirectory = await findStateDirectory({ configured: spool_path, ...host });
  const progressPath = progressFilePath(stateDirectory, ownUrl);

  const nodes = peerUrls.map((url) => new RecoveryServer(connect(url, tls), signal));
  const server = nodes[peerUrls.indexOf(ownUrl)]!;
  const peers = nodes.filter((node) => node !== server);
  const lockNode = () => lockRecovery({ host, stateDirectory }, ownUrl);
  let releaseLock: (() => Promise<void>) | undefined;
  try {
    // The progress file shows an incomplete bootstrap. It might belong to a `bootstrap` command that an
    // operator is running in this container right now, so take the lock before reading or removing the
    // progress file.
    const hasProgressFile = existsSync(progressPath);
    if (hasProgressFile) releaseLock = await lockNode();

    const state = await readNodeState(server);
    if (state instanceof SnapshotError)
      return { state: 'waiting for nodes', message: `waiting for ${ownUrl}: ${state.message}` };
    if (state === 'initialized' && !hasProgressFile)
      return { state: 'done', message: `nothing to do: ${ownUrl} is already initialized` };
    if (state === 'initialized' && (await isBootstrapComplete(server, peers, progressPath))) {
      await rm(progressPath);
      const sent = await readSentSnapshot(progressPath);
      const data = sent ? `the snapshot ${sent.name}` : 'data';
      return { state: 'done', message: `nothing to do: ${ownUrl} already has ${data}` };
    }
    // Remove the progress file of an interrupted bootstrap if the node is empty. If it stayed and the node
    // later joined a cluster, the sidecar would mistake that cluster for an incomplete bootstrap.
    if (state === 'empty' && hasProgressFile) await rm(progressPath, { force: true });

    const obstacle = await findObstacle(server, state, nodes);
    if (obstacle) return { state: 'waiting for nodes', message: obstacle };

    releaseLock ??= await lockNode();
    const lacksTemporaryKeys =
      state === 'initialized' && (await readTemporaryKeys(progressPath)) === undefined;
    return await context.withRecovery(configuration, (recovery) => {
      const job = { recovery, server, peers, progressPath, options };
      return lacksTemporaryKeys ? acceptNodeInUse(job) : restoreIntoFirstNode(job, nodes);
    });
  } finally {
    for (const node of nodes) node.server.close();
    await releaseLock?.();
  }
}

async function findObstacle(
  server: RecoveryServer,
  state: 'empty' | 'initialized',
  nodes: readonly RecoveryServer[],
): Promise<Advice | undefined> {
  if (state === 'empty') return await findReasonToWait(server, nodes);
  // Wait if people have begun to unseal the node. A bootstrap tries its own keys, which would discard the
  // keys that those people have entered.
  const enteredKeyCount = (await server.status())?.progress;
  if (!enteredKeyCount) return undefined;
  return advise`waiting for the remaining unseal keys of ${server.address}: if nobody is entering them, run
      ${quotedCommand('vault operator unseal -reset')} (for OpenBao, use "bao")`;
}

/**
 * Handles a node that is initialized, although our `sys/init` request never got a response. Either our
 * request has created a cluster whose keys are lost, or the node has joined a real cluster since. Throws
 * unless the node is provably part of a real cluster.
 */
async function acceptNodeInUse(job: BootstrapJob): Promise<AttemptOutcome> {
  const { server, progressPath } = job;
  if (!(await isInUse(job))) throw describeMissingKeys(server, progressPath);
  await rm(progressPath);
  return { state: 'done', message: `nothing to do: ${server.address} is in use` };
}

async function isInUse({ recovery, server }: BootstrapJob): Promise<boolean> {
  const status = await server.status();
  if (status === undefined || status.sealed) return false;
  // A server with Shamir keys is only unsealed if someone has those keys.
  if (status.type === 'shamir') return true;
  // With auto-unseal, being unsealed proves nothing: a cluster whose keys and root token were lost also
  // unseals itself. But nobody can take a snapshot of such a cluster. So if a stored snapshot has this
  // cluster's ID, the cluster is in use.
  const clusterIds = listClusterIds(await readTimeline(recovery, {}));
  return clusterIds.some((clusterId) => clusterId === status.cluster_id);
}

/** Restores the latest snapshot into the first node, or continues an interrupted bootstrap. */
async function restoreIntoFirstNode(
  job: BootstrapJob,
  nodes: readonly RecoveryServer[],
): Promise<AttemptOutcome> {
  const { recovery, server, progressPath } = job;
  try {
    const result = await restoreSelected({
      ...job,
      async beforeRestore({ name }) {
        await requireNodesUnchanged(job, nodes);
        recovery.print(`restoring ${name} into ${server.address}`);
      },
    });
    if (result === undefined) {
      const message = advise`${describeNoSnapshots(recovery)}: if this is a new installation, run
          ${quotedCommand('vault operator init')} (for OpenBao, use "bao")`;
      return { state: 'no snapshots', message };
    }
    if (result.state === 'nothing to do')
      return { state: 'done', message: `nothing to do: ${result.reason}` };
    const { name, takenAt } = result.snapshot;
    return { state: 'done', message: `restored ${name}, taken at ${takenAt.toISOString()}` };
  } catch (error) {
    if (!hasCode(error, 'not_opened') || !existsSync(progressPath)) throw error;
    // The node has the snapshot, and only people can unseal it. The sidecar stops here, because another
    // attempt would discard the unseal keys that they have entered so far.
    await rm(progressPath);
    return {
      state: 'done',
      message: `${error.message}: unseal it with the old cluster's keys, then the other nodes`,
    };
  }
}

/**
 * Checks again that this node may create the cluster. While the snapshot was being downloaded, an operator
 * might have initialized one of the nodes.
 */
async function requireNodesUnchanged(
  { server, progressPath }: BootstrapJob,
  nodes: readonly RecoveryServer[],
): Promise<void> {
  const state = await readNodeState(server);
  if (state instanceof SnapshotError) throw state;
  const advice = 'wait for the next attempt';
  if (state === 'initialized' && !existsSync(progressPath))
    throw server.makeError('refused', 'was initialized during the download', advice);
  const obstacle = await findObstacle(server, state, nodes);
  if (obstacle) throw server.makeError('refused', String(obstacle), advice);
}
