// The "target" is the running cluster whose data a restore replaces. This file reads its state, and decides
// whether a snapshot is from it. Data from another cluster must never be restored.
//
// A manifest does not prove where a snapshot is from, because it can be forged. So the snapshot is compared with
// a current snapshot of the cluster. Both are from the same cluster if they have the same encrypted root key,
// which is the "seal fingerprint". A rekey or a new version of the KMS key changes that fingerprint. The proof is
// then the record with the cluster ID:
//
// - With Shamir keys, the snapshot's unseal keys decrypt that record, and the ID must be that of the cluster.
// - With auto-unseal, the encrypted records must be equal. A server writes that record only once, when it is
//   initialized. Copying it into a forged archive does not help, because such a restore is never forced: the
//   server first checks that its KMS has sealed the whole archive. That check alone would not be enough, because
//   several clusters can share a KMS key.

import { isIP } from 'node:net';
import type { Secret } from '../../base/secret.ts';
import { pause, poll, systemClock } from '../../base/time/clock.ts';
import type { ArchiveSummary } from '../../core/snapshot/archive/archive.ts';
import { LOCAL_CLUSTER_KEY } from '../../core/snapshot/archive/archive-contents.ts';
import { hasUnknownSeal } from '../../core/snapshot/archive/unknown-contents.ts';
import type { ClusterFacts } from '../../core/snapshot/manifest.ts';
import * as api from '../../core/vault/api.ts';
import { DENIED_LOOKUP } from '../../core/vault/errors.ts';
import type { RunCommand } from '../../core/vault/http/server.ts';
import { findLeader } from '../../core/vault/leader.ts';
import { advise, cli, hasCode, ignoreCodes, SnapshotError, toSnapshotError } from '../../errors.ts';
import type { Snapshot } from '../../selection/read-snapshot.ts';
import { openBarrier } from '../barrier/barrier.ts';
import type { Recovery } from '../recovery.ts';
import * as recoveryApi from '../recovery-api.ts';
import type { RecoveryServer } from '../recovery-server.ts';
import { splitHostPort } from '../sandbox/isolation.ts';

/** The running cluster, as it was before the restore. */
export interface RestoreTarget {
  /** The cluster's leader. */
  readonly server: RecoveryServer;
  readonly token: Secret;
  readonly tokenCreatedAt: Date;
  readonly cluster: ClusterFacts;
  /** The last raft index that the leader has applied, or undefined if the server does not show it. */
  readonly appliedIndex: number | undefined;
  readonly nodeIds: readonly string[];
  /** The names of the unhealthy nodes, or undefined if the token has no permission to read their health. */
  readonly unhealthyNodes: readonly string[] | undefined;
  /** The names of all nodes except the leader. */
  readonly standbys: readonly string[];
  /** The URLs of all nodes. The list is empty if the token has no permission to read them. */
  readonly nodeUrls: readonly string[];
}

/** Reads the state of the cluster from its leader. Throws if the operator's token is invalid. */
export async function inspectTarget(
  server: RecoveryServer,
  token: Secret,
  recovery: Recovery,
): Promise<RestoreTarget> {
  const run: RunCommand = (command) => server.run({ ...command, token });
  const cluster = await server.describe(token);
  const tokenLookup = await ignoreCodes(run(api.lookUpOwnToken()), 'vault_denied');
  if (tokenLookup === undefined)
    throw server.makeError('vault_denied', DENIED_LOOKUP, 'check "addr", then log in');

  const { appliedIndex } = await findLeader([server.server], systemClock, server.signal);
  const nodes = (await run(recoveryApi.raftConfiguration())).data.config.servers;
  const unhealthyNodes = nodes.length === 1 ? [] : await findUnhealthyNodes(nodes, run, recovery);
  const healthyCount = nodes.length - (unhealthyNodes?.length ?? 0);
  const nodeUrls = await ignoreCodes(findNodeUrls(healthyCount, run, recovery), 'vault_denied');
  return {
    server,
    token,
    tokenCreatedAt: new Date(tokenLookup.data.creation_time * 1000),
    cluster,
    appliedIndex,
    nodeIds: nodes.map((node) => node.node_id),
    unhealthyNodes,
    standbys: nodes.filter((node) => !node.leader).map(nameOfNode),
    nodeUrls: nodeUrls ?? [],
  };
}

