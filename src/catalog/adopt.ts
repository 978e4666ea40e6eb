// Imports the files of version 1.1 of this program, which had no catalog. That version kept a snapshot from
// deletion with a *hold file* next to the manifest, and listed the missing snapshots in `findings.json`. To
// *adopt* such a file is to copy its contents into the catalog. The files stay for the nodes that have not
// been upgraded yet, and retention deletes a hold file after its snapshot.

import * as v from 'valibot';
import type { Fields } from '../base/fields.ts';
import { type Parsed, Timestamp } from '../base/schema.ts';
import { ignoreCodes } from '../errors.ts';
import { drilledAt, FINDINGS_FILE, snapshotNameOf, takenAt } from '../snapshot/name.ts';
import { Id, orNull, parseRecord, parseRecordAbout, truncatedList } from '../snapshot/record-fields.ts';
import type { RecordType } from '../snapshot/signature.ts';
import type { SnapshotFolder } from '../storage/snapshots/folder.ts';
import { readSigned, recordKey, UNUSABLE_FILE_CODES } from '../storage/snapshots/signed-files.ts';
import { type Catalog, mergeLosses, newCatalog } from './catalog.ts';
import { LossSchema } from './mass-deletion/losses.ts';
import type { CatalogMemory } from './memory.ts';

const HoldFileSchema = v.object({
  name: Id,
  until: orNull(Timestamp),
  losses: truncatedList(v.omit(LossSchema, ['name'])),
  accepted_at: orNull(Timestamp),
});

const FindingsFileSchema = v.object({
  /** Version 1.1 deleted the hold file of a missing snapshot, and kept a copy of its contents in `hold`. */
  missing: truncatedList(v.object({ name: Id, hold: orNull(HoldFileSchema) })),
  missing_drills: truncatedList(Id),
});

/**
 * A listing reads at most this many hold files, because an attacker could add any number of them. Later
 * listings read the remaining files.
 */
const MAX_HOLD_FILES_AT_ONCE = 100;

export interface Adoption {
  /** The node's memory of the destination. Its catalog now includes the contents of the imported files. */
  readonly memory: CatalogMemory;
  /** The names of the files that version 1.1 had reported as missing. */
  readonly missing: readonly string[];
  /**
   * The names of the snapshots whose hold file (`.hold.json`) could not be read or trusted. That file might
   * protect the snapshot, so retention must keep it.
   */
  readonly unknownHolds: readonly string[];
}

/**
 * Imports the files of version 1.1 of this program into the catalog that this node remembers. This stores
 * nothing: the next update of the catalog does.
 */
export async function adoptOldFiles(
  folder: SnapshotFolder,
  files: readonly string[],
  remembered: CatalogMemory,
  signal: AbortSignal,
): Promise<Adoption> {
  const adopted = new Set(remembered.catalog?.adopted);
  const pending = files.filter((file) => !adopted.has(file));
  if (pending.length === 0) return { memory: remembered, missing: [], unknownHolds: [] };

  let missing: readonly string[] = [];
  let catalog = remembered.catalog ?? newCatalog(folder.storage.name);
  const unknownHolds: string[] = [];
  for (const [index, file] of pending.entries()) {
    if (file === FINDINGS_FILE) {
      // Version 1.1 listed the missing snapshots in this file. That list is only imported before the first
      // catalog is stored (revision 0). After that, only the catalog says what is missing.
      if (catalog.revision === 0) ({ catalog, missing } = await adoptFindings(folder, catalog, signal));
      catalog = { ...catalog, adopted: [...catalog.adopted, file] };
      continue;
    }
    const changed =
      index < MAX_HOLD_FILES_AT_ONCE ? await adoptHoldFile(folder, file, catalog, signal) : undefined;
    if (changed) catalog = changed;
    else unknownHolds.push(snapshotNameOf(file)!);
  }
  return { memory: { ...remembered, catalog }, missing, unknownHolds };
}

/**
 * Returns the names of the missing files, and a catalog with their holds. Without its hold, retention would
 * drop a missing snapshot as too old, which would end the alert about it.
 */
async function adoptFindings(
  folder: SnapshotFolder,
  catalog: Catalog,
  signal: AbortSignal,
): Promise<{ readonly catalog: Catalog; readonly missing: readonly string[] }> {
  const findings = await readIfTrusted(
    folder,
    'findings',
    FINDINGS_FILE,
    (fields) => parseRecord(FindingsFileSchema, fields),
    signal,
  );
  if (!findings) return { catalog, missing: [] };
  let withHolds = catalog;
  for (const { name, hold } of findings.missing)
    if (hold?.name === name && takenAt(name)) withHolds = withHold(withHolds, hold);
  const names = [...findings.missing.map(({ name }) => name), ...findings.missing_drills];
  return { catalog: withHolds, missing: names.filter((name) => takenAt(name) ?? drilledAt(name)) };
}

/**
 * Imports a hold file, with which version 1.1 kept a snapshot from deletion. Returns the changed catalog, or
 * undefined if that file cannot be read or trusted.
 */
async function adoptHoldFile(
  folder: SnapshotFolder,
  file: string,
  catalog: Catalog,
  signal: AbortSignal,
): Promise<Catalog | undefined> {
  const name = snapshotNameOf(file)!;
  const hold = await readIfTrusted(
    folder,
    'hold',
    file,
    (fields) => parseRecordAbout(name, HoldFileSchema, fields),
    signal,
  );
  if (!hold) return undefined;
  return { ...withHold(catalog, hold), adopted: [...catalog.adopted, file] };
}

function withHold(catalog: Catalog, hold: Parsed<typeof HoldFileSchema>): Catalog {
  const { name, until, accepted_at } = hold;
  const protections = until ? [{ name, until, reason: 'requested' } as const] : [];
  const losses = accepted_at ? [] : hold.losses.map((loss) => ({ name, ...loss }));
  const isLaterAcceptance = accepted_at !== null && accepted_at > (catalog.deletion_accepted_at ?? '');
  return {
    ...catalog,
    deletion_accepted_at: isLaterAcceptance ? accepted_at : catalog.deletion_accepted_at,
    protections: [...catalog.protections, ...protections],
    losses: mergeLosses(catalog.losses, losses),
  };
}

async function readIfTrusted<Content>(
  folder: SnapshotFolder,
  recordType: RecordType,
  file: string,
  parse: (fields: Fields) => Content,
  signal: AbortSignal,
): Promise<Content | undefined> {
  const reading = readSigned(folder, recordType, recordKey(folder, file), parse, signal);
  return (await ignoreCodes(reading, ...UNUSABLE_FILE_CODES, 'storage_denied'))?.content;
}
