// This folder decides what must be at a destination, what is missing there, and what can be deleted.
//
// Each destination has a *catalog*: the list of the snapshots and drill records that must be there. The
// catalog is stored next to the manifests, and every node remembers the latest catalog that it has seen.
// There are two rules:
//
// 1. A snapshot is only deleted after a catalog that no longer expects it was stored. (Only a full destination
//    reverses the order: see `commit.ts`.) So without a trusted catalog, nothing is deleted. An earlier catalog
//    usually stands in for a damaged one: see `read/read-catalog.ts`.
// 2. A snapshot is missing if the catalog expects it and it is not there.
//
// A *pin* makes retention keep a snapshot, whatever `retain` says. The published format has them in two
// fields. Those in `pins` end at a certain time, as after `snapshot --keep`. Those in `losses` are
// from before a mass deletion in Vault, and end when an operator accepts it.
//
// - `view.ts` has what a node knows about a destination, and `read/` reads it. This file has the fields of a
//   catalog, and `memory.ts` says which catalog a node believes.
// - `retention/` and `accept.ts` plan a change from a view. `mass-deletion/` and `breaks.ts` find reasons to keep
//   more snapshots. To learn what retention deletes, begin with `retention/retention.ts`.
// - `commit.ts` carries out a change. Nothing else stores a catalog, or deletes a snapshot that one can list.

import { randomBytes } from 'node:crypto';
import * as v from 'valibot';
import { Count, type Parsed, Timestamp } from '../../base/schema.ts';
import { drilledAt, isDrillRecord, takenAt, timeOfFile } from '../snapshot/name.ts';
import { Id, orNull, truncatedList } from '../snapshot/record-fields.ts';
import { HistoryBreakSchema } from './breaks.ts';
import { type MassDeletion, MassDeletionSchema } from './mass-deletion/compare-counts.ts';
import { MAX_SNAPSHOTS } from './read/listing.ts';
import { LowerRetainSchema, RetainSchema } from './retention/recorded-retain.ts';

/**
 * Each list of files in a catalog has at most this many entries. That is enough for the snapshots and the
 * drill records of a full listing.
 */
const MAX_FILES = 2 * MAX_SNAPSHOTS;

/** The name of a snapshot or a drill record. */
const FileNameSchema = v.pipe(
  v.string(),
  v.check((name) => (takenAt(name) ?? drilledAt(name)) !== undefined),
);

/** Retention keeps the snapshot `name` until the given time. */
const TimedPinSchema = v.object({
  name: FileNameSchema,
  until: Timestamp,
  /**
   * Why the snapshot is pinned. `requested` means that `snapshot --keep` or a recovery has asked for it.
   * `released` means that the `accept` command has ended the reason to keep the snapshot, which stays for one
   * more day in case that was a mistake. `not compared` means that an unreadable manifest prevented comparing
   * this snapshot with a later snapshot, so a mass deletion might have gone unnoticed. That pin ends as soon
   * as a retry succeeds.
   */
  reason: v.picklist(['requested', 'released', 'not compared']),
});
export type TimedPin = Parsed<typeof TimedPinSchema>;

