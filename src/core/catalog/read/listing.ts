// Lists the snapshots at a destination, with their state. There are three steps: list the files, read the
// manifests and damage markers that have changed since the last listing, and classify each snapshot.
//
// A snapshot is stored before its manifest, and deleted before it. So a manifest without a snapshot is a
// leftover, which is deleted unless the catalog still expects the snapshot. A snapshot without a manifest is
// not a partial upload, because an upload only becomes visible once it is complete.

import { inParallel } from '../../../base/async/parallel.ts';
import { baseName, type ObjectKey } from '../../../base/object-key.ts';
import { hasCode, SnapshotError } from '../../../errors.ts';
import {
  damageKey,
  isDrillRecord,
  manifestFolder,
  revisionOf,
  snapshotNameOf,
  takenAt,
} from '../../snapshot/name.ts';
import { classifySnapshot, type StoredSnapshot } from '../../snapshot/stored-snapshot.ts';
import type { ListedObject, ObjectHistory } from '../../storage/contract.ts';
import {
  type CachedSnapshot,
  isStatic,
  type SnapshotCache,
  type SnapshotFolder,
} from '../../storage/snapshots/folder.ts';
import {
  applyVerification,
  fingerprintFiles,
  readSnapshotMetadata,
  type SnapshotObject,
  toPreviousFindings,
  type Verification,
} from './snapshot-metadata.ts';

/**
 * A listing keeps at most this many snapshots, the latest ones, which limits its memory to 350 MB. The limit
 * is needed because a destination can have any number of snapshots, for example if an attacker adds files.
 */
export const MAX_SNAPSHOTS = 50_000;

export interface Listing {
  /** The snapshots, latest first. */
  readonly snapshots: readonly StoredSnapshot[];
  /** The number of snapshots, including those beyond the `limit`. */
  readonly count: number;
  /** This is set if the listing is incomplete: it leaves out the snapshots from before this time. */
  readonly truncatedBefore: Date | undefined;
  /** This is set if the listing leaves out the snapshots from this time on. */
  readonly before: Date | undefined;
  /** The manifests and damage markers whose snapshot does not exist. */
  readonly leftovers: readonly ObjectKey[];
  /** The names of the records of restore drills, oldest first. */
  readonly drills: readonly string[];
  /** The stored catalogs, latest first. */
  readonly catalogs: readonly CatalogFile[];
  /** The error for each snapshot whose manifest these credentials cannot read, by the snapshot's name. */
  readonly denied: ReadonlyMap<string, SnapshotError>;
}

export interface CatalogFile {
  readonly revision: number;
  /** When the file was stored, by the destination's clock. */
  readonly storedAt: string;
  /** A fingerprint of the file, which changes if someone replaces it. */
  readonly version: string;
}

export interface ListOptions {
  /**
   * Snapshots from another cluster are suspicious. If this ID of our own cluster is not known yet, snapshots
   * from any cluster are accepted.
   */
  readonly clusterId: string | undefined;
  /**
   * Return only this many of the latest snapshots. That saves time in a new process, where reading all
   * manifests can take minutes.
   */
  readonly limit?: number;
  /**
   * Return only the snapshots from before this time. A snapshot with a static name is always returned,
   * because its name has no time.
   */
  readonly before?: Date | undefined;
  /** Stops reading manifests as soon as this is true for the latest snapshots. */
  readonly isEnough?: (latestFirst: readonly StoredSnapshot[]) => boolean;
  /** What this node already knows. Unlike the folder's cache of manifests, it is kept after a reload. */
  readonly previous?: PreviousListing;
}

export type ListingRange = Pick<ListOptions, 'limit' | 'before' | 'isEnough'>;

interface PreviousListing {
  readonly snapshots: readonly StoredSnapshot[];
  readonly verifications?: Readonly<Record<string, Verification>> | undefined;
}

