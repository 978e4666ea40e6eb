// Finds out which snapshots a destination should have, so that a recovery notices those that are gone. The stored
// catalog is not enough: an attacker can delete it, or put an old one back, and needs no signing key for that. So
// this also uses what this host remembers, by the same rules as the daemon (`core/catalog/memory.ts`).

import { baseName } from '../base/object-key.ts';
import { type Catalog, toFileList } from '../core/catalog/catalog.ts';
import { type CatalogMemory, expectedFiles, rememberCatalog } from '../core/catalog/memory.ts';
import type { Listing } from '../core/catalog/read/listing.ts';
import { readCatalog } from '../core/catalog/read/read-catalog.ts';
import { classifyAbsent, EMPTY_VIEW } from '../core/catalog/view.ts';
import { type Destination, hasCatalog } from '../core/cluster/cluster.ts';
import type { SavedMemory } from '../core/cluster/state/saved-memories.ts';
import { snapshotNameOf, takenAt, timeOfFile } from '../core/snapshot/name.ts';
import { MAX_CLOCK_SKEW_MS } from '../core/snapshot/stored-snapshot.ts';
import { type Advice, advise, cli, formatMessage, SnapshotError, toExpectedError } from '../errors.ts';
import type { SelectionContext } from './context.ts';
import type { GapKind, TimelineGap } from './decide.ts';

const LIST_ADVICE = advise`run ${cli('list')}, and check that no recent snapshot is missing`;

/** Returns this host's memories of all destinations, and a gap for each state file that cannot be read. */
export async function recallDestinations({ recallMemories }: Pick<SelectionContext, 'recallMemories'>) {
  const { memories, failures } = await recallMemories();
  const advice = advise`${LIST_ADVICE}. Then delete that file if it is damaged`;
  const memoryGaps = failures.map((reason) => toGap('no state', reason, { advice }));
  return { memories, memoryGaps };
}

/** Compares a listing with the stored catalog and with this host's memories of the destination. */
export async function readExpectedSnapshots(
  destination: Destination,
  listing: Listing,
  memories: readonly SavedMemory[],
  now: Date,
  signal: AbortSignal,
) {
  const reading = await readCatalog(destination, listing, EMPTY_VIEW, signal).catch(
    (error: unknown) => ({ result: 'unreadable', error: toExpectedError(error, signal) }) as const,
  );
  const stored = reading.result === 'read' ? reading.catalog : undefined;
  // A later catalog replaces an outdated memory. And it also counts by itself, so that no memory can hide anything.
  const fromCatalog = rememberCatalog(EMPTY_VIEW, stored, destination);
  const updated = memories
    .filter((saved) => isMemoryOf(saved, destination, stored))
    .map((saved) => ({ ...saved, memory: rememberCatalog(saved.memory, stored, destination) }));

  const recorded = new Set(findMissing(destination, listing, fromCatalog, now));
  const adviceByName = new Map<string, string>();
  for (const { path, memory } of updated)
    for (const name of findMissing(destination, listing, memory, now))
      if (!recorded.has(name)) adviceByName.set(name, adviseOnStateFile(path));
  const expected = [fromCatalog, ...updated.map(({ memory }) => memory)].flatMap(expectedFiles);

  const catalogGap =
    reading.result === 'unreadable'
      ? explainUnreadable(destination, reading.error)
      : (findRejected(destination, listing) ?? findLostCatalog(destination, listing, stored, updated, now));
  const missing = [...recorded, ...adviceByName.keys()];
  return {
    missing,
    adviceByName,
    expected: toFileList(expected).filter((name) => takenAt(name)),
    catalogGap,
  };
}

/**
 * A recovery can reach a destination as another user or through another endpoint, which changes its location. So the
 * catalog identifies it, too. The ID is not enough for that, because a copy that became a second destination has it.
 */
function isMemoryOf(
  { location, memory }: SavedMemory,
  destination: Destination,
  stored: Catalog | undefined,
) {
  if (location === destination.location) return true;
  return (
    stored !== undefined &&
    stored.id === memory.catalog?.id &&
    stored.destination === memory.catalog.destination
  );
}

