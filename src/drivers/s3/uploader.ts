// Uploads and copies S3 objects. An object that fits into one part is a single PutObject, and a larger one is a
// multipart upload. Each part has a CRC32, and the request that completes the upload has the *condition*
// `If-None-Match`, which prevents overwriting. Some services reject one or both, and their errors differ too
// much to recognize them. So the uploader finds out by experiment:
//
// 1. It retries the rejected request, because a temporary error proves nothing.
// 2. It tries without the condition, or starts the upload again with MD5 instead of CRC32.
// 3. If the object is then stored, it also uses that workaround for later uploads.
//
// A wrong secret key fails in step 2 as well, so it never turns on a workaround. The errors for damaged data
// and for an existing object are recognized, and never start an experiment.

import type {
  $Command,
  CompletedPart,
  HeadObjectOutput,
  S3Client,
  S3ClientResolvedConfig,
  ServiceInputTypes,
  ServiceOutputTypes,
} from '@aws-sdk/client-s3';
import { inParallel } from '../../base/async/parallel.ts';
import { NEVER_ABORTED, timedOut, withTimeout } from '../../base/async/timeout.ts';
import { createCrc32, createMd5, createSha256 } from '../../base/digest.ts';
import type { ObjectKey } from '../../base/object-key.ts';
import type { DriverDeps, PutOptions } from '../../core/storage/contract.ts';
import { existsError } from '../../core/storage/errors.ts';
import { hasCode, SnapshotError } from '../../errors.ts';
import {
  combinePartChecksums,
  equalPartsFor,
  hashPart,
  measureParts,
  type Part,
  PartBody,
  PartChecksums,
  type PartRange,
  sendParts,
} from '../parts.ts';
import type { BucketClient } from './bucket-client.ts';
import { hasName, isNotImplemented, mightRejectHeader, namesChecksum, s3StatusOf } from './errors.ts';
import { tagOfUpload, unquote } from './etag.ts';
import type { Existence } from './object-reader.ts';
import type { S3Options } from './settings.ts';

const ABORT_TIMEOUT_MS = 10_000;
/**
 * How often to try `If-None-Match` if the service reports a conflict with an object that we cannot find. A
 * single such response proves nothing, because another process might have just deleted the object.
 */
const MAX_CONDITIONAL_ATTEMPTS = 2;

/**
 * The checksums that an upload can use, by their names in `s3_options.ChecksumAlgorithm`. The service
 * verifies the checksum of each part, which is sent in `partField`. It reports a combined checksum for the
 * object in `objectField`. An upload must announce its `algorithm`, except for MD5.
 */
const CHECKSUM_METHODS = {
  CRC32: {
    algorithm: 'CRC32',
    partField: 'ChecksumCRC32',
    objectField: 'ChecksumCRC32',
    start: createCrc32,
    encoding: 'base64',
  },
  /** The SHA-256 of a part also signs its data, which some bucket policies require. */
  SHA256: {
    algorithm: 'SHA256',
    partField: 'ChecksumSHA256',
    objectField: 'ChecksumSHA256',
    start: createSha256,
    encoding: 'base64',
  },
  /** MD5 is the fallback for services that reject CRC32 and SHA-256. Most of them use it as the ETag. */
  off: {
    algorithm: undefined,
    partField: 'ContentMD5',
    objectField: 'ETag',
    start: createMd5,
    encoding: 'hex',
  },
} as const;

type ChecksumMethod = (typeof CHECKSUM_METHODS)[keyof typeof CHECKSUM_METHODS];

interface UploaderDeps {
  lookUp(key: ObjectKey, signal: AbortSignal): Promise<Existence>;
  readonly onAdapted: DriverDeps['onAdapted'];
}

interface UploadRequest extends PutOptions {
  readonly key: ObjectKey;
  readonly source: AsyncIterable<Buffer>;
  /** These parameters, such as the storage class, are passed to PutObject or CreateMultipartUpload. */
  readonly properties: object;
  /**
   * Receives what identifies the new object. It is called before the upload is completed, because the
   * response might get lost, and again with the values from that response.
   */
  onIdentity(identity: UploadIdentity): void;
}

