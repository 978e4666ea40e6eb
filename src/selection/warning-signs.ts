// Detects signs that an intact snapshot is not what it seems to be. An attacker with write access to a
// destination could store an old snapshot under a new name (a *replay*), so that a restore brings back
// revoked tokens. Each check returns an error that describes the sign, or undefined. This file does no I/O.

import { formatTime, HOUR_MS, WEEK_MS } from '../base/units.ts';
import { precedes } from '../core/catalog/breaks.ts';
import type { ArchiveSummary } from '../core/snapshot/archive/archive.ts';
import { isVerifiedRegularSnapshot, type StoredSnapshot } from '../core/snapshot/stored-snapshot.ts';
import { SnapshotError } from '../errors.ts';
import type { TimelineGap } from './decide.ts';
import type { Snapshot } from './read-snapshot.ts';
import type { ListedSnapshot } from './timeline.ts';

interface DatedSnapshot extends Pick<Snapshot, 'name' | 'takenAt'> {
  readonly summary: { readonly meta: Pick<ArchiveSummary['meta'], 'index' | 'writtenAt'> };
}

/**
 * How much the time that Vault wrote into an archive can differ from the time at which the daemon took the
 * snapshot. The two differ because Vault is slow to prepare a large snapshot, and because clocks differ.
 */
const MAX_TIME_DIFFERENCE_MS = HOUR_MS;
/**
 * How far back a snapshot is compared with earlier snapshots. After a bootstrap, new snapshots have a lower
 * raft index than the old cluster's, which looks like a forgery. Without this limit, the operator would have
 * to confirm every snapshot from then on.
 */
const COMPARISON_WINDOW_MS = WEEK_MS;

/**
 * Whether the snapshot was both taken and stored over a week before this time. The file time alone is not
 * enough, because an attacker can set it on a file server.
 */
export function isTooOldToCompare({ taken_at, stored_at }: StoredSnapshot, time: Date): boolean {
  return time.getTime() - Math.max(Date.parse(taken_at), Date.parse(stored_at)) > COMPARISON_WINDOW_MS;
}

/** Whether the snapshot is verified, is no safety snapshot, and was taken before this time. */
export function isVerifiedBefore(snapshot: StoredSnapshot, time: Date): boolean {
  return isVerifiedRegularSnapshot(snapshot) && new Date(snapshot.taken_at) < time;
}

/**
 * Detects an old snapshot that was stored again under a new name. There are two signs: an earlier snapshot
 * has a higher raft index, or the time inside the archive differs from the snapshot's time.
 *
 * Without signatures, anyone with write access to the destination can forge the name, the manifest and the
 * time in the archive. They can also forge the raft index, but `recovery/forged-sums.ts` detects that.
 */
export function findSignOfReplay(
  { name, takenAt, summary }: DatedSnapshot,
  listed: readonly ListedSnapshot[],
): SnapshotError | undefined {
  const { index, writtenAt } = summary.meta;
  const predecessors = findPredecessors(listed, takenAt);
  const replayError = (fact: string, harmlessCause: string, alternative: ListedSnapshot | undefined) => {
    const otherwise = alternative ? `. Otherwise, add --snapshot ${alternative.name}` : '';
    return new SnapshotError('refused', `might be an old snapshot under a new name: ${fact}`, {
      subject: name,
      advice: `add --snapshot ${name} if ${harmlessCause}${otherwise}`,
    });
  };

  const higher = predecessors.find(({ manifest }) => manifest !== undefined && manifest.raft_index > index);
  if (higher) {
    const fact =
      `it has raft index ${index}, ` +
      `but ${higher.name} from ${formatTime(new Date(higher.taken_at))} has ${higher.manifest?.raft_index}`;
    const harmlessCause =
      'the cluster was bootstrapped in between, ' +
      `or if the host ${higher.manifest?.node} belongs to a clone`;
    return replayError(fact, harmlessCause, higher);
  }

  if (Math.abs(takenAt.getTime() - writtenAt.getTime()) > MAX_TIME_DIFFERENCE_MS) {
    const [previous] = predecessors;
    const hint = previous ? `. The previous snapshot is ${previous.name}` : '';
    const fact = `Vault wrote it at ${formatTime(writtenAt)}, not at ${formatTime(takenAt)}${hint}`;
    return replayError(fact, 'a clock was wrong', previous);
  }
  return undefined;
}

/**
 * Detects a signed snapshot that only seems to be the later one: another one has an earlier time, but was stored
 * afterwards, and has a higher raft index. For other snapshots, `findSignOfReplay` reports that.
 */
export function findSignOfFastClock(
  { name, takenAt, destination, trust }: Snapshot,
  listed: readonly ListedSnapshot[],
): TimelineGap | undefined {
  if (trust !== 'signed') return undefined;
  const neighbors = listed.filter(({ destinationName }) => destinationName === destination?.storage.name);
  const snapshot = neighbors.find((other) => other.name === name);
  if (!snapshot?.manifest) return undefined;
  const index = snapshot.manifest.raft_index;
  const newer = neighbors.find(
    (other) =>
      isVerifiedBefore(other, takenAt) && other.manifest!.raft_index > index && !precedes(other, snapshot),
  );
  if (!newer) return undefined;
  const fact = `has an earlier time, but raft index ${newer.manifest!.raft_index} instead of ${index}`;
  const advice = `if a clock was wrong, add --snapshot ${newer.name}`;
  return { kind: 'newer state', error: new SnapshotError('refused', fact, { subject: newer.name, advice }) };
}

/**
 * Returns the snapshots from the week before `takenAt`, and the last snapshot before that week, latest first.
 */
function findPredecessors(listed: readonly ListedSnapshot[], takenAt: Date): readonly ListedSnapshot[] {
  // Include the snapshots that are marked as damaged. Otherwise, an attacker could add that mark to hide the
  // snapshots that would expose a forgery.
  const earlier = listed.filter((snapshot) =>
    isVerifiedBefore(snapshot.state === 'damaged' ? { ...snapshot, state: 'verified' } : snapshot, takenAt),
  );
  const firstTooOld = earlier.findIndex((snapshot) => isTooOldToCompare(snapshot, takenAt));
  return firstTooOld < 0 ? earlier : earlier.slice(0, firstTooOld + 1);
}
