// The seal `gcpckms`. The server asks for its access token as a virtual machine in Compute Engine does.

import { createAgent } from '../../../base/http/agent.ts';
import { proxyFor } from '../../../base/http/proxy.ts';
import { parseJson } from '../../../base/schema.ts';
import { readTrustedFile, UntrustedFile } from '../../../base/users/trusted-file.ts';
import { refuseUntrustedFile } from '../../../configuration/untrusted-file.ts';
import { createGoogleClient } from '../../../drivers/gcs/credentials.ts';
import { reasonOf, tryOrUndefined } from '../../../errors.ts';
import {
  LOGIN_TIMEOUT_MS,
  type SealContext,
  type SealDefinition,
  type TemporaryCredentials,
} from './contract.ts';

export const GOOGLE_SEAL: SealDefinition = {
  variables: {
    credentials: ['GOOGLE_CREDENTIALS', 'GOOGLE_APPLICATION_CREDENTIALS'],
    project: ['GOOGLE_PROJECT'],
    region: ['GOOGLE_REGION'],
    key_ring: ['GCPCKMS_WRAPPER_KEY_RING', 'VAULT_GCPCKMS_SEAL_KEY_RING'],
    crypto_key: ['GCPCKMS_WRAPPER_CRYPTO_KEY', 'VAULT_GCPCKMS_SEAL_CRYPTO_KEY'],
  },

  prepare: async ({ credentials: keyFile, ...settings }, context) => ({
    settings,
    url: 'https://cloudkms.googleapis.com',
    identity: {
      kmsName: 'Google Cloud KMS',
      advice:
        'give this host or pod a service account that can use the KMS key, ' +
        'or set "credentials" in "drill.seal_file" to the path of its key file',
      selectors: [keyFile],
      path: '/computeMetadata/v1/instance/service-accounts/default/token',
      serverVariables: (url) => ({ GCE_METADATA_HOST: url.host }),
      logIn: (signal) => logIn(keyFile, { ...context, signal }),
    },
  }),
};

const SCOPES = ['https://www.googleapis.com/auth/cloudkms'];

async function logIn(keyFile: string | undefined, context: SealContext): Promise<TemporaryCredentials> {
  const client = await createClient(keyFile, context);
  const { token } = await client.getAccessToken();
  const { expiry_date } = client.credentials;
  if (!token || !expiry_date) throw new Error('the response has no access token that expires');
  return {
    expiresAt: new Date(expiry_date),
    reveal: () => ({
      access_token: token,
      token_type: 'Bearer',
      expires_in: Math.floor((expiry_date - Date.now()) / 1000),
    }),
  };
}

async function createClient(keyFile: string | undefined, { env, trustedUsers, signal }: SealContext) {
  const { default: google } = await import('google-auth-library');
  // The library would otherwise remember forever that the metadata service was once unreachable.
  google.gcpMetadata.resetIsAvailableCache();
  // Only HTTPS requests can use a proxy. The metadata service is local and uses plain HTTP.
  const agent = (url: URL) =>
    createAgent(url, { proxy: url.protocol === 'https:' ? proxyFor(url, env) : undefined }, { signal });
  const clientOptions = { scopes: SCOPES, transporterOptions: { agent, timeout: LOGIN_TIMEOUT_MS } };
  // Without a project ID, the library would search for one, and even run gcloud.
  if (!keyFile)
    return await new google.GoogleAuth({ projectId: 'none', scopes: SCOPES, clientOptions }).getClient();

  // The file has to be trusted, because it can name another file to read, and a URL to send it to.
  const text = await readTrustedFile(keyFile, trustedUsers).catch((error: unknown) => {
    if (error instanceof UntrustedFile) return refuseUntrustedFile(error);
    // The error does not quote the path, because a key is sometimes written in its place.
    throw new Error(
      `cannot read the key file: ${keyFile.startsWith('/') ? reasonOf(error) : 'not an absolute path'}`,
    );
  });
  // Do not pass on the library's errors, because they might quote parts of the key.
  const client = tryOrUndefined(() => createGoogleClient(parseJson(String(text)), clientOptions, google));
  if (client) return client;
  throw new Error(
    `${keyFile}: must be a service account key or a workload identity federation configuration`,
  );
}
