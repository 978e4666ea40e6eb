// This folder is about a single snapshot: how it is received, verified, encrypted, named and described. It
// knows neither Vault's API nor the destinations.
//
// A new snapshot is downloaded into a spool. The verifier and the uploads read that file while it grows. An
// upload only gets the last byte after the whole archive is verified, so a damaged snapshot never becomes
// visible at a destination.
//
// - `receive.ts` connects the download, the verifier, the encryption and the uploads.
// - `spool.ts` is the growing file, and `leftover.ts` cleans up after killed processes.
// - `archive/` verifies Vault's file format. It decrypts none of Vault's records.
// - `encryption.ts` encrypts and decrypts the whole file with age.
// - `manifest.ts` has the fields of a manifest. `signature.ts` signs such JSON files, and `record-fields.ts`
//   validates their fields.
// - `name.ts` has the names of all files at a destination.
// - `stored-snapshot.ts` says whether a listed snapshot is verified, damaged or suspicious. `verify.ts` reads
//   a stored snapshot back to check it.

import type { FileHandle } from 'node:fs/promises';
import { type Content, StreamHash } from '../../base/async/chunks.ts';
import { Fingerprint } from '../../base/async/fingerprint.ts';
import { anySignal, unlessAborted } from '../../base/async/timeout.ts';
import type { OnProgress } from '../../base/progress.ts';
import type { Recipients } from '../../configuration/keys/recipients.ts';
import { SnapshotError, toSnapshotError } from '../../errors.ts';
import { type ArchiveSummary, type VerifyArchiveOptions, verifyArchive } from './archive/archive.ts';
import { encrypt } from './encryption.ts';
import type { Manifest, StoredFile } from './manifest.ts';
import { storedName } from './name.ts';
import { changedDataError, type Spool, type SpoolDirectory } from './spool.ts';

/** A snapshot that can be uploaded to destinations, perhaps while it arrives from Vault. */
export interface NewSnapshot {
  /** The file name, which is the same at every destination. */
  readonly name: string;
  /**
   * Yields the bytes of the file as they arrive. The iteration only ends if the archive is verified, and
   * throws otherwise.
   */
  read(signal: AbortSignal): AsyncIterable<Uint8Array>;
  /** The local file with the same bytes, or undefined if the snapshot is not in a local file. */
  readonly file: GrowingFile | undefined;
  /** The estimated size in bytes. Vault does not announce the real size. */
  readonly expectedSize?: number | undefined;
  /** Resolves with the signed manifest when the archive is verified. It is identical at every destination. */
  manifest(): Promise<ManifestFile>;
}

export interface ManifestFile {
  readonly manifest: Manifest;
  readonly bytes: Buffer;
  /**
   * The error that has prevented signing the manifest. The manifest is stored anyway, and can be signed
   * later.
   */
  readonly unsigned?: SnapshotError;
}

/**
 * The spool file. Destinations on the same disk can link to it instead of copying it, and buckets send their
 * parts from it instead of keeping them in memory.
 */
export interface GrowingFile {
  /**
   * Creates a hard link to the file. Call this while the file still grows. Resolves with false if the path is
   * on another disk, or if links are not supported.
   */
  link(path: string): Promise<boolean>;
  /** Opens the file for another program, which can read it when it is complete. */
  open(): Promise<FileHandle>;
  /**
   * Reads bytes again that `NewSnapshot.read` has already yielded. The caller must check that they are still
   * the same. Each chunk is only valid until the next chunk is requested.
   */
  range(start: number, end: number, signal: AbortSignal): AsyncIterable<Uint8Array>;
  /** Resolves when the file is verified and synced to the disk. Rejects if the verification fails. */
  complete(signal: AbortSignal): Promise<void>;
}

/** A snapshot that Vault is about to send. */
export interface IncomingSnapshot {
  /** The file name, without the `.age` extension. */
  readonly name: string;
  /**
   * Requests the snapshot, and resolves when its first bytes have arrived. Each chunk is only valid until the
   * next chunk is requested.
   */
  open(signal: AbortSignal): Promise<AsyncIterable<Uint8Array>>;
  /**
   * The leader's applied raft index before the snapshot. An archive with a lower index is from a lagging
   * standby, and is refused.
   */
  readonly leastIndex?: number | undefined;
  /** The type of the server's seal, which helps to explain an incomplete archive. */
  readonly sealType?: string | undefined;
  /** The public keys to encrypt the snapshot to. Without them, the snapshot is not encrypted. */
  readonly recipients?: Recipients | undefined;
  /** Reports how much of the snapshot is received and verified. */
  readonly onProgress?: OnProgress | undefined;
  /** Creates the manifest. It is called once, after the verification. */
  describe(summary: ArchiveSummary, stored: StoredFile): Promise<ManifestFile>;
}