/**
 * Returns the node's host name, or its ID if it only has an IP address. The host name is preferred because in
 * Kubernetes, node IDs are often random, while the host name contains the name of the pod.
 */
function nameOfNode({ node_id: id, address }: recoveryApi.RaftNode): string {
  const { host } = splitHostPort(address);
  return isIP(host) === 0 ? host : id;
}

/** After a restore or an election, the leader needs up to ten seconds to learn the health of each node. */
const HEALTH_TIMEOUT_SECONDS = 30;

/**
 * Waits for all nodes to become healthy, and returns the names of the nodes that stay unhealthy. Returns
 * undefined if the token has no permission to read their health.
 */
async function findUnhealthyNodes(
  nodes: readonly recoveryApi.RaftNode[],
  run: RunCommand,
  { print, signal }: Recovery,
): Promise<readonly string[] | undefined> {
  try {
    for (let seconds = 0; ; seconds++) {
      const { data } = await run(recoveryApi.autopilotState());
      const healthyIds = Object.values(data.servers).flatMap((state) => (state.healthy ? state.id : []));
      const unhealthy = nodes.filter((node) => !healthyIds.includes(node.node_id)).map(nameOfNode);
      if (unhealthy.length === 0 || seconds === HEALTH_TIMEOUT_SECONDS) return unhealthy;
      if (seconds === 0) print(`waiting for ${unhealthy.join(', ')} to become healthy`);
      await pause(1_000, signal);
    }
  } catch (error) {
    if (hasCode(error, 'vault_denied')) return undefined;
    // The status 404 means that autopilot is off. Then no node is known to be unhealthy.
    if (toSnapshotError(error).httpStatus === 404) return [];
    throw error;
  }
}

const NODE_LIST_POLL = { everyMs: 500, timeoutMs: 30_000 };

/**
 * Returns the URLs of the nodes, so that the restore can find the next leader if this one crashes. The leader
 * only lists the standbys that have recently contacted it, and some are missing for a while after a restore
 * or an election. So this waits until it lists `expectedCount` nodes. If the time is up first, it returns the
 * nodes that are listed, because they are only needed after a crash.
 */
async function findNodeUrls(
  expectedCount: number,
  run: RunCommand,
  { signal }: Recovery,
): Promise<readonly string[]> {
  let urls: readonly string[] = [];
  const readUrls = async () => {
    const { nodes } = await run(recoveryApi.haStatus());
    urls = nodes.map((node) => node.api_address).filter((url) => url !== '');
    return nodes.length >= expectedCount ? 'complete' : undefined;
  };
  await poll(readUrls, NODE_LIST_POLL, signal);
  return urls;
}

/**
 * Returns a warning if the snapshot might be from a clone of this cluster. A clone has the same cluster ID
 * and unseal keys, so only its raft index and its nodes can expose it. A difference in those is only a
 * warning sign, because it also appears if this cluster was bootstrapped from an older snapshot, or if its
 * nodes were replaced.
 */
export function findCloneEvidence(
  { name, summary: { meta } }: Snapshot,
  { appliedIndex, nodeIds }: RestoreTarget,
): string | undefined {
  const snapshotNodeIds = meta.servers.map(({ id }) => id);
  const evidence: string[] = [];
  if (appliedIndex !== undefined && meta.index > appliedIndex)
    evidence.push(`its raft index is ${meta.index}, but this cluster has only reached ${appliedIndex}`);
  if (snapshotNodeIds.length > 0 && !snapshotNodeIds.some((id) => nodeIds.includes(id)))
    evidence.push(`its nodes were ${snapshotNodeIds.join(', ')}, but this cluster has ${nodeIds.join(', ')}`);
  if (evidence.length === 0) return undefined;
  return `${name}: might be from a clone of this cluster: ${evidence.join('; ')}`;
}

/**
 * Throws unless the snapshot is from this cluster. `current` is a snapshot of the cluster's current state. If
 * unseal keys are still to be typed, this only checks what it can without them, so call it again with the keys.
 */
