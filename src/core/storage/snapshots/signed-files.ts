// Reads and stores the small JSON files below `manifests/`: manifests, damage markers, drill records and
// catalogs. If a signing key is configured, each file is signed, and a file without a trusted signature is
// rejected.

import { ONE_ATTEMPT } from '../../../base/async/retry.ts';
import type { Fields } from '../../../base/fields.ts';
import { joinKey, type KeyPrefix, type ObjectKey } from '../../../base/object-key.ts';
import { hasCode, ignoreCodes, SnapshotError, tryOrUndefined } from '../../../errors.ts';
import { MAX_MANIFEST_BYTES, renderManifest } from '../../snapshot/manifest.ts';
import { manifestFolder } from '../../snapshot/name.ts';
import { hasMoreValuesThan, readString, splitFields } from '../../snapshot/raw-json.ts';
import { parseFields } from '../../snapshot/record-fields.ts';
import type { RecordType, Signatures } from '../../snapshot/signature.ts';
import type { Storage } from '../storage.ts';
import { type NewObject, readBytes, storeBytes } from '../store.ts';

export interface SignedFolder {
  readonly storage: Storage;
  readonly prefix: KeyPrefix;
  /** Signs and verifies files. Without it, nothing is signed, and all files are trusted. */
  readonly signatures: Signatures | undefined;
}

/**
 * The errors of `readSigned()` for a file that someone has deleted or changed, or that has moved to an
 * archive tier.
 */
export const UNUSABLE_FILE_CODES = ['not_found', 'unsigned', 'storage_mismatch', 'object_cold'] as const;

export function recordKey({ prefix }: SignedFolder, file: string): ObjectKey {
  return joinKey(manifestFolder(prefix), file);
}

/**
 * Reads a file, checks its size and its signature, and only then parses it and validates it with `parse`. With
 * signatures configured, this rejects with `unsigned` if the file is invalid or untrusted. Without
 * signatures, it rejects with `storage_mismatch` if the file is invalid.
 */
export async function readSigned<Content>(
  { storage, signatures }: SignedFolder,
  recordType: RecordType,
  key: ObjectKey,
  parse: (fields: Fields) => Content,
  signal: AbortSignal,
  maxBytes = MAX_MANIFEST_BYTES,
): Promise<{ readonly content: Content; readonly bytes: Buffer }> {
  const bytes = await readRecordBytes(storage, key, maxBytes, signal);
  try {
    if (bytes === undefined) throw new SnapshotError('storage_mismatch', 'is too large');
    const fields = signatures ? await signatures.verify(recordType, bytes) : parseFields(bytes);
    return { content: parse(fields), bytes };
  } catch (error) {
    // With signatures, an invalid file counts as untrusted, because it might be from an attacker.
    if (signatures === undefined || !hasCode(error, 'storage_mismatch')) throw error;
    throw new SnapshotError('unsigned', error.message);
  }
}

/**
 * Returns a field of an untrusted file without parsing the file. The result is undefined if the file is
 * unusable, or if the field is not a short string.
 */
export async function readUntrustedField(
  { storage }: SignedFolder,
  key: ObjectKey,
  name: string,
  signal: AbortSignal,
  maxBytes = MAX_MANIFEST_BYTES,
): Promise<string | undefined> {
  const bytes = await ignoreCodes(readRecordBytes(storage, key, maxBytes, signal), ...UNUSABLE_FILE_CODES);
  return bytes && tryOrUndefined(() => readString(splitFields(bytes).get(name)));
}

/**
 * A file can have one JSON value for this many bytes of its size limit, because the number of values decides
 * how much time and memory it takes. That allows 32,768 values in a manifest, and a million in a catalog.
 */
const BYTES_PER_VALUE = 32;

/** Returns the content of a file, or undefined if it has too many bytes or too many values. */
async function readRecordBytes(
  storage: Storage,
  key: ObjectKey,
  maxBytes: number,
  signal: AbortSignal,
): Promise<Buffer | undefined> {
  const bytes = await readBytes(storage, key, maxBytes, signal);
  return bytes && !hasMoreValuesThan(bytes, maxBytes / BYTES_PER_VALUE) ? bytes : undefined;
}

/**
 * Stores a file, and signs it if signatures are configured. By default, it replaces an existing file. Rejects
 * if this host can verify signatures, but cannot sign.
 */
export async function storeSigned(
  { storage, signatures }: SignedFolder,
  recordType: RecordType,
  object: Pick<NewObject, 'key'> & Partial<NewObject>,
  fields: Fields,
  signal: AbortSignal,
): Promise<void> {
  const bytes = renderManifest((await signatures?.sign(recordType, fields)) ?? fields);
  await storeBytes(storage, { role: 'other', replaces: true, ...object, bytes }, ONE_ATTEMPT, signal);
}
