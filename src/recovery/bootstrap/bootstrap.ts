// This folder bootstraps a cluster: it restores a snapshot into a new, empty server, which the other new
// nodes then join. Those other nodes are its "peers", and the cluster that the snapshot came from is the
// "source cluster". A bootstrap never changes a server that someone else has initialized.
//
// - bootstrap.ts (this file) decides whether a bootstrap that an operator has started should change the
//   server.
// - sidecar.ts decides the same for `bootstrap --sidecar`, which runs unattended.
// - peers.ts finds out which of the new nodes creates the cluster.
// - restore-selected.ts then chooses the snapshot, checks it, and asks for the keys, in both modes.
// - bootstrap-server.ts initializes the server, uploads the snapshot and unseals the server. Isolated servers
//   get their data in the same way.
// - progress-file.ts handles the file that exists while a bootstrap is incomplete.
// - sent-snapshot.ts records which snapshot the server has got.

import { existsSync } from 'node:fs';
import { HOUR_MS } from '../../base/units.ts';
import type { SealStatus } from '../../core/vault/api.ts';
import { LOST_QUORUM_ADVICE } from '../../core/vault/errors.ts';
import { connect, parseAddress } from '../../core/vault/http/server.ts';
import { thisHost } from '../../core/vault/leader.ts';
import { advise, ignoreFailure, SnapshotError } from '../../errors.ts';
import { withSnapshot } from '../../selection/choose.ts';
import { readTimeline } from '../../selection/read-timeline.ts';
import { listClusterIds } from '../../selection/timeline.ts';
import { lockRecovery, type Recovery } from '../recovery.ts';
import { RecoveryServer } from '../recovery-server.ts';
import { confirmFirstPeer, findPeerByHostname, hasActiveLeader } from './peers.ts';
import { progressFilePath } from './progress-file.ts';
import {
  type BootstrapJob,
  type BootstrapOptions,
  type BootstrapResult,
  describeNoSnapshots,
  REPLACE_DATA_ADVICE,
  restoreSelected,
} from './restore-selected.ts';
import { describeServerData, readSentSnapshot } from './sent-snapshot.ts';

export interface NewNodes extends Pick<BootstrapJob, 'server' | 'peers'> {
  /**
   * The URL of `server`, as the operator has written it. The names of the lock file and of the file that
   * marks an incomplete bootstrap are derived from this URL.
   */
  readonly url: string;
}

export async function withNewNodes<Result>(
  { values: { addr, tls } }: Recovery['loaded'],
  { peerUrls = [] }: BootstrapOptions,
  signal: AbortSignal,
  work: (nodes: NewNodes) => Promise<Result>,
): Promise<Result> {
  const [configuredUrl = '', ...moreUrls] = [addr].flat();
  if (moreUrls.length > 0)
    throw new SnapshotError('usage', 'addr: must be the URL of a single node', {
      advice: 'add "addr" with the URL of the node on this host to recovery.json',
    });
  // If the configuration key "addr" is a list, its only URL might be a load balancer or a Kubernetes service
  // instead of a node. That URL is only known to be a node if `--peers` contains it. Otherwise, bootstrap the
  // first node in `--peers`.
  const mightBeService = Array.isArray(addr) && !peerUrls.includes(configuredUrl);
  const url = (mightBeService && peerUrls[0]) || configuredUrl;

  const server = new RecoveryServer(connect(url, tls), signal);
  // Only the first node in `--peers` ever restores a snapshot, so the remaining nodes are its peers.
  const peers = peerUrls.slice(1).map((peerUrl) => new RecoveryServer(connect(peerUrl, tls), signal));
  try {
    return await work({ url, server, peers });
  } finally {
    for (const node of [server, ...peers]) node.server.close();
  }
}

/**
 * Restores the selected snapshot into the server, unless the server is in use or should join another node. If
 * an earlier bootstrap was interrupted, this continues it.
 */
export async function bootstrapCluster(
  recovery: Recovery,
  { url, server, peers }: NewNodes,
  options: BootstrapOptions,
): Promise<BootstrapResult> {
  const progressPath = progressFilePath(recovery.stateDirectory, url);
  const release = await lockRecovery(recovery, url);
  return await bootstrapIfNeeded({ recovery, server, peers, progressPath, options }).finally(release);
}