/**
 * Distinguishes the object that an upload has created from other objects with the same key. `tag` is the
 * ETag.
 */
export interface UploadIdentity {
  readonly tag: string | undefined;
  readonly version?: string | undefined;
}

interface UploadAddress {
  readonly Key: string;
  readonly UploadId: string | undefined;
}

type OpenUpload = BucketClient['address'] &
  UploadAddress & { readonly SSECustomerAlgorithm?: string; readonly SSECustomerKey?: string };

export class Uploader {
  readonly #bucket: BucketClient;
  readonly #options: S3Options;
  readonly #deps: UploaderDeps;
  #checksumMethod: ChecksumMethod;
  /**
   * Whether the service has accepted a part without confirming its CRC32. Then each part also gets an MD5.
   */
  #ignoresCrc32 = false;
  /** Whether the service has turned out to reject `If-None-Match`. */
  #rejectsConditions = false;
  /**
   * The keys whose upload with CRC32 checksums was rejected. The next attempt to upload such a key tries MD5.
   */
  readonly #md5Trials = new Set<ObjectKey>();

  constructor(bucket: BucketClient, options: S3Options, deps: UploaderDeps) {
    this.#bucket = bucket;
    this.#options = options;
    this.#deps = deps;
    this.#checksumMethod = CHECKSUM_METHODS[options.ChecksumAlgorithm ?? 'CRC32'];
  }

  get checksumMethod(): ChecksumMethod {
    return this.#checksumMethod;
  }

