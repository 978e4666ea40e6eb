// Collects what the destinations, this host and Vault know about the cluster's snapshots, and builds the timeline from it.

import { pause } from '../base/time/clock.ts';
import { formatTime } from '../base/units.ts';
import {
  type Listing,
  type ListOptions,
  listSnapshots,
  MAX_SNAPSHOTS,
} from '../core/catalog/read/listing.ts';
import type { Destination } from '../core/cluster/cluster.ts';
import type { SavedMemory } from '../core/cluster/state/saved-memories.ts';
import { takenAt } from '../core/snapshot/name.ts';
import { isInFuture, MAX_CLOCK_SKEW_MS } from '../core/snapshot/stored-snapshot.ts';
import { ignoreFailure, SnapshotError, toExpectedError } from '../errors.ts';
import { findNamed, isUnsigned, openArchiveFile, type SnapshotSelector } from './candidates.ts';
import type { SelectionContext } from './context.ts';
import type { TimelineGap } from './decide.ts';
import { readExpectedSnapshots, recallDestinations } from './expected-snapshots.ts';
import { readAnnouncedSnapshot } from './live-canary.ts';
import {
  describeCopies,
  mergeCopies,
  sortTrustedFirst,
  type Timeline,
  type TimelineEntry,
  UNKNOWN_TIME,
} from './timeline.ts';
import { isTooOldToCompare, isVerifiedBefore } from './warning-signs.ts';

/** How many manifests are read first at each destination. This is enough for two days of hourly snapshots. */
const FIRST_PAGE_SIZE = 50;
/** How long a daemon gets to store the manifest of a snapshot that has just appeared. */
const MANIFEST_DELAY_MS = 1_000;

/**
 * Reads the timeline up to the selected time. For a named snapshot, it only has that one. With the depth
 * `recent`, it can end after a week, because reading all manifests takes long. If it has no entries, every
 * destination has responded.
 */
export async function readTimeline(
  context: SelectionContext,
  { snapshot, before }: SnapshotSelector,
  depth: 'recent' | 'all' = 'recent',
): Promise<Timeline> {
  if (snapshot) return await readNamed(context, snapshot);
  const limit = depth === 'all' ? Number.POSITIVE_INFINITY : FIRST_PAGE_SIZE;
  const timeline = await listTimeline(context, before, limit);
  const [latest] = timeline.entries;
  const isBeingStored =
    latest?.candidates.every(isUnsigned) && latest.gaps.some(({ kind }) => kind === 'being stored');
  if (!isBeingStored) return timeline;
  await pause(MANIFEST_DELAY_MS, context.signal);
  return await listTimeline(context, before, limit);
}

/** Returns the snapshots from this time on, latest first. */
export async function readTimelineSince(
  context: SelectionContext,
  time: Date,
): Promise<Pick<Timeline, 'entries' | 'listed'>> {
  const recent = await readTimeline(context, {});
  const isTruncated = recent.truncatedBefore !== undefined && recent.truncatedBefore > time;
  const { entries, listed } = isTruncated ? await readTimeline(context, {}, 'all') : recent;
  return {
    entries: entries.filter((entry) => entry.takenAt >= time),
    listed: listed.filter(({ taken_at }) => new Date(taken_at) >= time),
  };
}

async function readNamed(context: SelectionContext, name: string): Promise<Timeline> {
  const { destinations, deleted, signal } = context;
  const toTimeline = (candidates: TimelineEntry['candidates'], blindSpots: readonly TimelineGap[]) => {
    const entries = candidates[0]
      ? [{ takenAt: candidates[0].takenAt ?? UNKNOWN_TIME, candidates, gaps: [] }]
      : [];
    return { entries, blindSpots, listed: [], seesAllSnapshots: false };
  };
  if (name.includes('/')) return toTimeline([await openArchiveFile(name, destinations[0]?.signatures)], []);

  // An attacker might have deleted or replaced the named snapshot. A versioned bucket keeps the original, so
  // search the old versions in such buckets, too.
  const [{ results, errors, blindSpots }, originals] = await Promise.all([
    askDestinations(context, (destination) => findNamed(destination, name, signal)),
    Promise.all(deleted.map((destination) => ignoreFailure(findNamed(destination, name, signal), signal))),
  ]);
  const candidates = [...results, ...originals].filter((candidate) => candidate !== undefined);
  if (candidates.length === 0 && errors[0]) throw errors[0];
  // Under a static name, the copies can be different snapshots.
  return toTimeline(
    sortTrustedFirst(candidates).sort((a, b) => Number(b.takenAt ?? 0) - Number(a.takenAt ?? 0)),
    blindSpots,
  );
}

