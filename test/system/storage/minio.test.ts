// Runs the storage contract on MinIO. The destinations have no `s3_region`, so the driver must find it.

import { afterAll, beforeAll, expect, it } from 'vitest';
import { startMinio } from '../../support/servers/storage/minio.ts';
import type { S3Server } from '../../support/servers/storage/s3-server.ts';
import { newBucket, openBucket, s3Destination } from '../../support/storage/buckets.ts';
import { describeBucket } from '../../support/storage/contract.ts';
import { fileOf, put } from '../../support/storage/operations.ts';
import { storageForTest } from '../../support/storage/storage-for-test.ts';

let server: S3Server;

beforeAll(async () => {
  server = await startMinio();
});

afterAll(() => server?.stop());

describeBucket('S3 on MinIO', () => openBucket(server));

it.each([
  ['NoSuchBucket', {}],
  ['InvalidAccessKeyId', { access_key_id: 'unknown' }],
])('reports %s, although MinIO responds before it has read the object', async (name, block) => {
  const storage = storageForTest(s3Destination(server, newBucket(), block));
  const content = Buffer.alloc(5 * 1024 * 1024);
  await expect(put(storage, content, { file: fileOf(content), replaces: true })).rejects.toThrow(name);
});
