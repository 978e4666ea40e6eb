import type { Catalog } from '../../catalog/catalog.ts';
import { retryOnConflict, storeCatalog } from '../../catalog/read/read-catalog.ts';
import { takeInventory } from '../../catalog/read/read-view.ts';
import { type LowerRetain, recordRetain } from '../../catalog/retention/recorded-retain.ts';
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
      dueAt({ name, catalog }, { last_success, failure, errors }, { role }) {
        // A failed run is retried even if there is nothing left to do, because only a run ends its problem.
        const lastFailure = failure ?? errors[name];
        if (lastFailure) return lastFailure.since;
        const destination = cluster.destinations.find(({ storage }) => storage.name === name)!;
        if (role !== 'standby' || !findLowerRule(catalog, destination)) return undefined;
        const storedAt = catalog?.stored_at;
        return storedAt && storedAt > (last_success?.[name] ?? '') ? storedAt : undefined;
      },
    },
    runsOn: 'every node',
    async run(task) {
      await forEachDestination(cluster, task, async (destination, known) => {
        if (task.state.role === 'leader' || !findLowerRule(known.catalog, destination)) return;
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

/** Returns the rule that is waiting to apply, if it keeps less than the rule of this node. */
function findLowerRule(catalog: Catalog | undefined, { retain }: Destination): LowerRetain | undefined {
  const waiting = catalog?.lower_retain;
  return waiting?.applies_at && keepsLess(waiting.retain, retain) ? waiting : undefined;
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
    const lower = findLowerRule(catalog, destination);
    if (!lower) return;
    const changed = { ...catalog, ...recordRetain(catalog, context) };
    // At a shared destination, the lower rule stays on record, so that its node can say why it does not apply.
    if (!known.is_per_node)
      changed.lower_retain = { ...lower, applies_at: null, contradicted_by: cluster.node };
    const stored = await storeCatalog(destination, changed, inventory, { now, isLastAttempt }, signal);
    record(known.name, (current) => withCatalog(current, stored, destination));
  });
}