  checksum(): PartChecksums {
    const { partBytes } = equalPartsFor();
    return new PartChecksums(this.#checksumMethod, () => partBytes);
  }

  /** Returns the checksum that the service reports for an object, in the format of `checksum()`. */
  checksumIn(head: HeadObjectOutput): string | undefined {
    const method = this.#checksumMethod;
    const reported = head[method.objectField];
    if (!reported) return undefined;
    const checksum = unquote(reported);
    // After a PutObject, the service reports the checksum of the only part, without a number of parts.
    return checksum.includes('-')
      ? checksum
      : combinePartChecksums([Buffer.from(checksum, method.encoding)], method);
  }

  async put(request: UploadRequest, signal: AbortSignal): Promise<{ readonly tag: string | undefined }> {
    try {
      const { copyOf, expectedSize = Number.POSITIVE_INFINITY } = request;
      // A copy takes at least three requests, so a small object is uploaded again instead.
      if (copyOf && expectedSize > equalPartsFor().partBytes)
        return { tag: await this.#copy(request, copyOf, signal) };
      return { tag: await this.#upload(request, signal) };
    } catch (error) {
      // Cloudflare R2 checks its bucket lock before our condition. Only an existing object can be locked, so
      // this error also means that the object exists.
      if (!request.replaces && hasName(error, 'ObjectLockedByBucketPolicy')) throw existsError();
      throw error;
    }
  }

  async abort({ Key, UploadId }: UploadAddress, abortSignal: AbortSignal): Promise<void> {
    const { sdk, address } = this.#bucket;
    const input = { ...address, Key, UploadId };
    await this.#bucket.send((client) =>
      client.send(new sdk.AbortMultipartUploadCommand(input), { abortSignal }),
    );
  }

  /**
   * Aborts an upload and ignores any error. It has its own timeout, so that it also works after a run was
   * canceled.
   */
  async tryToAbort(upload: UploadAddress): Promise<void> {
    const timeoutError = () => timedOut('cannot abort the upload');
    const abort = (signal: AbortSignal) => this.abort(upload, signal);
    await withTimeout(NEVER_ABORTED, ABORT_TIMEOUT_MS, timeoutError, abort).catch(() => undefined);
  }

  /**
   * Uploads an object and returns its ETag. If the service might have rejected the CRC32, this fails with
   * `upload_restart`, so that the caller sends the object again, and that attempt uses MD5.
   */
  async #upload(request: UploadRequest, signal: AbortSignal): Promise<string | undefined> {
    const { key } = request;
    const isMd5Trial = this.#md5Trials.delete(key);
    const method = isMd5Trial ? CHECKSUM_METHODS.off : this.#checksumMethod;
    let hasStarted = false;
    const start = async () => {
      const upload = await this.#startMultipart(request, method, signal);
      hasStarted = true;
      return upload;
    };
    try {
      const tag = await this.#sendSource(request, method, start, signal);
      if (isMd5Trial) this.#keepMd5();
      return tag;
    } catch (error) {
      // If this attempt with MD5 has only failed because it needs larger parts, the next attempt must use MD5
      // again.
      if (isMd5Trial && hasCode(error, 'upload_restart')) this.#md5Trials.add(key);
      if (method === CHECKSUM_METHODS.off || !mightRejectHeader(error)) throw error;
      // If the operator has configured a checksum, report the error instead of falling back to MD5.
      if (this.#options.ChecksumAlgorithm ?? this.#options.ChecksumType) {
        // If another request has worked, the credentials are valid. So a signature error is about the checksum
        // header.
        const canLogIn = async () => hasStarted || (await this.#deps.lookUp(key, signal)) !== 'unknown';
        const isAboutChecksum =
          namesChecksum(error) || (hasName(error, 'SignatureDoesNotMatch') && (await canLogIn()));
        throw isAboutChecksum ? chosenChecksumError(method) : error;
      }
      this.#md5Trials.add(key);
      throw new SnapshotError('upload_restart', 'the service has rejected the upload with a CRC32');
    }
  }

  #keepMd5(): void {
    if (this.#checksumMethod !== CHECKSUM_METHODS.off)
      this.#deps.onAdapted?.('the service rejects CRC32 checksums, using MD5 instead');
    this.#checksumMethod = CHECKSUM_METHODS.off;
  }

  /**
   * Sends the source, and returns the ETag. Its size is unknown, so a multipart upload only starts when there
   * turns out to be a second part. After a failure, that upload is aborted, so that the service deletes its parts.
   */
  async #sendSource(
    request: UploadRequest,
    method: ChecksumMethod,
    startMultipart: () => Promise<OpenUpload>,
    signal: AbortSignal,
  ): Promise<string | undefined> {
    const { source, file, checksum, expectedSize, forcesMultipart } = request;
    const { partBytes, maxCount } = equalPartsFor(expectedSize);
    const partSums = checksum as PartChecksums;
    partSums.configure(method, partBytes);
    const parts: CompletedPart[] = [];
    let multipart: Promise<OpenUpload> | undefined;
    let tagOfPut: string | undefined;
    let size = 0;
    const sendPart = async (part: Part, abortSignal: AbortSignal) => {
      size += part.length;
      // Parts beyond the maximum number of parts are not sent. Only their size is counted, so that the next
      // attempt knows the object's size, and can choose larger parts.
      if (part.number > maxCount) return;
      const summedPart = { ...part, sum: partSums.of(part.number) };
      if (part.number === 1 && part.isLast && !forcesMultipart) {
        tagOfPut = await this.#putObject(request, summedPart, method, abortSignal);
        return;
      }
      multipart ??= startMultipart();
      parts[part.number - 1] = await this.#uploadPart(await multipart, summedPart, method, abortSignal);
    };
    // Without TLS, the signature of each request must cover its data. With TLS, we leave the parts unsigned,
    // because signed data takes the server twice as long. A SHA-256 checksum already is the hash to sign.
    const needsSha256 = !this.#bucket.isConnectionSecure && method !== CHECKSUM_METHODS.SHA256;
    try {
      await sendParts({ source, file, sizeOf: () => partBytes, needsSha256 }, sendPart, signal);
      if (!multipart) return tagOfPut;
      if (size > partBytes * maxCount) throw tooManyPartsError(size);
      return await this.#completeMultipart(request, { upload: await multipart, parts, method }, signal);
    } catch (error) {
      const upload = await multipart?.catch(() => undefined);
      if (upload) await this.tryToAbort(upload);
      throw error;
    }
  }

  /**
   * Stores an object with one request, and returns the ETag. The object is visible before the response shows
   * whether the service has checked the CRC32, which Ceph 16 ignores. So the signature always covers the data.
   * Adding an MD5 would not work everywhere, because some services only accept one checksum.
   */
  async #putObject(
    request: UploadRequest,
    part: SummedPart,
    method: ChecksumMethod,
    abortSignal: AbortSignal,
  ): Promise<string | undefined> {
    const sha256 = part.sha256 ?? (await hashPart(part, createSha256()));
    const md5 = await hashPart(part, createMd5());
    const input = {
      ...request.properties,
      ...(await this.#targetOf(request)),
      ContentLength: part.length,
      ChecksumAlgorithm: method.algorithm,
      [method.partField]: part.sum.toString('base64'),
      ...(this.#ignoresCrc32 && { ContentMD5: md5.toString('base64') }),
    };
    const complete: CompleteUpload = async (IfNoneMatch) => {
      const { ETag, VersionId } = await this.#sendWithRetry((client) => {
        const command = new this.#bucket.sdk.PutObjectCommand({ ...input, IfNoneMatch });
        setPayload(command, part, sha256.toString('hex'));
        return client.send(command, { abortSignal });
      });
      const tag = ETag ? unquote(ETag) : undefined;
      request.onIdentity({ tag, version: VersionId });
      return tag;
    };
    request.onIdentity({ tag: md5.toString('hex') });
    return await this.#complete(request, complete, abortSignal);
  }

