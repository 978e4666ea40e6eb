// Decides whether this daemon takes the cluster's snapshots, and from which node. That depends on `addr`:
//
// - With a single URL, each node has its own daemon, and only the daemon on the leader's host takes
//   snapshots. `findRole` finds out whether this daemon is on that host.
// - With a list of URLs, the daemon takes snapshots from whichever node is the leader. `findLeader` finds
//   that node.

import { lookup } from 'node:dns/promises';
import { networkInterfaces } from 'node:os';
import { anySignal, unlessAborted } from '../../base/async/timeout.ts';
import { type Clock, poll, systemClock } from '../../base/time/clock.ts';
import type { GeneralSettings } from '../../configuration/keys/keys.ts';
import {
  advise,
  formatMessage,
  hasCode,
  ignoreFailure,
  quotedCommand,
  SnapshotError,
  throwIfAborted,
  toExpectedError,
  toSnapshotError,
} from '../../errors.ts';
import * as api from './api.ts';
import { getSealStatus, productOf } from './cluster-facts.ts';
import { LOST_QUORUM_ADVICE, vaultError } from './errors.ts';
import { RateLimitRetrier } from './http/rate-limit.ts';
import { connect, type Server } from './http/server.ts';
import type { TlsSettings } from './http/tls.ts';

export type Leadership =
  | {
      readonly role: 'leader';
      readonly reason: string;
      /**
       * Whether the role is only a guess: the node at `addr` says that it is the leader, but does not seem to
       * run on this host. `addr` might be a load balancer, and then the daemons of other nodes take
       * snapshots, too.
       */
      readonly isAssumed: boolean;
      /** The leader's applied raft index. A snapshot with a lower index is not from this leader. */
      readonly appliedIndex: number | undefined;
    }
  | { readonly role: 'standby'; readonly reason: string };

/**
 * A node's role, and the responses that it follows from. The caller can read the cluster's properties from
 * these responses, instead of sending the requests again.
 */
export interface RoleCheck {
  readonly leadership: Leadership;
  readonly leaderStatus: api.LeaderStatus;
  readonly sealStatus?: api.SealStatus;
}

interface LeaderInfo {
  readonly isLeader: boolean;
  readonly leaderAddress: string;
  readonly appliedIndex: number | undefined;
  readonly leaderStatus: api.LeaderStatus;
}

interface LeaderNode extends LeaderInfo {
  readonly server: Server;
}

/** What this file needs to know about the network. Tests can replace it. */
export interface Network {
  localAddresses(): readonly string[];
  resolve(host: string): Promise<readonly string[]>;
}

export const thisHost: Network = {
  localAddresses: () =>
    Object.values(networkInterfaces()).flatMap((interfaces = []) => interfaces.map(({ address }) => address)),
  resolve: async (host) => (await lookup(host, { all: true })).map(({ address }) => address),
};

/**
 * If the cluster has no leader, we wait for up to ten seconds, because an election only takes a few seconds.
 */
export const ELECTION_POLLING = { everyMs: 2_000, timeoutMs: 10_000 };

/**
 * Finds out whether the leader runs on this host, if `addr` is a single URL. If the cluster has no leader,
 * waits a few seconds for an election. docs/contributing/decisions.md has the reasons for this method.
 */
export async function findRole(
  server: Server,
  network: Network,
  clock: Clock,
  signal: AbortSignal,
): Promise<RoleCheck> {
  const role = await poll(
    () => checkRoleOnce(server, network, signal),
    { clock, ...ELECTION_POLLING },
    signal,
  );
  if (role) return role;
  throw vaultError('vault_no_leader', 'the cluster has no leader', { path: server.endpoint.address });
}

/** Returns this node's role, or undefined if the cluster currently has no leader. */
async function checkRoleOnce(
  server: Server,
  network: Network,
  signal: AbortSignal,
): Promise<RoleCheck | undefined> {
  const sealStatus = await getSealStatus(server, signal);
  const info = await getLeader(server, signal);
  if (!info.isLeader && !(await hasActiveLeader(server, info, signal))) return undefined;
  const leadership = await decideRole(server, info, network, signal);
  return { leadership, leaderStatus: info.leaderStatus, sealStatus };
}

