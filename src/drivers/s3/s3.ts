// The driver for Amazon S3 and compatible services. Those services lack different features, and no setting
// says which. So the driver first asks for everything that AWS offers. If a service rejects something, the
// driver tries without it, and if that works, later requests also go without it. It logs each such
// *adaptation* once.
//
// - `settings.ts` has the configuration keys, and `upload-parameters.ts` derives the parameters of an upload.
// - `bucket-client.ts` sends the requests and adapts the region. `addressing.ts` chooses the style of URLs.
// - `uploader.ts` uploads and copies objects, and adapts checksums and conditions. `etag.ts` identifies an
//   upload.
// - `object-reader.ts` reads objects and their properties, and `bucket-lister.ts` lists them.
// - `protection/` tests whether locks, keys and storage classes have an effect. Its `late-locks.ts` sets a
//   lock after the upload if the service has ignored it.
// - `errors.ts` classifies errors, and recognizes those that lead to an adaptation.

import { isObjectKey } from '../../base/object-key.ts';
import { ABANDONED_AFTER_MS } from '../../core/snapshot/leftover.ts';
import { isDaemonKey } from '../../core/snapshot/name.ts';
import type { Driver, DriverDefinition, DriverDeps } from '../../core/storage/contract.ts';
import { toWholeSeconds } from '../whole-seconds.ts';
import { BucketClient } from './bucket-client.ts';
import { BucketLister, type VersionWithHistory } from './bucket-lister.ts';
import { S3_ERRORS } from './errors.ts';
import { unquote } from './etag.ts';
import { ObjectReader } from './object-reader.ts';
import { LateLocks } from './protection/late-locks.ts';
import { createS3Protection, s3ProbeOptions } from './protection/protection.ts';
import { isOtherProvider, S3_AGENT_KEYS, S3_KEYS, type S3Settings } from './settings.ts';
import { explainDeniedLock, uploadParametersFor } from './upload-parameters.ts';
import { Uploader, type UploadIdentity } from './uploader.ts';

export const s3: DriverDefinition<typeof S3_KEYS> = {
  kind: 'aws',
  name: 's3',
  block: 'aws_storage',
  hasVersions: true,
  keys: S3_KEYS,
  hasConditionalWrites: true,
  agentKeys: S3_AGENT_KEYS,
  location: (settings) => [
    settings.s3_endpoint,
    settings.s3_bucket,
    settings.s3_key_prefix,
    settings.s3_static_snapshot_name,
  ],
  prefix: ({ s3_key_prefix }) => s3_key_prefix,
  staticName: ({ s3_static_snapshot_name }) => s3_static_snapshot_name,
  cloud: {
    credentialsKey: 'access_key_id',
    variables: /^AWS_(ACCESS|SECRET|SESSION|PROFILE)/,
    isOtherProvider,
  },
  errors: S3_ERRORS,
  advice: { readPermission: 's3:GetObject' },
  open: openS3,
};

/** A legal hold never expires, so it is reported as a lock until this date. */
const LEGAL_HOLD_END = new Date('9999-12-31');

