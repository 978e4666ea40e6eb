// One function for each auth method. It gathers the credentials, and returns the login request that
// `login.ts` sends to Vault. The cloud SDKs are only imported by the method that needs them.

import { Agent } from 'node:http';
import * as v from 'valibot';
import { createAgent } from '../../../base/http/agent.ts';
import { proxyFor } from '../../../base/http/proxy.ts';
import { NO_LOG } from '../../../base/log.ts';
import { parse } from '../../../base/schema.ts';
import type { Environment, SecretSource } from '../../../base/secret.ts';
import { fileSecret } from '../../../configuration/local-secrets.ts';
import {
  type authMethodOf,
  KUBERNETES_TOKEN_PATH,
  type LoginSettings,
} from '../../../configuration/login.ts';
import { type SdkRequest, sendForSdk } from '../../../configuration/stores/aws-sdk.ts';
import type { Login } from '../api.ts';

/** Builds the login request of one auth method. Rejects if the credentials are not available. */
type AuthMethod = (settings: Settings, credentials: Credentials) => Promise<LoginRequest>;

/**
 * Either a login request to send, or an existing token, which needs no login. The token is undefined if a
 * proxy adds a token to our requests.
 */
export type LoginRequest = Login | { readonly token: string | undefined };

interface Settings extends Pick<LoginSettings, 'role_id' | 'secret_id' | 'token' | 'token_path'> {
  /** The setting `vault_auth_role`, which is a role or a user name. */
  readonly role: string | undefined;
  /** The setting `vault_auth_path`, which is where the auth method is mounted. */
  readonly mount: string | undefined;
  readonly options: NonNullable<LoginSettings['vault_auth_options']>;
}

/**
 * Gives an auth method access to its secrets. They are read again for each login, because they might have
 * changed.
 */
export interface Credentials {
  readonly env: Environment;
  /** Aborts when the time for getting the credentials is up. */
  readonly signal: AbortSignal;
  read(source: SecretSource | undefined): Promise<string | undefined>;
  /** Returns the AppRole secret ID inside a wrapping token. Vault only unwraps each token once. */
  unwrap(token: string | undefined, mount: string): Promise<string>;
}

