// Finds the stored snapshots that a recovery can try. The choice is based on the manifests in the listing. So
// when a chosen snapshot is read, its manifest must still be the same as in the listing. A snapshot that the
// operator has named needs no listing.

import { createReadStream } from 'node:fs';
import { readFile, stat } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { ignoreMissing, isFileSystemError } from '../../base/file-system.ts';
import { joinKey } from '../../base/object-key.ts';
import { type ListOptions, listSnapshots, MAX_SNAPSHOTS } from '../../catalog/listing.ts';
import type { Destination } from '../../cluster/cluster.ts';
import { ignoreCodes, reasonOf, SnapshotError, throwIfAborted } from '../../errors.ts';
import { MAX_MANIFEST_BYTES, type Manifest, ManifestSchema } from '../../snapshot/manifest.ts';
import { takenAt } from '../../snapshot/name.ts';
import { parseFields, parseRecord } from '../../snapshot/record-fields.ts';
import type { Signatures } from '../../snapshot/signature.ts';
import { MAX_CLOCK_SKEW_MS, type StoredSnapshot, summarizeManifest } from '../../snapshot/stored-snapshot.ts';
import { readManifest, type SnapshotFolder } from '../../storage/snapshots/folder.ts';
import type { Recovery } from '../recovery.ts';
import { isUsable, type ListedSnapshot } from './usable.ts';
import { isTooOldToCompare } from './warning-signs.ts';

/** Says which snapshot the operator wants. An empty selector means the latest snapshot. */
export interface SnapshotSelector {
  /** The name of a snapshot, or the path of a file. Only a path contains a slash. */
  readonly snapshot?: string | undefined;
  readonly before?: Date | undefined;
}

export interface Manifests {
  /**
   * The snapshot's manifest, if it is trusted. Without a trusted manifest, nothing proves that the snapshot
   * was ever verified.
   */
  readonly manifest: Manifest | undefined;
  /**
   * The manifest, even if it lacks a trusted signature. An attacker could have written it, so its contents
   * can be a reason to refuse the snapshot, but never a reason to accept the snapshot.
   */
  readonly claim: Manifest | undefined;
}

/** One copy of a snapshot that a recovery can try: an object at a destination, or a file on this host. */
export interface Candidate {
  readonly name: string;
  /**
   * The destination that has this copy. It is undefined for a file that the operator has named by its path.
   */
  readonly destination: Destination | undefined;
  readonly takenAt: Date | undefined;
  readonly size: number;
  /** The ID of the cluster, if there is a trusted manifest. */
  readonly clusterId?: string | undefined;
  readManifests(signal: AbortSignal): Promise<Manifests>;
  read(signal: AbortSignal): AsyncIterable<Uint8Array>;
}

export interface CandidateList {
  /** The candidates, latest first. All copies of one snapshot have the same time. */
  readonly candidates: readonly Candidate[];
  /**
   * All snapshots that were listed, including unusable ones, latest first. It is empty if the operator named
   * the snapshot.
   */
  readonly listed: readonly ListedSnapshot[];
  /** The errors of the destinations that were skipped. Their snapshots are not in `listed`. */
  readonly failures?: readonly Error[];
}

/** How many manifests are read first at each destination. This is enough for two days of hourly snapshots. */
const FIRST_PAGE_SIZE = 50;

/**
 * Finds the copies of snapshots that a recovery can try, at all destinations. An empty list means that every
 * destination has responded and has no matching snapshot. `limit` is the number of manifests that are read
 * first at each destination. With `Infinity`, all manifests are read.
 */
export async function findCandidates(
  recovery: Recovery,
  { snapshot, before }: SnapshotSelector,
  limit = FIRST_PAGE_SIZE,
): Promise<CandidateList> {
  const { destinations, deleted, loaded, host, signal } = recovery;
  if (snapshot?.includes('/'))
    return { candidates: [await openArchiveFile(snapshot, destinations[0]?.signatures)], listed: [] };

  const search = (destination: Destination) =>
    snapshot
      ? findNamed(destination, snapshot, signal)
      : findRecent(
          destination,
          { clusterId: loaded.values.cluster.id, before, limit },
          host.clock.now(),
          signal,
        );
  const searches = destinations.map(search);
  if (snapshot) {
    // An attacker might have deleted or replaced the named snapshot. A versioned bucket keeps the original,
    // so search the old versions in such buckets, too.
    for (const destination of deleted) searches.push(search(destination).catch(() => undefined));
  }
  const { lists, failures } = await skipFailures(searches, recovery);

  const candidates = lists.flatMap((list) => list.candidates).sort(byPreference);
  const listed = lists.flatMap((list) => list.listed).sort((a, b) => (a.taken_at < b.taken_at ? 1 : -1));
  return { failures, candidates, listed };
}

