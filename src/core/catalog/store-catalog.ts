// Each revision of a catalog is a new file, and no file is ever replaced. That works in buckets that forbid
// overwriting. It also reveals a race: if two nodes store the same revision, one of them fails and starts again.

import { isDeepStrictEqual } from 'node:util';
import { hasCode, ignoreFailure, SnapshotError } from '../../errors.ts';
import { catalogName, MAX_REVISION } from '../snapshot/name.ts';
import { parseRecord } from '../snapshot/record-fields.ts';
import type { SnapshotFolder } from '../storage/snapshots/folder.ts';
import { recordKey, storeSigned } from '../storage/snapshots/signed-files.ts';
import { type Catalog, CatalogSchema } from './catalog.ts';
import type { CatalogFile } from './read/listing.ts';
import {
  CATALOG_RECORD_TYPE,
  MAX_REVISIONS_AT_ONCE,
  readRevision,
  tryReadRevision,
} from './read/read-catalog.ts';
import type { ListedView } from './view.ts';

/**
 * Stores a changed catalog as the next revision, reads it back, and returns it. `listed` is from before the
 * change. Rejects with `storage_exists` if another node has stored a revision since that listing.
 */
export async function storeCatalog(
  folder: SnapshotFolder,
  changed: Catalog,
  listed: ListedView,
  { now, isLastAttempt }: { readonly now: Date; readonly isLastAttempt: boolean },
  signal: AbortSignal,
): Promise<Catalog> {
  const takenRevisions = new Set(listed.catalogs.map(({ revision }) => revision));
  let revision = Math.max(changed.revision, listed.latestRevision);
  for (let skipped = 0; ; skipped++) {
    revision = findFreeRevision(revision, takenRevisions);
    const fields = { ...changed, revision, destination: folder.storage.name, stored_at: now.toISOString() };
    // Validate the catalog first, so that a catalog that readers would reject is never stored.
    const catalog = parseRecord(CatalogSchema, fields);
    const object = { key: recordKey(folder, catalogName(revision)), replaces: false };
    try {
      await storeSigned(
        folder,
        CATALOG_RECORD_TYPE,
        object,
        { record: CATALOG_RECORD_TYPE, ...catalog },
        signal,
      );
    } catch (error) {
      // Earlier attempts list again instead, because another node's upload might not be visible yet.
      const canSkip = isLastAttempt && skipped < MAX_REVISIONS_AT_ONCE && hasCode(error, 'storage_exists');
      if (canSkip && (await isTakenByJunk(folder, revision, signal))) continue;
      throw error;
    }
    await confirmStored(folder, catalog, signal);
    // The previous revision stays, because other nodes might have listed it and be about to read it. If the
    // numbers have started over, it has to go, because it would hide the new revision.
    const outdated = listed.catalogs.filter(
      (file) => file.revision !== changed.revision || file.revision > revision,
    );
    // The credentials or an object lock can forbid deleting, so a failure is ignored. The next update tries
    // again.
    await ignoreFailure(removeRevisions(folder, outdated, signal), signal);
    return catalog;
  }
}

/**
 * Returns the first number after `revision` that no listed file has, because a forged file cannot always be
 * deleted. After the highest possible number, the numbers start over. Only a forged catalog at a destination
 * without signatures can lead that far.
 */
function findFreeRevision(revision: number, takenRevisions: ReadonlySet<number>): number {
  let next = revision;
  do next = next >= MAX_REVISION ? 1 : next + 1;
  while (takenRevisions.has(next));
  return next;
}

/** Whether something other than a trusted catalog occupies this name, such as a forged file or a directory. */
async function isTakenByJunk(
  folder: SnapshotFolder,
  revision: number,
  signal: AbortSignal,
): Promise<boolean> {
  const { status } = await tryReadRevision(folder, revision, signal);
  return status === 'untrusted' || status === 'deleted';
}

/**
 * Reads a catalog back after storing it, and rejects with `storage_exists` if the file has other content.
 * Some storage services cannot refuse to overwrite a file. There, this is the only way to notice that another
 * node has stored the same revision.
 */
async function confirmStored(folder: SnapshotFolder, catalog: Catalog, signal: AbortSignal): Promise<void> {
  try {
    if (isDeepStrictEqual(await readRevision(folder, catalog.revision, signal), catalog)) return;
  } catch (error) {
    // The catalog cannot be read back if the bucket archives every new object. That is acceptable, because
    // the upload has already checked the size and the checksum of the file.
    if (hasCode(error, 'object_cold')) return;
    if (!hasCode(error, 'not_found', 'unsigned', 'storage_mismatch')) throw error;
  }
  const fact = `another process has replaced ${catalogName(catalog.revision)}`;
  throw new SnapshotError('storage_exists', fact, {
    subject: folder.storage.name,
    advice: 'find out who else writes there',
  });
}

/** Deletes revisions. It begins with the oldest, whose object locks end first. */
async function removeRevisions(
  folder: SnapshotFolder,
  latestFirst: readonly CatalogFile[],
  signal: AbortSignal,
): Promise<void> {
  for (const { revision } of latestFirst.toReversed().slice(0, MAX_REVISIONS_AT_ONCE))
    await folder.storage.deleteWithoutLockCheck(recordKey(folder, catalogName(revision)), signal);
}