export async function listSnapshots(
  folder: SnapshotFolder,
  options: ListOptions,
  signal: AbortSignal,
): Promise<Listing> {
  const { limit = MAX_SNAPSHOTS, before, isEnough } = options;
  const files = await listFiles(folder, before, signal);
  // Remove deleted snapshots from the cache. That is skipped with `before`, which leaves newer snapshots out
  // of the listing although they still exist.
  if (!before) evictDeleted(folder.cache, files);

  const latestFirst = toSnapshotObjects(files);
  const maxCount = Math.min(limit, latestFirst.length);
  for (let count = isEnough ? 1 : maxCount; ; count *= 2) {
    const selected = latestFirst.slice(0, Math.min(count, maxCount));
    const { snapshots, denied } = await classifyObjects(folder, selected, options, signal);
    if (count < maxCount && !isEnough?.(snapshots)) continue;
    const cutoffName = selected.length < latestFirst.length ? selected.at(-1)?.name : files.cutoffName;
    return {
      snapshots,
      count: latestFirst.length,
      before,
      truncatedBefore: cutoffName === undefined ? undefined : takenAt(cutoffName),
      leftovers: findLeftovers(files),
      drills: files.drills,
      catalogs: files.catalogs,
      denied,
    };
  }
}

async function classifyObjects(
  folder: SnapshotFolder,
  selected: readonly SnapshotObject[],
  { clusterId, previous }: ListOptions,
  signal: AbortSignal,
): Promise<Pick<Listing, 'snapshots' | 'denied'>> {
  const { snapshots: earlier = [], verifications = {} } = previous ?? {};
  const previousByName = new Map(earlier.map((snapshot) => [snapshot.name, snapshot]));
  const findingsByName = await readChangedMetadata(folder, selected, previousByName, verifications, signal);

  const snapshots: StoredSnapshot[] = [];
  const denied = new Map<string, SnapshotError>();
  for (const object of selected) {
    const { name } = object;
    const findings = applyVerification(findingsByName.get(name), verifications[name]);
    const snapshot = toStoredSnapshot(folder, object, findings, clusterId);
    snapshots.push(previousByName.get(name)?.is_own_upload ? { ...snapshot, is_own_upload: true } : snapshot);
    if (findings?.denied) denied.set(name, findings.denied);
  }
  return { snapshots: snapshots.sort((a, b) => (a.taken_at < b.taken_at ? 1 : -1)), denied };
}

/** The files at a destination by their kind, before any of them is read. */
interface ListedFiles extends Pick<Listing, 'drills' | 'catalogs'> {
  readonly snapshots: ReadonlyMap<string, ListedObject>;
  /** The manifest and the markers of each snapshot, by the snapshot's name. */
  readonly metadata: ReadonlyMap<string, readonly ListedObject[]>;
  /**
   * If there were too many snapshots, the oldest name from which on `snapshots` and `metadata` are both
   * complete. Older entries were dropped.
   */
  readonly cutoffName: string | undefined;
}

async function listFiles(
  folder: SnapshotFolder,
  before: Date | undefined,
  signal: AbortSignal,
): Promise<ListedFiles> {
  const { storage, prefix } = folder;
  const isWanted = (name: string) => {
    const time = takenAt(name);
    // A name without a time is a static name. Only the static name of this destination counts, because
    // another destination might store its static snapshot in the same folder.
    if (!time) return isStatic(folder, name);
    return !before || time < before;
  };

  // List the manifests before the snapshots. In the other order, a snapshot that is stored between the two
  // listings would be missed, and its manifest would look like a leftover.
  const metadata = new LatestByName<readonly ListedObject[]>();
  const drills = new LatestByName<undefined>();
  const catalogs = new LatestByName<CatalogFile>();
  for await (const file of storage.list(manifestFolder(prefix), signal)) {
    const name = baseName(file.key);
    const revision = revisionOf(name);
    if (revision !== undefined) catalogs.add(name, toCatalogFile(revision, file));
    if (isDrillRecord(name)) drills.add(name, undefined);
    const snapshotName = snapshotNameOf(name);
    if (snapshotName && isWanted(snapshotName))
      metadata.add(snapshotName, [...(metadata.get(snapshotName) ?? []), file]);
  }

  const snapshots = new LatestByName<ListedObject>();
  for await (const object of storage.list(prefix, signal)) {
    const name = baseName(object.key);
    if (isWanted(name)) snapshots.add(name, object);
  }

  for (const map of [metadata, snapshots, drills, catalogs]) map.trim();
  const cutoffNames = [metadata.cutoffName, snapshots.cutoffName].filter((name) => name !== undefined);
  return {
    snapshots,
    metadata,
    cutoffName: cutoffNames.sort().at(-1),
    drills: [...drills.keys()].sort(),
    catalogs: [...catalogs.values()].sort((a, b) => b.revision - a.revision),
  };
}

