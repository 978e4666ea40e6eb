// Decides which stored snapshots a recovery can use, and explains why it skips the others. This file does no
// I/O.

import { formatCount } from '../../base/units.ts';
import { type ErrorCode, SnapshotError } from '../../errors.ts';
import {
  isInFuture,
  isVerifiedRegularSnapshot,
  MAX_CLOCK_SKEW_MS,
  type StoredSnapshot,
} from '../../snapshot/stored-snapshot.ts';

export interface ListedSnapshot extends StoredSnapshot {
  readonly destinationName: string;
}

/**
 * Whether a recovery can choose this snapshot. It must be verified and taken before the time `before`. It
 * must not be a safety snapshot.
 */
export function isUsable(snapshot: StoredSnapshot, before: Date): boolean {
  return isVerifiedRegularSnapshot(snapshot) && new Date(snapshot.taken_at) < before;
}

export interface SkippedSnapshot {
  readonly destinationName?: string;
  readonly message: string;
  /** What is wrong with the snapshot. It is undefined if the reason for skipping it is harmless. */
  readonly error?: SnapshotError;
}

/** Limits the list of skipped snapshots, because an attacker can store thousands. */
const MAX_SKIPPED = 20;

export function findSkipped(
  listed: readonly ListedSnapshot[],
  chosenTakenAt: Date,
  now: Date,
): readonly SkippedSnapshot[] {
  const newer = listed.filter(({ taken_at }) => new Date(taken_at) > chosenTakenAt);
  const skipped = newer.map((snapshot) => describeSkipped(snapshot, now));
  // Put the skipped snapshots that have an error first, so that they remain when the list is cut to
  // `MAX_SKIPPED`.
  skipped.sort((a, b) => Number(b.error !== undefined) - Number(a.error !== undefined));
  if (skipped.length <= MAX_SKIPPED) return skipped;

  const remainder = { message: formatCount(skipped.length - MAX_SKIPPED, 'more snapshot') };
  return [...skipped.slice(0, MAX_SKIPPED), remainder];
}

function describeSkipped(snapshot: ListedSnapshot, now: Date): SkippedSnapshot {
  const { name, state, why, manifest, is_unsigned, stored_at } = snapshot;
  const withoutError = (reason: string): SkippedSnapshot => ({
    destinationName: snapshot.destinationName,
    message: `${snapshot.destinationName}: ${name}: ${reason}`,
  });
  const withError = (code: ErrorCode, reason: string, advice?: string): SkippedSnapshot => {
    const skipped = withoutError(reason);
    return {
      ...skipped,
      error: new SnapshotError(code, reason, { subject: snapshot.destinationName, path: name, advice }),
    };
  };

  if (isInFuture(snapshot, now))
    return withError('suspicious', 'is dated in the future', "check this host's clock");
  if (state === 'verified' && manifest) return withoutError('is a safety snapshot from before a restore');
  // The daemon stores the manifest after the snapshot, so a very new snapshot might not have a manifest yet.
  const isNew = now.getTime() - Date.parse(stored_at) < MAX_CLOCK_SKEW_MS;
  if (state === 'unverified' && !is_unsigned && isNew) return withoutError('is still being stored');
  if (state === 'damaged') return withError('storage_mismatch', `is damaged: ${why}`);
  return withError(is_unsigned ? 'unsigned' : 'suspicious', `is ${state}: ${why}`);
}
