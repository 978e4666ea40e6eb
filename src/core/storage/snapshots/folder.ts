// This folder knows the files that a cluster has at a destination. The snapshots are directly below the
// cluster's prefix. Below `manifests/`, each snapshot has a manifest, which shows that it was verified. A
// snapshot also gets a damage marker there if a later verification fails. The records of restore drills are
// in the same place.
//
// - This file names the files of a snapshot, and reads its manifest.
// - `store-snapshot.ts` stores a snapshot with its manifest, and `copy.ts` copies both to another
//   destination.
// - `alias.ts` updates the alias.
// - `markers.ts` has the fields of damage markers and drill records, and `results.ts` stores and reads them.
// - `signed-files.ts` signs the small files, and checks their signatures.

import type { Fields } from '../../../base/fields.ts';
import { joinKey, type ObjectKey } from '../../../base/object-key.ts';
import { type ErrorCode, hasCode, SnapshotError } from '../../../errors.ts';
import { type Manifest, ManifestSchema } from '../../snapshot/manifest.ts';
import { damageKey, manifestKey, storedName } from '../../snapshot/name.ts';
import { parseRecord } from '../../snapshot/record-fields.ts';
import type { SnapshotFindings } from '../../snapshot/stored-snapshot.ts';
import { readSigned, type SignedFolder } from './signed-files.ts';

/** The prefix at a destination that has one cluster's snapshots. */
export interface SnapshotFolder extends SignedFolder {
  /** If set, every snapshot is stored under this name plus `.snap`, and replaces the previous one. */
  readonly staticName?: string | undefined;
  readonly cache: SnapshotCache;
  /** The listed catalog files that are not trusted, by their fingerprint, so that none is read twice. */
  readonly rejectedCatalogs: Map<string, RejectedCatalog>;
}

export interface RejectedCatalog {
  /** This host's signing key at the time. With another key, the file might be trusted. */
  readonly keyId: string | undefined;
  readonly code: ErrorCode;
  readonly message: string;
  /** Whether the file has a signature, trusted or not. This is only read if it matters. */
  readonly hasSignature?: boolean;
}

/** What listings have read about each snapshot, by its name, so that no manifest is read twice. No job writes to it. */
export type SnapshotCache = Map<string, CachedSnapshot>;

export interface CachedSnapshot extends SnapshotFindings {
  /**
   * The sum of the sizes and modification times of the snapshot's manifest and markers. If a later listing
   * results in another sum, one of those files has changed, and they are read again.
   */
  readonly sum: number;
  /**
   * The modification time that the snapshot's file had when it was found intact or damaged, or the string
   * `never` if that is unknown. If a listing shows another time, the snapshot has to be verified again.
   */
  readonly checkedAt?: string | undefined;
  /** The error if reading the manifest was denied. Later listings retry, because permissions can change. */
  readonly denied?: SnapshotError | undefined;
  /** The cluster ID in a manifest that has no trusted signature, so the ID might be forged. */
  readonly claimedClusterId?: string | undefined;
}

export function newSnapshotKey({ prefix, staticName }: SnapshotFolder, name: string): ObjectKey {
  return joinKey(prefix, staticName ? storedName(`${staticName}.snap`, name.endsWith('.age')) : name);
}

export function manifestKeyOf({ prefix }: SnapshotFolder, name: string): ObjectKey {
  return manifestKey(joinKey(prefix, name));
}

/**
 * Whether this is the file name under which the folder stores every snapshot if it has a `staticName`. The
 * suffix `.age` of an encrypted snapshot is ignored.
 */
export function isStatic({ staticName }: SnapshotFolder, name: string): boolean {
  return staticName !== undefined && name.replace(/\.age$/, '') === `${staticName}.snap`;
}

/**
 * Returns the keys of all files of a snapshot, in the order in which to delete them. The caller must stop at
 * the first file that cannot be deleted.
 */
export function snapshotFileKeys({ prefix }: SnapshotFolder, name: string): readonly ObjectKey[] {
  const key = joinKey(prefix, name);
  return [key, damageKey(key), manifestKey(key)];
}

/**
 * Reads the manifest of a snapshot. Rejects with `not_found` if there is none, with `unsigned` if it is not
 * trusted, and with `storage_mismatch` if it is invalid or belongs to another snapshot.
 */
export async function readManifest(
  folder: SnapshotFolder,
  name: string,
  signal: AbortSignal,
): Promise<{ readonly manifest: Manifest; readonly bytes: Buffer }> {
  const parse = (fields: Fields) => {
    const manifest = parseRecord(ManifestSchema, fields);
    if (manifest.name === name || isStatic(folder, name)) return manifest;
    throw new SnapshotError('storage_mismatch', `belongs to ${manifest.name}`);
  };
  try {
    const { content, bytes } = await readSigned(
      folder,
      'manifest',
      manifestKeyOf(folder, name),
      parse,
      signal,
    );
    return { manifest: content, bytes };
  } catch (error) {
    if (!hasCode(error, 'unsigned', 'storage_mismatch')) throw error;
    throw error.reworded({ message: `its manifest ${error.message}` });
  }
}

/** Returns the folder's URL or path, for messages. */
export function locateFolder({ storage, prefix }: SnapshotFolder): string {
  // A storage can only locate files, so locate a made-up file and remove its name again.
  return storage.locate(joinKey(prefix, 'any')).replace(/[/#: ]*any$/, '');
}
