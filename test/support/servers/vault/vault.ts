// This folder runs real Vault or OpenBao servers for tests. This file starts and removes a single node, and
// vault-for-test.ts does so for the current test. vault-node.ts controls the process and sends requests,
// production.ts adds the usual settings of a production cluster, cluster.ts joins several nodes, vault-data.ts
// creates roles, tokens and data, aws-kms.ts starts nodes that AWS KMS unseals, and plugin-server.ts adds our
// restic plugin.

import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { ServerTls } from '../../helpers/certificates.ts';
import { freePorts } from '../../helpers/ports.ts';
import { serverBinary, TESTED_SERVER } from '../install/binaries.ts';
import { prepareAuditLog, setUpForProduction } from './production.ts';
import { VaultNode } from './vault-node.ts';

/**
 * A `performance_multiplier` that divides raft's timeouts by five. With 1, which is the lowest ordinary value,
 * `sys/init` waits one to two seconds before its election. The servers only accept integers, but they multiply
 * in 64 bits, where this number times one second overflows to exactly 200 ms. A single node keeps its role
 * however slow it is, but never use this for a node that others join.
 */
const ONE_FIFTH = (2n ** 58n + 1n) / 5n;

export interface VaultOptions {
  /** A bare server has no audit device, no quota, and no token but root. */
  readonly isBare?: boolean;
  /** The loopback address of the node. The default is 127.0.0.1. */
  readonly ip?: string;
  readonly port?: number;
  readonly nodeId?: string;
  /** Where the directory for the node's data is created. */
  readonly parentDirectory?: string;
  readonly tls?: ServerTls;
  /** The number of unseal keys. The default is 1. */
  readonly shares?: number;
  readonly threshold?: number;
  /** Raft's `performance_multiplier`. With a higher value, a slow leader keeps its role longer. */
  readonly performanceMultiplier?: number | bigint;
  /**
   * Autopilot tracks the health of the nodes, and lets a new node vote once it is stable. It is off by
   * default, because Vault 1.21 can deadlock if autopilot runs during a restore.
   */
  readonly hasAutopilot?: boolean;
  readonly autopilotUpdateInterval?: string | undefined;
  readonly extraConfig?: string;
  readonly listener?: string;
  readonly storage?: string;
  /** The path of the server binary. By default, it is that of `TESTED_SERVER`. */
  readonly binary?: string;
  readonly env?: NodeJS.ProcessEnv;
}

/** Starts a node without initializing it. */
export async function startEmptyVault(options: VaultOptions = {}): Promise<VaultNode> {
  const {
    ip = '127.0.0.1',
    port,
    nodeId = 'node',
    tls,
    performanceMultiplier,
    hasAutopilot = false,
    autopilotUpdateInterval,
    extraConfig,
    listener,
  } = options;
  const env = {
    ...(hasAutopilot ? {} : { VAULT_RAFT_AUTOPILOT_DISABLE: '1', BAO_RAFT_AUTOPILOT_DISABLE: '1' }),
    ...options.env,
  };
  const binary = options.binary ?? (await serverBinary(TESTED_SERVER));
  const auditConfig = options.isBare ? '' : await prepareAuditLog(binary);
  const [freePort = 0, clusterPort = 0] = await freePorts(ip, 2);
  const dir = await mkdtemp(join(options.parentDirectory ?? tmpdir(), 'vault-'));
  const node = new VaultNode({
    binary,
    dir,
    nodeId,
    ip,
    port: port ?? freePort,
    clusterPort,
    storage: options.storage,
    tls,
    performanceMultiplier,
    autopilotUpdateInterval,
    auditConfig,
    extraConfig,
    listener,
    env,
  });
  await node.start();
  return node;
}

/**
 * Starts a single node, initializes it and unseals it. Remove it with `removeVault`. If other nodes will join
 * it, set `performanceMultiplier`.
 */
export async function startVault(options: VaultOptions = {}): Promise<VaultNode> {
  const node = await startEmptyVault({ performanceMultiplier: ONE_FIFTH, ...options });
  try {
    const { shares = 1, threshold = shares } = options;
    await node.init(shares, threshold);
    await node.unseal();
    if (!options.isBare) await setUpForProduction(node);
    return node;
  } catch (error) {
    await node.kill();
    throw error;
  }
}

/** Kills the process and removes its data. */
export async function removeVault(node: VaultNode): Promise<void> {
  await node.kill();
  await rm(node.settings.dir, { recursive: true, force: true });
}

export async function isLeader(node: VaultNode): Promise<boolean> {
  return node.isRunning && (await node.request('GET', 'sys/leader')).json.is_self === true;
}
