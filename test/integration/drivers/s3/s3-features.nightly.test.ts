// Tests the S3 driver's encryption, tags, storage classes, versions and locks on MinIO.

import {
  GetObjectTaggingCommand,
  HeadObjectCommand,
  ListObjectVersionsCommand,
  PutBucketVersioningCommand,
  PutObjectCommand,
  PutObjectLegalHoldCommand,
  type S3Client,
} from '@aws-sdk/client-s3';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { objectKey } from '../../../../src/base/object-key.ts';
import { DAY_MS } from '../../../../src/base/units.ts';
import { startMinio } from '../../../support/servers/storage/minio.ts';
import { adminClient, makeBucket, type S3Server } from '../../../support/servers/storage/s3-server.ts';
import { newBucket, s3Destination } from '../../../support/storage/buckets.ts';
import { contentOf, KEY, keysOf, put, putInParts } from '../../../support/storage/operations.ts';
import { storageForTest } from '../../../support/storage/storage-for-test.ts';

const MANIFEST = objectKey('snapshots/manifests/raft_snapshot-1700000000000000000.snap.json');
const ALIAS = objectKey('snapshots/latest.snap');

let minio: S3Server;
let admin: S3Client;

beforeAll(async () => {
  minio = await startMinio();
  admin = adminClient(minio);
});

afterAll(async () => {
  admin.destroy();
  await minio.stop();
});

async function createBucketWithLocks(): Promise<string> {
  const bucket = newBucket();
  await makeBucket(minio, bucket, { hasLocks: true });
  return bucket;
}

async function textOf(storage: ReturnType<typeof storageForTest>, key = KEY): Promise<string> {
  return String(await contentOf(storage, key));
}

it('assumes a role and applies all options', async () => {
  const bucket = await createBucketWithLocks();
  const storage = storageForTest(
    s3Destination(minio, bucket, {
      s3_role: { RoleArn: 'arn:aws:iam::123456789012:role/snapshots', endpoint: minio.endpoint },
      s3_object_lock: '30d',
      s3_options: {
        ChecksumAlgorithm: 'SHA256',
        ObjectLockMode: 'COMPLIANCE',
        SSEKMSEncryptionContext: Buffer.from('{"purpose":"vault"}').toString('base64'),
        SSEKMSKeyId: 'test-key',
        StorageClass: 'REDUCED_REDUNDANCY',
        Tagging: 'team=platform&a+b=c%3Dd',
      },
    }),
  );
  await putInParts(storage, 'snapshot');
  await put(storage, '{}', { key: MANIFEST, role: 'manifest' });
  await put(storage, 'snapshot', { key: ALIAS, role: 'other', replaces: true });
  expect(await textOf(storage)).toBe('snapshot');

  const headOf = (Key: string) => admin.send(new HeadObjectCommand({ Bucket: bucket, Key }));
  const [snapshot, manifest, alias] = await Promise.all([KEY, MANIFEST, ALIAS].map(headOf));
  for (const head of [snapshot, manifest, alias])
    expect(head).toMatchObject({ ServerSideEncryption: 'aws:kms' });
  for (const head of [snapshot, manifest]) {
    expect(head).toMatchObject({ ObjectLockMode: 'COMPLIANCE' });
    expect(Number(head?.ObjectLockRetainUntilDate) - Date.now()).toBeGreaterThan(29.9 * DAY_MS);
  }
  expect(alias).not.toHaveProperty('ObjectLockMode', 'COMPLIANCE');
  expect([snapshot, manifest, alias].map((head) => head?.StorageClass)).toEqual([
    'REDUCED_REDUNDANCY',
    undefined,
    undefined,
  ]);
  const { TagSet } = await admin.send(new GetObjectTaggingCommand({ Bucket: bucket, Key: MANIFEST }));
  expect(new Map(TagSet?.map(({ Key, Value }) => [Key, Value]))).toEqual(
    new Map([
      ['team', 'platform'],
      ['a b', 'c=d'],
    ]),
  );
});

