// Decides whether an unattended recovery can fall back to an older snapshot. That loses data, so every newer
// snapshot must be proven damaged. This file does no I/O.

import { SnapshotError } from '../../errors.ts';
import {
  isFromOtherCluster,
  isRewritten,
  isSafetySnapshot,
  lacksManifest,
} from '../../snapshot/stored-snapshot.ts';
import type { Candidate, CandidateList } from './candidates.ts';
import type { ListedSnapshot } from './usable.ts';

/**
 * Throws if a snapshot that is newer than this candidate might be intact. The caller must already have
 * downloaded all newer candidates and found them damaged. This function checks the rest: newer snapshots that
 * were listed but not tried, and destinations that could not be listed.
 */
export function requireProvenDamage(
  { name, takenAt }: Candidate,
  { candidates, listed, failures = [] }: CandidateList,
  clusterId: string | undefined,
): void {
  if (takenAt === undefined) return;
  const newer = listed.filter(
    (copy) => new Date(copy.taken_at) > takenAt && !isFromOtherCluster(copy, clusterId),
  );
  const relevant = withoutInterruptedUpload(withoutSafetySnapshots(newer));
  const fallbackAdvice = `To use the older snapshot instead, run "bootstrap" with --snapshot ${name}`;

  const wasTried = (copy: ListedSnapshot) =>
    candidates.some(
      (tried) => tried.name === copy.name && tried.destination?.storage.name === copy.destinationName,
    );
  const unproven = relevant.find((copy) => !wasTried(copy) && !isProvenDamaged(copy));
  if (unproven) {
    // `why` says what is wrong with a snapshot, so it is only missing for a verified snapshot. The only
    // reason not to try a verified snapshot here is that its time is in the future.
    const { why = 'is dated in the future' } = unproven;
    throw new SnapshotError(
      'refused',
      `a newer snapshot might be intact: ${unproven.destinationName}: ${unproven.name}: ${why}`,
      {
        advice:
          "check this host's permissions, trusted keys and clock, " +
          `or choose that snapshot by its name. ${fallbackAdvice}`,
      },
    );
  }

  const [damaged] = relevant;
  const [failure] = failures;
  if (damaged && failure) {
    const fact = `${damaged.name} is damaged, but a skipped destination might have an intact copy`;
    throw new SnapshotError('refused', `${fact}: ${failure.message}`, {
      advice: `make that destination available. ${fallbackAdvice}`,
    });
  }
}

/**
 * Removes the safety snapshots. The operator has discarded that state on purpose, so skipping it loses
 * nothing. If the manifest of one copy marks it as a safety snapshot, all copies with the same time are
 * removed.
 */
function withoutSafetySnapshots(copies: readonly ListedSnapshot[]): readonly ListedSnapshot[] {
  const safetyTimes = new Set(copies.filter(isSafetySnapshot).map(({ taken_at }) => taken_at));
  return copies.filter(({ taken_at }) => !safetyTimes.has(taken_at));
}

/**
 * Removes the latest snapshot if none of its copies has a manifest. A daemon stores the manifest last. So
 * such a snapshot is probably an upload that was interrupted when the cluster failed.
 */
function withoutInterruptedUpload(latestFirst: readonly ListedSnapshot[]): readonly ListedSnapshot[] {
  const lastUpload = latestFirst.filter(({ taken_at }) => taken_at === latestFirst[0]?.taken_at);
  return lastUpload.every(lacksManifest) ? latestFirst.slice(lastUpload.length) : latestFirst;
}

/**
 * Whether the copy is certainly damaged. The state `damaged` can come from a marker file that a failed
 * verification has left. That marker proves nothing if the manifest cannot be read, or if the snapshot was
 * uploaded again afterwards. A size that differs from the manifest is always proof.
 */
function isProvenDamaged(copy: ListedSnapshot): boolean {
  const { state, manifest, size } = copy;
  if (state !== 'damaged' || manifest === undefined) return false;
  return size !== manifest.stored_bytes || !isRewritten(copy);
}
