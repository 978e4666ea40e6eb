// Finds the latest trusted revision of a destination's catalog.

import * as v from 'valibot';
import type { Fields } from '../../../base/fields.ts';
import { hasCode, SnapshotError } from '../../../errors.ts';
import { catalogName } from '../../snapshot/name.ts';
import { parseRecord } from '../../snapshot/record-fields.ts';
import { INACCESSIBLE_FILE_CODES } from '../../snapshot/stored-snapshot.ts';
import type { RejectedCatalog, SnapshotFolder } from '../../storage/snapshots/folder.ts';
import { readSigned, readUntrustedField, recordKey } from '../../storage/snapshots/signed-files.ts';
import { type Catalog, CatalogSchema } from '../catalog.ts';
import type { CatalogMemory } from '../memory.ts';
import { type CatalogFile, type Listing, MAX_SNAPSHOTS } from './listing.ts';

/**
 * The value of the field `record`, which says what kind of file this is. Other files, such as manifests, only
 * have that field if they are signed, but a catalog always has it.
 */
export const CATALOG_RECORD_TYPE = 'catalog';
const MAX_CATALOG_BYTES = 32 * 1024 * 1024;
/**
 * At most this many revisions are read or deleted at a time, because an attacker could add any number of
 * forged revisions. The next listing or update continues with the others.
 */
export const MAX_REVISIONS_AT_ONCE = 100;

export type CatalogReading =
  /** The destination has a trusted catalog that this node has not read yet. */
  | { readonly result: 'read'; readonly catalog: Catalog; readonly version: string }
  /** The destination has no catalog, or only revisions that are forged or that this node already knows. */
  | { readonly result: 'nothing new' }
  /**
   * The destination might have a catalog that this node cannot read. That catalog could forbid deleting some
   * snapshots.
   */
  | { readonly result: 'unreadable'; readonly error: SnapshotError };

type RevisionReading =
  | { readonly status: 'trusted'; readonly catalog: Catalog }
  /** The leader has deleted the revision since the listing. */
  | { readonly status: 'deleted' }
  /** The credentials cannot read the file, or the file is in an archive tier. */
  | { readonly status: 'inaccessible'; readonly error: SnapshotError }
  /** The file lacks a trusted signature, or its content is invalid. */
  | { readonly status: 'untrusted'; readonly rejected: RejectedCatalog };

/**
 * Reads the latest trusted catalog. It goes through the listed revisions, latest first, until one of them
 * decides the result. Below, "newer" means a higher revision than that of the catalog that this node
 * remembers.
 *
 * | the revision is                                     | result                |
 * | --------------------------------------------------- | --------------------- |
 * | the file that this node read last time              | `nothing new`         |
 * | trusted                                             | `read`                |
 * | inaccessible, and newer                             | `unreadable`          |
 * | inaccessible, and not newer                         | `nothing new`         |
 * | untrusted, newer, and perhaps signed with a new key | `unreadable`          |
 * | otherwise untrusted, or deleted                     | try the next revision |
 *
 * The two results without a catalog differ in what they allow. After `nothing new`, retention relies on the
 * remembered catalog, so a wrong `nothing new` can delete a snapshot that the real catalog pins. After
 * `unreadable`, the node stores no catalog, deletes nothing and reports a problem, so a forged file should not
 * cause that result.
 */
export async function readCatalog(
  folder: SnapshotFolder,
  { catalogs, snapshots }: Pick<Listing, 'catalogs' | 'snapshots'>,
  { catalog: remembered, catalog_version }: CatalogMemory,
  signal: AbortSignal,
): Promise<CatalogReading> {
  const { rejectedCatalogs } = folder;
  const listedVersions = new Set(catalogs.map(({ version }) => version));
  for (const [version, { keyId }] of rejectedCatalogs)
    if (!listedVersions.has(version) || keyId !== folder.signatures?.keyId) rejectedCatalogs.delete(version);

  const rememberedRevision = remembered?.revision ?? 0;
  // An untrusted catalog is usually forged. But if recent snapshots are untrusted, too, the leader probably
  // signs with a new key, whose public key this node does not have yet.
  const rememberedAt = remembered?.stored_at ?? '';
  const mightLackPublicKey = snapshots.some(
    ({ is_unsigned, taken_at }) => is_unsigned && taken_at > rememberedAt,
  );

  let latestRejected: RejectedCatalog | undefined;
  let readCount = 0;
  for (const file of catalogs) {
    const { revision, version } = file;
    if (version === catalog_version) return { result: 'nothing new' };
    const isNewer = revision > rememberedRevision;

    let rejected = rejectedCatalogs.get(version);
    if (!rejected) {
      // The real catalog might be among the revisions that were not read yet.
      if (latestRejected && readCount >= MAX_REVISIONS_AT_ONCE) return toUnreadable(latestRejected);
      readCount++;
      const reading = await tryReadRevision(folder, revision, signal);
      if (reading.status === 'trusted') return { result: 'read', catalog: reading.catalog, version };
      if (reading.status === 'deleted') continue;
      if (reading.status === 'inaccessible')
        return isNewer ? { result: 'unreadable', error: reading.error } : { result: 'nothing new' };
      rejected = reading.rejected;
      rejectedCatalogs.set(version, rejected);
    }

    latestRejected ??= rejected;
    const mightHaveNewKey =
      isNewer && mightLackPublicKey && (await hasSignature(folder, file, rejected, signal));
    if (mightHaveNewKey) return toUnreadable(latestRejected);
  }

  // No revision has decided the result. The untrusted files count as forged and are ignored, with two
  // exceptions. If this node remembers no catalog, one of those files might be the real catalog. If there
  // were too many revisions to list, the real catalog might be among the others.
  const mightHaveMissedCatalog = rememberedRevision === 0 || catalogs.length >= MAX_SNAPSHOTS;
  if (latestRejected && mightHaveMissedCatalog) return toUnreadable(latestRejected);
  return { result: 'nothing new' };
}