/** The fields of a catalog, and how to validate them. Their names are public: see docs/manifest.md. */
export const CatalogSchema = v.object({
  /**
   * A random ID, which all revisions of a catalog share. If a node finds no catalog at the destination and
   * remembers none, it begins a new catalog with a new ID.
   */
  id: Id,
  /** The first stored revision is 1. */
  revision: Count,
  /** The name that the destination had on the node that stored this revision. */
  destination: Id,
  /** When this revision was stored. */
  stored_at: orNull(Timestamp),
  /** When someone last accepted missing files. */
  missing_accepted_at: orNull(Timestamp),
  /**
   * When an operator last accepted a mass deletion or a clone. New snapshots are then no longer compared with
   * the snapshots of the day before that time, so that the same difference is not reported again. Only the
   * last snapshot from before that time is still compared.
   */
  deletion_accepted_at: orNull(Timestamp),
  /** The rule that retention applies. */
  retain: orNull(RetainSchema),
  lower_retain: orNull(LowerRetainSchema),
  /** The snapshots and drill records that must be there, latest first. */
  files: truncatedList(FileNameSchema, MAX_FILES),
  /**
   * The snapshots that retention has dropped from `files`, but that still existed at that time. They are to
   * be deleted, but an object lock can delay that for years.
   */
  obsolete: truncatedList(FileNameSchema, MAX_FILES),
  /**
   * The snapshots that someone has copied or written again, and that were verified afterwards. `stored_at` is
   * the modification time of the object that was found intact.
   */
  rewritten: truncatedList(v.object({ name: FileNameSchema, stored_at: Timestamp }), MAX_FILES),
  pins: truncatedList(TimedPinSchema, MAX_FILES),
  /**
   * The mass deletions that nobody has accepted yet. Each entry names a snapshot from before the deletion,
   * which is kept until an operator accepts the deletion.
   */
  losses: truncatedList(MassDeletionSchema, MAX_FILES),
  breaks: truncatedList(HistoryBreakSchema),
});
export type Catalog = Parsed<typeof CatalogSchema>;

export function newCatalog(destination: string): Catalog {
  return {
    id: randomBytes(8).toString('hex'),
    revision: 0,
    destination,
    stored_at: null,
    missing_accepted_at: null,
    deletion_accepted_at: null,
    retain: null,
    lower_retain: null,
    files: [],
    obsolete: [],
    rewritten: [],
    pins: [],
    losses: [],
    breaks: [],
  };
}

/**
 * Returns the names of the snapshots that an operator relies on: those with a requested pin, and those
 * from before a mass deletion. If such a snapshot is gone, it counts as missing even if it is older than the
 * setting `expires_after`.
 */
export function findExemptFromExpiry(catalog: Catalog | undefined, now: Date): ReadonlySet<string> {
  const pins = mergeTimedPins(catalog?.pins ?? [], now);
  const requested = pins.filter(({ reason }) => reason === 'requested');
  return new Set([...requested, ...(catalog?.losses ?? [])].map(({ name }) => name));
}

/**
 * Drops the pins that have ended. Of several pins with the same snapshot and reason, it keeps
 * the longest. The result is sorted by the end time, earliest first.
 */
export function mergeTimedPins(pins: readonly TimedPin[], now: Date): readonly TimedPin[] {
  const compareByEnd = (a: TimedPin, b: TimedPin) => Date.parse(a.until) - Date.parse(b.until);
  const longest = new Map<string, TimedPin>();
  for (const pin of pins.toSorted(compareByEnd)) {
    const { name, until, reason } = pin;
    if (takenAt(name) && Date.parse(until) > now.getTime()) longest.set(`${name} ${reason}`, pin);
  }
  return [...longest.values()].sort(compareByEnd);
}

/** Keeps the first entry for each snapshot and secrets engine. */
export function mergeMassDeletions(
  recorded: readonly MassDeletion[],
  detected: readonly MassDeletion[],
): readonly MassDeletion[] {
  const groups = Map.groupBy([...recorded, ...detected], ({ name, mount }) => `${name} ${mount}`);
  return [...groups.values()].map(([first]) => first!);
}

/**
 * Sorts the names of files latest first, and removes duplicates. If there are too many names for a catalog,
 * the oldest are dropped.
 */
export function toFileList(names: readonly string[]): readonly string[] {
  const dated = [...new Set(names)].map((name) => ({ name, timeMs: timeOfFile(name) }));
  dated.sort((a, b) => b.timeMs - a.timeMs || (a.name < b.name ? 1 : -1));
  const sorted = dated.map(({ name }) => name);
  if (sorted.length <= MAX_SNAPSHOTS) return sorted;
  // Snapshots and drill records have separate limits, so that drill records cannot push out snapshots.
  const kinds = [...Map.groupBy(sorted, isDrillRecord).values()];
  const excess = new Set(kinds.flatMap((files) => files.slice(MAX_SNAPSHOTS)));
  return sorted.filter((name) => !excess.has(name));
}
