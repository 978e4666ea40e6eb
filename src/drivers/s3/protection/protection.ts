// Checks that an S3 service applies the configured locks, holds, encryption keys and storage classes.

import type { Readable } from 'node:stream';
import type { DeleteObjectRequest, HeadObjectOutput } from '@aws-sdk/client-s3';
import { fieldOf } from '../../../base/fields.ts';
import {
  type BucketProtection,
  CUSTOMER_KEY_EVIDENCE,
  compareClass,
  compareHold,
  compareLock,
  type Evidence,
  IGNORED_KEY_EVIDENCE,
  INVENTED_KEY,
  type ListedVersion,
  OTHER_KEY_EVIDENCE,
  type ProbeVariant,
  type Safeguard,
  type UploadRole,
  type VersionedKey,
} from '../../../core/storage/protection.ts';
import { SnapshotError } from '../../../errors.ts';
import type { BucketClient } from '../bucket-client.ts';
import { hasName, isNotImplemented, s3StatusOf } from '../errors.ts';
import type { S3Settings } from '../settings.ts';
import { explainDeniedLock } from '../upload-parameters.ts';
import type { Uploader } from '../uploader.ts';
import { tryToWeakenLock } from './weaken-lock.ts';

interface S3Access {
  readonly bucket: BucketClient;
  readonly uploader: Uploader;
  readHead(key: string, signal: AbortSignal): Promise<HeadObjectOutput>;
  /** Returns the parameters of CreateMultipartUpload. */
  propertiesOf(role: UploadRole): object;
}

const LEGAL_HOLD_SETTING = 's3_options.ObjectLockLegalHoldStatus';
const EVENT_HOLD_SETTING = 's3_options.ObjectLockEventHold';
const LOCK_MODE_SETTING = 's3_options.ObjectLockMode';
const ENCRYPTION_SETTING = 's3_options.ServerSideEncryption';
const ENCRYPTION_CONTEXT_SETTING = 's3_options.SSEKMSEncryptionContext';
const BUCKET_KEY_SETTING = 's3_options.BucketKeyEnabled';

/**
 * Matches the messages of AWS, MinIO and Ceph for a locked version. Only the message identifies this case,
 * because those services use the same error codes for other causes.
 */
const LOCKED_MESSAGE = /protected by object lock|WORM protected|forbidden by object lock/i;

/**
 * Services respond with these errors if an object has no lock or hold, or if its bucket has no Object Lock.
 */
const NO_LOCK_ERRORS = [
  'NoSuchObjectLockConfiguration',
  'NoSuchObjectLegalHold',
  'ObjectLockConfigurationNotFoundError',
  'InvalidRequest',
  'InvalidBucketState',
];

