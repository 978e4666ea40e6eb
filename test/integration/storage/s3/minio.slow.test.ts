// Runs the storage contract on MinIO. The destinations have no `s3_region`, so the driver must find it.

import { afterAll, beforeAll } from 'vitest';
import { startMinio } from '../../../support/servers/storage/minio.ts';
import type { S3Server } from '../../../support/servers/storage/s3-server.ts';
import { openBucket } from '../../../support/storage/buckets.ts';
import { describeBucket } from '../../../support/storage/contract.ts';

let server: S3Server;

beforeAll(async () => {
  server = await startMinio();
});

afterAll(() => server?.stop());

describeBucket('S3 on MinIO', () => openBucket(server));
