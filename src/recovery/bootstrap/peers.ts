// Decides which of several new nodes, the "peers", creates the cluster. The nodes need no lock for this. They
// all have the same list of peers, and only the first node in that list can create a cluster. The first node
// only does so after all other nodes have reported that they are empty.

import { poll } from '../../base/time/clock.ts';
import * as api from '../../core/vault/api.ts';
import { parseAddress } from '../../core/vault/http/server.ts';
import { ELECTION_POLLING, locateHost, type Network } from '../../core/vault/leader.ts';
import { ignoreFailure, SnapshotError, toExpectedError } from '../../errors.ts';
import { RecoveryServer } from '../recovery-server.ts';

/**
 * Returns the URL in `peerUrls` that belongs to this host: the URL with this host's name, or else
 * `configuredUrl`. Throws if neither identifies a URL.
 */
export function findOwnPeer(
  peerUrls: readonly string[],
  hostname: string,
  configuredUrl: string | undefined,
): string {
  const ownUrl = findPeerByHostname(peerUrls, hostname) ?? peerUrls.find((url) => url === configuredUrl);
  if (ownUrl !== undefined) return ownUrl;
  const [name] = hostname.split('.');
  throw new SnapshotError('config_invalid', `--peers: cannot tell which URL belongs to this host, ${name}`, {
    advice: `list every node once, with a URL such as https://${name}.vault-internal:8200`,
  });
}

/**
 * Returns the URL whose host name matches `hostname` up to the first dot, or undefined unless exactly one URL
 * matches. If several matches were accepted, `vault.dc1` and `vault.dc2` would both pick the first URL. The
 * node with that URL creates the cluster, so there would be two clusters.
 */
export function findPeerByHostname(peerUrls: readonly string[], hostname: string): string | undefined {
  const [name] = hostname.split('.');
  const urlsWithName = peerUrls.filter((url) => URL.parse(url)?.hostname.split('.')[0] === name);
  return urlsWithName.length === 1 ? urlsWithName[0] : undefined;
}

/**
 * Throws unless the first URL resolves to this host, and no other URL does. Call this if only the host's name
 * suggests that it is the first peer. Another host can have the same name, and would create a second cluster.
 */
export async function confirmFirstPeer(
  [firstUrl = '', ...laterUrls]: readonly string[],
  network: Network,
  signal: AbortSignal,
): Promise<void> {
  const isThisHost = async (url: string) =>
    (await locateHost(parseAddress(url).host, network, signal)) !== 'elsewhere';
  const doubtError = (reason: string) =>
    new SnapshotError('refused', `--peers: cannot tell whether ${firstUrl} is this server: ${reason}`, {
      advice: 'set "addr" to the URL that the node on this host has in --peers',
    });

  if (!(await isThisHost(firstUrl))) throw doubtError('its name does not resolve to this host');
  // Many hosts resolve their own name to themselves, whatever DNS says. So the first check can pass on two
  // hosts.
  for (const url of laterUrls) if (await isThisHost(url)) throw doubtError(`${url} is on this host, too`);
}

/** Returns why this host's empty node must not create a cluster now, or undefined if it can. */
export async function findReasonToWait(
  ownNode: RecoveryServer,
  allNodes: readonly RecoveryServer[],
): Promise<string | undefined> {
  const [firstNode = ownNode, ...peers] = allNodes;
  if (ownNode !== firstNode)
    return `waiting to join the cluster: only ${firstNode.address} can bootstrap one`;

  const states = await Promise.all(peers.map(readNodeState));
  const initializedPeer = peers.find((_, index) => states[index] === 'initialized');
  if (initializedPeer)
    return `waiting to join the cluster: ${initializedPeer.address} is already initialized`;
  for (const [index, state] of states.entries())
    if (state instanceof SnapshotError)
      return `waiting for ${peers[index]?.address}, which might still have the data: ${state.message}`;
  return undefined;
}

/**
 * Returns whether the node is initialized, which even a sealed node reveals. If the request fails, this
 * returns the error instead of throwing it.
 */
export async function readNodeState(node: RecoveryServer): Promise<'empty' | 'initialized' | SnapshotError> {
  try {
    const { initialized } = await node.run(api.sealStatus());
    return initialized ? 'initialized' : 'empty';
  } catch (error) {
    return toExpectedError(error, node.signal);
  }
}

/** Returns whether this unsealed node is active, or names a leader that is. Waits a few seconds for an election. */
export async function hasActiveLeader(node: RecoveryServer): Promise<boolean> {
  const { server, signal } = node;
  const isLedByActiveNode = async () => {
    if (await node.isActive()) return true;
    const { leader_address: leaderUrl } = await node.run(api.leader());
    if (!leaderUrl) return false;
    // The leader itself must be asked, because a standby keeps naming a leader that is lost.
    const leader = new RecoveryServer(server.peer(leaderUrl), signal);
    return await leader.isActive().finally(() => leader.server.close());
  };
  const check = async () => ((await ignoreFailure(isLedByActiveNode(), signal)) ? 'found' : undefined);
  return (await poll(check, ELECTION_POLLING, signal)) === 'found';
}

export async function findLeadingNode(
  server: RecoveryServer,
  peers: readonly RecoveryServer[],
): Promise<RecoveryServer> {
  if (peers.length === 0 || (await server.isActive())) return server;
  const clusterId = (await server.status())?.cluster_id;
  if (!clusterId) return server;
  for (const peer of peers)
    if ((await peer.isActive()) && (await peer.status())?.cluster_id === clusterId) return peer;
  return server;
}
