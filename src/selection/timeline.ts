// The *timeline* has every snapshot that is known to have existed, latest first, with the reason if it cannot be
// used. A snapshot is known from its file, from its manifest, from a catalog, from this host's saved state, or
// from the daemon's record in Vault. Those that retention has deleted are left out. This file does no I/O.

import type { Destination } from '../core/cluster/cluster.ts';
import { takenAt } from '../core/snapshot/name.ts';
import {
  isFromOtherCluster,
  isInFuture,
  isRewritten,
  isSafetySnapshot,
  lacksManifest,
  MAX_CLOCK_SKEW_MS,
  type StoredSnapshot,
} from '../core/snapshot/stored-snapshot.ts';
import { type Advice, advise, cli, type ErrorCode, SnapshotError } from '../errors.ts';
import { type Candidate, isUnsigned, toCandidate } from './candidates.ts';
import type { GapKind, TimelineGap } from './decide.ts';

export interface Timeline {
  /** The snapshots, latest first. */
  readonly entries: readonly TimelineEntry[];
  /** The reasons why there might be snapshots that are not in `entries`, such as an unreachable destination. */
  readonly blindSpots: readonly TimelineGap[];
  /** The copies at all destinations, including unusable ones, latest first. */
  readonly listed: readonly ListedSnapshot[];
  /** Whether all destinations have snapshots and are shared by the nodes, so that none can be anywhere else. */
  readonly seesAllSnapshots: boolean;
  /** The snapshot that the running cluster names as its latest, next to its canary. */
  readonly announcedName?: string | undefined;
  /** This is set if `entries` leaves out the snapshots from before this time. */
  readonly truncatedBefore?: Date | undefined;
}

/** One snapshot, with its copies at all destinations. */
export interface TimelineEntry {
  readonly takenAt: Date;
  /** The copies that are worth a try. Those with a trusted manifest come first. */
  readonly candidates: readonly Candidate[];
  /** What is wrong with each of the other copies, and with each unsigned candidate. */
  readonly gaps: readonly TimelineGap[];
  /** This is only set for a safety snapshot. `replacedBy` names the snapshot that its restore was about to apply. */
  readonly safetySnapshot?: { readonly replacedBy: readonly string[] } | undefined;
}

/** A snapshot with a static name and no manifest gets this time, so that it comes last. */
export const UNKNOWN_TIME = new Date(0);

export interface ListedSnapshot extends StoredSnapshot {
  readonly destinationName: string;
}

/** What one destination has, and what it should have. */
interface DestinationHistory {
  readonly destination: Destination;
  /** The listed snapshots, latest first. */
  readonly snapshots: readonly StoredSnapshot[];
  /** The names of the snapshots that the catalog, a manifest or this host records, but that are not there. */
  readonly missing: readonly string[];
  /** Further advice for each missing snapshot that only a state file of this host expects. */
  readonly adviceByName?: ReadonlyMap<string, string>;
  /** The names of all snapshots that the catalog or this host expects, latest first. */
  readonly expected?: readonly string[];
}

interface TimelineContext {
  readonly now: Date;
  /** The setting `cluster.id`. */
  readonly clusterId: string | undefined;
}

const COPY_ADVICE = advise`look for another copy. For a bucket with versioning, run
    ${cli('list --deleted')}`;

/** Returns an entry for each copy that this destination has, or should have. */
export function describeCopies(
  { destination, snapshots, missing, adviceByName, expected = [] }: DestinationHistory,
  context: TimelineContext,
): TimelineEntry[] {
  const subject = destination.storage.name;
  const expectedNames = new Set(expected);
  const expectedSince = takenAt(expected.at(-1) ?? '');
  const oldestWithManifest = snapshots.findLastIndex(
    (snapshot) => !lacksManifest(snapshot) || snapshot.manifest,
  );
  const entries = snapshots.map((snapshot, index): TimelineEntry => {
    // Other backup tools store no manifests. But deleting all manifests must not turn our snapshots into theirs.
    const isFromEarlierTool =
      index > oldestWithManifest && (!expectedSince || new Date(snapshot.taken_at) < expectedSince);
    const isUsable =
      (snapshot.state === 'verified' || isFromEarlierTool) && !isInFuture(snapshot, context.now);
    const safetySnapshot = isSafetySnapshot(snapshot)
      ? { replacedBy: snapshot.manifest?.keep?.also ?? [] }
      : undefined;
    if (!isUsable) {
      const hasLostManifest = lacksManifest(snapshot) && expectedNames.has(snapshot.name);
      const gaps = [
        hasLostManifest
          ? explainLostManifest(subject, snapshot)
          : explainUnusable(destination, snapshot, context),
      ];
      return { takenAt: new Date(snapshot.taken_at), candidates: [], gaps, safetySnapshot };
    }
    const candidate = toCandidate(destination, snapshot);
    const gaps = isUnsigned(candidate) ? [explainUnusable(destination, snapshot, context)] : [];
    return { takenAt: candidate.takenAt ?? UNKNOWN_TIME, candidates: [candidate], gaps, safetySnapshot };
  });

  for (const name of missing) {
    const further = adviceByName?.get(name);
    const advice = further === undefined ? COPY_ADVICE : advise`${COPY_ADVICE}. ${further}`;
    const error = new SnapshotError('not_found', 'is missing', { subject, path: name, advice });
    entries.push({ takenAt: takenAt(name)!, candidates: [], gaps: [{ kind: 'missing', error }] });
  }
  return entries;
}

