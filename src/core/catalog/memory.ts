// A node's *memory* of a destination is the latest catalog that it has seen there, plus the files that have
// arrived since. The memory is saved in the node's state file. So an attacker cannot hide the deletion of a
// snapshot by also deleting the catalog, or by putting an old catalog back. The functions here do no I/O, and
// return a new memory.

import * as v from 'valibot';
import type { Parsed } from '../../base/schema.ts';
import { takenAt, timeOfFile } from '../snapshot/name.ts';
import type { SignedFolder } from '../storage/snapshots/signed-files.ts';
import { type Catalog, CatalogSchema, mergeMassDeletions, mergeTimedPins, toFileList } from './catalog.ts';

export const CatalogMemorySchema = v.object({
  /** The latest catalog that this node has read or stored. */
  catalog: v.optional(CatalogSchema),
  /**
   * The fingerprint of the catalog file that this node has last read, so that the same file is not downloaded
   * again.
   */
  catalog_version: v.optional(v.string()),
  /**
   * The files that this node has stored or seen, and that are newer than the catalog. They must exist, too,
   * because the daemon stores a newer catalog before it deletes a file. If the leader has no permission to
   * read at the destination, it stores no catalog, and this list is the only record of what must exist.
   */
  seen: v.array(v.string()),
  /**
   * The findings of an update whose catalog could not be stored, so that this node still reports them. They
   * include those of the catalog before it. `latest` is the latest snapshot that was checked.
   */
  unstored: v.optional(
    v.object({ ...v.pick(CatalogSchema, ['losses', 'breaks', 'pins']).entries, latest: v.string() }),
  ),
});
export type CatalogMemory = Parsed<typeof CatalogMemorySchema>;

export type MemoryChange = (memory: CatalogMemory) => CatalogMemory;

export function expectedFiles({ catalog, seen }: CatalogMemory): readonly string[] {
  return [...seen, ...(catalog?.files ?? [])];
}

/** Returns the mass deletions and the breaks that this node knows, whether or not it could store them. */
export function findingsOf({
  catalog,
  unstored,
}: Pick<CatalogMemory, 'catalog' | 'unstored'>): Pick<Catalog, 'losses' | 'breaks'> {
  const { losses = [], breaks = [] } = unstored ?? catalog ?? {};
  return { losses: mergeMassDeletions(losses, catalog?.losses ?? []), breaks };
}

/** Returns what to remember of a catalog that could not be stored. */
export function toUnstored({
  losses,
  breaks,
  pins,
  files,
}: Pick<Catalog, 'losses' | 'breaks' | 'pins' | 'files'>): CatalogMemory['unstored'] {
  const latest = files.find((name) => takenAt(name));
  return latest && losses.length + breaks.length > 0 ? { losses, breaks, pins, latest } : undefined;
}

/**
 * Completes the update that could not be stored. Its snapshots enter the catalog along with their findings,
 * because they would otherwise be checked again after an operator has accepted those findings.
 */
export function withUnstored(catalog: Catalog, memory: CatalogMemory, now: Date): Catalog {
  const { unstored, seen } = memory;
  if (!unstored) return catalog;
  const checked = seen.filter((name) => takenAt(name) && name <= unstored.latest);
  return {
    ...catalog,
    ...findingsOf(memory),
    files: toFileList([...catalog.files, ...checked]),
    pins: mergeTimedPins([...catalog.pins, ...unstored.pins], now),
  };
}

/**
 * Remembers a catalog that the node has read or stored, if it supersedes the catalog that the node remembers
 * so far.
 */
export function rememberCatalog(
  memory: CatalogMemory,
  catalog: Catalog | undefined,
  { signatures }: SignedFolder,
): CatalogMemory {
  const { catalog: remembered, catalog_version, seen, unstored } = memory;
  if (!catalog || !supersedes(catalog, remembered, signatures !== undefined))
    return { catalog: remembered, catalog_version, seen, unstored };
  // If the new catalog shows that an operator has run `accept missing`, no file may still count as missing.
  // So `seen` is cleared. The next listing adds the files back that still exist.
  const wasAcceptedSince = catalog.missing_accepted_at !== (remembered?.missing_accepted_at ?? null);
  // The unstored findings end when any node has stored its own check of those snapshots. They also end with an
  // acceptance. If that did not cover them, the next update finds them again.
  const isSettled =
    (remembered && catalog.deletion_accepted_at !== remembered.deletion_accepted_at) ||
    catalog.files.some((name) => unstored && takenAt(name) && name >= unstored.latest);
  return {
    catalog,
    catalog_version,
    seen: wasAcceptedSince ? [] : selectNewerFiles(catalog, seen),
    unstored: isSettled ? undefined : unstored,
  };
}