  /**
   * Uploads one part. This only resolves if the service has verified a checksum of the part, or has returned
   * its MD5.
   */
  async #uploadPart(
    upload: OpenUpload,
    part: SummedPart,
    method: ChecksumMethod,
    abortSignal: AbortSignal,
  ): Promise<CompletedPart> {
    const { sdk, isConnectionSecure } = this.#bucket;
    const { number: PartNumber, length: ContentLength, sum } = part;
    const checksumParameter = { [method.partField]: sum.toString('base64') };
    const sha256 = method === CHECKSUM_METHODS.SHA256 ? sum : part.sha256;
    const payloadHash = sha256?.toString('hex') ?? 'UNSIGNED-PAYLOAD';
    const send = (extraParameters: { readonly ContentMD5?: string }) =>
      this.#sendWithRetry((client) => {
        const command = new sdk.UploadPartCommand({
          ...upload,
          PartNumber,
          ContentLength,
          ...checksumParameter,
          ...extraParameters,
        });
        setPayload(command, part, payloadHash);
        return client.send(command, { abortSignal });
      });
    const toCompletedPart = (ETag: string | undefined) => ({
      PartNumber,
      ETag,
      ...(method.algorithm && checksumParameter),
    });

    // If the request's signature does not cover the data, only the CRC32 keeps a damaged part from being
    // stored. But Ceph 16 ignores the CRC32. So the response must either confirm the CRC32, or have the
    // part's MD5 as its ETag.
    const reliesOnCrc32 = method === CHECKSUM_METHODS.CRC32 && isConnectionSecure;
    const computeMd5 = () => hashPart(part, createMd5());
    if (!reliesOnCrc32 || !this.#ignoresCrc32) {
      const { ETag = '', ChecksumCRC32 } = await send({});
      const isChecked = !reliesOnCrc32 || ChecksumCRC32 !== undefined;
      if (isChecked || unquote(ETag) === (await computeMd5()).toString('hex')) return toCompletedPart(ETag);
    }

    // The service does not confirm CRC32s, so send the part with an MD5 for the service to verify. We cannot
    // rely on comparing the ETag with the MD5, because the ETag is not an MD5 if the service encrypts the
    // object.
    const { ETag } = await send({ ContentMD5: (await computeMd5()).toString('base64') });
    if (!this.#ignoresCrc32)
      this.#deps.onAdapted?.('the service does not confirm CRC32 checksums, adding MD5');
    this.#ignoresCrc32 = true;
    return toCompletedPart(ETag);
  }

  /**
   * Lets the service copy an object, and returns the ETag. The source is only read to compute the checksums.
   */
  async #copy(request: UploadRequest, original: ObjectKey, signal: AbortSignal): Promise<string | undefined> {
    const method = this.#checksumMethod;
    const { source, file, expectedSize } = request;
    const { partBytes } = equalPartsFor(expectedSize);
    const partSums = request.checksum as PartChecksums;
    partSums.configure(method, partBytes);
    const ranges = await measureParts({ source, file, sizeOf: () => partBytes }, signal);
    const parts = ranges.map((range) => ({ ...range, sum: partSums.of(range.number) }));
    const copyWith = async (copyMethod: ChecksumMethod) => {
      const upload = await this.#startMultipart(request, copyMethod, signal);
      try {
        const copied = await this.#copyParts(upload, { original, parts, method: copyMethod }, signal);
        return await this.#completeMultipart(request, { upload, parts: copied, method: copyMethod }, signal);
      } catch (error) {
        await this.tryToAbort(upload);
        throw error;
      }
    };
    return await copyWith(method).catch((error: unknown) => {
      if (s3StatusOf(error) !== 400 || method === CHECKSUM_METHODS.off) throw error;
      // MinIO cannot copy a part with a checksum, so retry without a checksum. `store()` then verifies the
      // copy by reading it back.
      return copyWith(CHECKSUM_METHODS.off);
    });
  }

  /**
   * Copies an object part by part. Unlike a plain copy, the result has the checksum that we have computed for
   * these parts, and can be larger than 5 GB.
   */
  async #copyParts(upload: OpenUpload, { original, parts, method }: CopyPlan, abortSignal: AbortSignal) {
    const { sdk } = this.#bucket;
    const source = {
      CopySource: `${upload.Bucket}/${original.split('/').map(encodeURIComponent).join('/')}`,
      ExpectedSourceBucketOwner: upload.ExpectedBucketOwner,
      CopySourceSSECustomerAlgorithm: upload.SSECustomerAlgorithm,
      CopySourceSSECustomerKey: upload.SSECustomerKey,
    };
    const copyPart = async ({
      number: PartNumber,
      offset,
      length,
      sum,
    }: CopiedPart): Promise<CompletedPart> => {
      // A single part gets no range, because AWS rejects a range if the original is smaller than 5 MB.
      const range = parts.length > 1 && { CopySourceRange: `bytes=${offset}-${offset + length - 1}` };
      const input = { ...upload, ...source, PartNumber, ...range };
      const { CopyPartResult } = await this.#bucket.send((client) =>
        client.send(new sdk.UploadPartCopyCommand(input), { abortSignal }),
      );
      const checksumParameter = method.algorithm && { [method.partField]: sum.toString('base64') };
      return { PartNumber, ETag: CopyPartResult?.ETag, ...checksumParameter };
    };
    return [...(await inParallel(parts, copyPart, abortSignal))];
  }

  async #targetOf({ key }: UploadRequest) {
    return { ...this.#bucket.address, Key: key, ...(await this.#bucket.customerKey()) };
  }

  /** Starts a multipart upload. The caller must complete or abort it. */
  async #startMultipart(
    request: UploadRequest,
    { algorithm: ChecksumAlgorithm }: ChecksumMethod,
    abortSignal: AbortSignal,
  ): Promise<OpenUpload> {
    // The customer-provided key is read only once, because all parts must be encrypted with the same key.
    const target = await this.#targetOf(request);
    const ChecksumType = ChecksumAlgorithm && this.#options.ChecksumType;
    const input = { ...request.properties, ...target, ChecksumAlgorithm, ChecksumType };
    const { UploadId } = await this.#sendWithRetry((client) =>
      client.send(new this.#bucket.sdk.CreateMultipartUploadCommand(input), { abortSignal }),
    );
    return { ...target, UploadId };
  }

  async #completeMultipart(
    request: UploadRequest,
    { upload, parts: Parts, method }: FilledUpload,
    abortSignal: AbortSignal,
  ): Promise<string | undefined> {
    const { sdk } = this.#bucket;
    const ChecksumType = method.algorithm && this.#options.ChecksumType;
    const input = { ...upload, ChecksumType, MultipartUpload: { Parts } };
    const complete: CompleteUpload = async (IfNoneMatch) => {
      const { ETag, VersionId } = await this.#sendWithRetry((client) =>
        client.send(new sdk.CompleteMultipartUploadCommand({ ...input, IfNoneMatch }), { abortSignal }),
      );
      const tag = tagOfUpload(ETag, Parts);
      request.onIdentity({ tag, version: VersionId });
      return tag;
    };
    request.onIdentity({ tag: tagOfUpload(undefined, Parts) });
    return await this.#complete(request, complete, abortSignal);
  }

  /** Sends the request that makes the object visible, and returns the ETag. */
  async #complete(request: UploadRequest, complete: CompleteUpload, signal: AbortSignal) {
    if (request.replaces) return await complete(undefined);
    if (this.#rejectsConditions) return await this.#completeAfterLookup(request, complete, signal);
    return await this.#completeIfMissing(request, complete, signal);
  }

  /**
   * Completes an upload at a service that rejects `If-None-Match`. To avoid replacing an object, this looks
   * up the key itself. It does so right before completing, because an upload can take minutes.
   */
  async #completeAfterLookup(request: UploadRequest, complete: CompleteUpload, signal: AbortSignal) {
    if (request.skipsExistenceCheck) return await complete(undefined);
    const existence = await this.#deps.lookUp(request.key, signal);
    if (existence === 'exists') throw existsError();
    if (existence === 'missing') return await complete(undefined);
    // The lookup was denied, so only `If-None-Match` could prevent an overwrite. Try that header again,
    // although the service has rejected it before.
    return await this.#completeIfMissing(request, complete, signal);
  }

  /**
   * Completes an upload with `If-None-Match`, so that the service refuses to replace an object. If the
   * service seems not to support that header, this completes the upload without it.
   */
  async #completeIfMissing(request: UploadRequest, complete: CompleteUpload, signal: AbortSignal) {
    for (let attempt = 1; attempt <= MAX_CONDITIONAL_ATTEMPTS; attempt++) {
      try {
        return await complete('*');
      } catch (error) {
        const cause = await this.#diagnoseFailedCondition(error, request, signal);
        if (cause === 'header rejected') break;
      }
    }

    // The service has rejected the header, or has reported a false conflict in every attempt.
    const tag = await complete(undefined);
    if (!this.#rejectsConditions)
      this.#deps.onAdapted?.('the service rejects If-None-Match, so it cannot refuse to overwrite a file');
    this.#rejectsConditions = true;
    return tag;
  }

  /**
   * Finds out why completing an upload with `If-None-Match` has failed, by looking up the object. This only
   * returns if the service might not support the header, and otherwise throws.
   *
   * | the error                   | object exists    | object is missing | lookup is denied  |
   * | --------------------------- | ---------------- | ----------------- | ----------------- |
   * | might be about a header     | `storage_exists` | `header rejected` | `header rejected` |
   * | 412, "the object exists"    | `storage_exists` | `false conflict`  | rethrown          |
   *
   * Any other error is rethrown without a lookup. The uploads of the `check` command, which set
   * `skipsExistenceCheck`, have two exceptions that are explained below.
   */
  async #diagnoseFailedCondition(
    error: unknown,
    { key, skipsExistenceCheck }: UploadRequest,
    signal: AbortSignal,
  ): Promise<'header rejected' | 'false conflict'> {
    const claimsObjectExists = s3StatusOf(error) === 412;
    if (!claimsObjectExists && !mightRejectHeader(error)) throw error;
    // A PutObject has both the condition and the checksum.
    if (namesChecksum(error)) throw error;
    // The `check` command overwrites its probe on purpose, to see whether the service refuses. Skip the
    // lookup, because its `storage_exists` would look like a refusal by the service.
    if (skipsExistenceCheck && isNotImplemented(error)) return 'header rejected';

    const existence = await this.#deps.lookUp(key, signal);
    if (existence === 'exists') throw existsError();
    if (!claimsObjectExists) return 'header rejected';

    // Some services respond with 412 to every `If-None-Match`, even if the object does not exist. Without
    // read permission, we cannot tell that from a real conflict.
    if (existence === 'unknown') throw error;
    // For the `check` command, a missing object does not prove that the conflict was false. Concurrent checks
    // keep writing and deleting a probe with the same name.
    if (skipsExistenceCheck) throw error;
    return 'false conflict';
  }

  /**
   * Sends a request, and retries it once if it is rejected, so that a temporary error is not mistaken for a
   * missing feature.
   */
  async #sendWithRetry<Output>(sendRequest: (client: S3Client) => Promise<Output>): Promise<Output> {
    try {
      return await this.#bucket.send(sendRequest);
    } catch (error) {
      if (!mightRejectHeader(error)) throw error;
      return await this.#bucket.send(sendRequest);
    }
  }
}

