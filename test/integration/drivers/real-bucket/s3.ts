// Tells the test of a real bucket how to reach S3. See service.ts.

import {
  AbortMultipartUploadCommand,
  DeleteObjectCommand,
  ListMultipartUploadsCommand,
  ListObjectsV2Command,
  ListObjectVersionsCommand,
  S3Client,
  S3ServiceException,
} from '@aws-sdk/client-s3';
import { inParallel } from '../../../../src/base/async/parallel.ts';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { NO_LOG } from '../../../../src/base/log.ts';
import type { Environment } from '../../../../src/base/secret.ts';
import { createSdkAgent } from '../../../../src/drivers/http-agent.ts';
import { IDLE_MS, type Inventory, type Item, type RealBucket, type Service } from './service.ts';

export const S3_SERVICE: Service = {
  kind: 'aws',
  requiredVariables: () => ['AWS_ACCESS_KEY_ID', 'AWS_SECRET_ACCESS_KEY', 'AWS_REGION'],
  secrets: (env) => [env.AWS_ACCESS_KEY_ID, env.AWS_SECRET_ACCESS_KEY, env.AWS_SESSION_TOKEN],
  block: (bucket, env) => ({
    s3_bucket: bucket.name,
    s3_endpoint: endpointOf(bucket, env),
    s3_force_path_style: endpointOf(bucket, env) !== undefined,
    s3_region: env.AWS_REGION,
    access_key_id: env.AWS_ACCESS_KEY_ID,
    secret_access_key: env.AWS_SECRET_ACCESS_KEY,
    session_token: env.AWS_SESSION_TOKEN || undefined,
  }),
  connect,
};

/** Returns the endpoint from the command line or the environment. The SDK reads these variables anyway. */
function endpointOf({ endpoint }: RealBucket, env: Environment): string | undefined {
  return endpoint || env.AWS_ENDPOINT_URL_S3 || env.AWS_ENDPOINT_URL || undefined;
}

async function connect(bucket: RealBucket, env: Environment): Promise<Inventory> {
  const client = await createClient(endpointOf(bucket, env), env);
  const Bucket = bucket.name;

  const findVersions = async (
    Prefix: string,
  ): Promise<{ Key?: string | undefined; VersionId?: string | undefined }[]> => {
    try {
      const page = await client.send(new ListObjectVersionsCommand({ Bucket, Prefix }));
      return [...(page.Versions ?? []), ...(page.DeleteMarkers ?? [])];
    } catch (error) {
      // A service without versioning, such as Garage, does not implement this request.
      if (!(error instanceof S3ServiceException) || error.$metadata.httpStatusCode !== 501) throw error;
      return (await client.send(new ListObjectsV2Command({ Bucket, Prefix }))).Contents ?? [];
    }
  };
  const findUploads = async (Prefix: string) =>
    (await client.send(new ListMultipartUploadsCommand({ Bucket, Prefix }))).Uploads ?? [];

  return {
    async list(prefix) {
      const versions = await findVersions(prefix);
      const items: Item[] = versions.map(({ Key = '', VersionId }) => ({
        key: Key,
        delete: () => client.send(new DeleteObjectCommand({ Bucket, Key, VersionId })),
      }));
      // MinIO only lists the uploads of a full key, so also ask for each key that was found.
      const prefixes = new Set([
        prefix,
        ...items.map(({ key }) => key).filter((key) => key.startsWith(prefix)),
      ]);
      const uploads = (await inParallel([...prefixes], findUploads, NEVER_ABORTED)).flat();

      // Several of these listings can contain the same upload.
      const keysByUploadId = new Map(uploads.map(({ UploadId, Key }) => [UploadId, Key]));
      for (const [UploadId, Key = ''] of keysByUploadId) {
        const abort = () => client.send(new AbortMultipartUploadCommand({ Bucket, Key, UploadId }));
        items.push({ key: Key, delete: abort });
      }
      return items;
    },
    listUploads: async (prefix) => (await findUploads(prefix)).map(({ Key = '' }) => Key),
    close: () => client.destroy(),
  };
}

async function createClient(endpoint: string | undefined, env: Environment): Promise<S3Client> {
  const { AWS_REGION: region = '', AWS_SESSION_TOKEN: sessionToken } = env;
  const url = new URL(endpoint ?? `https://s3.${region}.amazonaws.com`);
  const agent = await createSdkAgent(url, { env, caCert: env.AWS_CA_BUNDLE || undefined, idleMs: IDLE_MS });
  return new S3Client({
    region,
    ...(endpoint && { endpoint, forcePathStyle: true }),
    credentials: {
      accessKeyId: env.AWS_ACCESS_KEY_ID ?? '',
      secretAccessKey: env.AWS_SECRET_ACCESS_KEY ?? '',
      ...(sessionToken && { sessionToken }),
    },
    requestHandler: url.protocol === 'http:' ? { httpAgent: agent } : { httpsAgent: agent },
    logger: NO_LOG,
  });
}
