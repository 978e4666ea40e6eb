import { advise, cli } from '../../errors.ts';
import type { ClusterFacts } from '../snapshot/manifest.ts';
import * as api from './api.ts';
import { RAFT_ONLY_ADVICE, unreachableError, vaultError } from './errors.ts';
import type { Server } from './http/server.ts';

/** Needs no token. Rejects if the node is uninitialized or sealed, or does not use raft storage. */
export async function getSealStatus(server: Server, signal: AbortSignal): Promise<api.SealStatus> {
  const sealStatus = await server.run(api.sealStatus(), signal);
  const { initialized, sealed, storage_type: storage } = sealStatus;
  if (!initialized)
    throw vaultError('vault_sealed', 'not initialized', {
      advice: advise`join it to your cluster. For a new cluster, initialize it, or bootstrap it from a snapshot:
        ${cli('bootstrap')}`,
    });
  if (sealed) throw vaultError('vault_sealed', 'sealed');
  if (storage === 'raft') return sealStatus;
  const fact = `unsupported storage backend ${JSON.stringify(storage)}`;
  throw vaultError('config_invalid', fact, { advice: RAFT_ONLY_ADVICE });
}

export async function describeCluster(server: Server, signal: AbortSignal): Promise<ClusterFacts> {
  const [sealStatus, leader] = await Promise.all([
    getSealStatus(server, signal),
    server.run(api.leader(), signal),
  ]);
  return toClusterFacts(sealStatus, leader);
}

export function toClusterFacts(sealStatus: api.SealStatus, leader: api.LeaderStatus): ClusterFacts {
  const { cluster_id } = sealStatus;
  if (cluster_id === '') throw unreachableError('sys/seal-status', 'no cluster_id in the response');
  return {
    cluster_id,
    cluster_name: sealStatus.cluster_name,
    product: productOf(leader),
    server_version: sealStatus.version,
    seal_type: sealStatus.type,
    seal_shares: sealStatus.n,
    seal_threshold: sealStatus.t,
  };
}

/**
 * Recognizes the product by its response to `sys/leader`, in which only Vault mentions performance standbys.
 * The version would not be enough, because the numbers of the two products can overlap.
 */
export function productOf(leader: api.LeaderStatus): ClusterFacts['product'] {
  return leader.performance_standby === undefined ? 'openbao' : 'vault';
}

/** The name of each product's command. A host with OpenBao usually has no `vault`. */
export const BINARY_NAMES = { vault: 'vault', openbao: 'bao' } as const;
