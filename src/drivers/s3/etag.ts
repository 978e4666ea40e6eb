// The ETag of an object identifies the upload that has created it. After a failed verification, `store()`
// compares ETags to tell its own damaged upload, which it deletes, from an object that another process has
// stored.

import type { CompletedPart } from '@aws-sdk/client-s3';
import { createMd5 } from '../../base/digest.ts';
import { combinePartChecksums } from '../parts.ts';

/**
 * Returns the ETag of a completed upload, without quotes. If the response has no ETag, as with Ceph 16, this
 * computes the ETag from the ETags of the parts, which the service has derived from the bytes that it
 * received. Returns undefined if the ETags of the parts are not MD5s.
 */
export function tagOfUpload(etag: string | undefined, parts: readonly CompletedPart[]): string | undefined {
  if (etag) return unquote(etag);
  const partTags = parts.map(({ ETag = '' }) => unquote(ETag));
  if (!partTags.every((tag) => /^[0-9a-f]{32}$/.test(tag))) return undefined;
  const sums = partTags.map((tag) => Buffer.from(tag, 'hex'));
  return combinePartChecksums(sums, { start: createMd5, encoding: 'hex' });
}

/** Removes the quotes from an ETag, because a service might not send them in every response. */
export function unquote(etag: string): string {
  return etag.replaceAll('"', '');
}
