// Sequence numbers help to detect a clone of the cluster that stores its snapshots at the same destination.
// If a canary is configured (the KV secret in `cluster/canary.ts`), the daemon keeps a counter for each
// location in a second secret beside it. Each manifest records these counters.
//
// A counter is raised after Vault has sent the snapshot, and before the manifest is stored. So in the
// original cluster, the next number is always higher than any at the destination. A clone is restored from a
// snapshot, which contains the counters from before they were raised. So the clone repeats a number, and
// `catalog/breaks.ts` looks for that.

import { hash } from 'node:crypto';
import { bestEffort } from '../../base/async/timeout.ts';
import { Count, tryParse } from '../../base/schema.ts';
import { SnapshotError } from '../../errors.ts';
import type { Manifest } from '../../snapshot/manifest.ts';
import { canarySibling, withCanaryNamespace } from '../../vault/canary.ts';
import type { Cluster, Destination } from '../cluster.ts';
import type { Task } from './job.ts';

/**
 * Increments the snapshot counter of each destination in Vault, and returns the new numbers for the manifest.
 * Returns null if no canary is configured, or if Vault cannot read or store the counters. Rejects only if the
 * signal aborts.
 */
export async function raiseSequenceNumbers(
  { vault, canary, node, log }: Cluster,
  destinations: readonly Destination[],
  { reportCanary, signal }: Task,
): Promise<Manifest['sequence']> {
  if (!vault || !canary) return null;
  const secret = canarySibling(canary, 'sequence');
  const raise = async (requestSignal: AbortSignal) => {
    const stored = await vault.readCanary(secret, requestSignal);
    const numbers: Record<string, number> = {};
    for (const location of destinations.flatMap((destination) => countedLocations(destination, node))) {
      // The key includes the path of the canary, because a canary at another path has separate counters,
      // whose numbers must not be compared with these. The hash is short, so it reveals nothing about the
      // location.
      const key = hash('sha256', `${withCanaryNamespace(canary)} ${location}`).slice(0, 8);
      numbers[key] = (tryParse(Count, stored[key]) ?? 0) + 1;
    }
    await vault.writeCanary(secret, { ...stored, ...numbers }, requestSignal);
    return { numbers, is_first: Object.keys(stored).length === 0 };
  };
  const sequence = await bestEffort(raise, signal);
  reportCanary('sequence', sequence instanceof SnapshotError ? sequence : undefined);
  if (!(sequence instanceof SnapshotError)) return sequence;
  log.warn({ event: 'canary_failed', err: sequence }, 'the snapshot has no sequence number');
  return null;
}

/**
 * Returns the names of the counters for a destination. A local directory gets a second counter for this node
 * alone, because each node can have its own disk. With only the shared counter, a rollback could go
 * unnoticed: other leaders could raise the counter past its old value before this node stores its next
 * snapshot, so the numbers on this disk would never repeat.
 */
function countedLocations({ location, storage }: Destination, node: string): readonly string[] {
  return storage.definition.isLocal ? [location, `${location} on ${node}`] : [location];
}