export interface ReceivedSnapshot extends NewSnapshot {
  readonly verified: Promise<ArchiveSummary>;
  /** Frees the disk space. Call this after all readers have finished. */
  close(): Promise<void>;
}

/**
 * Writes a snapshot to the spool as fast as it arrives, because Vault can neither seal nor step down during
 * the download. Resolves when the first bytes have arrived, so a refused request leaves nothing behind. The
 * first failure stops all readers and writers and closes the connection to Vault.
 */
export async function receive(
  { name, open, leastIndex = 0, sealType, recipients, onProgress, describe }: IncomingSnapshot,
  spools: Pick<SpoolDirectory, 'open'>,
  signal: AbortSignal,
): Promise<ReceivedSnapshot> {
  const publicKeys = await recipients?.read();
  // The verifier reads `archiveSpool`, and the uploads read `uploadSpool`. Without encryption, both are the
  // same file. With encryption, the unencrypted archive gets no file name, so only the encrypted file can be
  // hard-linked into a destination.
  const archiveSpool = await spools.open(publicKeys ? 'unnamed' : 'named');
  let uploadSpool = archiveSpool;

  // The first failure aborts this, which stops everything that reads or writes the spools.
  const failure = new AbortController();
  const receiveSignal = anySignal([signal, failure.signal]);
  const close = async () => {
    failure.abort(new SnapshotError('spool_failed', 'removed while in use', { subject: 'spool' }));
    await Promise.all([archiveSpool.remove(), uploadSpool.remove()]);
  };

  try {
    if (publicKeys) uploadSpool = await spools.open('named');

    // The download, the encryption and the verification run at the same time.
    const downloaded = fillSpool(archiveSpool, await open(receiveSignal), receiveSignal);
    // Each upload must read the bytes that the encryption has written, or else those that the verifier has read.
    const expected = new Fingerprint();
    const encrypted =
      publicKeys &&
      fillAndHash(
        uploadSpool,
        expected.passThrough(encrypt(archiveSpool.tail(receiveSignal), publicKeys)),
        receiveSignal,
      );
    const archive = archiveSpool.tail(receiveSignal);
    const verifying = verifyNewArchive(publicKeys ? archive : expected.passThrough(archive), leastIndex, {
      sealType,
      onProgress,
    });
    const verified = Promise.all([verifying, downloaded, encrypted]).then(([summary]) => summary);
    verified.catch((error: unknown) => failure.abort(toSnapshotError(error)));

    const uploadContent: Promise<Content> = encrypted ?? verified;
    const file = { name: storedName(name, publicKeys !== undefined), recipients: publicKeys ?? [] };
    const manifest = verified.then(async (summary) => {
      const { bytes, sha256 } = await uploadContent;
      return await describe(summary, { ...file, stored_bytes: bytes, stored_sha256: sha256 });
    });
    // If nobody asks for the manifest, its failure must not count as an unhandled rejection.
    manifest.catch(() => undefined);

    return {
      name: file.name,
      async *read(readerSignal) {
        const chunks = uploadSpool.tail(anySignal([readerSignal, failure.signal]), verified);
        const actual = new Fingerprint();
        yield* actual.passThrough(chunks);
        if (!actual.equals(expected)) throw changedDataError();
      },
      file: {
        link: (path) => uploadSpool.link(path),
        open: () => uploadSpool.reopen(),
        range: (start, end, readerSignal) => uploadSpool.range(start, end, readerSignal),
        async complete(callerSignal) {
          const synced = (encrypted ?? downloaded).then(() => uploadSpool.sync());
          await unlessAborted(Promise.all([verified, synced]), callerSignal);
        },
      },
      manifest: () => manifest,
      verified,
      close,
    };
  } catch (error) {
    await close().catch(() => undefined);
    throw error;
  }
}

async function fillSpool(
  spool: Spool,
  chunks: AsyncIterable<Uint8Array>,
  signal: AbortSignal,
): Promise<void> {
  for await (const chunk of chunks) await unlessAborted(spool.append(chunk), signal);
  spool.end();
}

/** Fills a spool, and resolves with the size and checksum of what it has written. */
async function fillAndHash(
  spool: Spool,
  chunks: AsyncIterable<Uint8Array>,
  signal: AbortSignal,
): Promise<Content> {
  const hash = new StreamHash();
  await fillSpool(spool, hash.passThrough(chunks), signal);
  return hash.end();
}

async function verifyNewArchive(
  archive: AsyncIterable<Uint8Array>,
  leastIndex: number,
  options: VerifyArchiveOptions,
): Promise<ArchiveSummary> {
  const summary = await verifyArchive(archive, options);
  const { index } = summary.meta;
  if (index >= leastIndex) return summary;
  const fact = `index ${index}, but the leader had applied ${leastIndex} before it was read`;
  throw new SnapshotError('vault_no_leader', fact, { subject: 'archive' });
}