/**
 * Sorts the latest candidates first, and those without a time last. Among the copies of the same snapshot,
 * those with a trusted manifest come first.
 */
function byPreference(a: Candidate, b: Candidate): number {
  const byTime = Number(b.takenAt ?? 0) - Number(a.takenAt ?? 0);
  return byTime || Number(!a.clusterId) - Number(!b.clusterId);
}

/**
 * Waits for the search of each destination, and skips those that fail. If no search finds anything and a
 * search has failed, this throws that search's error, because the failed destination might have the snapshot.
 */
async function skipFailures(
  searches: readonly Promise<CandidateList | undefined>[],
  { print, signal }: Recovery,
): Promise<{ readonly lists: readonly CandidateList[]; readonly failures: readonly Error[] }> {
  const results = await Promise.allSettled(searches);
  throwIfAborted(signal);

  const lists: CandidateList[] = [];
  const failures: Error[] = [];
  for (const result of results) {
    if (result.status === 'rejected') failures.push(result.reason as Error);
    else if (result.value) lists.push(result.value);
  }
  if (lists.length === 0 && failures[0]) throw failures[0];
  for (const { message } of failures) print(`skipped a destination: ${message}`);
  return { lists, failures };
}

/**
 * Finds the snapshot with this name, even if it lacks a manifest or a signature. Returns undefined if it is
 * not there.
 */
async function findNamed(
  destination: Destination,
  name: string,
  signal: AbortSignal,
): Promise<CandidateList | undefined> {
  const { storage, prefix } = destination;
  const key = joinKey(prefix, name);
  const object = await storage.stat(key, signal);
  if (!object) return undefined;

  const manifest = await findManifest(destination, name, signal);
  const claim = manifest ?? (await findManifest({ ...destination, signatures: undefined }, name, signal));
  const read = (reading: AbortSignal) => storage.read(key, reading);
  const candidate = {
    name,
    destination,
    size: object.size,
    read,
    ...describeNamed(name, { manifest, claim }),
  };
  return { candidates: [candidate], listed: [] };
}

function describeNamed(name: string, manifests: Manifests) {
  const { manifest } = manifests;
  return {
    takenAt: manifest ? new Date(manifest.taken_at) : takenAt(basename(name)),
    clusterId: manifest?.cluster_id,
    readManifests: async () => manifests,
  };
}

/**
 * Finds the recent snapshots that a recovery can try at one destination. Returns undefined if the destination
 * has no snapshots. Throws if it has snapshots, but none of them is usable.
 */
async function findRecent(
  destination: Destination,
  options: ListOptions,
  now: Date,
  signal: AbortSignal,
): Promise<CandidateList | undefined> {
  const { storage, signatures } = destination;
  const { before } = options;
  const end = before ?? new Date(now.getTime() + MAX_CLOCK_SKEW_MS);
  const recent = await listRecent(destination, options, end, signal);
  const snapshots = recent.filter(({ taken_at }) => !before || new Date(taken_at) < before);
  const [latest] = snapshots;
  if (latest === undefined) return undefined;

  let usable = snapshots.filter((snapshot) => isUsable(snapshot, end));
  // If no snapshot is usable, fall back to snapshots that another backup tool has stored. They are not
  // signed, so where signatures are required, the operator has to name such a snapshot with `--snapshot`.
  if (usable.length === 0 && !signatures)
    usable = snapshots.filter((snapshot) => isFromOtherTool(snapshot) && new Date(snapshot.taken_at) < end);
  if (usable.length === 0)
    throw new SnapshotError('not_found', `${latest.name}: ${latest.why ?? latest.state}`, {
      subject: storage.name,
      advice: 'run "vault-snapshotd list", then choose another snapshot with --snapshot',
    });

  return {
    candidates: usable.map((snapshot) => toCandidate(destination, snapshot)),
    listed: snapshots.map((snapshot): ListedSnapshot => ({ ...snapshot, destinationName: storage.name })),
  };
}

/** Whether the snapshot seems to be from another backup tool, which stores no manifests. */
function isFromOtherTool({ state, manifest, is_unsigned }: StoredSnapshot): boolean {
  return state === 'unverified' && !manifest && !is_unsigned;
}

/**
 * Lists snapshots in growing pages, latest first. It stops when the list has a usable snapshot and reaches
 * back a week before `end`. With an infinite limit, it lists all snapshots.
 *
 * The whole week is needed because `findSignOfReplay` compares the chosen snapshot with that week's
 * snapshots, to detect an old snapshot under a new name. With a fixed page size, an attacker could hide them
 * by adding many snapshots.
 */
