import { isDeepStrictEqual } from 'node:util';
import { StreamHash } from '../../../base/async/chunks.ts';
import type { RetryOptions } from '../../../base/async/retry.ts';
import { baseName, joinKey } from '../../../base/object-key.ts';
import { hasCode, ignoreCodes, SnapshotError } from '../../../errors.ts';
import type { Manifest } from '../../snapshot/manifest.ts';
import { manifestKey, storedName } from '../../snapshot/name.ts';
import type { NewSnapshot } from '../../snapshot/receive.ts';
import { compareStored, limitSize } from '../../snapshot/verify.ts';
import { type StoreResult, store, storeBytes } from '../store.ts';
import {
  manifestKeyOf,
  newSnapshotKey,
  readManifest,
  type SnapshotFolder,
  snapshotFileKeys,
} from './folder.ts';
import { isDamage } from './markers.ts';
import { storeSigned } from './signed-files.ts';

/**
 * Stores a snapshot, then its manifest. Without a manifest, a snapshot is not considered verified. If the
 * same snapshot already exists, that is not an error: the run that takes the snapshot and a copy from another
 * destination might store it at the same time. An interrupted copy might also have stored the snapshot
 * without its manifest.
 */
export async function storeSnapshot(
  folder: SnapshotFolder,
  { name, read, file, expectedSize, manifest: getManifest }: NewSnapshot,
  retries: RetryOptions,
  signal: AbortSignal,
): Promise<{ readonly stored: StoreResult; readonly manifest: Manifest }> {
  const { storage, staticName } = folder;
  const key = newSnapshotKey(folder, name);
  const replaces = staticName !== undefined;
  // Only a snapshot that is being taken has a spool file. A copy keeps the name of its original.
  const hasNewName = file !== undefined && !replaces;
  const snapshot = { key, role: 'snapshot', replaces, hasNewName, read, file, expectedSize } as const;
  const stored = await store(storage, snapshot, retries, signal).catch(async (error: unknown) => {
    if (!hasCode(error, 'storage_exists')) throw error;
    // The existing object is fine if it has the bytes of this snapshot.
    const { manifest } = await getManifest();
    const hash = new StreamHash();
    for await (const chunk of storage.read(key, signal)) hash.update(chunk);
    const existing = await storage.stat(key, signal);
    if (existing && hash.end().sha256 === manifest.stored_sha256) return existing;
    throw error;
  });

  const { manifest, bytes, unsigned } = await getManifest();
  const manifestObject = { key: manifestKey(key), role: 'manifest', replaces, hasNewName, bytes } as const;
  await storeBytes(storage, manifestObject, retries, signal).catch(async (error: unknown) => {
    if (!hasCode(error, 'storage_exists')) throw error;
    const existing = await readManifest(folder, baseName(key), signal);
    if (existing.manifest.stored_sha256 !== manifest.stored_sha256) throw error;
  });

  if (replaces) await removeFormerStaticSnapshot(folder, baseName(key), signal);
  if (unsigned === undefined) return { stored, manifest };
  throw unsigned.reworded({ fact: `${unsigned.fact}: the snapshot is stored, but not signed` });
}

/** An error of the destination that a snapshot is copied from. */
export class SourceError extends SnapshotError {
  constructor(cause: SnapshotError) {
    super(cause.code, cause.fact, { ...cause.parts, cause });
  }

  /** Retrying does not help if the snapshot is damaged. */
  override get isRetryable(): boolean {
    return super.isRetryable && !isDamage(this);
  }
}

/**
 * Opens a stored snapshot as the source of a copy, which gets the same name, bytes and manifest. The bytes
 * are compared with the manifest while they are read, so no decryption is needed.
 */
export async function openForCopy(
  folder: SnapshotFolder,
  name: string,
  onBytes: (bytes: number) => void,
  signal: AbortSignal,
): Promise<NewSnapshot> {
  const throwSourceError = (error: unknown): never => {
    throw error instanceof SnapshotError ? new SourceError(error) : error;
  };
  const { manifest, bytes } = await readManifest(folder, name, signal).catch(throwSourceError);
  async function* read(readSignal: AbortSignal): AsyncGenerator<Uint8Array, void, undefined> {
    try {
      const stored = folder.storage.read(joinKey(folder.prefix, name), readSignal);
      yield* compareStored(limitSize(stored, manifest.stored_bytes, onBytes), manifest);
    } catch (error) {
      throwSourceError(error);
    }
  }
  return {
    name: manifest.name,
    file: undefined,
    expectedSize: manifest.stored_bytes,
    read,
    manifest: async () => ({ manifest, bytes }),
  };
}

/**
 * With a static name, each snapshot replaces the previous snapshot. But switching encryption on or off
 * changes that name by the suffix `.age`. This deletes the snapshot with the former name, which could
 * otherwise be mistaken for the latest snapshot.
 */
async function removeFormerStaticSnapshot(
  folder: SnapshotFolder,
  latest: string,
  signal: AbortSignal,
): Promise<void> {
  const { storage, prefix } = folder;
  const former = storedName(latest.replace(/\.age$/, ''), !latest.endsWith('.age'));
  // Without read permission, we cannot find out whether the former snapshot exists, and so delete nothing.
  if (!(await ignoreCodes(storage.stat(joinKey(prefix, former), signal), 'storage_denied'))) return;
  for (const key of snapshotFileKeys(folder, former)) await storage.deleteWithoutLockCheck(key, signal);
}

/**
 * Signs a stored manifest. `compared` is the manifest that the snapshot was verified against. This rejects if
 * the stored manifest has changed since that verification.
 */
export async function signStoredManifest(
  folder: SnapshotFolder,
  name: string,
  compared: Manifest,
  signal: AbortSignal,
): Promise<void> {
  const { manifest } = await readManifest({ ...folder, signatures: undefined }, name, signal);
  if (!isDeepStrictEqual(manifest, compared))
    throw new SnapshotError('storage_mismatch', `${name}: its manifest was replaced during the verification`);
  // Sign the parsed manifest, which only has the fields of its schema. If we signed the file as it is, an
  // attacker could add the fields of a catalog to it, and so get our signature on a forged catalog.
  await storeSigned(
    folder,
    'manifest',
    { key: manifestKeyOf(folder, name), role: 'manifest' },
    manifest,
    signal,
  );
}
