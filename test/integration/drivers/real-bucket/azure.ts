// Tells the test of a real bucket how to reach Azure Blob Storage. See service.ts.

import { AnonymousCredential, BlobServiceClient, StorageSharedKeyCredential } from '@azure/storage-blob';
import type { Environment } from '../../../../src/base/secret.ts';
import { createSdkAgent } from '../../../../src/drivers/http-agent.ts';
import { IDLE_MS, type Inventory, type RealBucket, type Service } from './service.ts';

export const AZURE_SERVICE: Service = {
  kind: 'azure',
  requiredVariables: () => ['AZURE_STORAGE_ACCOUNT', 'AZURE_STORAGE_ACCESS_KEY'],
  secrets({ AZURE_STORAGE_ACCESS_KEY: secret = '' }) {
    return [secret, new URLSearchParams(secret).get('sig') ?? undefined];
  },
  block: (bucket, env) => ({
    container_name: bucket.name,
    endpoint: bucket.endpoint,
    account_name: env.AZURE_STORAGE_ACCOUNT,
    account_key: env.AZURE_STORAGE_ACCESS_KEY,
  }),
  connect,
};

async function connect(bucket: RealBucket, env: Environment): Promise<Inventory> {
  const { AZURE_STORAGE_ACCOUNT: account = '', AZURE_STORAGE_ACCESS_KEY: secret = '' } = env;
  const url = new URL(bucket.endpoint ?? `https://${account}.blob.core.windows.net`);
  const isSignature = secret.includes('sig=');
  if (isSignature) url.search = secret;
  const credential = isSignature
    ? new AnonymousCredential()
    : new StorageSharedKeyCredential(account, secret);
  const agent = await createSdkAgent(url, { env, caCert: undefined, idleMs: IDLE_MS });
  const options = { agent, retryOptions: { maxTries: 4, retryDelayInMs: 500 } };
  const container = new BlobServiceClient(url.href, credential, options).getContainerClient(bucket.name);
  return {
    async list(prefix) {
      const listing = container.listBlobsFlat({
        prefix,
        includeVersions: true,
        includeUncommitedBlobs: true,
      });
      return (await Array.fromAsync(listing)).map(({ name, versionId, isCurrentVersion }) => {
        const blob = container.getBlobClient(name);
        // Deleting the current version makes it an old one, which the next listing shows.
        const target = versionId && !isCurrentVersion ? blob.withVersion(versionId) : blob;
        return { key: name, delete: () => target.delete() };
      });
    },
    close: () => agent.destroy(),
  };
}
