// The alias is an extra copy of the latest snapshot under a fixed name, for scripts that restore without this
// program. It has no manifest and is not in the catalog. So listings, retention and recoveries ignore it.

import { ONE_ATTEMPT, type RetryOptions } from '../../../base/async/retry.ts';
import { joinKey, type ObjectKey } from '../../../base/object-key.ts';
import { ignoreCodes, type SnapshotError, throwIfAborted, toSnapshotError } from '../../../errors.ts';
import { storedName } from '../../snapshot/name.ts';
import type { NewSnapshot } from '../../snapshot/receive.ts';
import { type StoreResult, store } from '../store.ts';
import type { SnapshotFolder } from './folder.ts';

type AliasFolder = Pick<SnapshotFolder, 'storage' | 'prefix'>;

export interface AliasUpdate {
  /** The name of the alias, such as `latest.snap`. An encrypted snapshot adds `.age` to it. */
  readonly alias: string;
  readonly snapshot: Pick<NewSnapshot, 'name' | 'read' | 'file'>;
  /** The regular copy of the same snapshot, which is already stored at this destination. */
  readonly original: StoreResult;
  readonly retries: RetryOptions;
  /**
   * This is called if the service fails to copy the original. The snapshot is then uploaded a second time.
   */
  onCopyFailed(error: SnapshotError): void;
}

export function aliasKey({ prefix }: AliasFolder, alias: string, snapshotName: string): ObjectKey {
  return joinKey(prefix, storedName(alias, snapshotName.endsWith('.age')));
}

/**
 * Replaces the alias atomically. The stored alias is then compared with the snapshot's bytes, as after any
 * other upload.
 */
export async function storeAlias(
  folder: AliasFolder,
  { alias, snapshot, original, retries, onCopyFailed }: AliasUpdate,
  signal: AbortSignal,
): Promise<void> {
  const { storage } = folder;
  const { read, file } = snapshot;
  const key = aliasKey(folder, alias, snapshot.name);
  // The alias does not have the role `snapshot`, because it would then be locked. It is replaced in every
  // run, so the bucket would keep one more locked version each time.
  const object = { key, role: 'other', replaces: true, read, file, expectedSize: original.size } as const;
  // Let the service copy the original, which saves an upload. That only works if our credentials can read the
  // original.
  if (storage.canCopy && !original.readError) {
    try {
      await store(storage, { ...object, copyOf: original.key }, ONE_ATTEMPT, signal);
      return;
    } catch (error) {
      throwIfAborted(signal);
      onCopyFailed(toSnapshotError(error));
    }
  }
  await store(storage, object, retries, signal);
}

/**
 * Returns the key that the alias would have if the configuration key `encrypt` were switched on or off. The
 * two keys differ by the suffix `.age`.
 */
export function formerAliasKey({ prefix }: AliasFolder, alias: string, snapshotName: string): ObjectKey {
  return joinKey(prefix, storedName(alias, !snapshotName.endsWith('.age')));
}

/**
 * Deletes the alias from before encryption was switched on or off, if it exists. That file is no longer
 * updated, and a script could mistake it for the latest snapshot.
 */
export async function removeFormerAlias(
  { storage }: AliasFolder,
  key: ObjectKey,
  signal: AbortSignal,
): Promise<void> {
  // Without permission to read, we cannot find out whether the former alias exists, and so delete nothing.
  if (await ignoreCodes(storage.stat(key, signal), 'storage_denied'))
    await storage.deleteWithoutLockCheck(key, signal);
}