/**
 * A map that keeps only the `MAX_SNAPSHOTS` latest names, to limit its memory. The names must sort by time.
 */
class LatestByName<Item> extends Map<string, Item> {
  /** The oldest name that is kept. It is undefined until older names had to be dropped. */
  cutoffName: string | undefined;

  add(name: string, item: Item): void {
    if (!isCutOff(name, this.cutoffName)) this.set(name, item);
    if (this.size >= 2 * MAX_SNAPSHOTS) this.trim();
  }

  /**
   * Drops the oldest names above the limit. `add` only does that when the map has grown to twice the limit,
   * so call this after the last `add`.
   */
  trim(): void {
    if (this.size <= MAX_SNAPSHOTS) return;
    const names = [...this.keys()].sort();
    for (const name of names.slice(0, -MAX_SNAPSHOTS)) this.delete(name);
    this.cutoffName = names.at(-MAX_SNAPSHOTS);
  }
}

function isCutOff(name: string, cutoffName: string | undefined): boolean {
  return cutoffName !== undefined && name < cutoffName;
}

function toCatalogFile(revision: number, file: ListedObject): CatalogFile {
  return {
    revision,
    storedAt: file.modifiedAt.toISOString(),
    version: `${revision}/${fingerprintFiles([file])}`,
  };
}

function evictDeleted(cache: SnapshotCache, { snapshots, metadata }: ListedFiles): void {
  for (const name of cache.keys()) if (!metadata.has(name) || !snapshots.has(name)) cache.delete(name);
}

/** Pairs each snapshot with its manifest and markers. The result is sorted latest first. */
function toSnapshotObjects({ snapshots, metadata, cutoffName }: ListedFiles): readonly SnapshotObject[] {
  const objects: SnapshotObject[] = [];
  for (const [name, { key, ...stats }] of snapshots) {
    if (isCutOff(name, cutoffName)) continue;
    const isRelevant = (file: ListedObject) => file.key !== damageKey(key) || isAboutVersion(file, stats);
    const time = takenAt(name) ?? stats.modifiedAt;
    objects.push({ ...stats, name, time, metadata: metadata.get(name)?.filter(isRelevant) ?? [] });
  }
  return objects.sort((a, b) => b.time.getTime() - a.time.getTime());
}

/**
 * Whether a damage marker is about the listed version of a snapshot. In a normal listing, it always is. But
 * `list --deleted` shows the original version of each object in a versioned bucket, and then two kinds of
 * marker do not apply. The first kind was written after an attacker overwrote the snapshot, so it is about
 * the attacker's data. The second kind was deleted after a repair, while the listed version was still
 * current.
 */
function isAboutVersion(marker: ListedObject, { replacedAt, deletedAt }: ObjectHistory): boolean {
  if (replacedAt && (marker.replacedAt ?? marker.modifiedAt) >= replacedAt) return false;
  if (!marker.deletedAt) return true;
  const currentUntil = replacedAt ?? deletedAt;
  return currentUntil !== undefined && marker.deletedAt >= currentUntil;
}

/**
 * Reads the manifests and markers that are not in the folder's cache, or that have changed, and updates that
 * cache. Returns the findings for each snapshot, by name.
 */