async function decideRole(
  server: Server,
  { isLeader, leaderAddress, appliedIndex }: LeaderInfo,
  network: Network,
  signal: AbortSignal,
): Promise<Leadership> {
  const { address, host, socketPath } = server.endpoint;
  const standby = {
    role: 'standby',
    reason: `the leader is at ${leaderAddress || 'another address'}`,
  } as const;
  const leader = (reason: string) => ({ role: 'leader', reason, isAssumed: false, appliedIndex }) as const;

  // If `addr` is on this host, the response is from this host's own node, so the role that it reports is our
  // role.
  const isLocalAddress = socketPath || (await locateHost(host, network, signal)) !== 'elsewhere';
  if (isLocalAddress) return isLeader ? leader(`${address} runs on this host`) : standby;

  // `addr` is on another host, and might be a load balancer. So check whether the leader's own address is on
  // this host. A loopback address does not count, because every node might use it as its api_addr.
  if ((await locateHost(hostOf(leaderAddress), network, signal)) === 'this host')
    return leader(`${leaderAddress} runs on this host`);

  if (!isLeader) return standby;
  return { ...leader(`${address} is the leader, but does not run on this host`), isAssumed: true };
}

/**
 * Whether the leader that a standby names is really working. A Vault standby reports that in `sys/health`.
 * OpenBao keeps naming a leader that was restarted and is sealed, so we ask that node itself.
 */
async function hasActiveLeader(
  server: Server,
  { leaderAddress, leaderStatus }: LeaderInfo,
  signal: AbortSignal,
): Promise<boolean> {
  const health = { ...api.health(), timeoutMs: 5_000 };
  const isLeaderNamed = leaderAddress !== '';
  if (productOf(leaderStatus) === 'vault' || !isLeaderNamed) {
    const { ha_connection_healthy: isHealthy } = await server.run(health, signal);
    if (typeof isHealthy === 'boolean') return isHealthy;
    if (!isLeaderNamed) return false;
  }

  const askLeader = async () => await server.peer(leaderAddress).run(health, signal);
  // A leader that does not respond counts as working, because this host might be the only one that cannot
  // reach it.
  return (await ignoreFailure(askLeader(), signal))?.sealed !== true;
}

/** If there is no leader, waits a few seconds for an election. */
export async function findLeader(
  servers: readonly Server[],
  clock: Clock,
  signal: AbortSignal,
): Promise<LeaderNode> {
  let lastErrors: readonly SnapshotError[] = [];
  const searchOnce = async () => {
    const result = await askAllNodes(servers, signal);
    if ('leader' in result) return result.leader;
    lastErrors = result.errors;
    // A working standby causes the error `vault_no_leader`. If no node is a working standby, no election can
    // happen, so give up without waiting.
    if (!lastErrors.some((error) => hasCode(error, 'vault_no_leader')))
      throw noLeaderError(servers, lastErrors);
    return undefined;
  };

  const leader = await poll(searchOnce, { clock, ...ELECTION_POLLING }, signal);
  if (leader) return leader;
  throw noLeaderError(servers, lastErrors);
}

/**
 * Returns the first node that says that it is the leader, or else one error for each node. The nodes are
 * asked in parallel, so that an unreachable node causes no delay.
 */
async function askAllNodes(
  servers: readonly Server[],
  signal: AbortSignal,
): Promise<{ readonly leader: LeaderNode } | { readonly errors: readonly SnapshotError[] }> {
  const remainingRequests = new AbortController();
  const requireLeader = async (server: Server) => {
    const info = await getLeader(server, anySignal([signal, remainingRequests.signal]));
    if (info.isLeader) return { ...info, server };
    throw new SnapshotError('vault_no_leader', 'standby');
  };
  try {
    return { leader: await Promise.any(servers.map(requireLeader)) };
  } catch (thrown) {
    throwIfAborted(signal);
    return { errors: (thrown as AggregateError).errors.map(toSnapshotError) };
  } finally {
    remainingRequests.abort();
  }
}

