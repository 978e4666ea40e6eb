import { type Content, StreamHash } from '../../base/async/chunks.ts';
import type { SecretSource } from '../../base/secret.ts';
import { SnapshotError } from '../../errors.ts';
import { type ArchiveSummary, type VerifyArchiveOptions, verifyArchive } from './archive/archive.ts';
import { openArchive } from './encryption.ts';
import { type Manifest, manifestFieldsOf } from './manifest.ts';

/**
 * The options of `verifySnapshot`. If the snapshot is encrypted, the inherited callbacks `keep` and
 * `onRecord` get the decrypted archive.
 */
export interface VerifySnapshotOptions extends VerifyArchiveOptions {
  readonly manifest: Manifest | undefined;
  /** The age secret key. It is only needed if the snapshot is encrypted. */
  readonly identity: SecretSource | undefined;
  /** Is called with the number of bytes that were read so far. */
  onBytes?(bytes: number): void;
}

/**
 * Reads a whole snapshot, verifies it, and compares it with its manifest. If the snapshot is encrypted and
 * there is no secret key, this only compares the stored bytes and resolves with undefined.
 */
export async function verifySnapshot(
  stored: AsyncIterable<Uint8Array>,
  { manifest, identity, onBytes, ...archiveOptions }: VerifySnapshotOptions,
): Promise<ArchiveSummary | undefined> {
  const bytes = limitSize(stored, manifest?.stored_bytes, onBytes);
  const isEncrypted = manifest !== undefined && manifest.recipients.length > 0;
  const checkedBytes = isEncrypted ? compareStored(bytes, manifest) : bytes;
  if (isEncrypted && identity === undefined) {
    // Reading to the end is what triggers the comparison with the manifest.
    for await (const _ of checkedBytes);
    return undefined;
  }

  const summary = await verifyArchive(openArchive(checkedBytes, identity), archiveOptions);
  if (manifest) requireFields(manifest, manifestFieldsOf(summary));
  // Without encryption, the stored file is the archive, so its checksum is already in the summary.
  if (manifest && !isEncrypted) requireStoredContent(manifest, summary);
  return summary;
}

/** Yields the stored bytes. Throws at the end if they do not match the manifest. */
export function compareStored(stored: AsyncIterable<Uint8Array>, manifest: Manifest) {
  return new StreamHash().passThrough(stored, (actual) => requireStoredContent(manifest, actual));
}

function requireStoredContent(manifest: Manifest, { bytes, sha256 }: Content): void {
  requireFields(manifest, { stored_bytes: bytes, stored_sha256: sha256 });
}

/**
 * Yields the stored bytes and reports the progress. Throws if there are more than expected, because a hostile
 * server might never stop sending.
 */
export async function* limitSize(
  stored: AsyncIterable<Uint8Array>,
  expected = Number.POSITIVE_INFINITY,
  onBytes?: (bytes: number) => void,
): AsyncGenerator<Uint8Array, void, undefined> {
  const tooLarge = `has more than ${expected} bytes, the size in its manifest`;
  let bytes = 0;
  for await (const chunk of stored) {
    // Count the chunk before yielding it, because its memory can be reused afterwards.
    bytes += chunk.length;
    if (bytes > expected) throw new SnapshotError('storage_mismatch', tooLarge);
    yield chunk;
    onBytes?.(bytes);
  }
}

/**
 * Throws `storage_mismatch` unless the manifest has these values. A manifest can be forged, so it is never
 * trusted over the snapshot itself.
 */
function requireFields(manifest: Manifest, actual: Partial<Manifest>): void {
  for (const [field, value] of Object.entries(actual)) {
    const expected = manifest[field as keyof Manifest];
    if (expected === value) continue;
    const message = `${field} does not match the manifest: ${value} instead of ${expected}`;
    throw new SnapshotError('storage_mismatch', message);
  }
}
