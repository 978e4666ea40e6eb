import { retryOnConflict, storeCatalog } from '../../catalog/catalog-file.ts';
import { takeInventory } from '../../catalog/inventory.ts';
import { recordRetain } from '../../catalog/recorded-retain.ts';
import { describePolicy, keepsLess } from '../../configuration/keys/retention.ts';
import type { Cluster, Destination } from '../cluster.ts';
import type { DestinationState } from '../state/cluster-state.ts';
import { withCatalog } from '../state/record.ts';
import { forEachDestination, type Job, type Task } from './job.ts';

/**
 * Lets a standby contradict a `retain` that keeps less than its own, by recording its own rule in the catalog.
 * Otherwise, a misconfigured node could shorten the history by being the leader for two days.
 */
export function retainCheckJob(cluster: Cluster): Job {
  return {
    name: 'retain_check',
    trigger: {
      dueAt({ name, catalog }, { last_success }, { role }) {
        const { retain } = cluster.destinations.find(({ storage }) => storage.name === name)!;
        const { lower_retain, stored_at } = catalog ?? {};
        if (role !== 'standby' || !lower_retain || !keepsLess(lower_retain.retain, retain)) return undefined;
        return stored_at && stored_at > (last_success?.[name] ?? '') ? stored_at : undefined;
      },
    },
    runsOn: 'every node',
    async run(task) {
      await forEachDestination(cluster, task, async (destination, known) => {
        const fields = {
          event: 'retain_differs',
          destination: known.name,
          retain: describePolicy(destination.retain),
        };
        cluster.log.warn(fields, 'another node has a "retain" that keeps less; set the same on all nodes');
        await recordOwnRule(cluster, destination, known, task);
      });
    },
  };
}

/** This changes nothing else in the catalog and deletes nothing, because only a new snapshot may replace an old one. */
async function recordOwnRule(
  cluster: Cluster,
  destination: Destination,
  known: DestinationState,
  { state, record, signal }: Task,
): Promise<void> {
  const now = cluster.clock.now();
  const clusterId = cluster.id ?? state.vault.id;
  const context = { retain: destination.retain, isRetainConfirmed: false, node: cluster.node, now };
  await retryOnConflict(async (isLastAttempt) => {
    const inventory = await takeInventory(destination, { known, clusterId, now }, signal);
    const { catalog } = inventory.memory;
    // An unreadable catalog has its own alert, and must not be replaced.
    if (inventory.readError || !catalog) return;
    const changed = { ...catalog, ...recordRetain(catalog, context) };
    const stored = await storeCatalog(destination, changed, inventory, { now, isLastAttempt }, signal);
    record(known.name, (current) => withCatalog(current, stored, destination));
  });
}
