// A *view* is what a node knows about a destination: its snapshots, its catalog, and what is missing there. It is
// part of the node's state. Alerts, forecasts, commands and retention all work from it. This file does no I/O.

import * as v from 'valibot';
import type { Parsed } from '../../base/schema.ts';
import type { RetentionPolicy } from '../../configuration/keys/retention.ts';
import type { SnapshotError } from '../../errors.ts';
import { timeOfFile } from '../snapshot/name.ts';
import {
  isInFuture,
  lacksManifest,
  type StoredSnapshot,
  StoredSnapshotSchema,
} from '../snapshot/stored-snapshot.ts';
import type { LastDrill } from '../storage/snapshots/markers.ts';
import type { SignedFolder } from '../storage/snapshots/signed-files.ts';
import { type Catalog, findExemptFromExpiry } from './catalog.ts';
import {
  type CatalogMemory,
  CatalogMemorySchema,
  expectedFiles,
  rememberCatalog,
  rememberFiles,
  rememberPins,
} from './memory.ts';
import type { Listing } from './read/listing.ts';
import { type CatalogReading, findLatestRevision } from './read/read-catalog.ts';
import { VerificationSchema } from './read/snapshot-metadata.ts';
import { RetainSchema } from './retention/recorded-retain.ts';

export const ViewSchema = v.object({
  ...CatalogMemorySchema.entries,
  /** The snapshots from the last listing and those that this node has stored since, latest first. */
  snapshots: v.array(StoredSnapshotSchema),
  /** The names of the missing snapshots and drill records, latest first. */
  missing: v.array(v.string()),
  /** The `catalog_version` of the last catalog that did not continue the one that this node remembers. */
  unrelated_catalog: v.optional(v.string()),
  /** The snapshots that were verified since the last start or reload, because they were new or replaced. */
  verifications: v.optional(v.record(v.string(), VerificationSchema)),
  /** This node's own setting `retain`. `findPolicy()` returns the rule that really applies. */
  retain: v.optional(RetainSchema),
});
export type View = Parsed<typeof ViewSchema>;

export const EMPTY_VIEW: View = { seen: [], snapshots: [], missing: [] };

/** Everything that was read from a destination. */
export interface Observation extends Listing {
  readonly lastDrill: LastDrill | undefined;
  /** This is undefined with a static name. Each run overwrites the same file there, so there is no catalog. */
  readonly reading: CatalogReading | undefined;
  /** Why this node cannot read the catalog or the manifests. It then stores no catalog, and deletes nothing. */
  readonly readError: SnapshotError | undefined;
}

/** A view right after a listing. It also has the details that only matter for changing the destination. */
export interface ListedView extends View, Omit<Observation, 'snapshots' | 'reading'> {
  readonly retain: RetentionPolicy;
  /** The names of the verified files, which this listing adds to the expected ones. */
  readonly added: readonly string[];
  /** The names of the expected files that are gone, but are older than the setting `expires_after`. */
  readonly expired: readonly string[];
  /** The listed revision that the next catalog must exceed, or 0 if there is none. */
  readonly latestRevision: number;
}

export interface ViewSettings extends SignedFolder {
  readonly retain: RetentionPolicy;
  /** The setting `expires_after`: the age at which a lifecycle rule or a script deletes the files. */
  readonly expiresAfterMs?: number | undefined;
}

export function toView(
  previous: View,
  { reading, ...observed }: Observation,
  settings: ViewSettings,
  now: Date,
): ListedView {
  const { snapshots, drills, catalogs, readError } = observed;
  const listed = { ...observed, retain: settings.retain, verifications: previous.verifications };
  if (!reading) return { ...listed, seen: [], missing: [], added: [], expired: [], latestRevision: 0 };

  // If this node cannot read the catalog or the manifests, it only expects the files that it has uploaded
  // itself. It would never learn that another node's retention has dropped one of the others.
  const added = readError ? [] : [...verifiedNames(snapshots, now), ...drills];
  const memory = rememberFiles(rememberReading(settings, previous, reading, now), added);

  // If the stored catalog cannot be read, it might no longer expect an absent file. That file still counts as
  // missing, because an attacker could otherwise hide deletions by making the catalog unreadable.
  const complete = snapshots.filter((snapshot) => !lacksManifest(snapshot));
  const present = new Set([...complete.map(({ name }) => name), ...drills]);
  const absent = expectedFiles(memory).filter((name) => !present.has(name));
  const isUnrelated = reading.result === 'read' && isUnrelatedTo(memory, reading.catalog);
  return {
    ...listed,
    ...memory,
    unrelated_catalog: isUnrelated ? reading.version : previous.unrelated_catalog,
    ...classifyAbsent(absent, { ...observed, ...memory }, settings, now),
    snapshots: applyCatalog(snapshots, memory),
    added,
    latestRevision: findLatestRevision(catalogs, memory, reading),
  };
}

