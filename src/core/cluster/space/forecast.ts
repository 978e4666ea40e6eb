// Predicts how many snapshots the destinations on a disk will add before retention keeps their number constant.
// This file does no I/O.

import { averageIntervalMs } from '../../../base/time/schedule.ts';
import { DAY_MS, formatBytes, formatCount, HOUR_MS } from '../../../base/units.ts';
import { KEEP_ALL, keepsEverything, type RetentionPolicy } from '../../../configuration/keys/retention.ts';
import type { SnapshotError } from '../../../errors.ts';
import { findPolicy } from '../../catalog/retention/recorded-retain.ts';
import { actualIntervalMs } from '../../catalog/retention/rules.ts';
import { findLackOfSpace, neededBytes, type Space, spaceError } from '../../storage/disk-space.ts';
import type { Destination } from '../cluster.ts';
import type { ListedDestination } from './measure-space.ts';

/** The warning looks this far ahead, so that it leaves time for a weekend. */
const LOOKAHEAD_MS = 3 * DAY_MS;
const MIN_LOOKAHEAD_RUNS = 3;
const MAX_LOOKAHEAD_RUNS = 100;

/** How many snapshots will be added to a disk. */
export interface Growth {
  readonly soon: number;
  /** This is infinite if `retain` keeps everything, and nothing expires. */
  readonly eventually: number;
}

interface ForecastContext {
  readonly destinations: readonly Destination[];
  readonly listed: readonly ListedDestination[];
  /** The space of all destinations, which shows those that share a disk. */
  readonly spaces: readonly Space[];
  readonly now: Date;
}

/** Adds up the growth of all destinations that share this space. */
export function forecastGrowth(space: Space, { destinations, listed, spaces, now }: ForecastContext): Growth {
  const sharing = space.disk ? spaces.filter(({ disk }) => disk?.id === space.disk?.id) : [space];
  let soon = 0;
  let eventually = 0;
  for (const { storage, retain, rule, expiresAfterMs = Number.POSITIVE_INFINITY } of destinations) {
    if (!sharing.some(({ destination }) => destination === storage.name)) continue;
    const {
      snapshots = [],
      count = snapshots.length,
      catalog,
      read_failure,
    } = listed.find(({ name }) => name === storage.name) ?? {};
    const everyMs = actualIntervalMs(averageIntervalMs(rule, now), snapshots, now);
    const maxCount = Math.ceil(expiresAfterMs / everyMs);
    const countAdded = (policy: RetentionPolicy, historyMs: number) =>
      Math.max(0, Math.min(maxCount, countRetained(policy, everyMs, historyMs)) - count);

    const runs = Math.min(
      MAX_LOOKAHEAD_RUNS,
      Math.max(MIN_LOOKAHEAD_RUNS, Math.ceil(LOOKAHEAD_MS / everyMs)),
    );
    const oldest = snapshots.at(-1);
    const historyMs = Math.max(count * everyMs, oldest ? now.getTime() - Date.parse(oldest.taken_at) : 0);
    const countAddedIn = (runCount: number, policy: RetentionPolicy) =>
      Math.min(runCount, countAdded(policy, historyMs + runCount * everyMs));
    // A lower `retain` has to wait, and the disk can fill in the meantime.
    const { policy, until } = findPolicy({ retain, catalog }, now);
    const waitingRuns = until ? Math.ceil((Date.parse(until) - now.getTime()) / everyMs) : 0;
    // Retention deletes nothing while the catalog is unreadable.
    const countAddedSoon = countAddedIn(runs, read_failure ? KEEP_ALL : retain);
    soon += Math.max(countAddedSoon, countAddedIn(Math.min(runs, waitingRuns), policy));
    eventually += countAdded(retain, Number.POSITIVE_INFINITY);
  }
  return { soon, eventually };
}

/** Estimates how many snapshots a policy keeps, once they have been taken at this interval for `historyMs`. */
export function countRetained(policy: RetentionPolicy, everyMs: number, historyMs: number): number {
  if (keepsEverything(policy)) return Number.POSITIVE_INFINITY;
  const rules = [
    { periodMs: everyMs, count: Math.max(policy.last, Math.ceil(policy.within_ms / everyMs)) },
    { periodMs: HOUR_MS, count: policy.hourly },
    { periodMs: DAY_MS, count: policy.daily },
    { periodMs: 7 * DAY_MS, count: policy.weekly },
    { periodMs: 30 * DAY_MS, count: policy.monthly },
    { periodMs: 365 * DAY_MS, count: policy.yearly },
  ];
  // Each rule only adds snapshots that are older than those which the denser rules already keep.
  let total = 0;
  let coveredMs = 0;
  for (const { periodMs, count } of rules) {
    const stepMs = Math.max(periodMs, everyMs);
    const reachMs = Math.max(coveredMs, Math.min(historyMs, count * stepMs));
    total += Math.ceil((reachMs - coveredMs) / stepMs);
    coveredMs = reachMs;
  }
  return total;
}

/**
 * Returns a warning if the space would run out, or nearly so, with this many more snapshots. The margin is for
 * what cannot be predicted, such as the growth of Vault's data and of logs.
 */
export function findComingShortage(
  space: Space,
  snapshotBytes: number,
  added: number,
): SnapshotError | undefined {
  const marginBytes = Math.max(snapshotBytes, space.disk?.reserveBytes ?? 0);
  const limitBytes = neededBytes(space, snapshotBytes);
  if (space.freeBytes >= limitBytes + added * snapshotBytes + marginBytes) return undefined;
  const fact = `${formatBytes(space.freeBytes)} free, and snapshots stop below ${formatBytes(limitBytes)}`;
  const growth = added > 0 ? `, after ${describeRoom(space, snapshotBytes)}` : '';
  return findLackOfSpace(space, snapshotBytes) ?? spaceError(space, `${fact}${growth}`);
}

/** Returns a text such as `about 12 more snapshots of 200 MB`. At least one snapshot must fit. */
export function describeRoom(space: Space, snapshotBytes: number): string {
  const count = 1 + Math.floor((space.freeBytes - neededBytes(space, snapshotBytes)) / snapshotBytes);
  return `about ${formatCount(count, 'more snapshot')} of ${formatBytes(snapshotBytes)}`;
}