function explainLostManifest(subject: string, { name }: StoredSnapshot): TimelineGap {
  const fact = 'has lost its manifest, so it might have been replaced';
  return {
    kind: 'untrusted',
    error: new SnapshotError('suspicious', fact, { subject, path: name, advice: COPY_ADVICE }),
  };
}

function explainUnusable(
  { storage }: Destination,
  snapshot: StoredSnapshot,
  { now, clusterId }: TimelineContext,
): TimelineGap {
  const { name, state, why, is_unsigned, stored_at } = snapshot;
  const toGap = (kind: GapKind, code: ErrorCode, fact: string, advice?: Advice): TimelineGap => ({
    kind,
    error: new SnapshotError(code, fact, { subject: storage.name, path: name, advice }),
  });
  const advice = lacksManifest(snapshot)
    ? `find out who has stored it. If it was your daemon, choose it with --snapshot ${name}`
    : "check this host's permissions and trusted keys, and who can write to the destination";

  if (isFromOtherCluster(snapshot, clusterId))
    return toGap('other cluster', 'suspicious', `${why}`, advise`check "cluster.id", or run ${cli('list')}`);
  if (isInFuture(snapshot, now))
    return toGap('untrusted', 'suspicious', 'is dated in the future', "check this host's clock");
  // The daemon stores the manifest after the snapshot, so a very new snapshot might not have a manifest yet.
  if (lacksManifest(snapshot) && now.getTime() - Date.parse(stored_at) < MAX_CLOCK_SKEW_MS)
    return toGap(
      'being stored',
      'not_found',
      `might be an unfinished upload: ${why}`,
      `run this again in a minute. If that does not help, ${advice}`,
    );
  if (state === 'damaged')
    return toGap(
      isProvenDamaged(snapshot) ? 'damaged' : 'untrusted',
      'storage_mismatch',
      `is damaged: ${why}`,
    );
  return toGap('untrusted', is_unsigned ? 'unsigned' : 'suspicious', `is ${state}: ${why}`, advice);
}

/**
 * Whether the copy is certainly damaged. The state `damaged` can come from a marker file that a failed
 * verification has left. That marker proves nothing if the manifest cannot be read, or if the snapshot was
 * uploaded again afterwards. A size that differs from the manifest is always proof.
 */
function isProvenDamaged(copy: StoredSnapshot): boolean {
  const { manifest, size } = copy;
  if (manifest === undefined) return false;
  return size !== manifest.stored_bytes || !isRewritten(copy);
}

/** Merges the entries for copies of the same snapshot, which all have the same time. Sorts them latest first. */
export function mergeCopies(entries: readonly TimelineEntry[]): TimelineEntry[] {
  const merged: TimelineEntry[] = [];
  for (const [timeMs, copies] of Map.groupBy(entries, (entry) => entry.takenAt.getTime()))
    merged.push({
      takenAt: new Date(timeMs),
      candidates: sortTrustedFirst(copies.flatMap(({ candidates }) => candidates)),
      gaps: copies.flatMap(({ gaps }) => gaps),
      safetySnapshot: copies.find(({ safetySnapshot }) => safetySnapshot)?.safetySnapshot,
    });
  return merged.sort((a, b) => b.takenAt.getTime() - a.takenAt.getTime());
}

export function sortTrustedFirst(candidates: readonly Candidate[]): Candidate[] {
  return candidates.toSorted((a, b) => Number(!a.clusterId) - Number(!b.clusterId));
}

/** Returns the cluster ID of each candidate with a trusted manifest, latest first. */
export function listClusterIds({ entries }: Timeline): readonly string[] {
  return entries.flatMap(({ candidates }) => candidates).flatMap(({ clusterId }) => clusterId ?? []);
}