export function createS3Protection(settings: S3Settings, access: S3Access): BucketProtection {
  const { bucket, uploader, readHead, propertiesOf } = access;
  const { sdk, address } = bucket;
  const safeguards = listSafeguards(settings);
  const addressOf = ({ key, version }: VersionedKey) => ({ ...address, Key: key, VersionId: version });

  /**
   * Finds out why the properties of an object show no lock or hold. S3 also leaves out a lock or hold that we
   * lack the permission to read, so this asks for it with a separate request. Returns undefined if the object
   * really has no such lock or hold.
   */
  const explainMissingHeader = async ({ setting }: Safeguard, Key: string, abortSignal: AbortSignal) => {
    const isLegalHold = setting === LEGAL_HOLD_SETTING;
    try {
      const isSet = await bucket.hasLock(isLegalHold ? 'legal hold' : 'lock', { Key }, abortSignal);
      return isSet ? unknownEvidence('this service does not report it together with the object') : undefined;
    } catch (error) {
      const permission = isLegalHold ? 's3:GetObjectLegalHold' : 's3:GetObjectRetention';
      if (s3StatusOf(error) === 403)
        return unknownEvidence(`cannot see it without the permission ${permission}`);
      if (hasName(error, ...NO_LOCK_ERRORS) || isNotImplemented(error)) return undefined;
      throw error;
    }
  };

  const deleteObject = async (input: DeleteObjectRequest, abortSignal: AbortSignal) => {
    try {
      await bucket.send((client) => client.send(new sdk.DeleteObjectCommand(input), { abortSignal }));
    } catch (error) {
      if (!LOCKED_MESSAGE.test(String(fieldOf(error, 'message')))) throw error;
      throw new SnapshotError('storage_locked', 'is locked');
    }
  };

  return {
    safeguards,

    async inspect(key, minLockEnd, signal) {
      const head = await readHead(key, signal);
      const findings = [];
      for (const safeguard of safeguards) {
        // Object Lock requires versioning, so an object without a version cannot have a lock that the
        // response has left out.
        const mightBeHidden = head.VersionId !== undefined && lacksHeader(safeguard, head);
        const hiddenEvidence = mightBeHidden ? await explainMissingHeader(safeguard, key, signal) : undefined;
        findings.push({ ...safeguard, ...(hiddenEvidence ?? compareSafeguard(safeguard, head, minLockEnd)) });
      }
      return {
        version: head.VersionId,
        lockedUntil: head.ObjectLockRetainUntilDate?.toISOString(),
        lockMode: head.ObjectLockMode,
        isHeld: head.ObjectLockLegalHoldStatus === 'ON' || head.ObjectLockEventHold === 'ON',
        findings,
      };
    },

    async listVersions(Prefix, abortSignal) {
      const page = await bucket.send((client) =>
        client.send(new sdk.ListObjectVersionsCommand({ ...address, Prefix }), { abortSignal }),
      );
      const { Versions = [], DeleteMarkers = [] } = page;
      return [
        ...Versions.flatMap((entry) => toListedVersions(entry, entry.IsLatest ? 'current' : 'noncurrent')),
        ...DeleteMarkers.flatMap((entry) => toListedVersions(entry, 'delete marker')),
      ];
    },

    deleteVersion: (object, signal) => deleteObject(addressOf(object), signal),

    releaseHolds(object, abortSignal) {
      const command = new sdk.PutObjectLegalHoldCommand({
        ...addressOf(object),
        LegalHold: { Status: 'OFF' },
      });
      return bucket.send((client) => client.send(command, { abortSignal }));
    },

    async bypassLock(object, abortSignal) {
      try {
        await deleteObject({ ...addressOf(object), BypassGovernanceRetention: true }, abortSignal);
      } catch (error) {
        // The deletion has failed, but the same credentials might still be able to change the lock.
        if (!(await tryToWeakenLock({ bucket, readHead }, object, abortSignal))) throw error;
        // Changing the lock has already proved that it can be bypassed, so this deletion is only for cleaning
        // up. If it fails, a later cleanup removes the test object.
        await deleteObject(addressOf(object), abortSignal).catch(() => undefined);
      }
      return true;
    },

    async readWithoutKey(Key, abortSignal) {
      const { Body } = await bucket.send((client) =>
        client.send(new sdk.GetObjectCommand({ ...address, Key }), { abortSignal }),
      );
      (Body as Readable).destroy();
      return true;
    },

    async startAndAbortUpload(Key, role, abortSignal) {
      const input = { ...propertiesOf(role), ...address, Key, ...(await bucket.customerKey()) };
      const { UploadId } = await bucket
        .send((client) => client.send(new sdk.CreateMultipartUploadCommand(input), { abortSignal }))
        .catch(explainDeniedLock(input));
      // A failed abort does not matter: storing snapshots does not need that permission, and this upload has
      // no data.
      await uploader.tryToAbort({ Key, UploadId });
      return true;
    },
  };
}

