import { fieldOf } from '../../base/fields.ts';
import type { PutOptions } from '../../core/storage/contract.ts';
import { toStorageError } from '../../core/storage/errors.ts';
import { hasLockEnded } from '../../core/storage/protection.ts';
import { hasName, S3_ERRORS } from './errors.ts';
import type { S3Settings } from './settings.ts';

/**
 * Returns the parameters of the upload of an object with this role. They do not include the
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
    ...otherOptions
  } = settings.s3_options ?? {};
  const commonParameters = {
    ...(otherOptions.SSEKMSKeyId && { ServerSideEncryption: 'aws:kms' }),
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
 * Returns an error handler for an upload with these parameters. If a locked upload is denied, the lock is only
 * one possible cause. AWS names the missing permission. For other services, the advice lists the candidates.
 */
export function explainDeniedLock(parameters: object) {
  const permissions: string[] = [];
  if (fieldOf(parameters, 'ObjectLockMode')) permissions.push('s3:PutObjectRetention');
  if (fieldOf(parameters, 'ObjectLockLegalHoldStatus')) permissions.push('s3:PutObjectLegalHold');
  return (error: unknown): never => {
    if (permissions.length === 0 || !hasName(error, 'AccessDenied')) throw error;
    const denial = toStorageError(error, S3_ERRORS);
    if (denial.code !== 'storage_denied' || !denial.hasDefaultAdvice) throw denial;
    const action = /not authorized to perform: (\w+:\w+)/.exec(denial.fact)?.[1];
    const advice = action
      ? `allow ${action} for these credentials, and check that no policy denies it`
      : 'check that the policy allows s3:PutObject for this bucket and "s3_key_prefix". ' +
        `Object Lock also requires ${permissions.join(' and ')}`;
    throw denial.reworded({ advice });
  };
}
