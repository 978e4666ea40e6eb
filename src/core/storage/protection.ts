// A destination's settings can promise that its snapshots are locked, are encrypted with a certain key, or
// have a storage class. Each of these promises is a *safeguard*. Many services accept such a setting and then
// ignore it, so a successful upload proves nothing.
//
// A driver for a bucket therefore has a `BucketProtection`, which asks the service about a stored object.
// `findMissingSafeguard()` uses it for each new snapshot. The `check` command uses it on probes.

import type { ObjectKey } from '../../base/object-key.ts';
import { formatTime, MINUTE_MS } from '../../base/units.ts';
import { SnapshotError } from '../../errors.ts';

export interface Safeguard {
  /** The configuration key, such as `s3_object_lock`. */
  readonly setting: string;
  /**
   * The kind of setting:
   *
   * - `lock`: prevents deletion until a certain date.
   * - `hold`: prevents deletion until someone releases it.
   * - `named key`: encrypts with a KMS key that the configuration names.
   * - `default key`: encrypts with a KMS key that the service selects.
   * - `customer key`: encrypts with a key that we send with each request.
   * - `encryption`: any other setting about encryption.
   * - `class`: the storage class.
   */
  readonly type: 'lock' | 'hold' | 'named key' | 'customer key' | 'default key' | 'encryption' | 'class';
  /** The mode of a lock, or the name of a key or class. It is never a secret. */
  readonly value: string;
  /** How long a lock lasts. A lock has either this duration or the fixed date `endsAt`. */
  readonly durationMs?: number | undefined;
  readonly endsAt?: string | undefined;
  /** A weakness of this setting that `check` does not test, with its fix. `check` prints it as a note. */
  readonly caveat?: string | undefined;
}

export function isLockOrHold({ type }: Safeguard): boolean {
  return type === 'lock' || type === 'hold';
}

export interface Evidence {
  /**
   * `reported` means that the object has the safeguard, and `missing` that it lacks it. With `unknown`, the
   * response proves neither.
   */
  readonly state: 'reported' | 'missing' | 'unknown';
  readonly detail: string;
  /** When a reported lock ends. */
  readonly until?: string | undefined;
  /**
   * The name of the encryption key that the service reports for the object, even if it is not the configured
   * key.
   */
  readonly reportedKey?: string | undefined;
}

export interface ObjectReport {
  /** The ID of the object's version. It is undefined if the bucket has no versioning. */
  readonly version?: string | undefined;
  /** Until when the object is locked, either by its own lock or by a retention setting of the bucket. */
  readonly lockedUntil?: string | undefined;
  /** The mode of the lock that expires at `lockedUntil`. Only S3 reports it here. */
  readonly lockMode?: string | undefined;
  /** Whether the object has any hold, including one that the bucket imposes. */
  readonly isHeld: boolean;
  /** Each configured safeguard with the evidence about it, in the order of `BucketProtection.safeguards`. */
  readonly findings: readonly Finding[];
}

export type Finding = Safeguard & Evidence;

export interface ListedVersion {
  readonly name: string;
  readonly version?: string | undefined;
  readonly modifiedAt: string;
  readonly state: 'current' | 'noncurrent' | 'delete marker';
}

export interface VersionedKey {
  readonly key: ObjectKey;
  readonly version?: string | undefined;
}

/**
 * How the upload of a probe differs from the settings. A `protected` probe is stored like a snapshot, but its
 * lock ends at `lockedUntil`. Without that date, it has no lock. An `invented key` probe asks for
 * `INVENTED_KEY` instead of the configured key.
 */
export type ProbeVariant =
  | { readonly type: 'protected'; readonly lockedUntil?: string | undefined }
  | { readonly type: 'invented key' };

/** The `check` command tests that the service rejects this key. */
export const INVENTED_KEY = 'vault-snapshotd-no-such-key';

export type UploadRole = 'snapshot' | 'other';

/**
 * The requests with which a bucket's safeguards are inspected and tested. The methods that delete a version
 * or remove its protection must only be used on probes.
 */
export interface BucketProtection {
  readonly safeguards: readonly Safeguard[];
  /** Asks the service about an object. A lock that ends before `minLockEnd` counts as missing. */
  inspect(key: ObjectKey, minLockEnd: Date, signal: AbortSignal): Promise<ObjectReport>;
  /** Returns the first page of the versions whose names begin with `start`. */
  listVersions(start: ObjectKey, signal: AbortSignal): Promise<readonly ListedVersion[]>;
  /** Deletes a version for good, instead of hiding it behind a delete marker. */
  deleteVersion(object: VersionedKey, signal: AbortSignal): Promise<unknown>;
  releaseHolds(object: VersionedKey, signal: AbortSignal): Promise<unknown>;
  /**
   * Deletes a version in spite of its lock, or removes or shortens that lock. Resolves with false if the
   * service has no such request.
   */
  bypassLock(object: VersionedKey, signal: AbortSignal): Promise<boolean>;
  /**
   * Tries to read an object without sending the customer-provided encryption key, and resolves with true if
   * that works. Resolves with false if the driver does not support such keys.
   */
  readWithoutKey(key: ObjectKey, signal: AbortSignal): Promise<boolean>;
  /**
   * Starts an upload with the configured settings and aborts it, which tests the permissions without storing
   * anything. Resolves with false if the driver cannot do that.
   */
  startAndAbortUpload(key: ObjectKey, role: UploadRole, signal: AbortSignal): Promise<boolean>;
}