async function listRecent(
  destination: Destination,
  { clusterId, before, limit = FIRST_PAGE_SIZE }: ListOptions,
  end: Date,
  signal: AbortSignal,
): Promise<readonly StoredSnapshot[]> {
  const options: ListOptions = { clusterId, before, limit: Math.min(limit, MAX_SNAPSHOTS) };
  const { snapshots, truncatedBefore: rest } = await listSnapshots(destination, options, signal);
  if (!rest) return snapshots;

  const wantsAll = limit === Number.POSITIVE_INFINITY;
  const hasUsable = snapshots.some((snapshot) => isUsable(snapshot, end));
  const coversWeek = snapshots.some((snapshot) => isTooOldToCompare(snapshot, end));
  if (hasUsable && coversWeek && !wantsAll) return snapshots;

  const older = await listRecent(destination, { clusterId, before: rest, limit: 4 * limit }, end, signal);
  // Keep only the first few snapshots that are not verified, so that a million of them cannot fill the
  // memory.
  const kept = snapshots.filter(({ state }, index) => state === 'verified' || index < FIRST_PAGE_SIZE);
  // A snapshot without a time in its name appears on every page. Remove such snapshots from the later pages,
  // so that they are not listed twice.
  return [...kept, ...older.filter(({ name }) => takenAt(name))];
}

function toCandidate(
  destination: Destination,
  { name, manifest: listedManifest, taken_at, size }: StoredSnapshot,
): Candidate {
  const { storage, prefix } = destination;
  return {
    name,
    destination,
    takenAt: listedManifest ? new Date(taken_at) : takenAt(name),
    size,
    clusterId: listedManifest?.cluster_id,
    async readManifests(signal) {
      if (listedManifest === undefined) return { manifest: undefined, claim: undefined };
      const manifest = await findManifest(destination, name, signal);
      // The snapshot was chosen because of the manifest in the listing. An attacker with write access could
      // have replaced that manifest since, so check that it is still the same.
      if (manifest && isDeepStrictEqual(summarizeManifest(manifest), listedManifest))
        return { manifest, claim: manifest };
      throw new SnapshotError('storage_mismatch', 'the manifest was replaced while it was read');
    },
    read: (signal) => storage.read(joinKey(prefix, name), signal),
  };
}

/** Reads the manifest of a snapshot. Returns undefined if it is missing, invalid or not trusted. */
async function findManifest(
  folder: SnapshotFolder,
  name: string,
  signal: AbortSignal,
): Promise<Manifest | undefined> {
  const reading = readManifest(folder, name, signal);
  return (await ignoreCodes(reading, 'not_found', 'unsigned', 'storage_mismatch'))?.manifest;
}

const CHUNK_BYTES = 256 * 1024;

/**
 * Returns a snapshot file on this host as a candidate for a recovery. Its manifest is expected in
 * `manifests/` next to the file, which is where a local destination stores it. With `signatures`, only a
 * signed manifest is trusted.
 */
export async function openArchiveFile(path: string, signatures?: Signatures): Promise<Candidate> {
  const { size } = await stat(path).catch(rethrowWithPath(path));
  const manifestPath = join(dirname(path), 'manifests', `${basename(path)}.json`);
  const manifests = await readManifestFile(manifestPath, signatures).catch(rethrowWithPath(manifestPath));
  async function* read(signal: AbortSignal): AsyncGenerator<Uint8Array, void, undefined> {
    try {
      yield* createReadStream(path, { highWaterMark: CHUNK_BYTES, signal });
    } catch (error) {
      throwIfAborted(signal);
      rethrowWithPath(path)(error);
    }
  }
  return { name: path, destination: undefined, size, read, ...describeNamed(path, manifests) };
}

async function readManifestFile(path: string, signatures: Signatures | undefined): Promise<Manifests> {
  const stats = await ignoreMissing(stat(path));
  if (stats === undefined) return { manifest: undefined, claim: undefined };
  if (stats.size > MAX_MANIFEST_BYTES) throw new SnapshotError('storage_mismatch', 'is too large');
  const bytes = await readFile(path);
  const claim = parseRecord(ManifestSchema, parseFields(bytes));
  if (!signatures) return { manifest: claim, claim };
  const signed = await ignoreCodes(signatures.verify('manifest', bytes), 'unsigned', 'storage_mismatch');
  return { manifest: signed && parseRecord(ManifestSchema, signed), claim };
}

function rethrowWithPath(path: string): (error: unknown) => never {
  return (error) => {
    if (error instanceof SnapshotError) throw error.about(path);
    if (!isFileSystemError(error)) throw error;
    const code = error.code === 'ENOENT' ? 'not_found' : 'storage_failed';
    throw new SnapshotError(code, reasonOf(error), {
      subject: path,
      cause: error,
      advice: 'check that the file exists and is readable, and that its disk is healthy',
    });
  };
}
