// KV version 2 records when each version of a secret was written, and when it was deleted. It records no time when
// a version is destroyed or undeleted, or when the whole secret is purged. This file does no I/O.

import { formatTime } from '../../../base/units.ts';
import type { SecretVersion } from '../../barrier/kv-records.ts';
import type { StoredSecret } from '../../barrier/secret-reader.ts';
import type { VersionStamp } from '../kv.ts';

type MaybeVersion = VersionStamp | undefined;

export function isSameVersion(version: MaybeVersion, other: MaybeVersion): boolean {
  if (!version || !other) return false;
  return version.number === other.number && version.createdAt.getTime() === other.createdAt.getTime();
}

/** Whether `version` was written before `other`. Items without versions are never older. */
export function wasWrittenBefore(version: MaybeVersion, other: MaybeVersion): boolean {
  if (!version || !other) return false;
  const differenceMs = version.createdAt.getTime() - other.createdAt.getTime();
  return differenceMs === 0 ? version.number < other.number : differenceMs < 0;
}

/** Whether Vault served this version right before `time`, provided that it was the current one. */
export function wasServed({ isDestroyed, deletedAt }: SecretVersion, time: Date): boolean {
  return !isDestroyed && !(deletedAt && deletedAt < time);
}

/**
 * Returns the version that was current right before `time`, from a record of the secret's versions before that
 * time and one after it. Whatever happened between the two without a recorded time counts as after `time`.
 */
export function findVersionAt(
  time: Date,
  earlierRecord: readonly SecretVersion[],
  laterRecord: readonly SecretVersion[],
): SecretVersion | undefined {
  const earlier = earlierRecord.findLast(({ createdAt }) => createdAt < time);
  const later = laterRecord.findLast(({ createdAt }) => createdAt < time);
  // The later record can end with an older version, if the cluster was restored in between.
  if (!later || wasWrittenBefore(later, earlier)) return earlier;
  if (!earlier || !isSameVersion(earlier, later)) return { ...later, isDestroyed: false };
  return { ...earlier, deletedAt: later.deletedAt ?? earlier.deletedAt };
}

/**
 * Whether versions between the two records are unknown, because `max_versions` has removed them. One of them could
 * have been current at `time`.
 */
export function mightBeTrimmed(
  time: Date,
  earlier: VersionStamp,
  [oldest]: readonly SecretVersion[],
): boolean {
  return oldest !== undefined && oldest.createdAt >= time && oldest.number > earlier.number + 1;
}

/** Returns when the version with the value of this secret expires, according to a snapshot from `takenAt`. */
export function findExpiry({ version, settings }: StoredSecret, takenAt: Date): Date | undefined {
  if (!version?.deletedAt) return undefined;
  if (version.isSetToExpire || version.deletedAt > takenAt) return version.deletedAt;
  // Someone has deleted the version, which has overwritten any time of expiry.
  const lifetimeMs = Number(settings.delete_version_after ?? 0) * 1000;
  return lifetimeMs > 0 ? new Date(version.createdAt.getTime() + lifetimeMs) : undefined;
}

export function describeVersion({ number, createdAt }: VersionStamp): string {
  return `version ${number} from ${formatTime(createdAt)}`;
}