/** An undefined value in the result removes the configured parameter. */
export function s3ProbeOptions(probe: ProbeVariant | undefined, settings: S3Settings): object {
  const { s3_object_lock: lockMs, s3_options: options = {} } = settings;
  if (probe === undefined) return {};
  if (probe.type === 'invented key') return { SSEKMSKeyId: inventKey(options.SSEKMSKeyId) };
  if (probe.lockedUntil === undefined)
    return { ObjectLockMode: undefined, ObjectLockRetainUntilDate: undefined };
  const hasEventDuration =
    options.ObjectLockEventHoldDurationDays || options.ObjectLockEventHoldDurationYears;
  return {
    ...((lockMs || options.ObjectLockRetainUntilDate) && {
      ObjectLockRetainUntilDate: new Date(probe.lockedUntil),
    }),
    // Shorten the duration of a probe's event hold to one day, which is the minimum.
    ...(hasEventDuration && {
      ObjectLockEventHoldDurationDays: 1,
      ObjectLockEventHoldDurationYears: undefined,
    }),
  };
}

/**
 * Returns the name of a KMS key that does not exist. If the configured key is an alias, the invented name is
 * also an alias, because a service might validate aliases and key IDs differently.
 */
function inventKey(configuredKey = ''): string {
  return isKeyAlias(configuredKey) ? `alias/${INVENTED_KEY}` : INVENTED_KEY;
}

function listSafeguards(settings: S3Settings): Safeguard[] {
  const { s3_object_lock: durationMs, s3_options: options = {} } = settings;
  const { ObjectLockMode: mode = 'GOVERNANCE', ObjectLockRetainUntilDate: endsAt } = options;
  const safeguards: Safeguard[] = [];
  const addIfSet = (setting: string, type: Safeguard['type'], value: string | undefined) => {
    if (value) safeguards.push({ setting, type, value });
  };

  if (durationMs) {
    safeguards.push({ setting: 's3_object_lock', type: 'lock', value: mode, durationMs });
  } else if (endsAt) {
    safeguards.push({ setting: 's3_options.ObjectLockRetainUntilDate', type: 'lock', value: mode, endsAt });
  } else if (options.ObjectLockEventHold !== 'ON') {
    // A lock mode without a duration or date locks nothing. But whoever has set the mode expects a lock, so
    // list it, and it is reported as missing.
    addIfSet(LOCK_MODE_SETTING, 'lock', options.ObjectLockMode);
  }
  if (options.ObjectLockLegalHoldStatus === 'ON') addIfSet(LEGAL_HOLD_SETTING, 'hold', 'ON');
  if (options.ObjectLockEventHold === 'ON') addIfSet(EVENT_HOLD_SETTING, 'hold', 'ON');

  addIfSet('s3_options.SSEKMSKeyId', 'named key', options.SSEKMSKeyId);
  // A KMS key already implies the encryption type `aws:kms`, so that type then needs no separate test.
  if (!options.SSEKMSKeyId || options.ServerSideEncryption !== 'aws:kms') {
    const type = options.ServerSideEncryption === 'AES256' ? 'encryption' : 'default key';
    addIfSet(ENCRYPTION_SETTING, type, options.ServerSideEncryption);
  }
  if (options.SSEKMSEncryptionContext) addIfSet(ENCRYPTION_CONTEXT_SETTING, 'encryption', 'set');
  if (options.BucketKeyEnabled) addIfSet(BUCKET_KEY_SETTING, 'encryption', 'set');
  if (settings.customer_provided_key) addIfSet('customer_provided_key', 'customer key', 'set');
  addIfSet('s3_options.StorageClass', 'class', options.StorageClass);
  return safeguards;
}

function lacksHeader({ setting, type }: Safeguard, head: HeadObjectOutput): boolean {
  if (setting === LEGAL_HOLD_SETTING) return head.ObjectLockLegalHoldStatus === undefined;
  if (setting === EVENT_HOLD_SETTING) return (head.ObjectLockEventHold ?? head.ObjectLockMode) === undefined;
  return type === 'lock' && head.ObjectLockRetainUntilDate === undefined;
}

