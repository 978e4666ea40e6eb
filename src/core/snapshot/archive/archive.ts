// This folder verifies an *archive*: the file that Vault or OpenBao sends as a raft snapshot. It is a tar.gz
// with meta.json, state.bin, SHA256SUMS and SHA256SUMS.sealed. If the server fails while it sends an archive,
// it reports no error. So only reading to the end proves that an archive is complete.
//
// An archive that the server could not restore is always refused, a complete archive is always accepted, and
// memory use does not depend on the size of the archive. Every byte of every snapshot passes through here, so
// avoid copies and allocations.
//
// - `archive.ts` decompresses the stream and computes its checksum.
// - `byte-reader.ts` lets a parser read the decompressed chunks as if they were one buffer.
// - `archive-contents.ts` is that parser. It uses `tar.ts` for the files and `protobuf.ts` for the records.
// - `engine-counter.ts` counts the secrets in each secrets engine.
// - `unknown-contents.ts` says how to treat an archive from a newer server.

import { createGunzip, type Gunzip } from 'node:zlib';
import { type Content, releaseBuffer, StreamHash } from '../../../base/async/chunks.ts';
import { fieldOf } from '../../../base/fields.ts';
import type { OnProgress } from '../../../base/progress.ts';
import { SnapshotError } from '../../../errors.ts';
import { ArchiveFindings, type ArchiveMeta, type OnRecord, readArchiveContents } from './archive-contents.ts';
import { ByteReader } from './byte-reader.ts';
import { damagedArchiveError } from './damaged-archive-error.ts';

export interface ArchiveSummary extends Content, Omit<ArchiveFindings, 'meta' | 'missingRecords'> {
  readonly meta: ArchiveMeta;
  /**
   * Unusual contents of an intact archive, such as missing records that every cluster has. Retention neither
   * counts nor deletes such a snapshot.
   */
  readonly suspicious: readonly string[];
}

export interface VerifyArchiveOptions {
  readonly onRecord?: OnRecord | undefined;
  /**
   * The seal type of the server, if the archive comes straight from it. A missing end can then mean that its
   * KMS has failed.
   */
  readonly sealType?: string | undefined;
  /** Is called with each compressed chunk before it is verified, so that the caller can save the archive. */
  readonly keep?: ((chunk: Uint8Array) => Promise<void>) | undefined;
  /** Is called with decompressed bytes, because the archive itself says how many of those it has. */
  readonly onProgress?: OnProgress | undefined;
}

/**
 * The buffer is large, because with small buffers, the overhead of each call to zlib exceeds the time for the
 * decompression itself.
 */
const GUNZIP_BUFFER_BYTES = 1024 * 1024;

