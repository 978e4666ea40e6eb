// Prepares S3 destinations on real servers, for the contract in contract.ts.

import { randomBytes } from 'node:crypto';
import { ListMultipartUploadsCommand } from '@aws-sdk/client-s3';
import { adminClient, bucketSettings, makeBucket, type S3Access } from '../servers/storage/s3-server.ts';
import type { EmptyDestination } from './contract.ts';
import type { DestinationOptions } from './open-storage.ts';
import { KEY } from './operations.ts';

/** Returns a unique bucket name. */
export function newBucket(): string {
  return `bucket-${randomBytes(8).toString('hex')}`;
}

/** Returns a destination in this bucket. Its listings have only two entries per page, to exercise paging. */
export function s3Destination(
  server: S3Access,
  bucket: string,
  extraSettings: DestinationOptions['block'] = {},
): DestinationOptions {
  return { kind: 'aws', block: { ...bucketSettings(server, bucket), ...extraSettings }, pageSize: 2 };
}

export async function openBucket(
  server: S3Access,
  extraSettings: DestinationOptions['block'] = {},
): Promise<EmptyDestination> {
  const bucket = newBucket();
  await makeBucket(server, bucket);
  const admin = adminClient(server);
  const uploadsWith = async (Prefix: string) => {
    const { Uploads = [] } = await admin.send(new ListMultipartUploadsCommand({ Bucket: bucket, Prefix }));
    return Uploads.map(({ Key = '' }) => Key);
  };
  return {
    destination: s3Destination(server, bucket, extraSettings),
    // MinIO only lists the uploads of a full key.
    leftovers: async () => [...(await uploadsWith('snapshots')), ...(await uploadsWith(KEY))],
    cleanUp: async () => admin.destroy(),
  };
}