/** The end of a lock can be off by this much, because services round it. */
export const LOCK_TOLERANCE_MS = MINUTE_MS;

export function minLockEndOf({ durationMs = 0, endsAt }: Safeguard, startMs: number): Date {
  const endMs = endsAt === undefined ? startMs + durationMs : Date.parse(endsAt);
  return new Date(endMs - LOCK_TOLERANCE_MS);
}

/** Returns an error if the service reports that a new snapshot lacks its lock or its key. */
export async function findMissingSafeguard(
  protection: BucketProtection,
  key: ObjectKey,
  takenAt: Date,
  signal: AbortSignal,
): Promise<SnapshotError | undefined> {
  const { safeguards } = protection;
  if (!safeguards.some(isLockOrKey)) return undefined;
  const lock = safeguards.find(({ type }) => type === 'lock');
  const minLockEnd = lock ? minLockEndOf(lock, takenAt.getTime()) : takenAt;
  const { findings } = await protection.inspect(key, minLockEnd, signal);

  const missing = findings.filter((finding) => finding.state === 'missing' && isLockOrKey(finding));
  if (missing.length === 0) return undefined;
  const isExpired = ({ endsAt }: Finding) => endsAt !== undefined && hasLockEnded(endsAt, takenAt);
  const facts = missing.map(
    (finding) => `${finding.setting}: ${isExpired(finding) ? 'its date has passed' : finding.detail}`,
  );
  const message = `the latest snapshot is not protected: ${facts.join('; ')}`;
  const advice = missing.some(isExpired) ? EXPIRED_LOCK_ADVICE : undefined;
  return new SnapshotError('storage_unprotected', message, { advice });
}

export const EXPIRED_LOCK_ADVICE = 'set a later date';

/**
 * Whether the fixed date of a lock has passed. A service would reject every snapshot with that lock, so the
 * drivers upload without the lock. `findMissingSafeguard()` then reports that the snapshot is not protected.
 */
export function hasLockEnded(endsAt: string, now: Date): boolean {
  return Date.parse(endsAt) <= now.getTime();
}

/**
 * Whether a safeguard is checked for each new snapshot, as locks, holds and keys are. The storage class and
 * the other encryption settings are worth neither a request in each run nor an alert.
 */
function isLockOrKey({ type }: Safeguard): boolean {
  return type !== 'class' && type !== 'encryption';
}

const IGNORED_LOCK: Evidence = { state: 'missing', detail: 'this service has ignored the lock' };
export const IGNORED_KEY_EVIDENCE: Evidence = {
  state: 'missing',
  detail: 'this service has ignored the key',
};
export const OTHER_KEY_EVIDENCE: Evidence = { state: 'missing', detail: 'this service has used another key' };
export const CUSTOMER_KEY_EVIDENCE: Evidence = {
  state: 'reported',
  detail: 'encrypted with the customer-provided key',
};

interface ReportedLock {
  readonly mode: string | undefined;
  readonly until: Date | undefined;
}

/**
 * Whether this is a lock mode that even an administrator cannot bypass: `COMPLIANCE` in S3, or `Locked` in
 * Google Cloud Storage and Azure.
 */
export function isStrictMode(mode = ''): boolean {
  return /^(compliance|locked)$/i.test(mode);
}

/** Compares the lock of an object with the configured one. A longer or stricter lock is fine. */
export function compareLock({ value }: Safeguard, { mode, until }: ReportedLock, minLockEnd: Date): Evidence {
  if (until === undefined) return IGNORED_LOCK;
  if (until < minLockEnd)
    return { state: 'missing', detail: `this service has shortened the lock to ${formatTime(until)}` };
  if (isStrictMode(value) && !isStrictMode(mode))
    return { state: 'missing', detail: 'this service has ignored the mode, so the lock can be removed' };
  return {
    state: 'reported',
    detail: mode === undefined ? 'a lock' : `a lock in ${mode} mode`,
    until: until.toISOString(),
  };
}

export function compareHold(isSet: boolean | undefined): Evidence {
  if (isSet) return { state: 'reported', detail: 'a hold' };
  return { state: 'missing', detail: 'this service has ignored the hold' };
}

/**
 * Compares the configured storage class with the reported class. `standard` is the service's default class,
 * which an object gets if the service ignores the setting.
 */
export function compareClass({ value }: Safeguard, reported: string | undefined, standard: string): Evidence {
  if (reported === undefined) return { state: 'unknown', detail: 'this service reports no storage class' };
  if (reported.toUpperCase() === value.toUpperCase())
    return { state: 'reported', detail: `has the storage class ${reported}` };
  if (reported.toUpperCase() === standard.toUpperCase())
    return { state: 'missing', detail: `this service has ignored the storage class, and uses ${reported}` };
  // Another class does not prove that the setting was ignored. Some services have several names for a class,
  // and a lifecycle rule might have moved a probe from an earlier `check`.
  return { state: 'unknown', detail: `this service reports another storage class, ${reported}` };
}
