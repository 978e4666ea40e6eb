// Reads the data and the properties of S3 objects. The properties of an object, such as its size, checksum
// and lock, are called its *head*, after the HEAD request that returns them.

import type { Readable } from 'node:stream';
import type { HeadObjectOutput } from '@aws-sdk/client-s3';
import { readBody } from '../../base/async/double-buffer.ts';
import type { DriverDeps } from '../../core/storage/contract.ts';
import { hasCode, SnapshotError } from '../../errors.ts';
import { requireComplete } from '../require-complete.ts';
import type { BucketClient, ObjectAddress } from './bucket-client.ts';
import type { BucketLister } from './bucket-lister.ts';
import { hasName, mightRejectHeader, s3StatusOf } from './errors.ts';

/** Whether an object exists. That is `unknown` if the credentials cannot read. */
export type Existence = 'exists' | 'missing' | 'unknown';

interface ReaderOptions {
  readonly readsOriginals: boolean;
  /** Whether uploads now use CRC32 or SHA-256. A service only reports those checksums on request. */
  usesChecksumHeaders(): boolean;
  readonly onAdapted: DriverDeps['onAdapted'];
}

export class ObjectReader {
  readonly #bucket: BucketClient;
  readonly #lister: BucketLister;
  readonly #options: ReaderOptions;
  /** Whether the service has turned out to reject a HEAD request that asks for the checksum. */
  #rejectsChecksumMode = false;

  constructor(bucket: BucketClient, lister: BucketLister, options: ReaderOptions) {
    this.#bucket = bucket;
    this.#lister = lister;
    this.#options = options;
  }

  async *read(key: string, signal: AbortSignal): AsyncIterable<Uint8Array> {
    const object = await this.#addressOf(key, signal);
    const { body, size } = await this.#get(object, signal).catch((error: unknown) =>
      this.#explainDenied(error, key, signal),
    );
    // A proxy can remove the length from a response.
    const findSize = async () => size ?? (await this.readHead(key, signal)).ContentLength ?? 0;
    yield* requireComplete(readBody(body), findSize);
  }

  async readHead(key: string, signal: AbortSignal): Promise<HeadObjectOutput> {
    const object = await this.#addressOf(key, signal);
    return await this.#headWithFallbacks(object, signal).catch((error: unknown) =>
      this.#explainDenied(error, key, signal),
    );
  }

  async lookUp(key: string, signal: AbortSignal): Promise<Existence> {
    try {
      await this.readHead(key, signal);
      return 'exists';
    } catch (error) {
      if (s3StatusOf(error) === 404 || hasCode(error, 'not_found')) return 'missing';
      if (s3StatusOf(error) === 403) return 'unknown';
      throw error;
    }
  }

  async #addressOf(Key: string, signal: AbortSignal): Promise<ObjectAddress> {
    if (!this.#options.readsOriginals) return { Key };
    for await (const version of this.#lister.listOriginals(Key, signal))
      if (version.Key === Key) return { Key, VersionId: version.VersionId };
    throw new SnapshotError('not_found', 'no version found');
  }

  /**
   * Rethrows an error, but turns "access denied" into `not_found` if a listing shows that the object is
   * missing. AWS denies access to missing objects if a policy only lets us list our own prefix.
   */
  async #explainDenied(error: unknown, key: string, signal: AbortSignal): Promise<never> {
    if (s3StatusOf(error) !== 403 || (await this.#lister.isListed(key, signal))) throw error;
    throw new SnapshotError('not_found', 'does not exist');
  }

  async #headWithFallbacks(object: ObjectAddress, signal: AbortSignal): Promise<HeadObjectOutput> {
    const wantsChecksum = this.#options.usesChecksumHeaders() && !this.#rejectsChecksumMode;
    try {
      return await this.#head(object, wantsChecksum, signal);
    } catch (error) {
      if (!mightRejectHeader(error)) throw error;
    }

    // Rule out other causes, such as a wrong region or a temporary error.
    await this.#diagnoseWithGet(object, signal);
    try {
      return await this.#head(object, wantsChecksum, signal);
    } catch (error) {
      if (!wantsChecksum || !mightRejectHeader(error)) throw error;
    }

    // Try without asking for the checksum. If that succeeds, the service cannot report checksums, and later
    // requests no longer ask for them.
    const head = await this.#head(object, false, signal);
    if (!this.#rejectsChecksumMode)
      this.#options.onAdapted?.('the service cannot report checksums, reading uploads back instead');
    this.#rejectsChecksumMode = true;
    return head;
  }

  /**
   * The response to a HEAD has no body, so it does not say why it has failed. This sends a GET for the first
   * byte instead, whose error does have the reason. If the reason is a wrong region, the client switches to
   * the right region, and nothing is thrown.
   */
  async #diagnoseWithGet(object: ObjectAddress, signal: AbortSignal): Promise<void> {
    try {
      const { body } = await this.#get({ ...object, Range: 'bytes=0-0' }, signal);
      body.destroy();
    } catch (error) {
      // An empty object (416) and one in an archive tier have no byte to read, but a HEAD request works for
      // them. So these two errors are ignored.
      if (s3StatusOf(error) !== 416 && !hasName(error, 'InvalidObjectState')) throw error;
    }
  }

  async #get(
    object: ObjectAddress & { readonly Range?: string },
    abortSignal: AbortSignal,
  ): Promise<{ readonly body: Readable; readonly size: number | undefined }> {
    const { sdk, address } = this.#bucket;
    const input = { ...address, ...object, ...(await this.#bucket.customerKey()) };
    const { Body, ContentLength } = await this.#bucket.send((client) =>
      client.send(new sdk.GetObjectCommand(input), { abortSignal }),
    );
    return { body: Body as Readable, size: ContentLength };
  }

  async #head(object: ObjectAddress, wantsChecksum: boolean, abortSignal: AbortSignal) {
    const { sdk, address } = this.#bucket;
    const ChecksumMode = wantsChecksum ? ('ENABLED' as const) : undefined;
    const input = { ...address, ...object, ...(await this.#bucket.customerKey()), ChecksumMode };
    return await this.#bucket.send((client) =>
      client.send(new sdk.HeadObjectCommand(input), { abortSignal }),
    );
  }
}