/** `accept missing` changes neither a state file that no daemon uses anymore, nor the uploads of `write_only`. */
function adviseOnStateFile(path: string): string {
  return `If files were deleted on purpose, and "accept missing" does not help, stop the daemon, delete ${path}, and start it again`;
}

/** Returns the names of the recorded snapshots that are gone, except those that were meant to be deleted. */
function findMissing(
  destination: Destination,
  listing: Listing,
  memory: CatalogMemory,
  now: Date,
): readonly string[] {
  const { snapshots, leftovers } = listing;
  const { catalog } = memory;
  // A snapshot that a recovery has saved only gets into the catalog later, so the manifests count, too. But
  // `accept missing` does not delete them.
  const acceptedMs = new Date(catalog?.missing_accepted_at ?? 0).getTime();
  const withManifest = leftovers.flatMap((key) => snapshotNameOf(baseName(key)) ?? []);
  const names = new Set([
    ...expectedFiles(memory),
    ...withManifest.filter((name) => takenAt(name) && timeOfFile(name) > acceptedMs),
  ]);
  for (const { name } of snapshots) names.delete(name);
  for (const name of catalog?.obsolete ?? []) names.delete(name);

  const absent = [...names].filter((name) => takenAt(name));
  return classifyAbsent(absent, { ...listing, catalog }, destination, now).missing;
}

function explainUnreadable({ storage }: Destination, error: SnapshotError): TimelineGap | undefined {
  // A bucket that archives every new object never has a readable catalog.
  if (error.code === 'object_cold') return undefined;
  return toGap('unreadable', formatMessage(error, storage.name), { subject: storage.name });
}

/** A forged revision is a gap until the daemon has stored a real one after it. */
function findRejected({ storage, rejectedCatalogs }: Destination, { catalogs }: Listing) {
  const [lastStored] = catalogs.toSorted((a, b) => Date.parse(b.storedAt) - Date.parse(a.storedAt));
  const rejected = lastStored && rejectedCatalogs.get(lastStored.version);
  return rejected && toGap('unreadable', rejected.message, { subject: storage.name });
}

/** Returns a gap if the latest catalog must have been deleted. It could have named snapshots that nobody here knows. */
function findLostCatalog(
  destination: Destination,
  listing: Listing,
  stored: Catalog | undefined,
  updated: readonly SavedMemory[],
  now: Date,
): TimelineGap | undefined {
  const subject = destination.storage.name;
  const remembered = updated.flatMap(({ path, memory: { catalog } }) =>
    catalog?.revision ? [{ path, catalog }] : [],
  );
  if (stored) {
    // The revisions of two separate catalogs cannot be compared, but their times can.
    const isLater = ({ id, revision, stored_at }: Catalog) =>
      id === stored.id ? revision > stored.revision : (stored_at ?? '') > (stored.stored_at ?? '');
    const later = remembered.find(({ catalog }) => isLater(catalog));
    if (!later) return undefined;
    const advice = advise`${LIST_ADVICE}. ${adviseOnStateFile(later.path)}`;
    return toGap('missing', 'the catalog is older than the one that this host remembers', {
      subject,
      advice,
    });
  }
  if (!hasCatalog(destination)) return undefined;
  if (remembered.length === 0 && !provesCatalog(destination, listing, now)) return undefined;
  const advice = advise`if the snapshots were copied here, compare them with their source. Otherwise,
    ${LIST_ADVICE}`;
  return toGap('no catalog', 'there is no catalog', { subject, advice });
}

/** Whether signed manifests show that a daemon has stored a catalog. The first one follows the first snapshot. */
function provesCatalog({ signatures }: Destination, { snapshots }: Listing, now: Date): boolean {
  const signed = signatures ? snapshots.filter(({ manifest }) => manifest) : [];
  const isOld = signed.some(({ taken_at }) => now.getTime() - Date.parse(taken_at) > MAX_CLOCK_SKEW_MS);
  return signed.length > 1 || isOld;
}

function toGap(
  kind: GapKind,
  reason: string,
  { subject, advice = LIST_ADVICE }: { readonly subject?: string; readonly advice?: Advice },
): TimelineGap {
  const fact = `cannot tell whether a snapshot is missing: ${reason}`;
  return { kind, error: new SnapshotError('check_failed', fact, { subject, advice }) };
}