/** Adds the names of verified files that the node has stored or listed. */
export function rememberFiles(memory: CatalogMemory, files: readonly string[]): CatalogMemory {
  const { catalog, catalog_version, seen, unstored } = memory;
  return {
    catalog,
    catalog_version,
    unstored,
    seen: toFileList([...seen, ...selectNewerFiles(catalog, files)]),
  };
}

/** Stops expecting these files, on this node only. This is for a node that cannot store a catalog. */
export function forgetFiles(memory: CatalogMemory, files: readonly string[]): CatalogMemory {
  const { catalog, catalog_version, seen, unstored } = memory;
  const forgotten = new Set(files);
  const isKept = (name: string) => !forgotten.has(name);
  return {
    catalog: catalog && { ...catalog, files: catalog.files.filter(isKept) },
    catalog_version,
    seen: seen.filter(isKept),
    unstored,
  };
}

/**
 * Copies the pins of `otherCatalog` into the remembered catalog. This only
 * applies to a separate catalog of the same destination, which has a different ID, as when a node without
 * state has begun a new catalog. Whichever catalog an operator accepts later, retention then keeps the
 * snapshots that either catalog pins.
 */
export function rememberPins(memory: CatalogMemory, otherCatalog: Catalog, now: Date): CatalogMemory {
  const { catalog } = memory;
  if (!catalog || catalog.id === otherCatalog.id || catalog.destination !== otherCatalog.destination)
    return memory;
  const acceptedMs = catalog.deletion_accepted_at ? Date.parse(catalog.deletion_accepted_at) : 0;
  const unaccepted = otherCatalog.losses.filter(({ name }) => timeOfFile(name) > acceptedMs);
  const pins = mergeTimedPins([...catalog.pins, ...otherCatalog.pins], now);
  return {
    ...memory,
    catalog: { ...catalog, pins, losses: mergeMassDeletions(catalog.losses, unaccepted) },
  };
}

/**
 * Whether `catalog` takes the place of the remembered catalog. Normally, it must have the same ID and at
 * least the same revision. A remembered catalog that was never stored is always replaced.
 */
function supersedes(catalog: Catalog, remembered: Catalog | undefined, isSigned: boolean): boolean {
  if (remembered === undefined || remembered.revision === 0) return true;
  if (catalog.id === remembered.id) {
    if (catalog.revision >= remembered.revision) return true;
    // Without signatures, the remembered revision might be forged, and the leader would never reach it. So a
    // lower revision counts if it was stored later, unlike an old catalog that someone has put back.
    return !isSigned && (catalog.stored_at ?? '') > (remembered.stored_at ?? '');
  }
  // The IDs differ, which has two possible causes. The catalog was deleted, and a node without state has
  // begun a new catalog, which does not show what else was deleted. Or someone has copied the catalog of
  // another destination here. So the new catalog only counts after an operator has run `accept missing` with
  // it.
  const isAccepted = (catalog.missing_accepted_at ?? '') > (remembered.missing_accepted_at ?? '');
  return isAccepted && catalog.destination === remembered.destination;
}

/** Selects the files that the catalog cannot know yet, because they are newer than its latest snapshot. */
function selectNewerFiles(catalog: Catalog | undefined, files: readonly string[]): readonly string[] {
  if (!catalog) return files;
  const latestSnapshot = catalog.files.find((name) => takenAt(name));
  const newer = files.filter((name) => !latestSnapshot || timeOfFile(name) > timeOfFile(latestSnapshot));
  return newer.filter((name) => !catalog.files.includes(name) && !catalog.obsolete.includes(name));
}
