// This folder detects a mass deletion: a secrets engine has less than half of the data that it had in a
// snapshot from the past day. Each finding pins a snapshot from before the deletion until an operator accepts
// it. This file selects and reads the manifests, and `compare-counts.ts` compares them.

import { inParallel } from '../../../base/async/parallel.ts';
import { DAY_MS } from '../../../base/units.ts';
import { ignoreCodes } from '../../../errors.ts';
import {
  hasUnknownContents,
  isVerifiedRegularSnapshot,
  type StoredSnapshot,
} from '../../snapshot/stored-snapshot.ts';
import { readManifest, type SnapshotFolder } from '../../storage/snapshots/folder.ts';
import { UNUSABLE_FILE_CODES } from '../../storage/snapshots/signed-files.ts';
import { continues } from '../breaks.ts';
import { type EngineLabel, findLabel, findMassDeletions, type MassDeletion } from './compare-counts.ts';

export interface ComparisonRules {
  readonly now: Date;
  /** When someone last accepted a mass deletion or a clone. */
  readonly acceptedAt: string | undefined;
  readonly ignoredEngines: readonly string[];
  /** The snapshots with which an earlier check could not compare. Each check retries them. */
  readonly pending: ReadonlySet<string>;
  /**
   * Whether the catalog lacks this snapshot, which means that the snapshot was not checked for a mass
   * deletion yet.
   */
  isNew(name: string): boolean;
}

export interface Comparison {
  readonly deletions: readonly MassDeletion[];
  /** The paths of the secrets engines in the latest snapshot, by UUID. */
  readonly paths: ReadonlyMap<string, EngineLabel | undefined>;
  /** The earlier snapshots with which the latest snapshot was compared. */
  readonly compared: readonly string[];
  /** The earlier snapshots that had to be compared, but were not, because a manifest could not be read. */
  readonly notCompared: readonly string[];
}

/**
 * Selects the verified snapshots that lead up to the cluster's current data, latest first. A restore removes
 * data on purpose. So the snapshots from before the last restore are left out, except for its source.
 */
export function selectSinceRestore(
  latestFirst: readonly StoredSnapshot[],
  [restore]: readonly StoredSnapshot[],
): readonly StoredSnapshot[] {
  const regular = latestFirst.filter(isVerifiedRegularSnapshot);
  if (!restore) return regular;
  const [sourceName] = restore.manifest?.keep?.also ?? [];
  const source = latestFirst.filter(({ name, state }) => name === sourceName && state === 'verified');
  return [...regular.filter(({ name }) => name >= restore.name), ...source];
}

/**
 * Compares each new snapshot with earlier snapshots, to find a mass deletion. Finds nothing if the latest
 * snapshot was already checked. Rejects if the destination fails.
 */
export async function checkForMassDeletion(
  folder: SnapshotFolder,
  latestFirst: readonly StoredSnapshot[],
  rules: ComparisonRules,
  signal: AbortSignal,
): Promise<Comparison> {
  const { isNew, ignoredEngines, pending, now } = rules;
  // A snapshot with unknown contents has no counts. The status says so, and retention keeps the last snapshot
  // that has counts, so the next such snapshot is compared with it.
  const [latest, ...earlier] = latestFirst.filter((snapshot) => !hasUnknownContents(snapshot));
  const [previous] = earlier;
  if (!latest || !previous || !isNew(latest.name))
    return { deletions: [], paths: new Map(), compared: [], notCompared: [] };

  // Two snapshots are always compared with the latest snapshot, however old they are: its predecessor, and
  // the last snapshot that was already checked. Otherwise, a deletion during an outage of more than a day
  // would go unnoticed.
  const lastChecked = earlier.find(({ name }) => !isNew(name)) ?? previous;
  // There are several new snapshots after a failed update. Any of them can be the only one that has the data,
  // or the only one that lacks it.
  const unchecked = thinOut(earlier.slice(0, earlier.indexOf(lastChecked)));
  const retried = thinOut(earlier.filter(({ name }) => pending.has(name)));
  const required = new Set([previous, lastChecked]);
  // The last snapshot that had the data can be a clone's, so the last one of the same history is pinned, too.
  const sameHistory = earlier.filter(
    ({ manifest }) => manifest && latest.manifest && continues(latest.manifest, manifest),
  );
  const lastOfSameHistory = sampleOfPastDay(sameHistory, rules).slice(0, 1);
  const selected = new Set([
    ...required,
    ...unchecked,
    ...retried,
    ...lastOfSameHistory,
    ...sampleOfPastDay(earlier, rules),
  ]);

  const read = async ({ name }: StoredSnapshot) => {
    const file = await ignoreCodes(
      readManifest(folder, name, signal),
      ...UNUSABLE_FILE_CODES,
      'storage_denied',
    );
    // A manifest without `engines` has nothing to compare, so it counts as unreadable.
    return file?.manifest.engines ? file.manifest : undefined;
  };
  const results = await inParallel(
    [latest, ...earlier.filter((snapshot) => selected.has(snapshot))],
    read,
    signal,
  );
  const manifests = results.filter((manifest) => manifest !== undefined);
  const newNames = new Set([latest, ...unchecked].map(({ name }) => name));
  const deletions = manifests.flatMap((manifest, index) =>
    newNames.has(manifest.name)
      ? findMassDeletions(manifests.slice(index + 1), manifest, ignoredEngines)
      : [],
  );

  const [current] = results;
  const ofSameHistory = manifests.filter(({ name }) =>
    sameHistory.some((snapshot) => snapshot.name === name),
  );
  if (current) deletions.push(...findMassDeletions(ofSameHistory, current, ignoredEngines));
  const compared = current ? manifests.slice(1).map(({ name }) => name) : [];
  return {
    deletions: deletions.map((deletion) => ({ ...deletion, found_at: now.toISOString() })),
    paths: new Map(current && Object.keys(current.mounts).map((uuid) => [uuid, findLabel(current, uuid)])),
    compared,
    notCompared: [...required].map(({ name }) => name).filter((name) => !compared.includes(name)),
  };
}

/** Thousands of snapshots can be waiting for a check, and reading all their manifests would take too long. */
const MAX_BACKLOG_SAMPLES = 24;

/** Selects evenly spaced snapshots, including the oldest. */
function thinOut(latestFirst: readonly StoredSnapshot[]): readonly StoredSnapshot[] {
  const step = Math.ceil(latestFirst.length / MAX_BACKLOG_SAMPLES);
  return latestFirst.toReversed().filter((_, index) => index % step === 0);
}

const LATEST_SAMPLE_COUNT = 4;

/**
 * Selects the latest few snapshots of the past day, and the first snapshot of each hour. Reading all
 * manifests of a day could take too long.
 */
function sampleOfPastDay(
  latestFirst: readonly StoredSnapshot[],
  { now, acceptedAt }: ComparisonRules,
): readonly StoredSnapshot[] {
  const dayAgo = new Date(now.getTime() - DAY_MS).toISOString();
  const recent = latestFirst.filter(
    ({ taken_at }) => taken_at >= dayAgo && (acceptedAt === undefined || taken_at >= acceptedAt),
  );
  const hours = Map.groupBy(recent, ({ taken_at }) => taken_at.slice(0, 13));
  const firstOfEachHour = [...hours.values()].map((hour) => hour.at(-1)!);
  return [...recent.slice(0, LATEST_SAMPLE_COUNT), ...firstOfEachHour];
}
