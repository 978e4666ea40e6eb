// The names of all files at a destination. Snapshots are stored directly below the cluster's prefix.
// Everything else is below `manifests/`, so that the last name in a listing is a snapshot:
//
//   raft_snapshot-NANOSECONDS.snap                a snapshot, with `.age` appended if it is encrypted
//   manifests/SNAPSHOT.json                       its manifest
//   manifests/SNAPSHOT.damaged.json               a marker that says that it is damaged
//   manifests/drill-TIME-SUFFIX.json              the record of a drill
//   manifests/catalog-REVISION.json               a revision of the catalog
//
// A snapshot can also have a *static name* from the configuration, which contains no time.

import { randomBytes } from 'node:crypto';
import { baseName, type KeyPrefix, keyPrefix, type ObjectKey, objectKey } from '../../base/object-key.ts';

const SNAPSHOT_NAME = /^raft_snapshot-(\d{19})\.snap(?:\.age)?$/;

/**
 * Returns the name for a new snapshot. The name has the format of Lucretius's vault_raft_snapshot_agent, with
 * the nanoseconds since 1970. The digits below a millisecond are random, because two daemons can start at the
 * same time.
 */
export function nameSnapshot(takenAt: Date): string {
  const nanoseconds = BigInt(takenAt.getTime()) * 1_000_000n + BigInt(Math.floor(Math.random() * 1_000_000));
  return `raft_snapshot-${nanoseconds}.snap`;
}

/** An encrypted snapshot is a standard age file, and gets the extension `.age`. */
export function storedName(name: string, isEncrypted: boolean): string {
  return isEncrypted ? `${name}.age` : name;
}

/** Returns the time in the name of a snapshot, or undefined if the name has another format. */
export function takenAt(name: string): Date | undefined {
  const [, nanoseconds] = SNAPSHOT_NAME.exec(name) ?? [];
  return nanoseconds === undefined ? undefined : new Date(Number(BigInt(nanoseconds) / 1_000_000n));
}

/** Formats a time for a file name, such as `20260102T030405Z`. */
export function formatCompactTime(time: Date): string {
  return time.toISOString().replace(/[-:]|\.\d+/g, '');
}

export function manifestFolder(prefix: KeyPrefix): KeyPrefix {
  return keyPrefix(`${prefix}manifests`);
}

export function manifestKey(key: ObjectKey): ObjectKey {
  return metadataKey(key, '');
}

export function damageKey(key: ObjectKey): ObjectKey {
  return metadataKey(key, '.damaged');
}

function metadataKey(key: ObjectKey, suffix: string): ObjectKey {
  const name = baseName(key);
  return objectKey(`${key.slice(0, key.length - name.length)}manifests/${name}${suffix}.json`);
}

const METADATA_FILE = /^(.+\.snap(?:\.age)?)(?:\.damaged)?\.json$/;

/** Returns the name of the snapshot that a manifest or marker belongs to, or undefined for other files. */
export function snapshotNameOf(file: string): string | undefined {
  return METADATA_FILE.exec(file)?.[1];
}

/**
 * Returns a name such as `drill-20260102T030405Z-678abc.json`. Its suffix starts with the milliseconds, so that
 * the latest record sorts last. The end is random, because several hosts can finish a drill at the same time.
 */
export function drillRecordName(time: Date): string {
  const milliseconds = String(time.getUTCMilliseconds()).padStart(3, '0');
  const random = randomBytes(2).toString('hex').slice(0, 3);
  return `drill-${formatCompactTime(time)}-${milliseconds}${random}.json`;
}

const DRILL_RECORD_NAME = /^drill-(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)Z-[0-9a-f]{6}\.json$/;

/** Returns the time in the name of a drill record, or undefined for other files. */
export function drilledAt(file: string): Date | undefined {
  if (!DRILL_RECORD_NAME.test(file)) return undefined;
  const ms = Date.parse(file.replace(DRILL_RECORD_NAME, '$1-$2-$3T$4:$5:$6Z'));
  return Number.isNaN(ms) ? undefined : new Date(ms);
}

export function isDrillRecord(file: string): boolean {
  return drilledAt(file) !== undefined;
}

/**
 * Returns the time in the name of a snapshot or drill record, in milliseconds. Returns 0 for a name without a
 * time, so that a fixed name from the configuration sorts before all others.
 */
export function timeOfFile(name: string): number {
  return (takenAt(name) ?? drilledAt(name))?.getTime() ?? 0;
}

/** The highest revision that fits into the name of a catalog. */
export const MAX_REVISION = 9_999_999_999;

/** Returns a name such as `catalog-0000000042.json`. */
export function catalogName(revision: number): string {
  return `catalog-${String(revision).padStart(10, '0')}.json`;
}

/** Returns the revision in the name of a catalog, or undefined for other files. */
export function revisionOf(file: string): number | undefined {
  const [, digits] = /^catalog-(\d{10})\.json$/.exec(file) ?? [];
  return digits === undefined ? undefined : Number(digits);
}

/**
 * Whether the daemon could have written this key: a snapshot directly below the prefix, or a JSON file in
 * `manifests/`.
 */
export function isDaemonKey(prefix: KeyPrefix, key: ObjectKey): boolean {
  const name = key.slice(prefix.length);
  return key.startsWith(prefix) && /^([^/]+\.snap(\.age)?|manifests\/[^/]+\.json)$/.test(name);
}