export function requireSameCluster(
  recovery: Recovery,
  snapshot: Snapshot,
  cluster: ClusterFacts,
  current: ArchiveSummary,
): void {
  const { sealFingerprint } = snapshot.summary;
  // Clusters from before Vault 1.3 have no fingerprint, and two missing fingerprints prove nothing.
  if (sealFingerprint !== undefined && sealFingerprint === current.sealFingerprint) return;
  if (isCheckedOnlyByServer(snapshot, cluster)) return;

  if (cluster.seal_type !== 'shamir' || recovery.askForKeys) {
    requireSameClusterRecord(snapshot, cluster, current);
    return;
  }
  const clusterId = readClusterIdWithKeys(recovery, snapshot, cluster);
  if (clusterId !== cluster.cluster_id) throw describeOtherCluster(snapshot, clusterId, cluster);
}

/**
 * Whether the cluster has got new unseal keys since this snapshot of it, so that the restore must be forced. That
 * is never so with auto-unseal, where the KMS decrypts both the old and the new root key.
 */
export function wasRekeyedSince(snapshot: Snapshot, cluster: ClusterFacts, current: ArchiveSummary): boolean {
  if (cluster.seal_type !== 'shamir' || isCheckedOnlyByServer(snapshot, cluster)) return false;
  return snapshot.summary.sealFingerprint !== current.sealFingerprint;
}

/**
 * Whether we cannot tell which cluster the snapshot is from, because a newer server has written its seal. It is
 * then restored without force, so the server refuses it unless it was sealed with the cluster's unseal keys.
 */
export function isCheckedOnlyByServer({ summary }: Snapshot, cluster: ClusterFacts): boolean {
  return hasUnknownSeal(summary) && cluster.seal_type === 'shamir';
}

function requireSameClusterRecord(
  { name, summary }: Snapshot,
  cluster: ClusterFacts,
  current: ArchiveSummary,
): void {
  const record = summary.sealedRecords.get(LOCAL_CLUSTER_KEY);
  if (record && current.sealedRecords.get(LOCAL_CLUSTER_KEY)?.equals(record)) return;
  const nodes = summary.meta.servers.map(({ id }) => id).join(', ');
  const target = formatCluster(cluster.cluster_name, cluster.cluster_id);
  const origin = record ? 'is from another cluster' : 'has no cluster ID';
  throw new SnapshotError('refused', `${origin} (nodes: ${nodes}), but this is ${target}`, {
    subject: name,
    advice: OTHER_CLUSTER_ADVICE,
  });
}

const OTHER_CLUSTER_ADVICE = advise`run ${cli('list')} and choose a snapshot of this cluster. To clone the
    other cluster, bootstrap an empty server`;

/** Decrypts the cluster ID in the snapshot. Throws if there are no unseal keys, or if they are wrong. */
function readClusterIdWithKeys(
  { unseal: { keys } }: Recovery,
  { name, summary }: Snapshot,
  cluster: ClusterFacts,
): string | undefined {
  try {
    if (keys.length > 0) return openBarrier(summary, keys).readClusterId(summary);
  } catch (error) {
    if (!hasCode(error, 'wrong_unseal_keys')) throw error;
  }
  const nodes = summary.meta.servers.map(({ id }) => id).join(', ');
  const clusterName = cluster.cluster_name || cluster.cluster_id;
  const message =
    `${name}: was not sealed with the keys of ${clusterName}, ` +
    `so it might be from another cluster (nodes: ${nodes})`;
  const advice =
    'add --keys FILE with the unseal keys from when the snapshot was taken, ' +
    `if ${clusterName} was rekeyed since`;
  throw new SnapshotError('refused', message, { advice });
}

/**
 * Returns the error for a snapshot that is not from `cluster`. `snapshotClusterId` is undefined if the
 * snapshot contains no ID.
 */
export function describeOtherCluster(
  { name, claim }: Snapshot,
  snapshotClusterId: string | undefined,
  cluster: ClusterFacts,
): SnapshotError {
  // Only show the cluster name from the manifest if the manifest has the snapshot's real cluster ID.
  const claimedName = claim?.cluster_id === snapshotClusterId ? claim?.cluster_name : '';
  const source = formatCluster(claimedName, snapshotClusterId);
  const target = formatCluster(cluster.cluster_name, cluster.cluster_id);
  return new SnapshotError('refused', `is from cluster ${source}, but this is ${target}`, {
    subject: name,
    advice: OTHER_CLUSTER_ADVICE,
  });
}

function formatCluster(name = '', id = 'without an ID'): string {
  return name ? `${name} (${id})` : id;
}
