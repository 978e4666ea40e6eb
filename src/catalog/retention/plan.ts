// Works out the next catalog of a destination, after a new snapshot or for `prune`. It adds the verified
// files, looks for a clone and for a mass deletion, and applies `retain`. The caller stores that catalog, and
// only then deletes the snapshots in the plan. So if any step fails, nothing is deleted.

import { isDeepStrictEqual } from 'node:util';
import { DAY_MS, WEEK_MS } from '../../base/units.ts';
import type { RetentionPolicy } from '../../configuration/keys/retention.ts';
import { ignoreCodes } from '../../errors.ts';
import { takenAt } from '../../snapshot/name.ts';
import {
  INACCESSIBLE_FILE_CODES,
  isFromOtherCluster,
  isInFuture,
  isRewritten,
  type StoredSnapshot,
  wasStoredPromptly,
} from '../../snapshot/stored-snapshot.ts';
import type { SnapshotFolder } from '../../storage/snapshots/folder.ts';
import { readDrill } from '../../storage/snapshots/results.ts';
import { findBreaks } from '../breaks.ts';
import {
  type Catalog,
  findPins,
  mergeMassDeletions,
  mergeTimedPins,
  newCatalog,
  type TimedPin,
  toFileList,
} from '../catalog.ts';
import { type Inventory, verifiedNames } from '../read/read-view.ts';
import { checkForMassDeletion, selectSinceRestore } from '../mass-deletion/mass-deletion.ts';
import { type CatalogMemory, expectedFiles, findingsOf, toUnstored } from '../memory.ts';
import { type RetainContext, recordRetain } from './recorded-retain.ts';
import { planRetention, type RetentionContext, type RetentionPlan } from './rules.ts';

export interface CatalogUpdate {
  /**
   * The catalog to store before anything is deleted. It is undefined if the current catalog cannot be read,
   * or if the changes are too minor to store yet.
   */
  readonly catalog: Catalog | undefined;
  /** What to keep and delete, among the snapshots that are there. */
  readonly plan: RetentionPlan;
  /** The names of all snapshots that retention no longer keeps, including missing ones. */
  readonly dropped: readonly string[];
  /** The snapshots that could not be compared with the latest snapshot, because a manifest is unreadable. */
  readonly notCompared?: readonly string[];
  /** The findings that this node has to remember itself, because the current catalog cannot be read. */
  readonly unstored?: CatalogMemory['unstored'];
}

export interface UpdateContext extends RetainContext, Omit<RetentionContext, 'pins' | 'missing' | 'breaks'> {
  /** The snapshots that `restore` has taken after a restore, at any destination, latest first. */
  readonly restores: readonly StoredSnapshot[];
  readonly ignoredEngines: readonly string[];
  /** When someone last accepted a mass deletion or a clone at any of the cluster's destinations. */
  readonly lastAcceptedAt?: string | undefined;
}

/**
 * Returns the next catalog and the snapshots to delete. It reads from the destination, but changes nothing
 * there.
 */
export async function planCatalogUpdate(
  folder: SnapshotFolder,
  inventory: Inventory,
  context: UpdateContext,
  signal: AbortSignal,
): Promise<CatalogUpdate> {
  if (inventory.readError) return await planWithoutCatalog(folder, inventory, context, signal);
  const { now } = context;
  // A new destination can get copies of the snapshots from before a deletion that was accepted elsewhere.
  const stored = inventory.memory.catalog ?? {
    ...newCatalog(folder.storage.name),
    deletion_accepted_at: context.lastAcceptedAt ?? null,
  };
  const previous = { ...stored, ...findingsOf(inventory.memory) };
  const catalogued = new Set([...previous.files, ...previous.obsolete]);
  const isNew = (name: string) => !catalogued.has(name);
  const history = inventory.snapshots.filter((snapshot) => !isInFuture(snapshot, now));

  const breaks = findBreaks(history, previous.breaks, { now, isNew });
  // The search for a mass deletion ignores breaks, so that no finding can hide another.
  const comparable = selectSinceRestore(history, context.restores);
  const pending = new Set(previous.pins.filter(awaitsComparison).map(({ name }) => name));
  const comparison = { ...context, isNew, pending, acceptedAt: previous.deletion_accepted_at ?? undefined };
  const { deletions, paths, compared, notCompared } = await checkForMassDeletion(
    folder,
    comparable,
    comparison,
    signal,
  );
  // A deletion that was recorded without access to `sys/mounts` has a UUID in place of the path.
  const recorded = previous.losses.map((loss) => ({ ...loss, ...paths.get(loss.mount) }));
  const pins = previous.pins.filter((pin) => !(awaitsComparison(pin) && compared.includes(pin.name)));
  const untrustedDrills = await findUntrustedDrills(folder, inventory.drills.filter(isNew), signal);

  const extended = {
    ...previous,
    ...recordRetain(previous, context),
    files: collectFiles(inventory, untrustedDrills, context),
    pins: collectTimedPins(pins, history, notCompared, now),
    losses: mergeMassDeletions(recorded, deletions),
    breaks,
  };
  const { plan, dropped } = applyRetention(inventory.snapshots, extended, inventory, context);
  const catalog = withoutDropped(extended, dropped, inventory);
  return {
    catalog: canSkipStoring(catalog, inventory, now) ? undefined : catalog,
    plan,
    dropped,
    notCompared,
  };
}

