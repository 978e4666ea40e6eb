// Decides which snapshots a destination lacks, for the commands `copy` and `list`. No recovery uses this
// file. A missing snapshot that is in the catalog is always copied back. Any other snapshot has to meet three
// conditions: it fits the destination's schedule, retention would keep it, and it would not have expired
// there.

import { isDeepStrictEqual } from 'node:util';
import { intervalMs } from '../base/time/schedule.ts';
import { findingsOf } from '../core/catalog/memory.ts';
import { findPolicy } from '../core/catalog/retention/recorded-retain.ts';
import { planRetention } from '../core/catalog/retention/retention.ts';
import type { View } from '../core/catalog/view.ts';
import type { Destination } from '../core/cluster/cluster.ts';
import { tickAfter } from '../core/cluster/due.ts';
import { isInFuture, lacksManifest, type StoredSnapshot } from '../core/snapshot/stored-snapshot.ts';
import type { MissingCopy } from '../core/storage/snapshots/copy.ts';

export interface DestinationContents extends View {
  readonly destination: Destination;
}

/**
 * Finds the snapshots that a destination lacks and that can be copied to it from `sources`. The latest
 * snapshots come first, because they are the most valuable.
 */
export function findMissingCopies(
  target: DestinationContents,
  sources: readonly DestinationContents[],
  now: Date,
): readonly MissingCopy<Destination>[] {
  const { destination, snapshots } = target;
  // A destination with a static name stores every snapshot under the same file name. It has no history, so
  // there is nothing to copy to it.
  if (destination.staticName !== undefined) return [];

  const existing = new Map(snapshots.map((snapshot) => [snapshot.name, snapshot]));
  const available = listAvailable(sources, destination, now);
  const missing: MissingCopy<Destination>[] = [];
  for (const [name, copies] of Map.groupBy(available, ({ snapshot }) => snapshot.name)) {
    const stored = existing.get(name);
    // A snapshot without a manifest counts as missing, because it might be the leftover of an upload that was
    // killed.
    if (stored && !lacksManifest(stored)) continue;
    existing.delete(name);
    missing.push({ snapshot: copies[0]!.snapshot, from: copies.map(({ source }) => source) });
  }
  if (missing.length === 0) return [];

  const present = [...existing.values()].filter((snapshot) => !snapshot.is_unsigned);
  const scheduled = keepOnePerInterval(missing, present, destination);
  const retained = new Set(applyRetention(scheduled, { ...target, snapshots: present }, now));
  const reportedNames = new Set(target.missing);
  const wanted = missing.filter((copy) => retained.has(copy) || reportedNames.has(copy.snapshot.name));
  return wanted.toSorted((a, b) => (a.snapshot.taken_at < b.snapshot.taken_at ? 1 : -1));
}

function listAvailable(sources: readonly DestinationContents[], target: Destination, now: Date) {
  const available: { readonly snapshot: StoredSnapshot; readonly source: Destination }[] = [];
  for (const { destination: source, snapshots } of sources) {
    if (source === target || source.staticName !== undefined) continue;
    for (const snapshot of snapshots)
      if (snapshot.state === 'verified' && !isInFuture(snapshot, now)) available.push({ snapshot, source });
  }
  return available;
}

/**
 * Selects at most one snapshot to copy for each interval of this destination's schedule. Otherwise, copies
 * from an hourly destination would push out the history of a destination that keeps its last 30 daily
 * snapshots. The limit does not apply to snapshots that were not scheduled, such as manual snapshots, or to
 * snapshots from a destination with the same schedule.
 */
function keepOnePerInterval(
  missing: readonly MissingCopy<Destination>[],
  present: readonly StoredSnapshot[],
  { rule }: Destination,
): readonly MissingCopy<Destination>[] {
  const intervalOf = ({ taken_at, manifest }: StoredSnapshot) =>
    tickAfter(rule, Date.parse(taken_at), manifest?.cluster_id ?? '');
  const filledIntervals = new Set(present.map(intervalOf));
  const oldestFirst = missing.toSorted((a, b) => (a.snapshot.taken_at < b.snapshot.taken_at ? -1 : 1));
  return oldestFirst.filter(({ snapshot, from }) => {
    const isUnscheduled = snapshot.manifest?.reason !== 'schedule';
    const hasSameSchedule = from.some((source) => isDeepStrictEqual(source.rule, rule));
    const interval = intervalOf(snapshot);
    const isFirstInInterval = !filledIntervals.has(interval);
    filledIntervals.add(interval);
    return isUnscheduled || hasSameSchedule || isFirstInInterval;
  });
}

/** Returns the missing snapshots that the destination would keep if they were copied there. */
function applyRetention(
  missing: readonly MissingCopy<Destination>[],
  target: DestinationContents,
  now: Date,
): readonly MissingCopy<Destination>[] {
  const { rule, expiresAfterMs } = target.destination;
  // Plan as if suspicious snapshots were verified. A suspicious snapshot can pause retention, but only for a
  // while, and the plan has to show what retention keeps afterwards.
  const existing = target.snapshots.map((snapshot) =>
    snapshot.state === 'suspicious' ? { ...snapshot, state: 'verified' as const } : snapshot,
  );
  const copies = missing.map(({ snapshot }) => ({ ...snapshot, stored_at: now.toISOString() }));
  const subject = {
    snapshots: [...existing, ...copies],
    missing: [],
    policy: findPolicy(target, now).policy,
    pins: target.catalog?.pins ?? [],
    losses: findingsOf(target).losses,
    breaks: [],
  };
  const { keep } = planRetention(subject, { now, clusterId: undefined, everyMs: intervalMs(rule, now) });
  const keptNames = new Set(keep.map(({ name }) => name));

  const isPinned = ({ manifest }: StoredSnapshot) => (manifest?.keep?.until ?? '') > now.toISOString();
  const hasExpired = ({ taken_at }: StoredSnapshot) =>
    expiresAfterMs !== undefined && now.getTime() - Date.parse(taken_at) >= expiresAfterMs;
  const isWanted = (snapshot: StoredSnapshot) => keptNames.has(snapshot.name) && !hasExpired(snapshot);
  return missing.filter(({ snapshot }) => isWanted(snapshot) || isPinned(snapshot));
}