async function bootstrapIfNeeded(job: BootstrapJob): Promise<BootstrapResult> {
  const { recovery, server, progressPath, options } = job;
  recovery.print(`waiting for ${server.address}`);
  const status = await awaitResponse(server, options);

  if (!status.initialized) {
    // Check the peers even if a progress file shows that an earlier bootstrap was interrupted. The server is
    // empty, so there is nothing to continue, and another node might have created a cluster since.
    const reason = await findReasonToJoin(job);
    if (reason) return { state: 'nothing to do', reason };
  } else if (!existsSync(progressPath)) {
    return { state: 'nothing to do', reason: await explainInitializedServer(job, status) };
  }

  const result = await restoreSelected(
    recovery.askForKeys ? { ...job, beforeRestore: () => requireStillEmpty(job) } : job,
  );
  if (result) return result;

  // If the server is initialized, an earlier run has found a snapshot.
  if (status.initialized || expectsSnapshots(job)) throw noSnapshotsError(recovery);
  const reason = `${describeNoSnapshots(recovery)}: initialize the server, unless another node has snapshots`;
  return { state: 'nothing to do', reason };
}

/**
 * Whether this is a recovery, and not the unattended first start of a new installation. Such a start has no
 * terminal, and there are no unseal keys yet.
 */
function expectsSnapshots({ recovery, options }: BootstrapJob): boolean {
  return options.keys !== undefined || recovery.confirm !== undefined;
}

/** With `--wait`, the command might run at every start of a node that is in use, and then it must not fail. */
function expectsRestoredServer(job: BootstrapJob): boolean {
  return expectsSnapshots(job) && !job.options.wait;
}

function noSnapshotsError(recovery: Recovery): SnapshotError {
  return new SnapshotError('not_found', describeNoSnapshots(recovery), {
    advice: 'check the path, bucket and prefix in the configuration, or name a file with --snapshot ./FILE',
  });
}

/**
 * Checks again, after the unseal keys were typed, that this server and its peers are still empty. Gathering
 * the key holders can take hours, and meanwhile, someone might have initialized this server or one of its
 * peers.
 */
async function requireStillEmpty(job: BootstrapJob): Promise<void> {
  const { server, progressPath, options } = job;
  const { initialized } = await awaitResponse(server, options);
  if (initialized && existsSync(progressPath)) return;
  const reason = initialized ? 'was initialized in the meantime' : await findReasonToJoin(job);
  if (reason)
    throw server.makeError('refused', reason, 'find out who has initialized it, then run this again');
}

/**
 * Returns why there is nothing to do for a server that is already initialized. Throws if the server belongs
 * to another cluster than the snapshots. That happens if the operator ran `vault operator init` before the
 * bootstrap, or if OpenBao has initialized itself.
 */
async function explainInitializedServer(
  job: BootstrapJob,
  { cluster_id: serverClusterId }: SealStatus,
): Promise<string> {
  const { recovery, server, options } = job;
  const { address } = server;
  // The nodes that have joined the first one have no record of the snapshot.
  const isLaterPeer = options.peerUrls?.slice(1).some((url) => url === findOwnUrl(job));
  const hasChosen = Boolean(options.snapshot || options.before) && !isLaterPeer;
  const chosenName = hasChosen ? await requireChosenSnapshot(job, serverClusterId) : undefined;

  if (!serverClusterId) {
    const fact = 'is already initialized, but sealed';
    const advice = 'unseal it, and run this again to check whether it has the restored data';
    if (expectsRestoredServer(job)) throw server.makeError('not_opened', fact, advice);
    return `${address} ${fact}: ${advice}`;
  }
  if (!(await hasActiveLeader(server))) return explainMissingLeader(job, server);
  if (chosenName) return `${address} was already bootstrapped from ${chosenName}`;

  // The server is already running, and this comparison is only an extra check. So an unreachable destination
  // must not make the command fail.
  const timeline = await ignoreFailure(readTimeline(recovery, {}), recovery.signal);
  const snapshotClusterId = timeline && listClusterIds(timeline)[0];
  if (snapshotClusterId === serverClusterId) return `${address} is already initialized`;
  if (timeline?.entries.length === 0 && expectsRestoredServer(job)) throw noSnapshotsError(recovery);
  if (!snapshotClusterId) return `${address} is already initialized, and was not compared with any snapshot`;

  const message = `${address}: belongs to cluster ${serverClusterId}, but the snapshots are from ${snapshotClusterId}`;
  throw new SnapshotError('refused', message, {
    advice:
      'if you do not need this cluster, stop the server, empty its data directory, start it and run this again. ' +
      'If its configuration has an "initialize" stanza, remove that first, or OpenBao initializes itself again',
  });
}