function toUnreadable({ code, message }: RejectedCatalog): CatalogReading {
  return { result: 'unreadable', error: new SnapshotError(code, message) };
}

/** Reads a revision, or says why that file is unusable. Rejects if the destination itself fails. */
export async function tryReadRevision(
  folder: SnapshotFolder,
  revision: number,
  signal: AbortSignal,
): Promise<RevisionReading> {
  try {
    return { status: 'trusted', catalog: await readRevision(folder, revision, signal) };
  } catch (error) {
    if (hasCode(error, 'not_found')) return { status: 'deleted' };
    if (hasCode(error, ...INACCESSIBLE_FILE_CODES)) return { status: 'inaccessible', error };
    if (!hasCode(error, 'unsigned', 'storage_mismatch')) throw error;
    const message = `${catalogName(revision)} ${error.message}`;
    return { status: 'untrusted', rejected: { keyId: folder.signatures?.keyId, code: error.code, message } };
  }
}

export async function readRevision(
  folder: SnapshotFolder,
  revision: number,
  signal: AbortSignal,
): Promise<Catalog> {
  const parse = (fields: Fields) => {
    // The revision in the content must match the file name. Otherwise, an attacker could store an old catalog
    // under the name of a newer revision.
    parseRecord(v.object({ record: v.literal(CATALOG_RECORD_TYPE), revision: v.literal(revision) }), fields);
    // An older catalog has its pins in `protections`. Ignoring them would let retention delete those snapshots.
    return parseRecord(CatalogSchema, { pins: fields.protections, ...fields });
  };
  const key = recordKey(folder, catalogName(revision));
  return (await readSigned(folder, CATALOG_RECORD_TYPE, key, parse, signal, MAX_CATALOG_BYTES)).content;
}

/**
 * Whether a revision is signed with any key, trusted or not. A revision without any signature can be from
 * before the signing key was set up, but not from a node with a new key.
 */
async function hasSignature(
  folder: SnapshotFolder,
  { revision, version }: CatalogFile,
  rejected: RejectedCatalog,
  signal: AbortSignal,
): Promise<boolean> {
  if (rejected.hasSignature !== undefined) return rejected.hasSignature;
  const key = recordKey(folder, catalogName(revision));
  const signature = await readUntrustedField(folder, key, 'signature', signal, MAX_CATALOG_BYTES);
  folder.rejectedCatalogs.set(version, { ...rejected, hasSignature: signature !== undefined });
  return signature !== undefined;
}

/** An unreadable file that is ahead of the remembered catalog by more than this cannot be a real catalog. */
const MAX_REVISION_JUMP = 1_000_000;

/**
 * Returns the revision that the next catalog must exceed: the latest trusted one, so that forged files cannot
 * use up the numbers. If the catalog is unreadable, returns the latest plausible revision, because readers
 * would stop there. Only `accept missing` stores a catalog in that case.
 */
export function findLatestRevision(
  files: readonly CatalogFile[],
  { catalog, catalog_version }: CatalogMemory,
  reading: CatalogReading,
): number {
  const maxRevision = (catalog?.revision ?? 0) + MAX_REVISION_JUMP;
  const latest =
    reading.result === 'unreadable'
      ? files.find(({ revision }) => revision <= maxRevision)
      : files.find(({ version }) => version === catalog_version);
  return latest?.revision ?? 0;
}
