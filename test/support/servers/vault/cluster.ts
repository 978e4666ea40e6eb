import { readFileSync } from 'node:fs';
import type { ServerTls } from '../../helpers/certificates.ts';
import { until } from '../../helpers/wait.ts';
import { isLeader, removeVault, startEmptyVault, startVault, type VaultOptions } from './vault.ts';
import type { VaultNode } from './vault-node.ts';

export interface ClusterOptions
  extends Pick<VaultOptions, 'shares' | 'threshold' | 'performanceMultiplier' | 'extraConfig' | 'binary'> {
  /** The certificate must contain the addresses of all nodes: 127.0.0.2, 127.0.0.3 and so on. */
  readonly tls?: ServerTls;
  /** Whether the first node runs autopilot. Without it, the other nodes can vote as soon as they join. */
  readonly leaderHasAutopilot?: boolean;
}

/** A raft cluster. Each node has its own loopback address, from 127.0.0.2. */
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
   * Kills the leader, and resolves when there is a new one. `killed.start()` and `killed.unseal()` bring the
   * old one back.
   */
  async killLeader(): Promise<{ readonly killed: VaultNode; readonly leader: VaultNode }> {
    const killed = await this.leader();
    await killed.kill();
    return { killed, leader: await this.leader(killed) };
  }

  async remove(): Promise<void> {
    await Promise.all(this.nodes.map((node) => removeVault(node)));
  }
}

/** Starts a cluster, and waits until all nodes are unsealed and can vote. The first node is the leader. */
export async function startCluster(size = 3, options: ClusterOptions = {}): Promise<VaultCluster> {
  const { leaderHasAutopilot: hasAutopilot = size > 1 } = options;
  const first = await startVault({ ...options, hasAutopilot, ip: '127.0.0.2', nodeId: 'node-1' });
  const nodes = [first];
  try {
    // By default, a new node can only vote after ten seconds, and a node that lags by a thousand entries is
    // unhealthy, which tests reach quickly.
    if (hasAutopilot)
      await first.write('sys/storage/raft/autopilot/configuration', {
        server_stabilization_time: '1s',
        max_trailing_logs: 100_000,
      });
    for (let number = 2; number <= size; number++) {
      const node = await startEmptyVault({
        ...options,
        hasAutopilot: true,
        ip: `127.0.0.${number + 1}`,
        nodeId: `node-${number}`,
      });
      nodes.push(node);
      await join(node, first, options.tls);
    }
    if (hasAutopilot)
      await first.until(`${size} healthy voters`, async () => (await healthyVoters(first)) === size);
    return new VaultCluster(nodes);
  } catch (error) {
    await new VaultCluster(nodes).remove();
    throw error;
  }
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
  await node.unseal();
}

/** Counts the voters that the leader considers healthy. */
async function healthyVoters(node: VaultNode): Promise<number> {
  const { json } = await node.request('GET', 'sys/storage/raft/autopilot/state', undefined, node.rootToken);
  const { servers = {} } = (json.data ?? {}) as {
    readonly servers?: Readonly<Record<string, { readonly healthy: boolean; readonly status: string }>>;
  };
  return Object.values(servers).filter(
    ({ healthy, status }) => healthy && ['leader', 'voter'].includes(status),
  ).length;
}