type CompleteUpload = (condition: '*' | undefined) => Promise<string | undefined>;

type SummedPart = Part & { readonly sum: Buffer };

interface FilledUpload {
  readonly upload: OpenUpload;
  readonly parts: CompletedPart[];
  readonly method: ChecksumMethod;
}

type CopiedPart = PartRange & { readonly sum: Buffer };

interface CopyPlan {
  readonly original: ObjectKey;
  readonly parts: readonly CopiedPart[];
  readonly method: ChecksumMethod;
}

function chosenChecksumError({ algorithm }: ChecksumMethod): SnapshotError {
  return new SnapshotError('storage_misconfigured', `the service rejects ${algorithm} checksums`, {
    advice: 'remove "ChecksumAlgorithm" and "ChecksumType" from "s3_options", so that the daemon can use MD5',
  });
}

/**
 * Returns the error for an object that has turned out to need too many parts. `store()` knows its size now,
 * so the error asks it to restart with larger parts. If even the largest parts are too small, the error is
 * final.
 */
function tooManyPartsError(size: number): SnapshotError {
  const { partBytes, maxCount } = equalPartsFor(size);
  if (size <= partBytes * maxCount) return new SnapshotError('upload_restart', 'needs larger parts');
  return new SnapshotError('storage_misconfigured', 'larger than 625 GiB, the limit of an upload to S3', {
    advice: 'use another kind of destination for this cluster',
  });
}

/**
 * Makes a command send this part. The SDK does not retry a command whose body is a stream. So the command has
 * no body, and each attempt gets a new stream in the last step before it is sent.
 */
function setPayload<Input extends ServiceInputTypes, Output extends ServiceOutputTypes>(
  command: $Command<Input, Output, S3ClientResolvedConfig, ServiceInputTypes, ServiceOutputTypes>,
  part: Part,
  payloadHash: string,
): void {
  command.middlewareStack.add(
    (next) => (args) => {
      const { headers } = args.request as { readonly headers: Record<string, string> };
      headers['x-amz-content-sha256'] = payloadHash;
      return next(args);
    },
    { step: 'build' },
  );
  command.middlewareStack.add(
    (next) => (args) => next({ ...args, request: { ...(args.request as object), body: new PartBody(part) } }),
    { step: 'deserialize', priority: 'low' },
  );
}