/** If a node is sealed, that is reported as the cause, because sealed nodes cannot vote. */
function noLeaderError(servers: readonly Server[], errors: readonly SnapshotError[]): SnapshotError {
  const states = errors.map((error, index) => {
    const { address, ip } = servers[index]!.endpoint;
    return `${address}${ip ? ` (${ip})` : ''}: ${formatMessage(error, 'vault', address)}`;
  });
  const cause = errors.find((error) => hasCode(error, 'vault_sealed')) ?? errors[0];
  const isLeaderless = cause === undefined || cause.code === 'vault_no_leader';
  const hasStandby = errors.some((error) => hasCode(error, 'vault_no_leader'));
  const fact = `none of the nodes in "addr" is the leader: ${states.join('; ')}`;
  return vaultError(isLeaderless ? 'vault_no_leader' : cause.code, fact, {
    cause,
    advice:
      isLeaderless || (hasStandby && cause.code === 'vault_unreachable')
        ? advise`if another node is the leader, add it to "addr". ${LOST_QUORUM_ADVICE}`
        : cause.parts.advice,
  });
}

/**
 * Returns a client for each node behind these URLs. If a host name has several IP addresses, as a headless
 * service in Kubernetes does, each of them is a node.
 */
export async function resolveServers(
  addresses: readonly string[],
  tls: TlsSettings,
  network: Network,
  signal: AbortSignal,
): Promise<readonly Server[]> {
  const serversByAddress = addresses.map(async (address) => {
    const server = connect(address, tls);
    const ips = await resolveOrEmpty(server.endpoint.host, network, signal);
    return ips.length > 1 ? ips.map((ip) => connect(address, tls, ip)) : [server];
  });
  return (await Promise.all(serversByAddress)).flat();
}

/** Connects to the leader, for commands that change the cluster. `print` shows a long wait for a rate limit. */
export async function connectLeader(
  { addr, tls }: Pick<GeneralSettings, 'addr' | 'tls'>,
  signal: AbortSignal,
  print?: (line: string) => void,
): Promise<Server> {
  const servers = await resolveServers([addr].flat(), tls, thisHost, signal);
  const retrier = new RateLimitRetrier(print);
  for (const server of servers) server.rateLimitRetrier = retrier;
  if (servers.length > 1) return (await findLeader(servers, systemClock, signal)).server;

  // A single URL can point to a standby, which then names its leader.
  const [server] = servers as readonly [Server];
  await getSealStatus(server, signal);
  const { is_self: isLeader, ...leader } = await server.run(api.leader(), signal);
  if (isLeader || !leader.leader_address) return server;

  const leaderServer = server.peer(leader.leader_address);
  await getSealStatus(leaderServer, signal).catch((error: unknown) => {
    const { message } = toExpectedError(error, signal);
    // In Kubernetes, only the cluster address contains the name of the leader's pod.
    const name = URL.parse(leader.leader_cluster_address)?.hostname ?? leaderServer.endpoint.host;
    const fact = `${server.endpoint.address}: is a standby, and the leader ${name} is unreachable: ${message}`;
    throw new SnapshotError('vault_unreachable', fact, {
      advice: advise`if that node is active, set "addr" to it. With
          ${quotedCommand('kubectl port-forward')}, choose its pod. ${LOST_QUORUM_ADVICE}`,
    });
  });
  return leaderServer;
}

async function getLeader(server: Server, signal: AbortSignal): Promise<LeaderInfo> {
  const status = await server.run(api.leader(), signal);
  return {
    isLeader: api.isLeaderStatus(status),
    leaderAddress: status.leader_address,
    appliedIndex: status.raft_applied_index,
    leaderStatus: status,
  };
}

/** A name that cannot be resolved counts as `elsewhere`. */
export async function locateHost(
  host: string | undefined,
  network: Network,
  signal: AbortSignal,
): Promise<'loopback' | 'this host' | 'elsewhere'> {
  const addresses = host === undefined ? [] : await resolveOrEmpty(host, network, signal);
  if (addresses.some((address) => address === '::1' || address.startsWith('127.'))) return 'loopback';
  const localAddresses = network.localAddresses();
  return addresses.some((address) => localAddresses.includes(address)) ? 'this host' : 'elsewhere';
}

async function resolveOrEmpty(
  host: string,
  { resolve }: Network,
  signal: AbortSignal,
): Promise<readonly string[]> {
  return await unlessAborted(resolve(host), signal).catch(() => {
    throwIfAborted(signal);
    return [];
  });
}

/** Returns the host in a leader's address, which might lack a scheme. */
function hostOf(address: string): string | undefined {
  const url = URL.parse(address.includes('://') ? address : `https://${address}`);
  return url?.hostname.replace(/[[\]]/g, '') || undefined;
}
