import { DeleteBucketCommand, ListMultipartUploadsCommand } from '@aws-sdk/client-s3';
import { HostileGcs } from '../fakes/gcs/hostile-gcs.ts';
import { onTestFinished } from '../helpers/test-end.ts';
import { FaultProxy } from '../proxies/fault-proxy.ts';
import { AZURITE_ACCOUNT, AZURITE_KEY, sharedAzurite } from '../servers/storage/azurite.ts';
import { adminClient, bucketSettings, makeBucket } from '../servers/storage/s3-server.ts';
import { sharedSeaweedfs } from '../servers/storage/seaweedfs.ts';
import { newBucket } from '../storage/buckets.ts';
import { openStorage } from '../storage/open-storage.ts';
import type { TestDestination } from './destinations.ts';

/** The prefix of the snapshots in each bucket. */
export const FOLDER = 'snapshots';
export const STORE_NAMES = ['s3', 'gcs', 'azurite'] as const;
export type StoreName = (typeof STORE_NAMES)[number];

/** A destination that the program reaches through a proxy. Its `storage` bypasses the proxy. */
export interface ProxiedDestination extends TestDestination {
  readonly name: StoreName;
  readonly proxy: FaultProxy;
}

/** Creates an empty bucket or container behind its own proxy, for the current test. */
export async function newDestination(name: StoreName): Promise<ProxiedDestination> {
  const destination = await createDestination(name);
  onTestFinished(async () => {
    destination.proxy.stop();
    await destination.storage.close();
  });
  return destination;
}

async function createDestination(name: StoreName): Promise<ProxiedDestination> {
  if (name === 'gcs') return await newGcs();
  return name === 'azurite' ? await newAzurite() : await newS3();
}

/**
 * Deletes an empty bucket or container, so that it is created again. `meanwhile` only runs for Azure, while
 * the container is missing.
 */
export async function recreateBucket(
  { name, settings }: ProxiedDestination,
  meanwhile: () => Promise<void>,
): Promise<void> {
  if (name === 'azurite') {
    const azurite = await sharedAzurite();
    const container = String(settings.container_name);
    await azurite.service.deleteContainer(container);
    await meanwhile();
    await azurite.service.createContainer(container);
    return;
  }
  // SeaweedFS creates the bucket again when it receives the next object.
  const admin = adminClient(await sharedSeaweedfs());
  try {
    await admin.send(new DeleteBucketCommand({ Bucket: String(settings.s3_bucket) }));
  } finally {
    admin.destroy();
  }
}

/** Returns the keys of unfinished multipart uploads. The list is always empty for GCS and Azure. */
export async function unfinishedUploads({ name, settings }: ProxiedDestination): Promise<readonly string[]> {
  if (name !== 's3') return [];
  const admin = adminClient(await sharedSeaweedfs());
  try {
    const { Uploads = [] } = await admin.send(
      new ListMultipartUploadsCommand({ Bucket: String(settings.s3_bucket), Prefix: FOLDER }),
    );
    return Uploads.map(({ Key = '' }) => Key);
  } finally {
    admin.destroy();
  }
}

async function newS3(): Promise<ProxiedDestination> {
  const server = await sharedSeaweedfs();
  const [bucket, proxy] = [newBucket(), await FaultProxy.start('aws', server.endpoint)];
  await makeBucket(server, bucket);
  const store = bucketSettings({ ...server, endpoint: proxy.address }, bucket);
  const settings = { name: 's3', s3_key_prefix: FOLDER, ...store };
  const storage = openStorage({ kind: 'aws', block: { ...settings, s3_endpoint: server.endpoint } });
  return { name: 's3', block: 'aws_storage', settings, prefix: FOLDER, storage, proxy };
}

async function newGcs(): Promise<ProxiedDestination> {
  const gcs = await HostileGcs.start();
  onTestFinished(() => gcs.close());
  const [bucket, proxy] = [newBucket(), await FaultProxy.start('gcp', gcs.endpoint)];
  const settings = { name: 'gcs', bucket, prefix: FOLDER, endpoint: proxy.address };
  const storage = openStorage({ kind: 'gcp', block: { ...settings, endpoint: gcs.endpoint } });
  return { name: 'gcs', block: 'google_storage', settings, prefix: FOLDER, storage, proxy };
}

async function newAzurite(): Promise<ProxiedDestination> {
  const azurite = await sharedAzurite();
  const proxy = await FaultProxy.start('azure', azurite.endpoint);
  const container = await azurite.newContainer();
  const login = { account_name: AZURITE_ACCOUNT, account_key: AZURITE_KEY };
  const settings = {
    name: 'azurite',
    container_name: container,
    prefix: FOLDER,
    endpoint: proxy.address,
    ...login,
  };
  const storage = openStorage({ kind: 'azure', block: { ...settings, endpoint: azurite.endpoint } });
  return { name: 'azurite', block: 'azure_storage', settings, prefix: FOLDER, storage, proxy };
}
