// Stores and reads the results of verifications and restore drills. They are next to the manifests, so that
// all nodes can read them.

import { hash } from 'node:crypto';
import type { Fields } from '../../../base/fields.ts';
import { baseName, joinKey } from '../../../base/object-key.ts';
import { ignoreCodes } from '../../../errors.ts';
import { damageKey, formatCompactTime, isDrillRecord, manifestFolder } from '../../snapshot/name.ts';
import { parseRecord } from '../../snapshot/record-fields.ts';
import { MAX_CLOCK_SKEW_MS } from '../../snapshot/stored-snapshot.ts';
import type { SnapshotFolder } from './folder.ts';
import { type DrillRecord, DrillRecordSchema, type TestResult } from './markers.ts';
import { readSigned, recordKey, storeSigned } from './signed-files.ts';

/**
 * Stores the result of a verification, so that a damaged snapshot is neither restored nor counted by
 * retention. If the snapshot turns out to be intact, this deletes its damage marker. It looks for that marker
 * in `folder.cache`, so the caller must have listed the folder recently.
 */
export async function markSnapshot(
  folder: SnapshotFolder,
  result: TestResult,
  signal: AbortSignal,
): Promise<void> {
  const { storage, prefix, cache } = folder;
  const { name, error } = result;
  const key = damageKey(joinKey(prefix, name));
  if (error) {
    await storeSigned(folder, 'marker', { key }, result, signal);
    return;
  }
  // Some buckets lock every object, and `storage.delete()` refuses to delete a locked file. Without
  // that check, the bucket hides the damage marker behind a delete marker.
  if (cache.get(name)?.damage !== undefined) await storage.deleteWithoutLockCheck(key, signal);
}

/** Each record contains the hash of the previous record, and never changes. */
export interface StoredDrill {
  readonly file: string;
  readonly record: DrillRecord;
  readonly sha256: string;
}

/** Returns the file names of all drill records, oldest first. */
export async function listDrills(
  { storage, prefix }: SnapshotFolder,
  signal: AbortSignal,
): Promise<readonly string[]> {
  const listed = storage.list(manifestFolder(prefix), signal);
  const names = await Array.fromAsync(listed, ({ key }) => baseName(key));
  return names.filter(isDrillRecord).sort();
}

/** Reads a drill record. Returns undefined if it is missing, invalid, or not signed by a trusted key. */
export async function readDrill(
  folder: SnapshotFolder,
  file: string,
  signal: AbortSignal,
): Promise<StoredDrill | undefined> {
  const parse = (fields: Fields) => parseRecord(DrillRecordSchema, fields);
  const reading = readSigned(folder, 'drill', recordKey(folder, file), parse, signal);
  const drill = await ignoreCodes(reading, 'not_found', 'unsigned', 'storage_mismatch');
  // The time in the record must match its name, because an attacker could store an old record under a new
  // name.
  if (!drill || !file.includes(formatCompactTime(new Date(drill.content.at)))) return undefined;
  return { file, record: drill.content, sha256: hash('sha256', drill.bytes) };
}

/**
 * Only this many records are read to find the latest one, because an attacker could add any number of forged
 * records.
 */
const MAX_RECORDS_TO_TRY = 10;

/**
 * Returns the records that `readLatestDrill` tries, latest first, and the older ones. Records that are dated in
 * the future are left out, because they would always count as the latest, and hide the real result.
 */
export function splitDrillRecords(oldestFirst: readonly string[], now: Date) {
  const firstFutureName = `drill-${formatCompactTime(new Date(now.getTime() + MAX_CLOCK_SKEW_MS))}`;
  const pastFiles = oldestFirst.filter((file) => file < firstFutureName);
  return {
    tried: pastFiles.slice(-MAX_RECORDS_TO_TRY).reverse(),
    untried: pastFiles.slice(0, -MAX_RECORDS_TO_TRY),
  };
}

/** Returns the latest trusted record among these files. */
export async function readLatestDrill(
  folder: SnapshotFolder,
  oldestFirst: readonly string[],
  now: Date,
  signal: AbortSignal,
): Promise<StoredDrill | undefined> {
  for (const file of splitDrillRecords(oldestFirst, now).tried) {
    const drill = await readDrill(folder, file, signal);
    if (drill) return drill;
  }
  return undefined;
}

export async function storeDrill(
  folder: SnapshotFolder,
  file: string,
  record: DrillRecord,
  signal: AbortSignal,
): Promise<void> {
  const object = { key: recordKey(folder, file), role: 'manifest', replaces: false } as const;
  await storeSigned(folder, 'drill', object, record, signal);
}
