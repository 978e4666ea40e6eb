// A service can refuse to delete a locked version, and still let the same credentials change its lock. So
// `check` also tries to remove the lock of its probe, and to shorten that lock.

import type { HeadObjectOutput, ObjectLockRetention } from '@aws-sdk/client-s3';
import { MINUTE_MS } from '../../../base/units.ts';
import type { VersionedKey } from '../../../core/storage/protection.ts';
import type { BucketClient } from '../bucket-client.ts';
import { hasName, isNotImplemented } from '../errors.ts';

interface LockAccess {
  readonly bucket: BucketClient;
  readHead(key: string, signal: AbortSignal): Promise<HeadObjectOutput>;
}

/**
 * Services respond with these errors if they do not allow the change, or do not understand an empty
 * retention.
 */
const REFUSALS = [
  'AccessDenied',
  'InvalidArgument',
  'InvalidRequest',
  'InvalidRetentionPeriod',
  'MalformedXML',
  'ObjectLocked',
];

/**
 * Tries to remove the lock of a probe, and then to shorten it. Resolves with true if either has worked, and
 * with false if the service has refused or ignored both. Rejects after any other error.
 */
export async function tryToWeakenLock(
  { bucket, readHead }: LockAccess,
  { key, version }: VersionedKey,
  abortSignal: AbortSignal,
): Promise<boolean> {
  const { ObjectLockMode: Mode, ObjectLockRetainUntilDate: lockEnd } = await readHead(key, abortSignal);
  // If the credentials cannot read the lock, guess its mode, and choose an end in the near future.
  const shorterLock: ObjectLockRetention = {
    Mode: Mode ?? 'GOVERNANCE',
    RetainUntilDate: new Date(lockEnd ? lockEnd.getTime() - MINUTE_MS : Date.now() + MINUTE_MS),
  };
  const object = { ...bucket.address, Key: key, VersionId: version };

  // An empty retention removes the lock.
  for (const Retention of [{}, shorterLock]) {
    const input = { ...object, Retention, BypassGovernanceRetention: true };
    try {
      await bucket.send((client) =>
        client.send(new bucket.sdk.PutObjectRetentionCommand(input), { abortSignal }),
      );
    } catch (error) {
      if (hasName(error, ...REFUSALS) || isNotImplemented(error)) continue;
      throw error;
    }
    // Read the lock again, because a service can accept the request and then ignore it.
    const { ObjectLockRetainUntilDate: newLockEnd } = await readHead(key, abortSignal);
    if (lockEnd === undefined || newLockEnd === undefined || newLockEnd < lockEnd) return true;
  }
  return false;
}