async function openS3(settings: S3Settings, deps: DriverDeps): Promise<Driver> {
  const bucket = await BucketClient.open(settings, deps);
  const { sdk, address, endpoint } = bucket;
  const { s3_bucket: Bucket } = settings;
  const { onAdapted } = deps;

  const lister = new BucketLister(bucket, deps.pageSize, Boolean(settings.s3_static_snapshot_name));
  const reader: ObjectReader = new ObjectReader(bucket, lister, {
    readsOriginals: Boolean(deps.isDeleted),
    usesChecksumHeaders: () => uploader.checksumMethod.algorithm !== undefined,
    onAdapted,
  });
  const readHead = (key: string, signal: AbortSignal) => reader.readHead(key, signal);
  const lookUp = (key: string, signal: AbortSignal) => reader.lookUp(key, signal);
  const uploader: Uploader = new Uploader(bucket, settings.s3_options ?? {}, { lookUp, onAdapted });
  const lateLocks = new LateLocks(bucket, { readHead, onAdapted });

  return {
    // Calls need no timeout, because our HTTP agent closes stalled connections.
    idleTimeoutMs: Number.POSITIVE_INFINITY,
    canCopy: true,
    protection: createS3Protection(settings, {
      bucket,
      uploader,
      readHead,
      propertiesOf: (role) => uploadParametersFor({ role }, settings, deps.processes.now()),
    }),
    checksum: () => uploader.checksum(),

    /**
     * Returns the URL of an object. The URL appears in the log, so it keeps the format of the Lucretius
     * agent.
     */
    locate(key) {
      const { protocol, host, pathname } = endpoint ?? new URL(`https://s3.${bucket.region}.amazonaws.com`);
      const isInPath = !bucket.isHostStyle || /^([\d.]+|\[.*\]|localhost)(:\d+)?$/.test(host);
      const bucketLocation = isInPath ? `${host}${pathname}${Bucket}` : `${Bucket}.${host}`;
      return `${protocol}//${bucketLocation}/${key}`;
    },

    put(key, source, putOptions, signal) {
      const { probe } = putOptions;
      const now = deps.processes.now();
      // A probe is uploaded with a key that does not exist, or with a short lock or no lock. That overrides
      // the settings.
      const properties = {
        ...uploadParametersFor(putOptions, settings, now),
        ...s3ProbeOptions(probe, settings),
      };

      const lockMs = settings.s3_object_lock;
      const snapshotLockEnd = probe && lockMs ? new Date(now.getTime() + lockMs) : undefined;
      const onIdentity = (identity: UploadIdentity) =>
        lateLocks.expect(key, { ...properties, snapshotLockEnd }, identity);

      return uploader
        .put({ ...putOptions, key, source, properties, onIdentity }, signal)
        .catch(explainDeniedLock(properties));
    },

    async *list(prefix, signal) {
      const objects: AsyncIterable<VersionWithHistory> = deps.isDeleted
        ? lister.listOriginals(prefix, signal)
        : lister.listCurrentObjects(prefix, signal);
      for await (const { Key = '', Size = Number.NaN, LastModified, replacedAt, deletedAt } of objects)
        yield {
          name: Key,
          size: Size,
          modifiedAt: toWholeSeconds(LastModified),
          ...(replacedAt && { replacedAt: toWholeSeconds(replacedAt) }),
          ...(deletedAt && { deletedAt: toWholeSeconds(deletedAt) }),
        };
    },

    read: (key, signal) => reader.read(key, signal),

    async stat(key, abortSignal) {
      const head = await readHead(key, abortSignal);
      // `store()` calls `stat` after each upload. If the response shows that the service has ignored the
      // upload's lock, set that lock now.
      await lateLocks.setMissing(key, head, abortSignal);
      return {
        size: head.ContentLength ?? Number.NaN,
        modifiedAt: head.LastModified ?? new Date(Number.NaN),
        checksum: uploader.checksumIn(head),
        tag: head.ETag && unquote(head.ETag),
      };
    },

    async lockedUntil(key, abortSignal) {
      const head = await readHead(key, abortSignal);
      return head.ObjectLockLegalHoldStatus === 'ON' ? LEGAL_HOLD_END : head.ObjectLockRetainUntilDate;
    },

    delete: (Key, abortSignal) =>
      bucket.send((client) => client.send(new sdk.DeleteObjectCommand({ ...address, Key }), { abortSignal })),

    async sweep(prefix, signal) {
      const removedUrls: string[] = [];
      for await (const { Key = '', UploadId, Initiated } of lister.listUnfinishedUploads(prefix, signal)) {
        const ageMs = deps.processes.now().getTime() - Number(Initiated);
        const isAbandoned = ageMs > ABANDONED_AFTER_MS;
        if (!isAbandoned || !isObjectKey(Key) || !isDaemonKey(prefix, Key)) continue;
        await uploader.abort({ Key, UploadId }, signal);
        removedUrls.push(`s3://${Bucket}/${Key}`);
      }
      return removedUrls;
    },

    findLimitations: (prefix, signal) => lister.findLimitations(prefix, signal),

    close: () => bucket.close(),
  };
}
