import { expect, it } from 'vitest';
import { s3Destination } from '../../support/storage/buckets.ts';
import { openDriver } from '../../support/storage/open-storage.ts';
import { KEY } from '../../support/storage/operations.ts';

it('names the configured host until the service has responded', async () => {
  const server = {
    endpoint: 'http://minio.test',
    region: 'us-east-1',
    accessKeyId: 'a',
    secretAccessKey: 'b',
  };
  const driver = await openDriver(s3Destination(server, 'bucket', { s3_force_path_style: undefined }));
  expect(driver.locate(KEY)).toBe(`http://minio.test/bucket/${KEY}`);
});