function awaitsComparison({ reason }: TimedPin): boolean {
  return reason === 'not compared';
}

/**
 * Plans retention if the catalog cannot be read. The unreadable catalog might pin any snapshot that
 * existed when it was stored. So this node only applies the setting `retain` to the snapshots that it has
 * uploaded itself since then, because it knows their manifests.
 */
async function planWithoutCatalog(
  folder: SnapshotFolder,
  inventory: Inventory,
  context: UpdateContext,
  signal: AbortSignal,
): Promise<CatalogUpdate> {
  const remembered = inventory.memory.catalog ?? newCatalog('');
  const catalogued = new Set(remembered.files);
  const unreadCatalog = inventory.catalogs.find(({ revision }) => revision > remembered.revision);
  const isOwnUncataloguedUpload = ({ name, stored_at, is_own_upload }: StoredSnapshot) =>
    is_own_upload && !catalogued.has(name) && (!unreadCatalog || stored_at > unreadCatalog.storedAt);
  const ownUploads = inventory.snapshots.filter(isOwnUncataloguedUpload);

  const history = inventory.snapshots.filter((snapshot) => !isInFuture(snapshot, context.now));
  const comparison = {
    ...context,
    // Without the permission to read manifests, there is nothing to compare.
    isNew: (name: string) => name === ownUploads[0]?.name && !inventory.denied.has(name),
    pending: new Set<string>(),
    // The unreadable catalog might record that an earlier deletion was accepted.
    acceptedAt: unreadCatalog?.storedAt ?? remembered.deletion_accepted_at ?? undefined,
  };
  const comparable = selectSinceRestore(history, context.restores);
  const { deletions, compared } = await checkForMassDeletion(folder, comparable, comparison, signal);

  const { losses, breaks } = findingsOf(inventory.memory);
  const extended = {
    ...remembered,
    retain: context.retain,
    files: toFileList(expectedFiles(inventory.memory)),
    pins: collectTimedPins(remembered.pins, inventory.snapshots, [], context.now),
    losses: mergeMassDeletions(losses, deletions),
    breaks,
  };
  const missing = inventory.missing.filter((name) => !catalogued.has(name));
  const { plan, dropped } = applyRetention(ownUploads, extended, { ...inventory, missing }, context);
  const reasons = ['the catalog cannot be read'];
  const otherSnapshots = inventory.snapshots
    .filter((snapshot) => !isOwnUncataloguedUpload(snapshot))
    .map(({ name }) => ({ name, reasons }));
  return {
    catalog: undefined,
    plan: { ...plan, keep: [...plan.keep, ...otherSnapshots] },
    dropped,
    unstored: compared.length > 0 ? toUnstored(extended) : inventory.memory.unstored,
  };
}

/**
 * An update reads at most this many new drill records, because an attacker could add any number of forged
 * records. Later updates read the remaining records.
 */
const MAX_NEW_DRILLS = 100;

/**
 * Returns the names of the new drill records that must not enter the catalog: those that are not trusted, and
 * those that were not read.
 */
async function findUntrustedDrills(
  folder: SnapshotFolder,
  oldestFirst: readonly string[],
  signal: AbortSignal,
): Promise<readonly string[]> {
  const untrusted = oldestFirst.slice(0, -MAX_NEW_DRILLS);
  for (const file of oldestFirst.slice(-MAX_NEW_DRILLS)) {
    const record = await ignoreCodes(readDrill(folder, file, signal), ...INACCESSIBLE_FILE_CODES);
    if (!record) untrusted.push(file);
  }
  return untrusted;
}

/**
 * Returns the files that the next catalog expects: those that were expected before, and the new verified
 * files. Files that a lifecycle rule has deleted, as the setting `expires_after` allows, are left out.
 */
