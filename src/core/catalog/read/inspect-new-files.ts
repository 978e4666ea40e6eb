// Reads what the next catalog needs besides a view: the engine counts of new snapshots, and the new drill records.

import { ignoreCodes } from '../../../errors.ts';
import { INACCESSIBLE_FILE_CODES, isInFuture, type StoredSnapshot } from '../../snapshot/stored-snapshot.ts';
import type { SnapshotFolder } from '../../storage/snapshots/folder.ts';
import { readDrill } from '../../storage/snapshots/results.ts';
import { type Comparison, checkForMassDeletion, selectSinceRestore } from '../mass-deletion/mass-deletion.ts';
import type { ListedView } from '../view.ts';

export interface InspectionContext {
  readonly now: Date;
  /** The snapshots that `restore` has taken after a restore, at any destination, latest first. */
  readonly restores: readonly StoredSnapshot[];
  readonly ignoredEngines: readonly string[];
  /** When someone last accepted a mass deletion or a clone at any of the cluster's destinations. */
  readonly lastAcceptedAt?: string | undefined;
}

export interface Inspection extends Comparison {
  /** The new drill records that must not enter the catalog, because they are not trusted or were not read. */
  readonly untrustedDrills: readonly string[];
}

/** An attacker could add any number of forged drill records. Later updates read the remaining ones. */
const MAX_NEW_DRILLS = 100;

export async function inspectNewFiles(
  folder: SnapshotFolder,
  view: ListedView,
  context: InspectionContext,
  signal: AbortSignal,
): Promise<Inspection> {
  const history = view.snapshots.filter((snapshot) => !isInFuture(snapshot, context.now));
  // The search for a mass deletion ignores breaks, so that no finding can hide another.
  const comparable = selectSinceRestore(history, context.restores);
  const rules = {
    ...context,
    ...(view.readError ? rulesWithoutCatalog(view) : rulesFromCatalog(view, context)),
  };
  const comparison = await checkForMassDeletion(folder, comparable, rules, signal);

  const newDrills = view.readError ? [] : view.drills.filter(rules.isNew);
  const untrustedDrills = newDrills.slice(0, -MAX_NEW_DRILLS);
  for (const file of newDrills.slice(-MAX_NEW_DRILLS)) {
    const record = await ignoreCodes(readDrill(folder, file, signal), ...INACCESSIBLE_FILE_CODES);
    if (!record) untrustedDrills.push(file);
  }
  return { ...comparison, untrustedDrills };
}

function rulesFromCatalog({ catalog }: ListedView, { lastAcceptedAt }: InspectionContext) {
  const { files = [], obsolete = [], pins = [] } = catalog ?? {};
  const catalogued = new Set([...files, ...obsolete]);
  return {
    isNew: (name: string) => !catalogued.has(name),
    pending: new Set(pins.filter(({ reason }) => reason === 'not compared').map(({ name }) => name)),
    acceptedAt: catalog ? (catalog.deletion_accepted_at ?? undefined) : lastAcceptedAt,
  };
}

/** Without the catalog, only this node's latest upload is checked, unless a catalog might already cover it. */
function rulesWithoutCatalog({ snapshots, catalogs, catalog, denied }: ListedView) {
  const unreadable = catalogs.find(({ revision }) => revision > (catalog?.revision ?? 0));
  const upload = snapshots.find(({ is_own_upload }) => is_own_upload);
  const isUnchecked =
    upload && !catalog?.files.includes(upload.name) && upload.stored_at > (unreadable?.storedAt ?? '');
  const newName = isUnchecked ? upload.name : undefined;
  return {
    // Without the permission to read manifests, there is nothing to compare.
    isNew: (name: string) => name === newName && !denied.has(name),
    pending: new Set<string>(),
    // The unreadable catalog might record that an earlier deletion was accepted.
    acceptedAt: unreadable?.storedAt ?? catalog?.deletion_accepted_at ?? undefined,
  };
}
