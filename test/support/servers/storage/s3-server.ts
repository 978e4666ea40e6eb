// This folder runs real storage servers and emulators on loopback. This file has what the S3 servers share:
// SeaweedFS, MinIO, Garage and Ceph. The other files start servers for Azure, Google Cloud Storage, SFTP,
// FTPS and AWS Secrets Manager (moto), or create repositories for restic and rustic.
// ../shared-servers.ts lets all tests of a run use the same SeaweedFS, Azurite and fake-gcs-server.

import { CreateBucketCommand, S3Client } from '@aws-sdk/client-s3';
import type { ServerTls } from '../../helpers/certificates.ts';
import type { ServerChild } from '../../helpers/child.ts';
import { sendRequest } from '../../helpers/send-request.ts';

/** The URL and the account of a real server with the S3 API. */
export interface S3Access {
  readonly endpoint: string;
  /** The region is only set if the server rejects requests that are signed for another one. */
  readonly region?: string;
  readonly accessKeyId: string;
  readonly secretAccessKey: string;
}

/** A server that the caller has started, and has to stop. It starts without buckets. */
export interface S3Server extends S3Access {
  readonly child: ServerChild;
  stop(): Promise<void>;
}

/** Returns the settings of a destination in this bucket. */
export function bucketSettings({ endpoint, accessKeyId, secretAccessKey }: S3Access, bucket: string) {
  const login = { access_key_id: accessKeyId, secret_access_key: secretAccessKey };
  return { s3_bucket: bucket, s3_endpoint: endpoint, s3_force_path_style: true, ...login };
}

/** Returns a client that gives a test direct access to the server, without our driver. */
export function adminClient({ endpoint, region, accessKeyId, secretAccessKey }: S3Access): S3Client {
  return new S3Client({
    endpoint,
    region: region ?? 'us-east-1',
    forcePathStyle: true,
    credentials: { accessKeyId, secretAccessKey },
  });
}

export async function makeBucket(
  server: S3Access,
  bucket: string,
  options: { readonly hasLocks?: boolean } = {},
): Promise<void> {
  const client = adminClient(server);
  try {
    await client.send(
      new CreateBucketCommand({ Bucket: bucket, ObjectLockEnabledForBucket: options.hasLocks ?? false }),
    );
  } finally {
    client.destroy();
  }
}

/** Waits until a server that has just started responds to this URL with a status below 500. */
export async function untilServing(child: ServerChild, url: string, tls?: ServerTls): Promise<void> {
  const isServing = async () => (await sendRequest({ method: 'GET', url, tls })).status < 500;
  await child.untilReady(`a response from ${url}`, isServing);
}
