// Ceph 16 accepts the lock and the legal hold of a multipart upload, and ignores both. This file sets them
// *late*, with another request after the upload. It notices that they are missing when `store()` reads the
// properties of the new object, which it does anyway.
//
// A failure here never fails the upload, because the object is stored. `findMissingSafeguard()` and `check`
// report the missing lock.

import type { CreateMultipartUploadRequest, HeadObjectOutput, ObjectLockRetention } from '@aws-sdk/client-s3';
import type { DriverDeps } from '../../../core/storage/contract.ts';
import { isStrictMode, LOCK_TOLERANCE_MS } from '../../../core/storage/protection.ts';
import type { BucketClient, LockType } from '../bucket-client.ts';
import { s3StatusOf } from '../errors.ts';
import { unquote } from '../etag.ts';
import type { UploadIdentity } from '../uploader.ts';

/**
 * At most this many uploads are remembered until their lock is checked. With write-only credentials, that
 * check never happens, so the list would grow forever.
 */
const MAX_PENDING_UPLOADS = 100;

export interface RequestedLocks
  extends Pick<
    CreateMultipartUploadRequest,
    'ObjectLockMode' | 'ObjectLockRetainUntilDate' | 'ObjectLockLegalHoldStatus'
  > {
  /**
   * This is only set for a probe, whose lock is short. It says when the lock of a real snapshot would end.
   */
  readonly snapshotLockEnd?: Date | undefined;
}

interface LateLockDeps {
  readHead(key: string, signal: AbortSignal): Promise<HeadObjectOutput>;
  readonly onAdapted: DriverDeps['onAdapted'];
}

type VersionAddress = BucketClient['address'] & { readonly Key: string; readonly VersionId: string };

export class LateLocks {
  readonly #bucket: BucketClient;
  readonly #deps: LateLockDeps;
  /** The uploads whose properties have not been read yet, by key. */
  readonly #pendingUploads = new Map<string, RequestedLocks & UploadIdentity>();
  /** The types of locks that the service has ignored in an upload, and has then accepted afterwards. */
  readonly #ignoredTypes = new Set<LockType>();
  /**
   * The types of locks that an object's properties (the response to HEAD) do not show even if they are set,
   * usually because of a missing permission.
   */
  readonly #hiddenTypes = new Set<LockType>();

  constructor(bucket: BucketClient, deps: LateLockDeps) {
    this.#bucket = bucket;
    this.#deps = deps;
  }

