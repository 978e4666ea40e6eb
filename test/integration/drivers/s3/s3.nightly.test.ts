// Runs the storage contract with each checksum on each S3 server, and tests the cleanup of partial uploads.

import { CreateMultipartUploadCommand, ListMultipartUploadsCommand } from '@aws-sdk/client-s3';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import type { StartedServer } from '../../../support/servers/shared-servers.ts';
import { startCeph } from '../../../support/servers/storage/ceph.ts';
import { startGarage } from '../../../support/servers/storage/garage.ts';
import { startMinio } from '../../../support/servers/storage/minio.ts';
import { adminClient, makeBucket, type S3Access } from '../../../support/servers/storage/s3-server.ts';
import { sharedSeaweedfs } from '../../../support/servers/storage/seaweedfs.ts';
import { newBucket, openBucket, s3Destination } from '../../../support/storage/buckets.ts';
import { describeBucket } from '../../../support/storage/contract.ts';
import { openStorage } from '../../../support/storage/open-storage.ts';
import { PREFIX } from '../../../support/storage/operations.ts';

/** Unlike the other servers, SeaweedFS is shared, so it keeps running until the end of the run. */
const useSeaweedfs = async () => ({ ...(await sharedSeaweedfs()), stop: async () => {} });

describe.each([
  { name: 'MinIO', start: startMinio, limits: {} },
  { name: 'SeaweedFS', start: useSeaweedfs, limits: { isNotAtomic: true } },
  { name: 'Garage', start: startGarage, limits: { canOverwrite: true } },
  { name: 'Ceph', start: startCeph, limits: { canOverwrite: true } },
])('on $name', ({ name, start, limits }) => {
  let server: S3Access & StartedServer;

  beforeAll(async () => {
    server = await start();
  });

  afterAll(() => server.stop());

  for (const ChecksumAlgorithm of ['CRC32', 'SHA256', 'off'])
    describeBucket(
      `S3 on ${name} with checksum ${ChecksumAlgorithm}`,
      () => openBucket(server, { s3_region: server.region, s3_options: { ChecksumAlgorithm } }),
      limits,
    );
});

// MinIO is left out, because it only lists partial uploads by their full keys and removes them after a day.
it.each([
  // SeaweedFS only lists the first page of partial uploads.
  { name: 'SeaweedFS', start: useSeaweedfs, pageSize: 9 },
  { name: 'Garage', start: startGarage, pageSize: 2 },
  { name: 'Ceph', start: startCeph, pageSize: 2 },
])('removes only the uploads of killed processes, after a day, on $name', async ({ start, pageSize }) => {
  const server = await start();
  const admin = adminClient(server);
  onTestFinished(async () => {
    admin.destroy();
    await server.stop();
  });
  const bucket = newBucket();
  await makeBucket(server, bucket);
  const ownKeys = ['snapshots/manifests/one.snap.json', 'snapshots/one.snap', 'snapshots/two.snap.age'];
  const foreignKeys = ['other/one.snap', 'snapshots-of-others/one.snap', 'snapshots/tape.img'];
  for (const Key of [...ownKeys, ...foreignKeys])
    await admin.send(new CreateMultipartUploadCommand({ Bucket: bucket, Key }));
  const sweep = async (aheadMs: number) => {
    const storage = openStorage({ ...s3Destination(server, bucket), pageSize, aheadMs });
    const swept = await storage.sweep(PREFIX, NEVER_ABORTED);
    storage.close();
    return swept.toSorted();
  };
  expect(await sweep(0)).toEqual([]);
  expect(await sweep(25 * 3_600_000)).toEqual(ownKeys.map((key) => `s3://${bucket}/${key}`));
  const { Uploads = [] } = await admin.send(new ListMultipartUploadsCommand({ Bucket: bucket }));
  expect(Uploads.map(({ Key }) => Key).toSorted()).toEqual(foreignKeys.toSorted());
});
