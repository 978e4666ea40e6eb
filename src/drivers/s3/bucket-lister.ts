import type { DeleteMarkerEntry, ObjectVersion } from '@aws-sdk/client-s3';
import type { Limitation, ObjectHistory } from '../../core/storage/contract.ts';
import { invalidResponseError } from '../../core/storage/errors.ts';
import { hasCode, SnapshotError } from '../../errors.ts';
import type { BucketClient } from './bucket-client.ts';
import { isNotImplemented } from './errors.ts';

export type VersionWithHistory = Omit<ObjectVersion, 'StorageClass'> & ObjectHistory;

const MAX_PAGE_SIZE = 1_000;
const STATUS_NOT_IMPLEMENTED = 501;

const NO_VERSIONS: Limitation = {
  subject: 'versions',
  message: 'this service cannot list versions, so "--deleted" does not work',
  advice: 'to survive a deletion, also keep the snapshots at a second destination',
};
const NO_UPLOAD_LISTING: Limitation = {
  subject: 'unfinished uploads',
  message: 'this service cannot list unfinished uploads, so the daemon cannot remove them',
  advice: 'add a lifecycle rule (AbortIncompleteMultipartUpload), unless the service removes them itself',
};

export class BucketLister {
  readonly #bucket: BucketClient;
  readonly #pageSize: number | undefined;
  readonly #hasStaticName: boolean;

  constructor(bucket: BucketClient, pageSize: number | undefined, hasStaticName: boolean) {
    this.#bucket = bucket;
    this.#pageSize = pageSize;
    this.#hasStaticName = hasStaticName;
  }

  async *listCurrentObjects(Prefix: string, signal: AbortSignal) {
    const query = { Prefix, Delimiter: '/', MaxKeys: this.#pageSize ?? MAX_PAGE_SIZE };
    let ContinuationToken: string | undefined;
    do {
      const page = await this.#requestObjects({ ...query, ContinuationToken }, signal);
      if ((page.Name ?? page.IsTruncated ?? page.Contents) === undefined)
        throw invalidResponseError('the response is not a listing');
      yield* page.Contents ?? [];
      ContinuationToken = page.NextContinuationToken;
    } while (ContinuationToken);
  }

  /**
   * Yields the first version of each object, even if the object was deleted. Later versions are not trusted,
   * because only an attacker replaces snapshots. The exception is a static name, under which the daemon
   * itself replaces the snapshot in every run. Then this yields the latest version.
   */
  async *listOriginals(Prefix: string, signal: AbortSignal) {
    const query = { Prefix, Delimiter: '/', MaxKeys: this.#pageSize };
    const requestPage = (cursor: object) => this.#requestVersions({ ...query, ...cursor }, signal);
    let selected: VersionWithHistory | undefined;
    let deletions: readonly DeleteMarkerEntry[] = [];
    for await (const { Versions = [], DeleteMarkers = [] } of pagesOf(requestPage)) {
      // Keep the last delete marker of the previous page, because the versions that it hides can be on this
      // page.
      deletions = [...deletions.slice(-1), ...DeleteMarkers.filter(({ IsLatest }) => IsLatest)];
      const deletionTimes = new Map(deletions.map(({ Key, LastModified }) => [Key, LastModified]));

      // The versions of an object are listed together, latest first.
      for (const version of Versions) {
        if (selected && selected.Key === version.Key) {
          if (!this.#hasStaticName)
            selected = { ...version, replacedAt: selected.LastModified, deletedAt: selected.deletedAt };
          continue;
        }
        if (selected) yield selected;
        selected = { ...version, deletedAt: deletionTimes.get(version.Key) };
      }
    }
    if (selected) yield selected;
  }

  async *listUnfinishedUploads(Prefix: string, signal: AbortSignal) {
    const requestPage = (cursor: object) =>
      this.#requestUploads({ Prefix, MaxUploads: this.#pageSize, ...cursor }, signal);
    for await (const { Uploads = [] } of pagesOf(requestPage)) yield* Uploads;
  }

  async isListed(key: string, signal: AbortSignal): Promise<boolean> {
    const { Contents } = await this.#requestObjects({ Prefix: key, MaxKeys: 1 }, signal);
    return Contents?.[0]?.Key === key;
  }

  async findLimitations(Prefix: string, signal: AbortSignal): Promise<readonly Limitation[]> {
    const limitations: Limitation[] = [];
    if (await isUnsupported(this.#requestVersions({ Prefix, MaxKeys: 1 }, signal)))
      limitations.push(NO_VERSIONS);
    if (await isUnsupported(this.#requestUploads({ Prefix, MaxUploads: 1 }, signal)))
      limitations.push(NO_UPLOAD_LISTING);
    return limitations;
  }

  #requestObjects(query: object, abortSignal: AbortSignal) {
    const { sdk, address } = this.#bucket;
    return this.#bucket.send((client) =>
      client.send(new sdk.ListObjectsV2Command({ ...address, ...query }), { abortSignal }),
    );
  }

  #requestVersions(query: object, abortSignal: AbortSignal) {
    const { sdk, address } = this.#bucket;
    return this.#bucket
      .send((client) =>
        client.send(new sdk.ListObjectVersionsCommand({ ...address, ...query }), { abortSignal }),
      )
      .catch(explainMissingOperation(NO_VERSIONS));
  }

  #requestUploads(query: object, abortSignal: AbortSignal) {
    const { sdk, address } = this.#bucket;
    return this.#bucket
      .send((client) =>
        client.send(new sdk.ListMultipartUploadsCommand({ ...address, ...query }), { abortSignal }),
      )
      .catch(explainMissingOperation(NO_UPLOAD_LISTING));
  }
}

interface Page {
  readonly IsTruncated?: boolean | undefined;
  readonly NextKeyMarker?: string | undefined;
  readonly NextVersionIdMarker?: string | undefined;
}

/** Yields all pages of a listing of versions or uploads. `cursor` has the parameters that select a page. */
async function* pagesOf<ListingPage extends Page>(requestPage: (cursor: object) => Promise<ListingPage>) {
  let cursor: object = {};
  for (;;) {
    const page = await requestPage(cursor);
    yield page;
    const { NextKeyMarker: KeyMarker, NextVersionIdMarker: VersionIdMarker } = page;
    if (!page.IsTruncated || !KeyMarker) return;
    // This leaves out UploadIdMarker, because the S3 gateway versitygw rejects the ID of an aborted upload.
    cursor = { KeyMarker, VersionIdMarker };
  }
}

/**
 * Returns an error handler that reports an unimplemented operation as this limitation. The default advice
 * would be to change a setting, which does not help. The error keeps the status 501, so that callers can
 * recognize and ignore it.
 */
function explainMissingOperation({ message, advice }: Limitation) {
  return (error: unknown): never => {
    if (!isNotImplemented(error)) throw error;
    throw new SnapshotError('storage_misconfigured', message, {
      advice,
      cause: { status: STATUS_NOT_IMPLEMENTED },
    });
  };
}

/**
 * Whether a request fails because the service does not implement it. Any other error counts as false. For
 * example, a minimal policy denies listing versions, although the service supports it.
 */
async function isUnsupported(request: Promise<unknown>): Promise<boolean> {
  try {
    await request;
    return false;
  } catch (error) {
    return hasCode(error, 'storage_misconfigured') && error.httpStatus === STATUS_NOT_IMPLEMENTED;
  }
}