function collectFiles(
  { memory, snapshots, drills, expired }: Inventory,
  untrustedDrills: readonly string[],
  { clusterId, now }: UpdateContext,
): readonly string[] {
  // The catalog does not expect another cluster's snapshots. After a cluster was replaced, an alert tells the
  // operator to move the old cluster's snapshots away, and they must not count as missing then.
  const foreign = snapshots.filter((snapshot) => isFromOtherCluster(snapshot, clusterId));
  const unwanted = new Set([...expired, ...untrustedDrills, ...foreign.map(({ name }) => name)]);
  const files = toFileList([...expectedFiles(memory), ...verifiedNames(snapshots, now), ...drills]);
  return files.filter((name) => !unwanted.has(name));
}

/**
 * A manifest can ask for a pin, as after `snapshot --keep`. That is copied into the catalog, so that it lasts
 * even if someone deletes a manifest.
 */
function collectTimedPins(
  previous: readonly TimedPin[],
  snapshots: readonly StoredSnapshot[],
  notCompared: readonly string[],
  now: Date,
): readonly TimedPin[] {
  const pins = [...previous];
  for (const { name, state, manifest } of snapshots) {
    if (!manifest?.keep || state === 'suspicious') continue;
    const { until, also } = manifest.keep;
    for (const kept of [name, ...also]) pins.push({ name: kept, until, reason: 'requested' });
  }
  for (const name of notCompared) {
    const until = new Date(now.getTime() + WEEK_MS).toISOString();
    pins.push({ name, until, reason: 'not compared' });
  }
  return mergeTimedPins(pins, now);
}

/**
 * Applies the catalog's rule to the existing snapshots, and to the missing snapshots as if they still
 * existed. So the catalog stops expecting a missing snapshot when retention would have deleted it anyway.
 */
function applyRetention(
  snapshots: readonly StoredSnapshot[],
  catalog: Catalog & { readonly retain: RetentionPolicy },
  inventory: Pick<Inventory, 'missing'>,
  context: UpdateContext,
): Pick<CatalogUpdate, 'plan' | 'dropped'> {
  const listed = new Set(snapshots.map(({ name }) => name));
  const missing = inventory.missing.filter((name) => takenAt(name));
  const plan = planRetention(snapshots, catalog.retain, {
    ...context,
    pins: findPins(catalog, context.now),
    missing,
    breaks: catalog.breaks,
  });
  const keep = plan.keep.filter(({ name }) => listed.has(name));
  const remove = plan.remove.filter((name) => listed.has(name));
  return { plan: { ...plan, keep, remove }, dropped: plan.remove };
}

/**
 * Returns a catalog that no longer expects the snapshots that retention has dropped. It also updates
 * `obsolete` and `rewritten`.
 */
function withoutDropped(catalog: Catalog, dropped: readonly string[], { snapshots }: Inventory): Catalog {
  const droppedNames = new Set(dropped);
  const listed = new Set(snapshots.map(({ name }) => name));
  const intactCopies = snapshots.filter(
    (snapshot) => snapshot.state === 'verified' && !wasStoredPromptly(snapshot) && !isRewritten(snapshot),
  );
  return {
    ...catalog,
    files: catalog.files.filter((name) => !droppedNames.has(name)),
    // An object lock can delay the deletion of a dropped snapshot, and its manifest can become unreadable in
    // the meantime. Retention normally keeps a snapshot with an unreadable manifest, so only this list shows
    // that the snapshot can be deleted.
    obsolete: catalog.files.filter((name) => droppedNames.has(name) && listed.has(name)),
    rewritten: intactCopies.map(({ name, stored_at }) => ({ name, stored_at })),
  };
}

/**
 * Each update deletes all but two revisions of the catalog. So if this many revisions have outlasted
 * an update, the credentials or an object lock must forbid deleting them.
 */
const UNDELETABLE_REVISIONS_THRESHOLD = 10;

/**
 * Whether storing the new catalog can be skipped. If old revisions cannot be deleted, a new revision for each
 * snapshot would take gigabytes within a year. So at such a destination, a catalog that only adds files is
 * stored at most once a day. In between, each node remembers the new files itself.
 */
function canSkipStoring(catalog: Catalog, { memory, catalogs }: Inventory, now: Date): boolean {
  const { catalog: previous } = memory;
  const previousFile = catalogs.find(({ revision }) => revision === previous?.revision);
  if (!previous?.stored_at || !previousFile) return false;
  // Forged files do not count, because it takes an update to delete them.
  const undeleted = catalogs.filter(
    ({ revision, storedAt }) => revision <= previousFile.revision && storedAt <= previousFile.storedAt,
  );
  if (undeleted.length < UNDELETABLE_REVISIONS_THRESHOLD) return false;
  const isRecent = Math.abs(now.getTime() - Date.parse(previous.stored_at)) < DAY_MS;
  const files = new Set(catalog.files);
  const onlyAddsFiles =
    previous.files.every((name) => files.has(name)) &&
    isDeepStrictEqual({ ...catalog, files: previous.files }, previous);
  return isRecent && onlyAddsFiles;
}
