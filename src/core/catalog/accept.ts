// With the `accept` command, an operator confirms that missing files, a mass deletion or a clone are
// expected. The command removes that one kind of problem from a catalog, and nothing else. It takes two
// steps: first it lists the items for the operator, then it accepts exactly those items. It never looks for a
// new mass deletion or clone, and never deletes a snapshot.

import { hash } from 'node:crypto';
import { DAY_MS, formatDuration } from '../../base/units.ts';
import { SnapshotError } from '../../errors.ts';
import { describeBreak } from './breaks.ts';
import { type Catalog, mergeTimedPins, newCatalog } from './catalog.ts';
import type { PlannedChange } from './commit.ts';
import { describeMassDeletions } from './mass-deletion/compare-counts.ts';
import { ALERT_UPDATE_MS, selectJustAdded } from './mass-deletion/incidents.ts';
import { forgetFiles, withUnstored } from './memory.ts';
import type { ListedView } from './view.ts';

const ACCEPTABLE = ['missing', 'mass-deletion', 'clone'] as const;
export type Acceptable = (typeof ACCEPTABLE)[number];

export function toAcceptable(word: string): Acceptable {
  const what = ACCEPTABLE.find((candidate) => candidate === word);
  if (what) return what;
  throw new SnapshotError('usage', `accept: name what you accept: ${ACCEPTABLE.join(', ')}`);
}

/** The items that would be accepted at a destination, or that were accepted. */
export interface AcceptedItems {
  /** One sentence for each item. */
  readonly items: readonly string[];
  /**
   * A hash of the items. The operator's confirmation includes it, so that an item that has appeared in the
   * meantime is not accepted unseen.
   */
  readonly digest: string;
}

export interface AcceptRequest {
  readonly what: Acceptable;
  /**
   * The digest of the items that the operator has confirmed, or `all`. Without this field, the items are only
   * listed, and nothing is accepted.
   */
  readonly confirm?: string | undefined;
  /** Whether nobody reads the list before it is confirmed, as with `--yes`. */
  readonly isUnattended?: boolean | undefined;
}

interface AcceptRules {
  describe(catalog: Catalog, view: ListedView): readonly string[];
  remove(catalog: Catalog, view: ListedView, now: Date): Catalog;
}

const ACCEPT_RULES: Readonly<Record<Acceptable, AcceptRules>> = {
  missing: {
    describe(_, { missing, readError }) {
      const items = missing.map((name) => `${name} is missing`);
      // `accept missing` also replaces an unreadable catalog with a new catalog, so that is listed as an
      // item. The exception is a missing permission to read, because the new catalog would be just as
      // unreadable.
      if (!readError || readError.code === 'storage_denied') return items;
      return [`${readError.message}; a new catalog only has the pins that this host knows`, ...items];
    },
    remove(catalog, { missing }, now) {
      const missingNames = new Set(missing);
      const files = catalog.files.filter((name) => !missingNames.has(name));
      return { ...catalog, files, missing_accepted_at: nextAcceptanceTime(catalog.missing_accepted_at, now) };
    },
  },
  'mass-deletion': {
    describe: ({ losses }) => describeMassDeletions(losses),
    remove(catalog, _, now) {
      const pinnedNames = catalog.losses.map(({ name }) => name);
      const deletion_accepted_at = nextAcceptanceTime(catalog.deletion_accepted_at, now);
      return { ...keepForOneDay(catalog, pinnedNames, now), losses: [], deletion_accepted_at };
    },
  },
  clone: {
    describe: ({ breaks }) => breaks.map(describeBreak),
    remove(catalog, _, now) {
      // Without the breaks, nothing shows which of the earlier snapshots are from the clone. If new snapshots
      // were compared with them, the clone's own secrets would look like a mass deletion.
      const deletion_accepted_at = nextAcceptanceTime(catalog.deletion_accepted_at, now);
      // Retention was paused because of the clone. Accepting the clone ends the pause, after which retention
      // could delete any snapshot. So all snapshots are kept for one more day, in case that was a mistake.
      return { ...keepForOneDay(catalog, catalog.files, now), breaks: [], deletion_accepted_at };
    },
  },
};

/** Lists the items, and plans to accept them if the request confirms them. */
export function planAcceptance(
  view: ListedView,
  { what, confirm, isUnattended }: AcceptRequest,
  {
    destination,
    isWatcher,
    now,
  }: { readonly destination: string; readonly isWatcher: boolean; readonly now: Date },
): AcceptedItems & PlannedChange {
  const { missing, readError } = view;
  const previous = withUnstored(view.catalog ?? newCatalog(destination), view, now);
  const items = ACCEPT_RULES[what].describe(previous, view);
  const listed = { items, digest: hash('sha256', JSON.stringify(items)).slice(0, 16) };
  if (items.length === 0) return listed;

  if (what !== 'missing' && isWatcher)
    throw new SnapshotError('refused', 'a watcher cannot change the catalog', {
      advice: 'run this on a node',
    });
  if (what !== 'missing' && readError) throw readError;
  if (confirm === undefined) return listed;
  if (confirm !== 'all' && confirm !== listed.digest)
    throw new SnapshotError('refused', 'the list has changed, so nothing was accepted', {
      subject: destination,
      advice: 'run the command again',
    });
  if (what === 'mass-deletion' && isUnattended) refuseJustAdded(previous, destination, now);

  // A watcher only reads. It forgets what it expects, so that it trusts the stored catalog from now on.
  if (isWatcher)
    return { ...listed, unlessStored: () => ({ catalog: undefined, catalog_version: undefined, seen: [] }) };
  if (readError?.code === 'storage_denied')
    return { ...listed, unlessStored: (memory) => forgetFiles(memory, missing) };
  return { ...listed, catalog: ACCEPT_RULES[what].remove(previous, view, now) };
}

/** The snapshot that follows a recovery can reveal another deletion, a moment before a script accepts the first. */
function refuseJustAdded({ losses }: Catalog, destination: string, now: Date): void {
  const added = describeMassDeletions(selectJustAdded(losses, now));
  if (added.length === 0) return;
  const fact = `another mass deletion was just found, so nothing was accepted: ${added.join(', ')}`;
  throw new SnapshotError('refused', fact, {
    subject: destination,
    advice: `if that one is intended, too, run this without --yes, or again in ${formatDuration(ALERT_UPDATE_MS)}`,
  });
}

/**
 * Pins these snapshots for one more day. After `accept`, retention could delete them right away, and the
 * operator might have accepted by mistake.
 */
function keepForOneDay(catalog: Catalog, names: readonly string[], now: Date): Catalog {
  const until = new Date(now.getTime() + DAY_MS).toISOString();
  const released = names.map((name) => ({ name, until, reason: 'released' }) as const);
  return { ...catalog, pins: mergeTimedPins([...catalog.pins, ...released], now) };
}

/**
 * Returns the time to record for an acceptance, which is normally now. If the previous acceptance is from a
 * node whose clock is ahead, the result is one millisecond after that acceptance, so that the times always
 * increase.
 */
function nextAcceptanceTime(previous: string | null, now: Date): string {
  const earliestMs = previous ? Date.parse(previous) + 1 : 0;
  return new Date(Math.max(now.getTime(), earliestMs)).toISOString();
}
