// Uploads an object to Google Cloud Storage as a *resumable upload*. The SDK opens a session, to which the
// parts are sent one after the other. Google responds to each with the number of bytes that it has so far.
// The object only becomes visible with the last part, which names the total size.
//
// The SDK could also send the parts, but it would keep each of them in memory.

import { retryDelayMs } from '../../base/async/retry.ts';
import { unlessAborted } from '../../base/async/timeout.ts';
import { parse, parseJson } from '../../base/schema.ts';
import { pause } from '../../base/time/clock.ts';
import type { PutOptions } from '../../core/storage/contract.ts';
import { invalidResponseError, toStorageError } from '../../core/storage/errors.ts';
import { hasLockEnded } from '../../core/storage/protection.ts';
import { hasCode, SnapshotError, throwIfAborted } from '../../errors.ts';
import { type Part, sendParts } from '../parts.ts';
import type { GcsBucket, SessionRequest } from './bucket.ts';
import { GCS_ERRORS } from './errors.ts';
import { gcsProbeOptions } from './protection.ts';
import { isWrongHash, UploadedObjectSchema } from './responses.ts';
import type { GcsSettings } from './settings.ts';

/** The connection is idle for one round trip after each part, so parts are large if they cost no memory. */
const SPOOLED_PART_BYTES = 32 * 1024 * 1024;
const BUFFERED_PART_BYTES = 8 * 1024 * 1024;
/** A part is resumed this often, so that a short outage does not restart the whole upload. */
const MAX_RESUMES = 3;
const INCOMPLETE_STATUS = 308;
const SESSION_GONE_STATUS = 410;

type GcsOptions = NonNullable<GcsSettings['options']>;

interface GcsUpload extends PutOptions {
  readonly key: string;
  readonly source: AsyncIterable<Buffer>;
  readonly options: GcsOptions;
  now(): Date;
}

/** What Google has received so far. `generation` identifies the new object. */
type Received =
  | { readonly isComplete: false; readonly bytes: number }
  | { readonly isComplete: true; readonly generation: string | undefined };

type AskSession = (request: SessionRequest) => Promise<Received>;

export async function uploadToGcs(bucket: GcsBucket, upload: GcsUpload, signal: AbortSignal) {
  const { source, file, checksum } = upload;
  const session = await openSession(bucket, upload, signal);
  let tag: string | undefined;
  const send = async (part: Part, partSignal: AbortSignal) => {
    // The last part gets the MD5 of the whole object, so that Google rejects damaged data before it becomes
    // visible.
    const hashHeader = part.isLast && { 'x-goog-hash': `md5=${checksum.value()}` };
    const ask: AskSession = ({ headers, body }) =>
      askSession(bucket, session, { headers: { ...headers, ...hashHeader }, body }, partSignal);
    const progress = await sendPart(part, ask, partSignal);
    if (progress.isComplete) tag = progress.generation;
  };
  const partBytes = file ? SPOOLED_PART_BYTES : BUFFERED_PART_BYTES;
  await sendParts({ source, file, sizeOf: () => partBytes, isSequential: true }, send, signal);
  return { tag };
}

/** Starts an upload, and returns the URL of its session. */
async function openSession(bucket: GcsBucket, upload: GcsUpload, signal: AbortSignal): Promise<string> {
  const { kmsKeyName, metadata } = propertiesOf(upload);
  const file = bucket.sdkClient(signal, { retries: true }).file(upload.key, kmsKeyName ? { kmsKeyName } : {});
  const opening = file.createResumableUpload({
    metadata: { ...metadata },
    // Generation 0 means that the object must not exist.
    ...(!upload.replaces && { preconditionOpts: { ifGenerationMatch: 0 } }),
    ...bucket.payerParams,
  });
  const [url] = await unlessAborted(opening, signal);
  if (!URL.canParse(url)) throw invalidResponseError('the response has no URL for the upload');
  return url;
}

