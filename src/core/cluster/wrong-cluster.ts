// Finds out whether `addr` points to the wrong cluster, as when two clusters were mixed up in the
// configuration. The daemon must then neither store a snapshot of that cluster, nor write to that cluster's
// canary.

import { SnapshotError } from '../../errors.ts';
import { clusterIdOf } from '../snapshot/stored-snapshot.ts';
import type { Cluster } from './cluster.ts';
import type { ClusterState } from './state/cluster-state.ts';

/**
 * Returns an error if the Vault with the cluster ID `id` might be the wrong cluster. There are two such
 * cases. First, "cluster.id" is configured and differs from `id`. Second, the destinations have snapshots
 * from another cluster, but none from this cluster.
 */
export function findWrongClusterError(
  cluster: Cluster,
  state: ClusterState,
  id: string,
): SnapshotError | undefined {
  if (cluster.id !== undefined && cluster.id !== id)
    return new SnapshotError(
      'refused',
      `"addr" points to the cluster ${id}, but "cluster.id" is ${cluster.id}`,
      { subject: 'cluster', advice: 'correct one of the two keys' },
    );
  const hasOurs = state.destinations.some(({ snapshots }) =>
    snapshots.some((snapshot) => clusterIdOf(snapshot) === id),
  );
  if (hasOurs) return undefined;
  const [error] = findForeignDestinations(cluster, state, id).values();
  return error;
}

/**
 * Returns an error for each destination that only has snapshots from another cluster than `id`. If
 * "cluster.id" confirms `id`, no destination is foreign, because this cluster has replaced the other one.
 */
export function findForeignDestinations(
  cluster: Cluster,
  state: ClusterState,
  id: string,
): ReadonlyMap<string, SnapshotError> {
  const foreign = new Map<string, SnapshotError>();
  if (cluster.id === id) return foreign;
  for (const { name, snapshots } of state.destinations) {
    const clusterIds = snapshots.flatMap((snapshot) => clusterIdOf(snapshot) ?? []);
    if (clusterIds[0] && !clusterIds.includes(id))
      foreign.set(name, otherClusterError(name, id, clusterIds[0]));
  }
  return foreign;
}

export function otherClusterError(destination: string, id: string, otherId: string): SnapshotError {
  const fact = `"addr" points to the cluster ${id}, but the snapshots at ${destination} are from ${otherId}`;
  const advice =
    `correct "addr" or the location of ${destination}. If this cluster has replaced it, ` +
    `set "cluster.id" to ${id}`;
  return new SnapshotError('refused', fact, { subject: 'cluster', advice });
}