export const AUTH_METHODS: Readonly<Record<ReturnType<typeof authMethodOf>, AuthMethod>> = {
  async approle({ mount = 'approle', role_id, secret_id, options }, { read, unwrap }) {
    const [role, secret] = await Promise.all([read(role_id), read(secret_id)]);
    const body = { role_id: role, secret_id: options.wrapped ? await unwrap(secret, mount) : secret };
    return { command: 'approleLogin', mount, body };
  },

  async k8s({ role, mount = 'kubernetes', options }, { read }) {
    const path = options.jwt_path ?? KUBERNETES_TOKEN_PATH;
    const jwt = await read(fileSecret(path));
    return { command: 'kubernetesLogin', mount, body: { role, jwt } };
  },

  async jwt({ role, mount = 'jwt', secret_id }, { read }) {
    return { command: 'jwtLogin', mount, body: { role, jwt: await read(secret_id) } };
  },

  /**
   * Logs in with the TLS client certificate. The request does not contain the certificate, because every
   * connection presents it. If no role is configured, Vault chooses a role that matches the certificate.
   */
  async cert({ role, mount = 'cert' }) {
    // Use the generic `write`, because node-vault's `certLogin` supports neither a role nor another mount.
    return { command: 'write', mount, body: { name: role } };
  },

  userpass: passwordMethod('userpass'),
  ldap: passwordMethod('ldap'),

  /**
   * Signs a GetCallerIdentity request. Vault forwards that request to AWS. So Vault learns our identity
   * without ever seeing our AWS credentials.
   */
  async aws({ role, mount = 'aws', options: { region, server_id } }, { env, signal }) {
    const [{ fromNodeProviderChain }, { SignatureV4 }, { Sha256 }] = await Promise.all([
      import('@aws-sdk/credential-providers'),
      import('@smithy/signature-v4'),
      import('@smithy/core/checksum'),
    ]);
    const domainSuffix = region?.startsWith('cn-') ? '.cn' : '';
    const host = region ? `sts.${region}.amazonaws.com${domainSuffix}` : 'sts.amazonaws.com';
    // A pod or a profile gets its credentials from STS. The SDK's own HTTP client would ignore HTTPS_PROXY.
    const connection = { proxyEnv: env, caCert: env.AWS_CA_BUNDLE || undefined };
    const requestHandler = { handle: (request: SdkRequest) => sendForSdk(request, connection, signal) };
    const credentials = fromNodeProviderChain({ clientConfig: { requestHandler, logger: NO_LOG } });
    const identity = { service: 'sts', region: region ?? 'us-east-1', credentials };

    const request = 'Action=GetCallerIdentity&Version=2011-06-15';
    const { headers } = await new SignatureV4({ ...identity, sha256: Sha256 }).sign({
      method: 'POST',
      protocol: 'https:',
      hostname: host,
      path: '/',
      headers: {
        host,
        'content-type': 'application/x-www-form-urlencoded; charset=utf-8',
        ...(server_id && { 'x-vault-aws-iam-server-id': server_id }),
      },
      body: request,
    });
    const body = {
      role,
      iam_http_request_method: 'POST',
      iam_request_url: btoa(`https://${host}/`),
      iam_request_body: btoa(request),
      iam_request_headers: btoa(JSON.stringify(headers)),
    };
    return { command: 'awsIamLogin', mount, body };
  },

  /** Uses the identity of the virtual machine, or signs a JWT for a service account. */
  async gcp({ role, mount = 'gcp', options: { service_account: account } }, { env }) {
    const { default: google } = await import('google-auth-library');
    // The library would otherwise remember forever that the metadata service was once unreachable.
    google.gcpMetadata.resetIsAvailableCache();
    // Pass an HTTP agent and a dummy project ID. Otherwise, the library would search for proxies and a
    // project, and even run gcloud.
    const agent = (url: URL) =>
      createAgent(url, { proxy: proxyFor(url, env) }, { timeout: GOOGLE_TIMEOUT_MS });
    const auth = new google.GoogleAuth({
      projectId: 'none',
      scopes: 'https://www.googleapis.com/auth/cloud-platform',
      clientOptions: { transporterOptions: { agent, timeout: GOOGLE_TIMEOUT_MS } },
    });

    if (account === undefined) {
      const audience = `http://vault/${role}`;
      const { idTokenProvider } = await auth.getIdTokenClient(audience);
      return {
        command: 'gcpLogin',
        mount,
        body: { role, jwt: await idTokenProvider.fetchIdToken(audience) },
      };
    }
    // The JWT expires after ten minutes, because Vault rejects one that is valid for too long.
    const exp = Math.floor(Date.now() / 1000) + 600;
    const { data } = await auth.request<unknown>({
      url: `https://iamcredentials.googleapis.com/v1/projects/-/serviceAccounts/${account}:signJwt`,
      method: 'POST',
      data: { payload: JSON.stringify({ sub: account, aud: `vault/${role}`, exp }) },
    });
    const { signedJwt } = parse(
      SignJwtResponse,
      data,
      (description) => new Error(`signJwt: invalid response: ${description}`),
    );
    return { command: 'gcpLogin', mount, body: { role, jwt: signedJwt } };
  },

  /** Uses the workload identity of a pod, or the managed identity of a virtual machine. */
  async azure({ role, mount = 'azure', options }, { env }) {
    const { ManagedIdentityCredential, WorkloadIdentityCredential } = await import('@azure/identity');
    const { resource = 'https://management.azure.com/', client_id: clientId, ...machine } = options;
    const clientOptions = clientId ? { clientId } : {};
    // Pass a plain HTTP agent, because the metadata service must be reached directly. Without an agent, the
    // Azure library would use the proxy from the environment.
    const managedOptions = { ...clientOptions, agent: new Agent(), retryOptions: { maxRetries: 0 } };
    const identity = env.AZURE_FEDERATED_TOKEN_FILE
      ? new WorkloadIdentityCredential(clientOptions)
      : new ManagedIdentityCredential(managedOptions);
    // Do not remove a trailing slash from `resource`, because Vault compares the token's resource exactly
    // with its own setting.
    const { token: jwt } = await identity.getToken(`${resource}/.default`);
    // The remaining options name the machine or the scale set, because a Vault role can be bound to those.
    return { command: 'write', mount, body: { role, jwt, ...machine } };
  },

  async token({ token }, { read }) {
    return { token: await read(token) };
  },

  async token_file({ token_path }, { read }) {
    return { token: await read(token_path) };
  },

  /** Sends no credentials. That works if a proxy such as Vault Agent adds a token to our requests. */
  async none() {
    return { token: undefined };
  },
};

const GOOGLE_TIMEOUT_MS = 10_000;

const SignJwtResponse = v.object({ signedJwt: v.string() });

/**
 * Returns an auth method that logs in with `vault_auth_role` as the user name and `secret_id` as the
 * password.
 */
function passwordMethod(method: 'userpass' | 'ldap'): AuthMethod {
  return async ({ role = '', mount = method, secret_id }, { read }) => ({
    command: `${method}Login`,
    mount,
    username: role,
    body: { password: await read(secret_id) },
  });
}