/**
 * Returns why there is nothing to do for a cluster without a leader, or throws that if this is a recovery. A
 * bootstrap is the wrong way out of a lost quorum, because the surviving node has newer data than any snapshot.
 */
function explainMissingLeader(job: BootstrapJob, node: RecoveryServer): string {
  const fact = 'is already initialized, but no active node of its cluster responds';
  const advice = advise`keep its data, and check the other nodes. ${LOST_QUORUM_ADVICE}`;
  if (expectsRestoredServer(job)) throw node.makeError('vault_no_leader', fact, advice);
  return `${node.address} ${fact}: ${advice}`;
}

/**
 * Throws unless an earlier run has bootstrapped the server from the snapshot that `--snapshot` or `--before`
 * selects. Returns that snapshot's name. `serverClusterId` is undefined while the server is sealed.
 */
async function requireChosenSnapshot(
  { recovery, server, progressPath, options }: BootstrapJob,
  serverClusterId: string | undefined,
): Promise<string> {
  const request = { snapshot: options.snapshot, before: options.before, purpose: 'inspect' } as const;
  return await withSnapshot(recovery, request, async ({ name, summary, claim }) => {
    // The record is outdated if someone has emptied and initialized the server since.
    const isOtherCluster = serverClusterId && claim && claim.cluster_id !== serverClusterId;
    const sent = isOtherCluster ? undefined : await readSentSnapshot(progressPath);
    if (sent?.sha256 === summary.sha256) return name;
    throw server.makeError('refused', describeServerData(sent, name), REPLACE_DATA_ADVICE);
  });
}

/** Returns this server's URL in `--peers`, or undefined if neither its URL nor the host's name is there. */
function findOwnUrl({ recovery, server: { address }, options }: BootstrapJob): string | undefined {
  const peerUrls = options.peerUrls ?? [address];
  const configuredUrl = peerUrls.find((url) => parseAddress(url).address === address);
  return configuredUrl ?? findPeerByHostname(peerUrls, recovery.host.hostname);
}

/**
 * Returns why this server should join another node instead of creating the cluster. Returns undefined if this
 * server is the first node in `--peers`, and all other nodes are empty. Throws if it is unclear which
 * node this server is.
 */
async function findReasonToJoin(job: BootstrapJob): Promise<string | undefined> {
  const { recovery, server, options } = job;
  const { loaded, print, signal } = recovery;
  const { address } = server;
  const peerUrls = options.peerUrls ?? [address];
  const [firstUrl = '', ...laterUrls] = peerUrls;
  const ownUrl = findOwnUrl(job);
  if (ownUrl === undefined) throw new SnapshotError('usage', `--peers: must contain this server, ${address}`);
  if (ownUrl !== firstUrl) return `${firstUrl} creates the cluster, then this server joins it`;

  for (const url of laterUrls) {
    // A Kubernetes StatefulSet might only start its second pod once the first pod is ready. The first pod
    // would then wait here until the timeout, so the message tells the operator how to avoid that.
    print(`waiting for ${url}: if it is new and starts after this node, remove it from --peers`);
    const peer = new RecoveryServer(connect(url, loaded.values.tls), signal);
    try {
      const { initialized, sealed } = await awaitResponse(peer, options);
      if (!initialized) continue;
      if (!sealed && !(await hasActiveLeader(peer))) return explainMissingLeader(job, peer);
      return `${url} is already initialized: join this server to its cluster`;
    } finally {
      peer.server.close();
    }
  }
  // This check comes last, because the names of new nodes might only resolve once those nodes are running.
  if (parseAddress(ownUrl).address !== address) await confirmFirstPeer(peerUrls, thisHost, signal);
  return undefined;
}

const DEFAULT_RESPONSE_TIMEOUT_MS = 10_000;

async function awaitResponse(node: RecoveryServer, { wait }: BootstrapOptions): Promise<SealStatus> {
  const timeoutMs = wait ? HOUR_MS : DEFAULT_RESPONSE_TIMEOUT_MS;
  return await node.awaitStatus(timeoutMs, 'start the server, or add --wait');
}
