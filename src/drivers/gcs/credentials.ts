import { globalAgent } from 'node:http';
import type { AuthClient } from 'google-auth-library';
import * as v from 'valibot';
import { JsonObject, parseJson, tryParse } from '../../base/schema.ts';
import type { SecretSource } from '../../base/secret.ts';
import { readTrustedFile, trustedUsersOf } from '../../base/users/trusted-file.ts';
import { refuseUntrustedFile } from '../../configuration/untrusted-file.ts';
import type { DriverDeps } from '../../core/storage/contract.ts';
import { advise, quotedCommand, SnapshotError, tryOrUndefined } from '../../errors.ts';
import { createSdkAgent } from '../http-agent.ts';
import { withLoginTimeout } from '../login-timeout.ts';
import { GCS_ERRORS } from './errors.ts';
import type { GcsSettings } from './settings.ts';

const TOKEN_URL = 'https://oauth2.googleapis.com';
/** The scope `read_write` cannot release a hold. A scope grants nothing that the account's roles lack. */
const SCOPES = ['https://www.googleapis.com/auth/devstorage.full_control'];

type Google = typeof import('google-auth-library');

/** An emulator, which has an `http:` endpoint, gets no auth headers. The library caches the tokens. */
export async function createAuthHeaderSource(
  { endpoint, credentials_file }: GcsSettings,
  deps: DriverDeps,
  google: Google,
) {
  if (endpoint.startsWith('http:')) return async () => new Headers();
  const agent = await createSdkAgent(new URL(TOKEN_URL), deps);
  // Only HTTPS requests use our agent. The metadata service is local and uses plain HTTP.
  const transporterOptions = { agent: (url: URL) => (url.protocol === 'https:' ? agent : globalAgent) };
  const options = { scopes: SCOPES, transporterOptions };

  let cached: { readonly key: string; headers(): Promise<Headers> } | undefined;

  // The key file is read for each request, so that a rotated key is used immediately. Without a key, the
  // library uses the identity of the host or pod.
  return async () => {
    const key = credentials_file ? await readKeyFile(credentials_file, deps) : '';
    const createLogin = () => {
      // The library would otherwise remember forever that the metadata service was once unreachable.
      google.gcpMetadata.resetIsAvailableCache();
      const auth = new google.GoogleAuth({ projectId: 'none', scopes: SCOPES, clientOptions: options });
      const client = key === '' ? auth.getClient() : Promise.resolve(clientFromKeyFile(key, options, google));
      return async () => (await client).getRequestHeaders();
    };
    if (cached?.key !== key)
      cached = { key, headers: withLoginTimeout(createLogin, deps.idleMs, GCS_ERRORS) };
    return await cached.headers();
  };
}

/**
 * Reads a service account key, or a configuration for workload identity federation. The latter names a file to
 * read and a URL to send it to, so root only accepts it from a trusted file.
 */
async function readKeyFile(source: SecretSource, { rootHost }: DriverDeps): Promise<string> {
  const { path } = source;
  const text = (await source.read()).reveal();
  if (!rootHost || path === undefined || !tryParse(FederationSchema, parseJson(text))) return text;
  return String(await readTrustedFile(path, trustedUsersOf(rootHost)).catch(refuseUntrustedFile));
}

const ServiceAccountKeySchema = v.object({
  type: v.literal('service_account'),
  client_email: v.string(),
  private_key: v.pipe(v.string(), v.nonEmpty()),
  private_key_id: v.exactOptional(v.string()),
});

/** A configuration for workload identity federation. The library reads more of its fields. */
const FederationSchema = v.looseObject({
  audience: v.string(),
  subject_token_type: v.string(),
  credential_source: JsonObject,
});

const AwsSourceSchema = v.looseObject({
  environment_id: v.string(),
  regional_cred_verification_url: v.string(),
});

/**
 * Creates the auth client for the contents of `credentials_file`. This does not use the library's generic
 * function, which accepts any type of file and prints a warning.
 */
function clientFromKeyFile(text: string, options: object, google: Google): AuthClient {
  // Do not pass on the library's errors, because they might quote parts of the secret key file.
  const client = tryOrUndefined(() => createGoogleClient(parseJson(text), options, google));
  if (client) return client;
  const message =
    'credentials_file: must be a service account key or a workload identity federation configuration';
  throw new SnapshotError('storage_misconfigured', message, {
    advice: advise`create it with ${quotedCommand('gcloud iam service-accounts keys create')}`,
  });
}

export function createGoogleClient(
  json: unknown,
  options: object,
  { JWT, AwsClient, IdentityPoolClient }: Google,
): AuthClient | undefined {
  const key = tryParse(ServiceAccountKeySchema, json);
  if (key) {
    const { client_email: email, private_key: privateKey, private_key_id: keyId } = key;
    return new JWT({ ...options, email, key: privateKey, ...(keyId && { keyId }) });
  }
  const federation = tryParse(FederationSchema, json);
  if (!federation) return undefined;
  const awsSource = tryParse(AwsSourceSchema, federation.credential_source);
  if (awsSource) return new AwsClient({ ...federation, credential_source: awsSource, ...options });
  return new IdentityPoolClient({ ...federation, ...options });
}
