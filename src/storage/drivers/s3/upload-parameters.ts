import { fieldOf } from '../../../base/fields.ts';
import type { PutOptions } from '../../contract.ts';
import { toStorageError } from '../../errors.ts';
import { hasLockEnded } from '../../protection.ts';
import { hasName, S3_ERRORS } from './errors.ts';
import type { S3Settings } from './settings.ts';

/**
 * Returns the parameters of CreateMultipartUpload for an object with this role. They do not include the
 * checksum algorithm. The uploader chooses that, because it depends on what the service supports.
 */
export function uploadParametersFor(
  { role, probe }: Pick<PutOptions, 'role' | 'probe'>,
  settings: S3Settings,
  now: Date,
): object {
  const {
    ChecksumAlgorithm: _algorithm,
    ChecksumType: _type,
    StorageClass,
    ObjectLockMode = 'GOVERNANCE',
    ObjectLockRetainUntilDate: fixedEnd,
    ObjectLockLegalHoldStatus,
    ObjectLockEventHold,
    ObjectLockEventHoldDurationDays,
    ObjectLockEventHoldDurationYears,
    Expires,
    ...otherOptions
  } = settings.s3_options ?? {};
  const commonParameters = {
    ...(otherOptions.SSEKMSKeyId && { ServerSideEncryption: 'aws:kms' }),
    ...(Expires && { Expires: new Date(Expires) }),
    ...otherOptions,
  };
  // Only snapshots and manifests get a lock or a hold. Other objects, such as the catalog, are deleted or
  // replaced in every run.
  if (role === 'other') return commonParameters;

  const lockMs = settings.s3_object_lock;
  // Leave out a lock whose configured end date has passed, because the service would reject the upload. A
  // probe keeps the lock, because the caller replaces the date with one in the near future.
  const hasFixedLockEnded = !probe && fixedEnd !== undefined && hasLockEnded(fixedEnd, now);
  const fixedLockEnd = hasFixedLockEnded ? undefined : fixedEnd;
  const lockEnd = lockMs ? now.getTime() + lockMs : fixedLockEnd;
  return {
    ...commonParameters,
    // Only snapshots get the storage class, because manifests are read in every run.
    ...(role === 'snapshot' && { StorageClass }),
    ...((lockEnd || ObjectLockEventHold === 'ON') && { ObjectLockMode }),
    ...(lockEnd && { ObjectLockRetainUntilDate: new Date(lockEnd) }),
    ObjectLockLegalHoldStatus,
    ObjectLockEventHold,
    ObjectLockEventHoldDurationDays,
    ObjectLockEventHoldDurationYears,
  };
}

/**
 * Returns an error handler for an upload with these parameters. If access is denied, it names the permissions
 * that a lock or a hold requires, because most services do not say which permission is missing.
 */
export function explainDeniedLock(parameters: object) {
  const permissions: string[] = [];
  if (fieldOf(parameters, 'ObjectLockMode')) permissions.push('s3:PutObjectRetention');
  if (fieldOf(parameters, 'ObjectLockLegalHoldStatus')) permissions.push('s3:PutObjectLegalHold');
  return (error: unknown): never => {
    if (permissions.length === 0 || !hasName(error, 'AccessDenied')) throw error;
    const advice = `check the permissions: besides s3:PutObject, these settings require ${permissions.join(' and ')}`;
    throw toStorageError(error, S3_ERRORS).about('upload with Object Lock').reworded({ advice });
  };
}
