import { inParallel } from '../base/async/parallel.ts';
import { baseName, joinKey, type ObjectKey } from '../base/object-key.ts';
import type { Inventory } from './read/read-view.ts';
import type { CatalogUpdate } from './retention/plan.ts';
import { keepsEverything } from '../configuration/keys/retention.ts';
import { SnapshotError, throwIfAborted, toSnapshotError } from '../errors.ts';
import { snapshotNameOf } from '../snapshot/name.ts';
import { manifestKeyOf, snapshotFileKeys } from '../storage/snapshots/folder.ts';
import type { Cluster, Destination } from '../cluster/cluster.ts';

/** What retention is going to do at a destination, and the listing on which that is based. */
export interface PlannedPrune extends CatalogUpdate {
  readonly inventory: Inventory;
  readonly isRetainConfirmed: boolean;
}

export interface RetentionResult {
  readonly removed: readonly string[];
  /** How many snapshots are still protected by an object lock, which is not an error. */
  readonly locked: number;
  /** How many snapshots are left for later runs. */
  readonly postponed: number;
  /** The first failure to delete a file. */
  readonly error?: SnapshotError | undefined;
  readonly pauseReason?: SnapshotError | undefined;
}

const BATCH_SIZE = 10;
/** After this many failures, the remaining snapshots are left for the next run. */
const MAX_FAILURES = 10;

/**
 * Deletes the oldest snapshots first, and each snapshot before its manifest. Rejects only if the signal
 * aborts.
 */
export async function deleteSnapshots(
  cluster: Cluster,
  destination: Destination,
  { plan, dropped, inventory: { snapshots, leftovers, missing, readError }, isRetainConfirmed }: PlannedPrune,
  signal: AbortSignal,
): Promise<RetentionResult> {
  const { pauseReason } = plan;
  // If the setting `retain` keeps all snapshots, the credentials need no permission to delete. So nothing is
  // deleted, not even manifests whose snapshot is gone.
  if (pauseReason || keepsEverything(destination.retain))
    return { removed: [], locked: 0, postponed: 0, pauseReason };
  const { storage, prefix } = destination;
  const log = cluster.log.child({ destination: storage.name });
  const removed: string[] = [];
  const errors: SnapshotError[] = [];
  let locked = 0;
  // Unless an operator has confirmed the rule, a run deletes at most ten snapshots or a tenth of all. That
  // limits the harm of a wrong `retain` at a destination that has no recorded rule yet.
  const maxDeletions = isRetainConfirmed ? snapshots.length : Math.max(10, Math.ceil(snapshots.length / 10));

  /** Resolves with the number of deleted files. Stops at the first failure. */
  const deleteFiles = async (keys: readonly ObjectKey[]): Promise<number> => {
    for (const [index, key] of keys.entries()) {
      const error = await storage.delete(key, signal).then(() => undefined, toSnapshotError);
      throwIfAborted(signal);
      if (error === undefined) continue;
      if (error.code === 'storage_locked') locked++;
      else {
        errors.push(error);
        const fields = { event: 'prune_failed', key, err: error };
        log.warn(fields, `Error when deleting snapshot ${key}`);
      }
      return index;
    }
    return keys.length;
  };
  let attempted = 0;
  // Snapshots with an object lock do not count toward `maxDeletions`. The oldest snapshots can be locked for
  // years, and must not prevent the deletion of newer snapshots.
  while (attempted < plan.remove.length && removed.length < maxDeletions && errors.length < MAX_FAILURES) {
    const batch = plan.remove.slice(
      attempted,
      attempted + Math.min(BATCH_SIZE, maxDeletions - removed.length),
    );
    attempted += batch.length;
    const deletedCounts = await inParallel(
      batch,
      (name) => deleteFiles(snapshotFileKeys(destination, name)),
      signal,
    );
    // A snapshot counts as deleted once the snapshot file itself is gone. If its manifest or a marker
    // remains, a later run deletes that.
    const deletedNames = batch.filter((_, index) => deletedCounts[index] !== 0);
    for (const name of deletedNames) log.info({ event: 'snapshot_pruned', name }, 'deleted an old snapshot');
    removed.push(...deletedNames);
  }

  // Leftovers are files, such as manifests, whose snapshot was not in the listing.
  const deleteIfOrphaned = async ([name, files]: [string, readonly ObjectKey[]]) => {
    // The listing might be outdated, so check that the snapshot really does not exist.
    const snapshotFile = await storage.stat(joinKey(prefix, name), signal).catch(toSnapshotError);
    if (snapshotFile instanceof SnapshotError) errors.push(snapshotFile);
    else if (!snapshotFile) await deleteFiles(files);
  };
  // A missing snapshot needs its manifest to count as verified when an operator puts it back.
  const droppedNames = new Set(dropped);
  const awaited = new Set(
    missing.filter((name) => !droppedNames.has(name)).map((name) => manifestKeyOf(destination, name)),
  );
  const unneeded = leftovers.filter((key) => !awaited.has(key));
  // Without read permission, it is impossible to confirm that a snapshot is gone, so its leftover files stay.
  const orphans = readError ? [] : [...Map.groupBy(unneeded, (file) => snapshotNameOf(baseName(file))!)];
  await inParallel(orphans, deleteIfOrphaned, signal);

  // Snapshots remain if the limit was reached, or if too many deletions have failed.
  const postponed = plan.remove.length - attempted;
  if (locked > 0) {
    const fields = { event: 'snapshot_locked', count: locked };
    log.info(fields, 'a lock at the destination protects old snapshots');
  }
  if (postponed > 0) {
    const fields = { event: 'prune_postponed', deleted: removed.length, postponed };
    log.warn(fields, 'deletion limit reached, later runs delete the rest');
  }
  return { removed, locked, postponed, error: errors[0] };
}
