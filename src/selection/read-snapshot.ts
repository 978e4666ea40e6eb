// Downloads one copy of a snapshot, verifies it, and reads its records.

import { type Content, StreamHash } from '../base/async/chunks.ts';
import { type ArchiveSummary, verifyArchive } from '../core/snapshot/archive/archive.ts';
import type { OnRecord } from '../core/snapshot/archive/archive-contents.ts';
import { requireKnownContents } from '../core/snapshot/archive/unknown-contents.ts';
import { openArchive } from '../core/snapshot/encryption.ts';
import type { Manifest } from '../core/snapshot/manifest.ts';
import { changedDataError, type Spool } from '../core/snapshot/spool.ts';
import { verifySnapshot } from '../core/snapshot/verify.ts';
import { isDamage } from '../core/storage/snapshots/markers.ts';
import { formatMessage, SnapshotError, toExpectedError } from '../errors.ts';
import type { Candidate, Manifests } from './candidates.ts';
import type { SelectionContext } from './context.ts';
import type { TimelineGap } from './decide.ts';

/** Receives the records of an archive, which Vault has encrypted. */
interface RecordReader {
  readonly onRecord: OnRecord;
  /** Ends a pass. Returns true if the reader needs to see all records once more. */
  finish(archive: ArchiveSummary): boolean;
}

/** The snapshot that a recovery has chosen. Every byte of it was verified. */
export interface Snapshot extends Pick<Candidate, 'name' | 'destination' | 'trust'>, Manifests {
  readonly takenAt: Date;
  readonly summary: ArchiveSummary;
  /**
   * The type of the seal and its number of keys. They are read from the archive. If the archive only has them
   * in encrypted form, they come from the manifest.
   */
  readonly seal: ArchiveSummary['seal'];
  /**
   * Describes the emergency kit with which the recovery keys open this auto-unseal snapshot without its KMS.
   * If a recovery uses a kit, `summary` already has the kit's seal records instead of the archive's.
   */
  readonly kit?: { readonly made_at: string; readonly isTemporary?: boolean };
  /** Whether a server gets the snapshot without its audit devices. This is only for an isolated server. */
  readonly omitsAuditDevices?: boolean;
  /** Yields the archive as Vault sent it, from the beginning each time. */
  read(signal: AbortSignal): AsyncIterable<Uint8Array>;
  /** Why newer snapshots were not used. */
  readonly skipped: readonly TimelineGap[];
  /** What a sign of a forgery leads to. Some signs only show once there are keys. */
  readonly forgeryCheck: 'warn' | 'ask';
  /** The evidence that this might be an old snapshot under a new name, if there is any. */
  readonly doubt?: SnapshotError | undefined;
}

interface FetchOptions {
  readonly spool?: Spool | undefined;
  readonly reader?: RecordReader | undefined;
  readonly onBytes: (bytes: number) => void;
}

/** Downloads a candidate, and verifies every byte on its way to the spool or to `reader`. */
export async function fetchCandidate(
  { name, destination, trust, takenAt, readManifests, read }: Candidate,
  { loaded, signal }: SelectionContext,
  { spool, reader, onBytes }: FetchOptions,
): Promise<Snapshot> {
  const { identity } = loaded.values;
  const { onRecord } = reader ?? {};
  const { manifest, claim } = await readManifests(signal);
  // A reader can stop early, before the archive itself shows that it has unknown contents.
  if (reader) requireKnownContents(name, claim?.unknown_contents);
  const keep = spool && ((chunk: Uint8Array) => spool.append(chunk));
  const summary = await verifySnapshot(read(signal), { manifest: claim, identity, keep, onRecord, onBytes });
  spool?.end();
  if (summary === undefined) throw new SnapshotError('no_identity', 'is encrypted');

  const readAgain = (reading: AbortSignal) => spool?.tail(reading) ?? openArchive(read(reading), identity);
  while (reader?.finish(summary)) {
    const { sha256 } = await verifyArchive(readAgain(signal), reader);
    if (sha256 !== summary.sha256) throw new SnapshotError('storage_mismatch', 'changed while it was read');
  }

  return {
    name,
    destination,
    trust,
    takenAt: takenAt ?? summary.meta.writtenAt,
    manifest,
    claim,
    summary,
    seal: summary.seal ?? (manifest && toSeal(manifest)),
    skipped: [],
    forgeryCheck: 'ask',
    read: (reading) => requireContent(readAgain(reading), summary),
  };
}

function toSeal({ seal_type: type, seal_shares: shares, seal_threshold: threshold }: Manifest) {
  return { type, shares, threshold };
}

export async function readRecords(context: SelectionContext, snapshot: Snapshot, reader: RecordReader) {
  requireKnownContents(snapshot.name, snapshot.summary.unknownContents);
  try {
    await passRecords(context, snapshot, reader);
  } catch (error) {
    throw explainFault(toExpectedError(error, context.signal), snapshot);
  }
}

/** Passes all records to the reader, as often as it needs them. Unlike `readRecords`, this explains no errors. */
export async function passRecords(
  { signal, progress }: SelectionContext,
  snapshot: Snapshot,
  reader: RecordReader,
) {
  const { onRecord } = reader;
  await progress.track(`searching ${snapshot.name}`, async (onProgress) => {
    while (reader.finish(await verifyArchive(snapshot.read(signal), { onRecord, onProgress })));
  });
}

/**
 * Adds the destination and the snapshot's name to a fault. If the snapshot is damaged, this also replaces the
 * error's advice. The default advice is about taking a new snapshot from Vault, and does not fit a stored
 * snapshot.
 */
export function explainFault(
  fault: SnapshotError,
  { name, destination }: Pick<Candidate, 'name' | 'destination'>,
): SnapshotError {
  const location = destination ? { subject: destination.storage.name, path: name } : { subject: name };
  const located = fault.reworded({ ...location, message: formatMessage(fault, location.subject) });
  if (!isDamage(fault)) return located;
  return located.reworded({ advice: 'use another copy, or an older snapshot with --before TIME' });
}

/**
 * Yields chunks that are read from a spool, and throws at their end if the disk has returned other bytes than
 * those that were verified.
 */
function requireContent(chunks: AsyncIterable<Uint8Array>, expected: Content) {
  return new StreamHash().passThrough(chunks, ({ sha256 }) => {
    if (sha256 !== expected.sha256) throw changedDataError();
  });
}
