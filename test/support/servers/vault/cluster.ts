// Raft elects a new leader whenever a node is slow to respond, which happens on a busy machine. So the nodes of
// these clusters have timeouts of a minute, and the leader only changes if a test asks for that. A step-down is
// still quick, because the leader hands over its role.

import { readFileSync } from 'node:fs';
import type { ServerTls } from '../../helpers/certificates.ts';
import { until } from '../../helpers/wait.ts';
import { isLeader, removeVault, startEmptyVault, startVault, type VaultOptions } from './vault.ts';
import type { VaultNode } from './vault-node.ts';

export interface ClusterOptions
  extends Pick<VaultOptions, 'shares' | 'threshold' | 'extraConfig' | 'listener' | 'binary' | 'isBare'> {
  /** The address that all nodes share. By default, each has its own, which only works on Linux. */
  readonly ip?: string;
  /** The certificate must contain the addresses of all nodes: 127.0.0.2, 127.0.0.3 and so on. */
  readonly tls?: ServerTls;
  /** Whether the first node runs autopilot. Without it, the other nodes can vote as soon as they join. */
  readonly leaderHasAutopilot?: boolean;
  /** How often the first node's autopilot updates its state. */
  readonly leaderAutopilotInterval?: string;
  /**
   * Whether all nodes have short timeouts from the start, for a test that crashes them again and again. The test
   * must then expect an election at any time.
   */
  readonly hasElections?: boolean;
}

/** With this value for raft's `performance_multiplier`, a leader can be unresponsive for half a minute. */
const LONG_TIMEOUTS = 60;
/** With this value, the standbys elect a new leader after two to four seconds. */
const SHORT_TIMEOUTS = 2;

/** A raft cluster. By default, each node has its own loopback address, from 127.0.0.2. */
export class VaultCluster {
  readonly nodes: readonly VaultNode[];

  constructor(nodes: readonly VaultNode[]) {
    this.nodes = nodes;
  }

  get rootToken(): string {
    return this.nodes[0]?.rootToken ?? '';
  }

  /** Waits until there is a leader other than `formerLeader`, and returns it. */
  async leader(formerLeader?: VaultNode): Promise<VaultNode> {
    return until('a leader', async () => {
      for (const node of this.nodes) {
        if (node === formerLeader || !node.isRunning) continue;
        const health = await node.request('GET', 'sys/health');
        if (health.status === 200 && (await isLeader(node))) return node;
      }
      return undefined;
    });
  }

  async followers(): Promise<readonly VaultNode[]> {
    const leader = await this.leader();
    return this.nodes.filter((node) => node !== leader && node.isRunning);
  }

  /** Makes the leader step down, and resolves with the new one. */
  async stepDown(): Promise<VaultNode> {
    const leader = await this.leader();
    await leader.write('sys/step-down');
    return this.leader(leader);
  }

  /**
   * Restarts the standbys with short timeouts, so that they soon replace a leader that crashes or hangs. From
   * then on, the test must expect an election among them at any time.
   */
  async allowElections(): Promise<void> {
    for (const node of await this.followers())
      if (node.settings.performanceMultiplier === LONG_TIMEOUTS) await restartWith(node, SHORT_TIMEOUTS);
  }

  /**
   * Allows elections, kills the leader, and resolves when there is a new one. `killed.start()` and
   * `killed.unseal()` bring the old one back.
   */
  async killLeader(): Promise<{ readonly killed: VaultNode; readonly leader: VaultNode }> {
    await this.allowElections();
    const killed = await this.leader();
    await killed.kill();
    return { killed, leader: await this.leader(killed) };
  }

  async remove(): Promise<void> {
    await Promise.all(this.nodes.map((node) => removeVault(node)));
  }
}

/**
 * Starts a cluster, and waits until all nodes are unsealed and can vote. Without `hasElections`, the first node is
 * the leader.
 */