async function readChangedMetadata(
  folder: SnapshotFolder,
  latestFirst: readonly SnapshotObject[],
  previousByName: ReadonlyMap<string, StoredSnapshot>,
  verifications: Readonly<Record<string, Verification>>,
  signal: AbortSignal,
): Promise<SnapshotCache> {
  // Work with a copy of the cache, because a concurrent listing might delete entries.
  const findingsByName = new Map(folder.cache);

  const read = async (object: SnapshotObject) => {
    const cached = applyVerification(findingsByName.get(object.name), verifications[object.name]);
    const previous = cached ?? toPreviousFindings(previousByName.get(object.name));
    const findings = await readSnapshotMetadata(folder, object, previous, signal);
    findingsByName.set(object.name, findings);
    folder.cache.set(object.name, findings);
  };
  const hasChanged = ({ name, metadata }: SnapshotObject) =>
    metadata.length > 0 && findingsByName.get(name)?.sum !== fingerprintFiles(metadata);
  const wasInaccessible = ({ name }: SnapshotObject) => {
    const findings = findingsByName.get(name);
    if (findings?.denied !== undefined) return true;
    return previousByName.get(name)?.state === 'unreadable' && hasCode(findings?.manifest, 'object_cold');
  };

  const [latestInaccessible, ...otherInaccessible] = latestFirst.filter(
    (object) => wasInaccessible(object) && !hasChanged(object),
  );
  await inParallel(latestFirst.filter(hasChanged), read, signal);

  // A manifest can become readable without any change in the listing, when a permission is granted or it is
  // restored from an archive tier. So inaccessible manifests have to be retried. There can be thousands, so
  // try the latest manifest first, and the others only if that works.
  if (latestInaccessible) {
    await read(latestInaccessible);
    if (!wasInaccessible(latestInaccessible)) await inParallel(otherInaccessible, read, signal);
  }
  return findingsByName;
}

function toStoredSnapshot(
  folder: SnapshotFolder,
  { name, size, modifiedAt, replacedAt, deletedAt }: SnapshotObject,
  findings: Partial<CachedSnapshot> = {},
  clusterId: string | undefined,
): StoredSnapshot {
  const { sum, manifest, damage, claimedClusterId, checkedAt, denied } = findings;
  const trustedManifest = manifest instanceof SnapshotError ? undefined : manifest;
  const storedAt = modifiedAt.toISOString();
  const classification = classifySnapshot(size, { manifest, damage }, clusterId);
  const hasStaticName = isStatic(folder, name);
  // With a static name, each run overwrites the snapshot first and its manifest afterwards. In between, the
  // two do not match although nothing is damaged. So a mismatch only counts as `unverified`.
  const state = hasStaticName && classification.state === 'damaged' ? 'unverified' : classification.state;
  const isCheckable = !hasStaticName && (trustedManifest !== undefined || state === 'unreadable');

  const snapshot: StoredSnapshot = {
    name,
    taken_at: takenAt(name)?.toISOString() ?? trustedManifest?.taken_at ?? storedAt,
    stored_at: storedAt,
    size,
    // The sum is the fingerprint that lets a later listing skip an unchanged manifest. If reading the
    // manifest was denied, the sum is left out, so that the next process tries to read the manifest again.
    sum: denied ? undefined : sum,
    claimed_cluster_id: claimedClusterId,
    ...classification,
    state,
    ...(trustedManifest && { manifest: trustedManifest }),
    ...(isCheckable && { checked_at: checkedAt }),
  };
  if (deletedAt) return { ...snapshot, now: 'deleted' };
  if (replacedAt) return { ...snapshot, now: 'replaced' };
  return snapshot;
}

function findLeftovers({ snapshots, metadata, cutoffName }: ListedFiles): readonly ObjectKey[] {
  const leftovers: ObjectKey[] = [];
  for (const [name, files] of metadata) {
    // If there were too many snapshots, the listing has dropped those older than `cutoffName`. Such a
    // snapshot can still exist, so its manifest is not a leftover.
    if (snapshots.has(name) || isCutOff(name, cutoffName)) continue;
    for (const { key } of files) leftovers.push(key);
  }
  return leftovers;
}
