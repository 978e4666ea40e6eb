// Reads the *metadata* of a listed snapshot: its manifest and its damage marker. `listing.ts` caches the
// result, and derives the snapshot's state from it.

import * as v from 'valibot';
import type { Fields } from '../../../base/fields.ts';
import { joinKey } from '../../../base/object-key.ts';
import { DateString, type Parsed, tryParse } from '../../../base/schema.ts';
import { HOUR_MS } from '../../../base/units.ts';
import { hasCode, SnapshotError } from '../../../errors.ts';
import { damageKey } from '../../snapshot/name.ts';
import { Id, parseRecordAbout } from '../../snapshot/record-fields.ts';
import {
  INACCESSIBLE_FILE_CODES,
  MAX_CLOCK_SKEW_MS,
  type StoredSnapshot,
  summarizeManifest,
} from '../../snapshot/stored-snapshot.ts';
import type { ListedObject } from '../../storage/contract.ts';
import {
  type CachedSnapshot,
  manifestKeyOf,
  readManifest,
  type SnapshotFolder,
} from '../../storage/snapshots/folder.ts';
import { TestResultSchema } from '../../storage/snapshots/markers.ts';
import { readSigned, readUntrustedField } from '../../storage/snapshots/signed-files.ts';

/**
 * The reason that is shown for a damaged snapshot. The message in its damage marker file is not shown,
 * because anyone with write access to the destination could have written that message.
 */
const VERIFICATION_FAILED = 'verification failed';
const UNREADABLE_MARKER = 'has a damage marker that cannot be read';
/** The value of `checked_at` for a snapshot that has to be verified again. */
const NEVER_CHECKED = 'never';

/**
 * The limit for the JSON of a manifest's summary, unless the manifest is signed. A summary usually has 1 kB,
 * plus 100 bytes for each raft node. It stays in memory, and an attacker could add thousands of manifests.
 */
const MAX_UNSIGNED_SUMMARY_LENGTH = 8 * 1024;

/** A listed object that is named like a snapshot. */
export interface SnapshotObject extends Omit<ListedObject, 'key'> {
  readonly name: string;
  /** When the snapshot was taken, or when it was stored if its name has no time. */
  readonly time: Date;
  readonly metadata: readonly ListedObject[];
}

/** What this process found when it read a snapshot in full. A watcher stores no marker, so only it knows this. */
export const VerificationSchema = v.object({
  /** The `sum` of the snapshot's metadata. With another manifest or marker, the verification no longer counts. */
  sum: v.optional(v.number()),
  /** The snapshot's modification time at the last attempt, which can have found it gone or in an archive tier. */
  tried_at: DateString,
  /** The last result, and the snapshot's modification time then. */
  result: v.optional(v.object({ is_damaged: v.boolean(), checked_at: DateString })),
});
export type Verification = Parsed<typeof VerificationSchema>;

/** What this node knew about a snapshot before its metadata is read again. */
type PreviousFindings = Omit<CachedSnapshot, 'sum'>;

/**
 * What a snapshot's damage marker says. An `outdated` marker might be from before a repair of the snapshot.
 * With `none`, there is no trusted marker.
 */
type MarkerState = 'none' | 'current' | 'outdated' | 'unreadable';

const DAMAGE_BY_MARKER: Readonly<Record<MarkerState, string | undefined>> = {
  none: undefined,
  current: VERIFICATION_FAILED,
  outdated: VERIFICATION_FAILED,
  unreadable: UNREADABLE_MARKER,
};

/**
 * If the manifest is unusable, the result has the error in its place. Rejects if the destination itself
 * fails.
 */
export async function readSnapshotMetadata(
  folder: SnapshotFolder,
  object: SnapshotObject,
  previous: PreviousFindings | undefined,
  signal: AbortSignal,
): Promise<CachedSnapshot> {
  const { name, metadata } = object;
  const result = await readManifest(folder, name, signal).catch(toFileError);
  const marker = await readMarkerState(folder, object, signal);
  const findings = {
    sum: fingerprintFiles(metadata),
    damage: DAMAGE_BY_MARKER[marker],
    checkedAt: findCheckedAt(folder, object, marker, previous),
  };

  if (hasCode(result, ...INACCESSIBLE_FILE_CODES)) {
    // A manifest never changes, so if it cannot be read now, use the copy that this node has stored or read
    // before.
    const previousManifest = previous?.manifest instanceof SnapshotError ? undefined : previous?.manifest;
    const denied = result.code === 'storage_denied' ? result : undefined;
    return { ...findings, manifest: previousManifest ?? result, denied };
  }
  if (hasCode(result, 'unsigned')) {
    const claim = await readUntrustedField(folder, manifestKeyOf(folder, name), 'cluster_id', signal);
    return { ...findings, manifest: result, claimedClusterId: tryParse(Id, claim) };
  }
  if (!result || result instanceof SnapshotError) return { ...findings, manifest: result };
  const summary = summarizeManifest(result.manifest);
  if (!folder.signatures && JSON.stringify(summary).length > MAX_UNSIGNED_SUMMARY_LENGTH)
    return { ...findings, manifest: new SnapshotError('storage_mismatch', 'its manifest is too large') };
  return { ...findings, manifest: summary };
}