export async function startCluster(size = 3, options: ClusterOptions = {}): Promise<VaultCluster> {
  const { leaderHasAutopilot = size > 1, hasElections = false, tls } = options;
  const optionsOf = (number: number) => ({
    ...options,
    hasAutopilot: number > 1 || leaderHasAutopilot,
    ip: options.ip ?? `127.0.0.${number + 1}`,
    nodeId: `node-${number}`,
    performanceMultiplier: hasElections ? SHORT_TIMEOUTS : LONG_TIMEOUTS,
  });
  // With long timeouts, the very first election would take a minute. So the second node founds the cluster with
  // the shortest timeouts, hands over to the first node, and restarts. A single node never loses its role.
  const founder = await startVault({ ...optionsOf(Math.min(size, 2)), performanceMultiplier: 1 });
  const nodes = [founder];
  const cluster = new VaultCluster(nodes);
  if (size === 1) return cluster;
  try {
    // By default, a new node can only vote after ten seconds, and a node that lags by a thousand entries is
    // unhealthy, which tests reach quickly.
    await founder.write('sys/storage/raft/autopilot/configuration', {
      server_stabilization_time: '1s',
      max_trailing_logs: 100_000,
    });
    const first = await startEmptyVault({
      ...optionsOf(1),
      autopilotUpdateInterval: options.leaderAutopilotInterval,
    });
    nodes.unshift(first);
    await join(first, founder, tls);
    await founder.until('a second voter', async () => (await healthyVoters(founder)) === 2);
    // On a busy machine, a handover can run into the founder's timeout. The founder is then re-elected.
    while ((await cluster.leader()) === founder) {
      await founder.write('sys/step-down');
      await founder.until('the step-down', async () => !(await isLeader(founder)));
    }
    await restartWith(founder, optionsOf(2).performanceMultiplier);
    for (let number = 3; number <= size; number++) {
      const node = await startEmptyVault(optionsOf(number));
      nodes.push(node);
      // With short timeouts, the restart of the only other voter can have caused an election.
      await join(node, await cluster.leader(), tls);
    }
    const areAllHealthy = async () => (await healthyVoters(await cluster.leader())) === size;
    if (leaderHasAutopilot) await first.until(`${size} healthy voters`, areAllHealthy);
    return cluster;
  } catch (error) {
    await cluster.remove();
    throw error;
  }
}

async function restartWith(node: VaultNode, performanceMultiplier: number): Promise<void> {
  await node.kill();
  Object.assign(node.settings, { performanceMultiplier });
  await node.start();
  await node.unseal();
}

async function join(node: VaultNode, leader: VaultNode, tls: ServerTls | undefined): Promise<void> {
  const trust = tls && { leader_ca_cert: readFileSync(tls.caFile, 'utf8') };
  const identity = tls?.client && {
    leader_client_cert: readFileSync(tls.client.certFile, 'utf8'),
    leader_client_key: readFileSync(tls.client.keyFile, 'utf8'),
  };
  const { json, text } = await node.request('PUT', 'sys/storage/raft/join', {
    leader_api_addr: leader.address,
    ...trust,
    ...identity,
  });
  if (json.joined !== true) throw new Error(`${node.settings.nodeId} could not join: ${text}`);
  node.adopt(leader);
  // This does not use `unseal`, which waits for a node without autopilot to become the leader.
  for (const key of node.keys.slice(0, node.threshold)) await node.write('sys/unseal', { key });
  const knowsLeader = async () => Boolean((await node.request('GET', 'sys/leader')).json.leader_address);
  await node.until(`${node.settings.nodeId} to know the leader`, knowsLeader);
}

/** Counts the voters that the leader considers healthy. */
export async function healthyVoters(node: VaultNode): Promise<number> {
  const { json } = await node.request('GET', 'sys/storage/raft/autopilot/state', undefined, node.rootToken);
  const { servers = {} } = (json.data ?? {}) as {
    readonly servers?: Readonly<Record<string, { readonly healthy: boolean; readonly status: string }>>;
  };
  return Object.values(servers).filter(
    ({ healthy, status }) => healthy && ['leader', 'voter'].includes(status),
  ).length;
}