function compareSafeguard(safeguard: Safeguard, head: HeadObjectOutput, minLockEnd: Date): Evidence {
  const { setting, type, value } = safeguard;
  const lock = { mode: head.ObjectLockMode, until: head.ObjectLockRetainUntilDate };
  if (setting === LOCK_MODE_SETTING && lock.until === undefined)
    return { state: 'missing', detail: 'locks nothing without "s3_object_lock"' };
  switch (type) {
    case 'lock':
      return compareLock(safeguard, lock, minLockEnd);
    case 'hold':
      return compareHold(
        (setting === LEGAL_HOLD_SETTING ? head.ObjectLockLegalHoldStatus : head.ObjectLockEventHold) === 'ON',
      );
    case 'named key':
      return { ...compareKmsKey(value, head), reportedKey: head.SSEKMSKeyId };
    case 'customer key':
      return head.SSECustomerAlgorithm === undefined ? IGNORED_KEY_EVIDENCE : CUSTOMER_KEY_EVIDENCE;
    case 'default key':
    case 'encryption':
      return compareEncryption(safeguard, head);
    case 'class':
      // S3 reports no storage class for an object in the default class, STANDARD.
      return compareClass(safeguard, head.StorageClass ?? 'STANDARD', 'STANDARD');
  }
}

function compareKmsKey(configuredKey: string, head: HeadObjectOutput): Evidence {
  const { ServerSideEncryption: algorithm = '', SSEKMSKeyId: reportedKey } = head;
  if (!algorithm.startsWith('aws:kms')) return IGNORED_KEY_EVIDENCE;
  if (reportedKey === undefined)
    return unknownEvidence('this service uses a KMS key, but does not report which one');
  const detail = `encrypted with the KMS key ${configuredKey}`;
  if (keyIdOf(reportedKey) === keyIdOf(configuredKey)) return { state: 'reported', detail };
  // If an alias is configured, the service reports the key that the alias points to. Only the KMS could
  // confirm that this is the right key, so accept it.
  if (isKeyAlias(configuredKey) && !isKeyAlias(reportedKey))
    return { state: 'reported', detail: `${detail}, which this service resolves to ${reportedKey}` };
  return OTHER_KEY_EVIDENCE;
}

function isKeyAlias(key: string): boolean {
  return keyIdOf(key).startsWith('alias/');
}

/**
 * Returns the ID or alias in an ARN of AWS (`arn:aws:kms:REGION:ACCOUNT:key/ID`) or MinIO (`arn:aws:kms:ID`).
 */
function keyIdOf(key: string): string {
  return key.replace(/^arn:[^:]*:kms:([^:]*:[^:]*:(key\/)?)?/, '');
}

function compareEncryption({ setting, value }: Safeguard, head: HeadObjectOutput): Evidence {
  const { ServerSideEncryption: algorithm, BucketKeyEnabled } = head;
  if (setting === ENCRYPTION_CONTEXT_SETTING)
    return unknownEvidence('S3 does not report the encryption context of an object');
  if (setting === BUCKET_KEY_SETTING)
    return BucketKeyEnabled
      ? { state: 'reported', detail: 'uses a bucket key' }
      : unknownEvidence('this service reports no bucket key');
  // AES256 only asks for encryption by the service, so any other algorithm also satisfies it.
  if (algorithm === value || (algorithm !== undefined && value === 'AES256'))
    return { state: 'reported', detail: `encrypted by the service (${algorithm})` };
  // Some services encrypt every object with their own key, and never report that. So a response without
  // encryption does not prove that the setting was ignored.
  if (value === 'AES256')
    return unknownEvidence('this service reports no encryption, so it might ignore this setting');
  return { state: 'missing', detail: 'this service has ignored the type of encryption' };
}

function unknownEvidence(detail: string): Evidence {
  return { state: 'unknown', detail };
}

interface VersionEntry {
  readonly Key?: string | undefined;
  readonly VersionId?: string | undefined;
  readonly LastModified?: Date | undefined;
}

function toListedVersions({ Key, VersionId, LastModified }: VersionEntry, state: ListedVersion['state']) {
  if (Key === undefined || LastModified === undefined) return [];
  return [{ name: Key, version: VersionId, modifiedAt: LastModified.toISOString(), state }];
}