  expect(key: string, requested: RequestedLocks, identity: UploadIdentity): void {
    if (!requested.ObjectLockRetainUntilDate && requested.ObjectLockLegalHoldStatus !== 'ON') return;
    this.#pendingUploads.set(key, { ...requested, ...identity });
    const [oldestKey = key] = this.#pendingUploads.keys();
    if (this.#pendingUploads.size > MAX_PENDING_UPLOADS) this.#pendingUploads.delete(oldestKey);
  }

  /**
   * Sets the lock and the hold that our new object lacks. Does nothing for any other object, and never
   * rejects.
   */
  async setMissing(Key: string, head: HeadObjectOutput, signal: AbortSignal): Promise<void> {
    const upload = this.#pendingUploads.get(Key);
    this.#pendingUploads.delete(Key);
    const { VersionId } = head;
    // An object without a version cannot be locked, because Object Lock requires versioning.
    if (!upload || VersionId === undefined || !isResultOf(upload, head)) return;
    const object = { ...this.#bucket.address, Key, VersionId };
    await this.#setLock(object, upload, head, signal).catch(() => undefined);
    if (upload.ObjectLockLegalHoldStatus === 'ON' && head.ObjectLockLegalHoldStatus !== 'ON')
      await this.#setHold(object, signal).catch(() => undefined);
  }

  async #setLock(
    object: VersionAddress,
    requested: RequestedLocks,
    head: HeadObjectOutput,
    abortSignal: AbortSignal,
  ): Promise<void> {
    const Retention = findMissingRetention(requested, head);
    if (!Retention) return;
    const { sdk } = this.#bucket;
    if (!head.ObjectLockRetainUntilDate && (await this.#isHidden('lock', object, abortSignal))) return;
    await this.#bucket.send((client) =>
      client.send(new sdk.PutObjectRetentionCommand({ ...object, Retention }), { abortSignal }),
    );
    const newHead = await this.#deps.readHead(object.Key, abortSignal);
    if (newHead.VersionId === object.VersionId && hasRetention(newHead, Retention))
      this.#recordIgnored('lock');
  }

  async #setHold(object: VersionAddress, abortSignal: AbortSignal): Promise<void> {
    const { sdk } = this.#bucket;
    if (await this.#isHidden('legal hold', object, abortSignal)) return;
    await this.#bucket.send((client) =>
      client.send(new sdk.PutObjectLegalHoldCommand({ ...object, LegalHold: { Status: 'ON' } }), {
        abortSignal,
      }),
    );
    const newHead = await this.#deps.readHead(object.Key, abortSignal);
    if (newHead.VersionId === object.VersionId && newHead.ObjectLockLegalHoldStatus === 'ON')
      this.#recordIgnored('legal hold');
  }

  /**
   * Whether this type of lock might be set although the properties do not show it. S3 silently leaves a lock
   * out of the properties if we lack the permission to read locks. So this asks for the lock directly, which
   * is denied in that case.
   */
  async #isHidden(type: LockType, object: VersionAddress, signal: AbortSignal): Promise<boolean> {
    if (this.#ignoredTypes.has(type)) return false;
    if (this.#hiddenTypes.has(type)) return true;
    const isHidden = await this.#bucket
      .hasLock(type, object, signal)
      .catch((error: unknown) => s3StatusOf(error) === 403);
    if (isHidden) this.#hiddenTypes.add(type);
    return isHidden;
  }

  #recordIgnored(type: LockType): void {
    if (!this.#ignoredTypes.has(type))
      this.#deps.onAdapted?.(`the service ignores the ${type} of an upload, setting it afterwards`);
    this.#ignoredTypes.add(type);
  }
}

/**
 * Whether these properties belong to the object that this upload has created. If the response that completed
 * the upload was lost, the version is unknown, and only the ETag identifies the object.
 */
function isResultOf({ version, tag }: UploadIdentity, { VersionId, ETag }: HeadObjectOutput): boolean {
  return version ? version === VersionId : ETag !== undefined && unquote(ETag) === tag;
}

/**
 * Returns the lock to set, or undefined if there is nothing to do. The result never shortens or weakens a
 * lock from the bucket's default retention.
 */
function findMissingRetention(
  requested: RequestedLocks,
  head: HeadObjectOutput,
): ObjectLockRetention | undefined {
  const { ObjectLockMode: Mode, ObjectLockRetainUntilDate: requestedEnd, snapshotLockEnd } = requested;
  if (!requestedEnd) return undefined;
  const currentEndMs = head.ObjectLockRetainUntilDate?.getTime() ?? 0;

  // A probe asks for a short lock. If the bucket's default lock already lasts longer, there is nothing to
  // set, so `check` would not learn whether setting a lock works. In that case, the probe is locked for as
  // long as a real snapshot would be.
  const isOutlasted = currentEndMs > requestedEnd.getTime() + LOCK_TOLERANCE_MS;
  const RetainUntilDate = isOutlasted && snapshotLockEnd ? snapshotLockEnd : requestedEnd;
  const retention = { Mode, RetainUntilDate };
  if (hasRetention(head, retention)) return undefined;

  const wouldShorten = currentEndMs > RetainUntilDate.getTime();
  const wouldWeaken = isStrictMode(head.ObjectLockMode) && !isStrictMode(Mode);
  return wouldShorten || wouldWeaken ? undefined : retention;
}

function hasRetention(head: HeadObjectOutput, { Mode, RetainUntilDate }: ObjectLockRetention): boolean {
  const isLongEnough = Number(head.ObjectLockRetainUntilDate) >= Number(RetainUntilDate) - LOCK_TOLERANCE_MS;
  return isLongEnough && (isStrictMode(head.ObjectLockMode) || !isStrictMode(Mode));
}