export function applyVerification(
  findings: CachedSnapshot | undefined,
  { sum, result }: Partial<Verification> = {},
): CachedSnapshot | undefined {
  if (!findings || !result || sum !== findings.sum) return findings;
  const damage = result.is_damaged ? VERIFICATION_FAILED : undefined;
  return { ...findings, damage, checkedAt: result.checked_at };
}

/**
 * Returns the sum of the sizes and modification times of listed files. It changes if one of them is added,
 * replaced or deleted.
 */
export function fingerprintFiles(files: readonly ListedObject[]): number {
  let sum = 0;
  for (const { size, modifiedAt } of files) sum += size + modifiedAt.getTime();
  return sum;
}

/**
 * Extracts what this node already knows about a snapshot from the entry in its saved state. This is used if
 * the cache of manifests has no entry for the snapshot.
 */
export function toPreviousFindings(snapshot: StoredSnapshot | undefined): PreviousFindings | undefined {
  if (snapshot === undefined) return undefined;
  const { manifest, state, why, checked_at: checkedAt } = snapshot;
  return { manifest, damage: state === 'damaged' ? why : undefined, checkedAt };
}

/**
 * Handles an error from reading one file. If only that file is unusable, the error is returned instead of
 * thrown. If the file was deleted since the listing, the result is undefined. All other errors are rethrown.
 */
function toFileError(error: unknown): SnapshotError | undefined {
  if (hasCode(error, 'not_found')) return undefined;
  if (hasCode(error, 'unsigned', 'storage_mismatch', ...INACCESSIBLE_FILE_CODES)) return error;
  throw error;
}

async function readMarkerState(
  folder: SnapshotFolder,
  { name, modifiedAt, metadata }: SnapshotObject,
  signal: AbortSignal,
): Promise<MarkerState> {
  const marker = metadata.find(({ key }) => key === damageKey(joinKey(folder.prefix, name)));
  if (marker === undefined) return 'none';

  const parse = (fields: Fields) => parseRecordAbout(name, TestResultSchema, fields);
  const result = await readSigned(folder, 'marker', marker.key, parse, signal).catch(toFileError);
  if (hasCode(result, ...INACCESSIBLE_FILE_CODES)) return 'unreadable';
  if (!result || result instanceof SnapshotError || !result.content.error) return 'none';

  // A damage marker is stored right after the verification that has failed. If this marker was stored much
  // later, someone has put an old marker back, and the snapshot might have been repaired since.
  const isReplayed = marker.modifiedAt.getTime() - Date.parse(result.content.at) > HOUR_MS;
  const isSnapshotNewer = modifiedAt > marker.modifiedAt;
  return isReplayed || isSnapshotNewer ? 'outdated' : 'current';
}

/**
 * Returns the modification time that the snapshot had when it was last found intact or damaged. If the
 * snapshot has another modification time now, it was written again since, and has to be verified again.
 */
function findCheckedAt(
  folder: SnapshotFolder,
  { name, modifiedAt, metadata }: SnapshotObject,
  marker: MarkerState,
  previous: PreviousFindings | undefined,
): string {
  const storedAt = modifiedAt.toISOString();
  if (marker === 'current') return storedAt;
  // A marker that is outdated or unreadable, or that has disappeared, proves neither damage nor a repair. So
  // the snapshot has to be verified again.
  if (marker !== 'none' || previous?.damage) return NEVER_CHECKED;
  if (previous?.checkedAt) return previous.checkedAt;

  // This node sees the snapshot for the first time. The daemon stores a snapshot before its manifest. So if
  // the snapshot is newer than its manifest, someone has written the snapshot again.
  const manifest = metadata.find(({ key }) => key === manifestKeyOf(folder, name));
  const isOriginal = manifest && modifiedAt.getTime() <= manifest.modifiedAt.getTime() + MAX_CLOCK_SKEW_MS;
  return isOriginal ? storedAt : NEVER_CHECKED;
}
