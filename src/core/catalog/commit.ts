// This is the only code that stores a catalog, or deletes a snapshot that a catalog can list. It stores the catalog
// first, so that no node mistakes the deleted snapshots for missing ones, and it deletes nothing if that fails.
//
// The one exception is a full destination, which has no room for the catalog. There, the same snapshots are deleted
// first.

import { inParallel } from '../../base/async/parallel.ts';
import type { Log } from '../../base/log.ts';
import { baseName, joinKey, type ObjectKey } from '../../base/object-key.ts';
import { hasCode, ignoreFailure, SnapshotError, throwIfAborted, toSnapshotError } from '../../errors.ts';
import { snapshotNameOf } from '../snapshot/name.ts';
import { snapshotFileKeys } from '../storage/snapshots/folder.ts';
import type { Storage } from '../storage/storage.ts';
import type { Catalog } from './catalog.ts';
import { forgetFiles, type MemoryChange, rememberCatalog } from './memory.ts';
import { type CataloguedFolder, readView } from './read/read-view.ts';
import { storeCatalog } from './store-catalog.ts';
import type { ListedView, View } from './view.ts';

/** What retention or `accept` has planned for a destination. */
export interface PlannedChange {
  readonly catalog?: Catalog;
  /** What this node has to remember itself if there is no catalog to store, or if storing it fails. */
  readonly unlessStored?: MemoryChange;
  readonly toDelete?: FilesToDelete;
  /** Is called when the catalog is stored, even if the deletions are interrupted afterwards. */
  onStored?(): void;
}

interface FilesToDelete {
  /** The names of the snapshots to delete, oldest first. */
  readonly snapshots: readonly string[];
  /** How many of them this run can delete. */
  readonly max: number;
  /** Manifests and markers whose snapshot was not in the listing. */
  readonly leftovers: readonly ObjectKey[];
}

export interface DeletionResult {
  readonly removed: readonly string[];
  /** How many snapshots are still protected by an object lock, which is not an error. */
  readonly locked: number;
  /** How many snapshots are left for later runs. */
  readonly postponed: number;
  /** The first failure to delete a file. */
  readonly error?: SnapshotError | undefined;
}

export interface CommitContext {
  readonly previous: View;
  readonly clusterId: string | undefined;
  readonly clock: { now(): Date };
  readonly log: Log;
  /** Applies a change to the view in this node's state. */
  remember(change: MemoryChange): void;
}

const MAX_ATTEMPTS = 3;

/**
 * Reads the destination, plans a change, and carries it out. Starts again if another node has stored a catalog in
 * between. Rejects if the catalog cannot be stored.
 */
export async function commit<Planned extends PlannedChange>(
  folder: CataloguedFolder,
  plan: (view: ListedView, now: Date) => Planned | Promise<Planned>,
  context: CommitContext,
  signal: AbortSignal,
): Promise<DeletionResult & { readonly change: Planned }> {
  const { previous, clusterId, clock } = context;
  for (let attempt = 1; ; attempt++) {
    const isLastAttempt = attempt === MAX_ATTEMPTS;
    const now = clock.now();
    try {
      const view = await readView(folder, { previous, clusterId, now }, signal);
      const change = await plan(view, now);
      return { change, ...(await carryOut(folder, view, change, { ...context, isLastAttempt }, signal)) };
    } catch (error) {
      if (!hasCode(error, 'storage_exists') || isLastAttempt) throw error;
    }
  }
}

async function carryOut(
  folder: CataloguedFolder,
  view: ListedView,
  { catalog, unlessStored, toDelete, onStored }: PlannedChange,
  { clock, log, remember, isLastAttempt }: CommitContext & { readonly isLastAttempt: boolean },
  signal: AbortSignal,
): Promise<DeletionResult> {
  const store = async () => {
    let stored: Catalog | undefined;
    try {
      if (catalog)
        stored = await storeCatalog(folder, catalog, view, { now: clock.now(), isLastAttempt }, signal);
    } finally {
      if (stored) remember((memory) => rememberCatalog(memory, stored, folder));
      else if (unlessStored) remember(unlessStored);
    }
    if (stored) onStored?.();
  };
  try {
    await store();
  } catch (error) {
    if (!toDelete?.snapshots.length || !(await isFull(folder.storage, error, signal))) throw error;
    const result = await deleteSnapshots(folder, toDelete, log, signal);
    // The catalog might still not fit. At least this node then knows that these snapshots are not missing.
    remember((memory) => forgetFiles(memory, result.removed));
    await store();
    return result;
  }
  return toDelete
    ? await deleteSnapshots(folder, toDelete, log, signal)
    : { removed: [], locked: 0, postponed: 0 };
}

/** A destination with less free space than this counts as full, because a catalog might not fit. */
const MIN_FREE_BYTES = 1_000_000;

/**
 * Whether a write failed because the destination is full. An SFTP server gives no reason for a failure, but
 * it can report its free space.
 */
async function isFull(storage: Storage, error: unknown, signal: AbortSignal): Promise<boolean> {
  if (!hasCode(error, 'storage_failed')) return hasCode(error, 'storage_no_space');
  const freeBytes = await ignoreFailure(storage.freeSpace(signal), signal);
  return freeBytes !== undefined && freeBytes < MIN_FREE_BYTES;
}

const BATCH_SIZE = 10;
/** After this many failures, the remaining snapshots are left for the next run. */
const MAX_FAILURES = 10;

/**
 * Deletes the oldest snapshots first, and each snapshot before its manifest. Rejects only if the signal
 * aborts.
 */
async function deleteSnapshots(
  folder: CataloguedFolder,
  { snapshots, max, leftovers }: FilesToDelete,
  log: Log,
  signal: AbortSignal,
): Promise<DeletionResult> {
  const { storage, prefix } = folder;
  const removed: string[] = [];
  const errors: SnapshotError[] = [];
  let locked = 0;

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
  // Snapshots with an object lock do not count toward `max`. The oldest snapshots can be locked for
  // years, and must not prevent the deletion of newer snapshots.
  while (attempted < snapshots.length && removed.length < max && errors.length < MAX_FAILURES) {
    const batch = snapshots.slice(attempted, attempted + Math.min(BATCH_SIZE, max - removed.length));
    attempted += batch.length;
    const deletedCounts = await inParallel(
      batch,
      (name) => deleteFiles(snapshotFileKeys(folder, name)),
      signal,
    );
    // A snapshot counts as deleted once the snapshot file itself is gone. If its manifest or a marker
    // remains, a later run deletes that.
    const deletedNames = batch.filter((_, index) => deletedCounts[index] !== 0);
    for (const name of deletedNames) log.info({ event: 'snapshot_pruned', name }, 'deleted an old snapshot');
    removed.push(...deletedNames);
  }

  const deleteIfOrphaned = async ([name, files]: [string, readonly ObjectKey[]]) => {
    // The listing might be outdated, so check that the snapshot really does not exist.
    const snapshotFile = await storage.stat(joinKey(prefix, name), signal).catch(toSnapshotError);
    if (snapshotFile instanceof SnapshotError) errors.push(snapshotFile);
    else if (!snapshotFile) await deleteFiles(files);
  };
  await inParallel(
    [...Map.groupBy(leftovers, (file) => snapshotNameOf(baseName(file))!)],
    deleteIfOrphaned,
    signal,
  );

  // Snapshots remain if the limit was reached, or if too many deletions have failed.
  const postponed = snapshots.length - attempted;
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