it('neither deletes nor hides a locked snapshot', async () => {
  const bucket = await createBucketWithLocks();
  const storage = storageForTest(s3Destination(minio, bucket, { s3_object_lock: '30d' }));
  await put(storage, 'locked');
  await expect(storage.delete(KEY, NEVER_ABORTED)).rejects.toMatchObject({ code: 'storage_locked' });
  const held = objectKey('snapshots/held.snap');
  await put(storage, 'held', { key: held, role: 'other' });
  await admin.send(new PutObjectLegalHoldCommand({ Bucket: bucket, Key: held, LegalHold: { Status: 'ON' } }));
  await expect(storage.delete(held, NEVER_ABORTED)).rejects.toMatchObject({ code: 'storage_locked' });
  expect(await keysOf(storage)).toEqual([held, KEY]);
});

it('reports a bucket without Object Lock, and unknown options', async () => {
  const bucket = newBucket();
  await makeBucket(minio, bucket);
  await expect(
    put(storageForTest(s3Destination(minio, bucket, { s3_object_lock: '30d' })), 'x'),
  ).rejects.toMatchObject({
    code: 'storage_misconfigured',
  });
  for (const s3_options of [{ StorageKlass: 'STANDARD_IA' }, { ChecksumAlgorithm: 'CRC32C' }])
    await expect(keysOf(storageForTest(s3Destination(minio, bucket, { s3_options })))).rejects.toThrow(
      Object.keys(s3_options)[0],
    );
});

it('reads deleted and replaced snapshots', async () => {
  const bucket = await createBucketWithLocks();
  const storage = storageForTest(s3Destination(minio, bucket));
  const keys = ['a.snap', 'a.snap.age', 'b.snap', 'c.snap'].map((name) => objectKey(`snapshots/${name}`));
  for (const text of ['first', 'second', 'third'])
    for (const key of keys) {
      await put(storage, `${text} of ${key}`, { key });
      await storage.deleteWithoutLockCheck(key, NEVER_ABORTED);
    }
  await admin.send(new PutObjectCommand({ Bucket: bucket, Key: keys[0], Body: 'give me money' }));
  await put(storage, '{}', { key: objectKey('snapshots/manifests/a.snap.json') });
  expect(await keysOf(storage)).toEqual([keys[0]]);

  const withDeleted = storageForTest({ ...s3Destination(minio, bucket), isDeleted: true });
  expect(await keysOf(withDeleted)).toEqual(keys);
  for (const key of keys) {
    expect(await withDeleted.stat(key, NEVER_ABORTED)).toMatchObject({ size: `first of ${key}`.length });
    expect(await textOf(withDeleted, key)).toBe(`first of ${key}`);
  }
  const missingKey = objectKey('snapshots/a');
  expect(await withDeleted.stat(missingKey, NEVER_ABORTED)).toBeUndefined();
  await expect(contentOf(withDeleted, missingKey)).rejects.toMatchObject({ code: 'not_found' });
  // Each run replaces a static snapshot, so this reads the latest version.
  const withStaticName = storageForTest({
    ...s3Destination(minio, bucket, { s3_static_snapshot_name: 'b' }),
    isDeleted: true,
  });
  expect(await textOf(withStaticName, keys[2])).toBe(`third of ${keys[2]}`);
});

it('works with suspended versioning', async () => {
  const bucket = newBucket();
  await makeBucket(minio, bucket);
  const storage = storageForTest(s3Destination(minio, bucket));
  for (const Status of ['Enabled', 'Suspended'] as const) {
    await admin.send(new PutBucketVersioningCommand({ Bucket: bucket, VersioningConfiguration: { Status } }));
    await put(storage, Status);
    await storage.delete(KEY, NEVER_ABORTED);
  }
  expect(await keysOf(storage)).toEqual([]);
  const { Versions } = await admin.send(new ListObjectVersionsCommand({ Bucket: bucket }));
  expect(Versions).toHaveLength(1);
});