async function listTimeline(
  context: SelectionContext,
  before: Date | undefined,
  limit: number,
): Promise<Timeline> {
  const { loaded, host, signal } = context;
  // Read the destinations last. Otherwise, a snapshot that is stored in between would seem to be missing there.
  const { memories, memoryGaps } = await recallDestinations(context);
  const announced = await readAnnouncedSnapshot(context);
  const now = host.clock.now();
  const clusterId = loaded.values.cluster.id;
  const {
    results: histories,
    errors,
    blindSpots,
  } = await askDestinations(context, (destination) =>
    listDestination(destination, memories, { clusterId, before, limit }, now, signal),
  );
  if (errors[0] && histories.every(({ snapshots }) => snapshots.length === 0)) throw errors[0];

  const copies = histories.flatMap((history) => describeCopies(history, { now, clusterId }));
  const isAnnouncedHere = copies.some((copy) => copy.takenAt.toISOString() === announced?.taken_at);
  // Whoever can write next to the canary can forge the announcement. No real snapshot would ever be later than one
  // from the future, so that is ignored, as on the standbys.
  if (announced && !isAnnouncedHere && !isInFuture(announced, now))
    copies.push(describeAnnounced(announced, host.hostname));

  // The timeline is only complete as far back as the shortest listing.
  const cutoffMs = Math.max(0, ...histories.map(({ truncatedBefore }) => Number(truncatedBefore ?? 0)));
  const isInRange = ({ takenAt }: TimelineEntry) =>
    takenAt.getTime() >= cutoffMs && (!before || takenAt < before);
  const entries = mergeCopies(copies.filter(isInRange));

  blindSpots.push(...histories.flatMap(({ catalogGap }) => catalogGap ?? []), ...memoryGaps);
  const shared = histories.filter(
    ({ destination, snapshots }) => !destination.storage.definition.isLocal && snapshots.length > 0,
  );
  const seesAllSnapshots = shared.length === loaded.destinations.length;

  const listed = histories.flatMap(({ destination, snapshots }) =>
    snapshots.map((snapshot) => ({ ...snapshot, destinationName: destination.storage.name })),
  );
  listed.sort((a, b) => (a.taken_at < b.taken_at ? 1 : -1));
  return {
    entries,
    blindSpots,
    listed,
    seesAllSnapshots,
    announcedName: announced?.name,
    truncatedBefore: cutoffMs > 0 ? new Date(cutoffMs) : undefined,
  };
}

/** Asks all destinations at once. One that fails is a blind spot, unless it is declared to deny reading. */
async function askDestinations<Result>(
  { destinations, print, signal }: SelectionContext,
  ask: (destination: Destination) => Promise<Result>,
) {
  const results: Result[] = [];
  const errors: SnapshotError[] = [];
  const blindSpots: TimelineGap[] = [];
  for (const [index, outcome] of (await Promise.allSettled(destinations.map(ask))).entries()) {
    if (outcome.status === 'fulfilled') {
      results.push(outcome.value);
      continue;
    }
    const error = toExpectedError(outcome.reason, signal);
    errors.push(error);
    const skipped = error.reworded({ message: `skipped a destination: ${error.message}` });
    if (destinations[index]?.isWriteOnly && error.code === 'storage_denied') print(skipped.message);
    else blindSpots.push({ kind: 'unreadable', error: skipped });
  }
  return { results, errors, blindSpots };
}

async function listDestination(
  destination: Destination,
  memories: readonly SavedMemory[],
  options: ListOptions,
  now: Date,
  signal: AbortSignal,
) {
  const end = options.before ?? new Date(now.getTime() + MAX_CLOCK_SKEW_MS);
  const listing = await listRecent(destination, options, end, signal);
  const { snapshots, truncatedBefore } = listing;
  const expected = await readExpectedSnapshots(destination, listing, memories, now, signal);
  return { destination, snapshots, truncatedBefore, ...expected };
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
): Promise<Listing> {
  const options: ListOptions = { clusterId, before, limit: Math.min(limit, MAX_SNAPSHOTS) };
  const listing = await listSnapshots(destination, options, signal);
  const { snapshots, truncatedBefore: rest } = listing;
  if (!rest) return listing;

  const wantsAll = limit === Number.POSITIVE_INFINITY;
  const hasUsable = snapshots.some((snapshot) => isVerifiedBefore(snapshot, end));
  const coversWeek = snapshots.some((snapshot) => isTooOldToCompare(snapshot, end));
  if (hasUsable && coversWeek && !wantsAll) return listing;

  const older = await listRecent(destination, { clusterId, before: rest, limit: 4 * limit }, end, signal);
  // Of the largest pages, keep only the first few snapshots that are not verified, so that a million of them
  // cannot fill the memory.
  const maxUnverified = limit < MAX_SNAPSHOTS ? limit : FIRST_PAGE_SIZE;
  const kept = snapshots.filter(({ state }, index) => state === 'verified' || index < maxUnverified);
  // A snapshot without a time in its name appears on every page. Remove such snapshots from the later pages,
  // so that they are not listed twice.
  const dated = older.snapshots.filter(({ name }) => takenAt(name));
  return { ...listing, snapshots: [...kept, ...dated], truncatedBefore: older.truncatedBefore };
}

/** Describes the latest snapshot according to Vault, which none of the destinations here has. */
function describeAnnounced(
  { name, node, taken_at }: Readonly<Record<'name' | 'node' | 'taken_at', string>>,
  hostname: string,
): TimelineEntry {
  const time = new Date(taken_at);
  const advice =
    node === hostname
      ? "check that this command uses all of the daemon's destinations"
      : `run this on ${node}`;
  const error = new SnapshotError('not_found', `is not here, but ${node} stored it at ${formatTime(time)}`, {
    subject: name,
    advice,
  });
  return { takenAt: time, candidates: [], gaps: [{ kind: 'elsewhere', error }] };
}