/** Reads a whole archive and returns its summary. Throws `archive_corrupt` if it is damaged or incomplete. */
export async function verifyArchive(
  archive: AsyncIterable<Uint8Array>,
  { onRecord, keep, sealType, onProgress }: VerifyArchiveOptions = {},
): Promise<ArchiveSummary> {
  const findings = new ArchiveFindings();
  const contents = new ByteReader((bytes) => readArchiveContents(bytes, findings, onRecord));
  const gunzip = createGunzip({ chunkSize: GUNZIP_BUFFER_BYTES });
  const hash = new StreamHash();
  // The last four bytes of a gzip file are the size of its contents, modulo 2^32.
  let lastBytes = Buffer.alloc(4);
  let compressedBytes = 0;

  const parsing = parseDecompressed(gunzip, contents);
  // If the parser fails, zlib never calls back, so the end of the parser also ends the wait for a chunk.
  // `Promise.race` would do that too, but would leak memory for each chunk until `parsing` has settled.
  let hasParserEnded = false;
  let decompressed = Promise.withResolvers<unknown>();
  const onParserEnd = () => {
    hasParserEnded = true;
    decompressed.resolve(undefined);
  };
  parsing.then(onParserEnd, onParserEnd);
  try {
    for await (const chunk of archive) {
      await keep?.(chunk);
      // zlib decompresses the chunk in another thread while we compute the checksum.
      decompressed = Promise.withResolvers();
      gunzip.write(chunk, decompressed.resolve);
      hash.update(chunk);
      lastBytes = Buffer.concat([lastBytes, chunk.subarray(-4)]).subarray(-4);
      compressedBytes += chunk.length;
      if (!hasParserEnded) await decompressed.promise;
      if (hasParserEnded) await parsing;
      // zlib silently ignores data that follows the end of the gzip stream. Detect such data by checking that
      // zlib has consumed all bytes.
      if (gunzip.bytesWritten < compressedBytes) throw damagedArchiveError('unexpected data after its end');
      onProgress?.(contents.position, findings.meta?.stateBytes);
    }

    gunzip.end();
    await parsing;

    const { meta, missingRecords: missing, ...facts } = findings;
    if (!contents.isDone || !meta) throw damagedArchiveError('is incomplete');
    // gunzip treats a second, appended gzip file as a continuation of the first. Detect that by comparing the
    // size in the last gzip trailer with the size of all decompressed data.
    if (lastBytes.readUInt32LE() !== contents.position % 2 ** 32)
      throw damagedArchiveError('unexpected data after its end');
    return { ...hash.end(), ...facts, meta, suspicious: [...missing] };
  } catch (error) {
    const isCutOff = error instanceof SnapshotError && fieldOf(error.cause, 'code') === 'Z_BUF_ERROR';
    // Prefer the type in the archive, because old versions of Vault report "shamir" for their recovery keys.
    const seal = sealType && (findings.seal?.type ?? sealType);
    if (
      isCutOff &&
      seal &&
      seal !== 'shamir' &&
      endsBeforeSealing(findings, contents.position, compressedBytes)
    )
      throw kmsFailureError(seal);
    throw error;
  } finally {
    gunzip.destroy();
  }
}

async function parseDecompressed(gunzip: Gunzip, contents: ByteReader): Promise<void> {
  try {
    for await (const bytes of gunzip) {
      const unreadBytes = contents.push(bytes);
      if (unreadBytes > 0) throw damagedArchiveError('unexpected data after its last file');
      // Once zlib's output buffer is full, zlib continues with a new buffer, so the full buffer can be freed
      // right away.
      if (bytes.byteOffset + bytes.length === GUNZIP_BUFFER_BYTES)
        releaseBuffer(new Uint8Array(bytes.buffer));
    }
  } catch (error) {
    const isZlibError = error instanceof Error && 'code' in error && String(error.code).startsWith('Z_');
    if (!isZlibError) throw error;
    throw damagedArchiveError(`cannot be decompressed: ${error.message}`, error);
  }
}

/**
 * If Vault fails to encrypt the checksums at the end of an archive, it never sends what is still in its
 * buffers. That can be up to this many bytes from the end of state.bin.
 */
const VAULT_BUFFER_BYTES = 128 * 1024;
const GZIP_HEADER_BYTES = 10;

/**
 * Returns whether an incomplete archive ends where it would if the server could not encrypt the checksums.
 * That is its last step, and needs the KMS. If it fails, the server stops sending without reporting an error.
 */
function endsBeforeSealing(
  { meta, sealedSums }: ArchiveFindings,
  position: number,
  compressedBytes: number,
): boolean {
  // A small cluster fits into the buffers, so nothing but the header was sent.
  if (meta === undefined) return compressedBytes === GZIP_HEADER_BYTES;
  return position > meta.stateBytes - VAULT_BUFFER_BYTES && sealedSums.length === 0;
}

function kmsFailureError(sealType: string): SnapshotError {
  return new SnapshotError('archive_corrupt', `Vault cannot use its KMS key (${sealType})`, {
    advice: 'check whether its deletion is scheduled, and cancel it. Do not restart or seal Vault',
  });
}
