// A request names its bucket either in the host (`BUCKET.ENDPOINT/KEY`) or in the path
// (`ENDPOINT/BUCKET/KEY`). The wrong style does not always fail. A service that ignores the host takes the
// first part of the key for the bucket. And if the endpoint is itself the host of a bucket, our bucket's name
// becomes a part of the key.
//
// An upload can therefore succeed in the wrong place. Before its first request, the driver chooses the style
// with a listing, because the response to a listing names its bucket.

import type { ListObjectsV2Output } from '@aws-sdk/client-s3';
import { fieldOf } from '../../base/fields.ts';
import { toConnectionError } from '../../base/http/connection-error.ts';
import { SnapshotError } from '../../errors.ts';
import { hasName, s3StatusOf } from './errors.ts';

export type AddressingStyle = 'host' | 'path';

type ListInStyle = (style: AddressingStyle) => Promise<ListObjectsV2Output>;

/**
 * What a trial listing has shown, with the bucket's name either in the host or in the path.
 *
 * - `our bucket`, `other bucket`: the response names the configured bucket, or a different bucket.
 * - `no listing`: the request has succeeded, but the response is something else.
 * - `refused`: the service has rejected the request.
 * - `unreachable`: this host name does not work, but the host name of the other style might.
 * - `unavailable`: the service is down or busy, which says nothing about the style.
 */
type TrialResult =
  | { readonly result: 'our bucket' | 'other bucket' | 'no listing' }
  | { readonly result: 'refused' | 'unreachable' | 'unavailable'; readonly error: unknown };

/**
 * These connection errors can affect `BUCKET.ENDPOINT` although `ENDPOINT` itself works. They include a
 * proxy's errors, because a proxy resolves host names itself, and reports a failure only as an HTTP status.
 */
const HOST_SPECIFIC_ERRORS =
  /^(ENOTFOUND|EAI_AGAIN|EPROTO|PROXY_\d+)$|^ERR_(TLS|SSL)_|^UNABLE_TO_|SELF_SIGNED_CERT/;

/**
 * If the trial listing in path style fails with one of these errors, we report that error. It is more useful
 * to the operator than our own message that no URL style works.
 */
const SELF_EXPLANATORY_ERRORS = [
  'NoSuchBucket',
  'InvalidAccessKeyId',
  'SignatureDoesNotMatch',
  'RequestTimeTooSkewed',
];

/**
 * Finds out whether the service needs the bucket's name in the host or in the path of a URL. Host style is
 * preferred. This only returns `path` if a listing finds our bucket in path style, but not in host style.
 */
export async function detectStyle(
  bucket: string,
  endpoint: URL,
  list: ListInStyle,
): Promise<AddressingStyle> {
  const hostTrial = await tryListing(bucket, list('host'));
  if (hostTrial.result === 'our bucket') return 'host';
  if (hostTrial.result === 'unavailable') throw hostTrial.error;

  const pathTrial = await tryListing(bucket, list('path'));
  // If the endpoint is the bucket's own host, every response names that bucket, whatever the path is. Such a
  // response does not prove that path style works.
  const mightBeBucketHost = endpoint.hostname.startsWith(`${bucket}.`);
  if (pathTrial.result === 'our bucket' && !mightBeBucketHost) return 'path';
  // Do not decide after a temporary error of the service, because the next attempt might confirm path style.
  if (pathTrial.result === 'unavailable' && s3StatusOf(pathTrial.error) !== undefined) throw pathTrial.error;
  // Fall back to host style in two cases where no listing can confirm it: the credentials cannot list, or the
  // configured name is that of an access point, whose bucket has another name.
  if (hostTrial.result === 'refused' || hostTrial.result === 'other bucket') return 'host';

  if (
    'error' in pathTrial &&
    (pathTrial.result !== 'refused' || hasName(pathTrial.error, ...SELF_EXPLANATORY_ERRORS))
  )
    throw pathTrial.error;
  const message =
    `the bucket is not available at ${bucket}.${endpoint.hostname}, ` +
    'and the service does not confirm it in path style';
  throw new SnapshotError('storage_unavailable', message, {
    advice:
      'check that "s3_endpoint" names no bucket. If the service needs path style, set "s3_force_path_style"',
  });
}

async function tryListing(bucket: string, listing: Promise<ListObjectsV2Output>): Promise<TrialResult> {
  try {
    const { Name, IsTruncated, Contents } = await listing;
    if (Name === bucket) return { result: 'our bucket' };
    // A service that ignores the host sees a request without a bucket, and responds with the list of all
    // buckets. That response has none of these three fields.
    return { result: (Name ?? IsTruncated ?? Contents) === undefined ? 'no listing' : 'other bucket' };
  } catch (error) {
    // Some services, such as MinIO, name the bucket in their "access denied" error. That confirms the style
    // even if the credentials cannot list.
    const namesBucket = fieldOf(error, 'BucketName') === bucket && !fieldOf(error, 'Key');
    if (hasName(error, 'AccessDenied') && namesBucket) return { result: 'our bucket' };
    return { result: classifyError(error), error };
  }
}

function classifyError(error: unknown): 'refused' | 'unreachable' | 'unavailable' {
  const status = s3StatusOf(error);
  if (status === undefined)
    return HOST_SPECIFIC_ERRORS.test(toConnectionError(error).code) ? 'unreachable' : 'unavailable';
  return status === 429 || (status >= 500 && status !== 501) ? 'unavailable' : 'refused';
}
