// Tells the test of a real bucket how to reach Google Cloud Storage. See service.ts.

import { GoogleAuth, PassThroughClient } from 'google-auth-library';
import * as v from 'valibot';
import { parse } from '../../../../src/base/schema.ts';
import type { Environment } from '../../../../src/base/secret.ts';
import { invalidResponseError } from '../../../../src/core/storage/errors.ts';
import { createSdkAgent } from '../../../../src/drivers/http-agent.ts';
import { IDLE_MS, type Inventory, type RealBucket, type Service } from './service.ts';

const ListingSchema = v.object({
  items: v.optional(v.array(v.object({ name: v.string(), generation: v.string() })), []),
});

export const GCS_SERVICE: Service = {
  kind: 'gcp',
  requiredVariables: (bucket) => (isEmulator(bucket) ? [] : ['GOOGLE_APPLICATION_CREDENTIALS']),
  // The key stays in its file, so the environment contains no secret.
  secrets: () => [],
  block: (bucket, env) => ({
    bucket: bucket.name,
    endpoint: bucket.endpoint,
    credentials_file: isEmulator(bucket) ? undefined : env.GOOGLE_APPLICATION_CREDENTIALS,
  }),
  connect,
};

/**
 * Returns whether the endpoint is an emulator without TLS. Like the driver, the test sends it no credentials.
 */
function isEmulator({ endpoint }: RealBucket): boolean {
  return endpoint?.startsWith('http:') ?? false;
}

async function connect(bucket: RealBucket, env: Environment): Promise<Inventory> {
  const objectsUrl = new URL(
    `/storage/v1/b/${bucket.name}/o`,
    bucket.endpoint ?? 'https://storage.googleapis.com',
  );
  const agent = await createSdkAgent(objectsUrl, { env, caCert: undefined, idleMs: IDLE_MS });
  const scopes = ['https://www.googleapis.com/auth/devstorage.read_write'];
  // The library reads GOOGLE_APPLICATION_CREDENTIALS.
  const client = isEmulator(bucket) ? new PassThroughClient() : new GoogleAuth({ projectId: 'none', scopes });
  return {
    async list(prefix) {
      const params = { prefix, versions: true, maxResults: 1_000 };
      const { data } = await client.request({ url: objectsUrl, params, agent, responseType: 'json' });
      const { items } = parse(ListingSchema, data, invalidResponseError);
      return items.map(({ name, generation }) => {
        const url = `${objectsUrl}/${encodeURIComponent(name)}`;
        return {
          key: name,
          delete: () => client.request({ method: 'DELETE', url, params: { generation }, agent }),
        };
      });
    },
    close: () => agent.destroy(),
  };
}