/** Sends a part. After an interruption, this asks Google how much has arrived, and sends the rest. */
async function sendPart(part: Part, ask: AskSession, signal: AbortSignal): Promise<Received> {
  const end = part.offset + part.length;
  for (let resumes = 0; ; resumes++) {
    try {
      let progress: Received = { isComplete: false, bytes: part.offset };
      if (resumes > 0) progress = await ask({ headers: { 'content-range': 'bytes */*' }, body: '' });
      if (!progress.isComplete && progress.bytes >= part.offset && (progress.bytes < end || part.isLast))
        progress = await ask(requestFor(part, progress.bytes));

      if (progress.isComplete && !part.isLast) throw invalidResponseError('the upload has ended too early');
      if (progress.isComplete || (progress.bytes === end && !part.isLast)) return progress;
      // Google can store less than it has received. But earlier parts cannot be sent again in this upload.
      const canResume = progress.bytes >= part.offset && progress.bytes <= end && resumes < MAX_RESUMES;
      if (!canResume) throw new SnapshotError('storage_unavailable', 'Google has lost a part of the upload');
    } catch (error) {
      if (resumes === MAX_RESUMES || !isInterruption(error)) throw error;
      await pause(retryDelayMs(resumes + 1), signal);
      throwIfAborted(signal);
    }
  }
}

/** Returns the request that sends a part from this position in the object on. */
function requestFor(part: Part, start: number): SessionRequest {
  const end = part.offset + part.length;
  const range = start < end ? `${start}-${end - 1}` : '*';
  async function* readRest() {
    let position = part.offset;
    for await (const chunk of part.read()) {
      if (position + chunk.length > start) yield chunk.subarray(Math.max(0, start - position));
      position += chunk.length;
    }
  }
  const headers = {
    'content-range': `bytes ${range}/${part.isLast ? end : '*'}`,
    'content-length': String(Math.max(0, end - start)),
  };
  return { headers, body: readRest() };
}

async function askSession(
  bucket: GcsBucket,
  session: string,
  request: SessionRequest,
  signal: AbortSignal,
): Promise<Received> {
  const { status, headers, text } = await bucket.sendToSession(session, request, signal);
  if (status === INCOMPLETE_STATUS) {
    const lastByte = /^bytes=0-(\d+)$/.exec(headers.range ?? '')?.[1];
    return { isComplete: false, bytes: lastByte === undefined ? 0 : Number(lastByte) + 1 };
  }
  const data = parseJson(text);
  if (status === 200 || status === 201)
    return {
      isComplete: true,
      generation: parse(UploadedObjectSchema, data, invalidResponseError).generation,
    };
  // This upload cannot be resumed, but a retry opens a new session.
  if (status === SESSION_GONE_STATUS)
    throw new SnapshotError('storage_unavailable', 'Google has dropped the upload session');
  if (isWrongHash(status, text))
    throw new SnapshotError('storage_mismatch', 'Google received different data than was sent');
  throw Object.assign(new Error(text || `status ${status}`), { response: { status, headers, data } });
}

/**
 * Whether a connection has failed, or Google has reported a temporary error. Our own errors do not count,
 * because after a timeout, each further attempt would wait for the whole timeout again.
 */
function isInterruption(error: unknown): boolean {
  if (error instanceof SnapshotError) return false;
  return hasCode(toStorageError(error, GCS_ERRORS), 'storage_unavailable');
}

/**
 * The return type is only `object`, so that the SDK's stricter types accept it. Google validates the values
 * itself.
 */
export function commonMetadataOf(options: GcsOptions): object {
  const { userProject, kmsKeyName, storageClass, eventBasedHold, retention, temporaryHold, ...metadata } =
    options;
  return { contentType: 'application/octet-stream', ...metadata };
}

function propertiesOf({ role, probe, options, now }: GcsUpload) {
  const { eventBasedHold, temporaryHold, retention, storageClass } = options;
  const metadata = commonMetadataOf(options);

  // Only snapshots and manifests are locked. Other objects, such as the catalog, are deleted or replaced in
  // every run.
  if (role !== 'other') {
    Object.assign(metadata, { eventBasedHold, temporaryHold });
    // Leave out a lock whose date has passed, because Google would reject the upload.
    if (retention && !hasLockEnded(retention.retainUntilTime, now())) Object.assign(metadata, { retention });
  }

  // A probe is uploaded with a key that does not exist, or with a short lock or no lock. That overrides the
  // settings.
  const { kmsKeyName = options.kmsKeyName, ...probeLock } = gcsProbeOptions(probe, options);
  Object.assign(metadata, probeLock);

  // Only snapshots get the storage class, because other objects are read or replaced in every run.
  if (role === 'snapshot' && storageClass) Object.assign(metadata, { storageClass });
  return { kmsKeyName, metadata };
}
