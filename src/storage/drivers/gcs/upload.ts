// Uploads an object to Google Cloud Storage, in several requests. The object only becomes visible with the
// last request.

import { pipeline } from 'node:stream/promises';
import { anySignal } from '../../../base/async/timeout.ts';
import { SnapshotError } from '../../../errors.ts';
import { copyChunks } from '../../../snapshot/spool.ts';
import type { PutOptions } from '../../contract.ts';
import { hasLockEnded } from '../../protection.ts';
import type { GcsBucket } from './bucket.ts';
import { gcsProbeOptions } from './protection.ts';
import { isWrongHash } from './responses.ts';
import type { GcsSettings } from './settings.ts';

const CHUNK_BYTES = 8 * 1024 * 1024;

type GcsOptions = NonNullable<GcsSettings['options']>;

interface GcsUpload extends PutOptions {
  readonly key: string;
  readonly source: AsyncIterable<Buffer>;
  readonly options: GcsOptions;
  now(): Date;
}

export async function uploadToGcs(bucket: GcsBucket, upload: GcsUpload, signal: AbortSignal) {
  const { key, source, checksum, replaces } = upload;

  // After an error, the SDK leaves its request open. Aborting that request with a signal would cause an
  // uncaught exception. So each upload gets its own HTTP agent, and destroying the agent at the end closes
  // the request.
  const agent = await bucket.createUploadAgent();
  const uploadEnded = new AbortController();
  let isLastRequest = false;
  const adjustHeaders = (headers: Headers) => {
    // Only the last request names the total size. It gets the MD5 of the whole object, so that Google rejects
    // damaged data before it becomes visible.
    isLastRequest = /\/\d+$/.test(headers.get('content-range') ?? '');
    if (isLastRequest) headers.set('x-goog-hash', `md5=${checksum.value()}`);
  };
  const client = bucket.sdkClient(anySignal([signal, uploadEnded.signal]), { agent, adjustHeaders });

  const { kmsKeyName, metadata } = propertiesOf(upload);
  const file = client.file(key, kmsKeyName ? { kmsKeyName } : {});
  const writeStream = file.createWriteStream({
    chunkSize: CHUNK_BYTES,
    validation: false,
    metadata: { ...metadata },
    // Generation 0 means that the object must not exist.
    ...(!replaces && { preconditionOpts: { ifGenerationMatch: 0 } }),
    ...bucket.payerParams,
  });

  try {
    await pipeline(copyChunks(source), writeStream, { signal });
    return { tag: file.metadata.generation?.toString() };
  } catch (error) {
    if (!isLastRequest || !isWrongHash(error)) throw error;
    throw new SnapshotError('storage_mismatch', 'Google received different data than was sent');
  } finally {
    uploadEnded.abort();
    agent.destroy();
  }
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