/**
 * Decides which of the expected files that a listing lacks are missing. The leader, the standbys, the watcher and
 * the recoveries all apply this rule, and none of them needs to know the setting `retain`.
 */
export function classifyAbsent(
  absent: readonly string[],
  {
    truncatedBefore,
    before,
    catalog,
  }: Pick<Listing, 'truncatedBefore' | 'before'> & { readonly catalog?: Catalog | undefined },
  { expiresAfterMs = Number.POSITIVE_INFINITY }: ViewSettings,
  now: Date,
): Pick<ListedView, 'missing' | 'expired'> {
  const exemptFromExpiry = findExemptFromExpiry(catalog, now);
  const missing: string[] = [];
  const expired: string[] = [];
  for (const name of absent) {
    const time = new Date(timeOfFile(name));
    // A file outside the range of the listing might still exist.
    if ((truncatedBefore && time < truncatedBefore) || (before && time >= before)) continue;
    const isOldEnough = now.getTime() - time.getTime() >= expiresAfterMs;
    if (isOldEnough && !exemptFromExpiry.has(name)) expired.push(name);
    else missing.push(name);
  }
  return { missing, expired };
}

/** Returns the names of the snapshots that belong in the catalog. */
export function verifiedNames(snapshots: readonly StoredSnapshot[], now: Date): readonly string[] {
  const verified = snapshots.filter(
    (snapshot) => snapshot.state === 'verified' && !isInFuture(snapshot, now),
  );
  return verified.map(({ name }) => name);
}

/** Whether a catalog has another ID than the remembered one, or a lower revision although it is newer. */
function isUnrelatedTo(
  { catalog: remembered }: CatalogMemory,
  { id, revision, stored_at }: Catalog,
): boolean {
  if (id !== remembered?.id) return true;
  return revision < remembered.revision && (stored_at ?? '') > (remembered.stored_at ?? '');
}

function rememberReading(
  folder: SignedFolder,
  previous: CatalogMemory,
  reading: CatalogReading,
  now: Date,
): CatalogMemory {
  if (reading.result !== 'read') return previous;
  // A catalog cannot have been stored later than it was read. A forged time in the future would otherwise
  // make all real catalogs look older.
  const isFromFuture = (reading.catalog.stored_at ?? '') > now.toISOString();
  const catalog = isFromFuture ? { ...reading.catalog, stored_at: now.toISOString() } : reading.catalog;
  const memory = rememberPins(rememberCatalog(previous, catalog, folder), catalog, now);
  return { ...memory, catalog_version: reading.version };
}

/**
 * Marks the listed snapshots as verified where the catalog shows that they were. So a node that has lost its
 * state does not have to verify them again.
 */
function applyCatalog(
  snapshots: readonly StoredSnapshot[],
  memory: CatalogMemory,
): readonly StoredSnapshot[] {
  const { obsolete = [], rewritten = [] } = memory.catalog ?? {};
  const catalogued = new Set([...expectedFiles(memory), ...obsolete]);
  const intactAt = new Map(rewritten.map(({ name, stored_at }) => [name, stored_at]));
  return snapshots.map((listed) => {
    const { name, stored_at } = listed;
    const isUnchanged = intactAt.get(name) === stored_at && listed.state !== 'damaged';
    const snapshot = isUnchanged ? { ...listed, checked_at: stored_at } : listed;
    if (snapshot.state !== 'unreadable' || !catalogued.has(name)) return snapshot;
    // The snapshot was verified when it entered the catalog, so it still counts as verified although its
    // manifest cannot be read now.
    const { why: _, ...facts } = snapshot;
    return { ...facts, state: 'verified' };
  });
}
