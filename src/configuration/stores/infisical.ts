// Reads secrets from Infisical as a machine identity with Universal Auth. It sends the two requests itself,
// because Infisical's SDK cannot use our proxy, CAs and timeouts: see docs/contributing/decisions.md.

import * as v from 'valibot';
import { SharedCache } from '../../base/async/shared-cache.ts';
import { parseJson, tryParse } from '../../base/schema.ts';
import { Secret } from '../../base/secret.ts';
import {
  type FetchFailure,
  type FetchResult,
  outage,
  type ReferenceFields,
  refused,
  type SecretStore,
  type StoreContext,
} from './contract.ts';
import { requestStore, type StoreResponse } from './request-store.ts';

const CLIENT_ID = 'INFISICAL_UNIVERSAL_AUTH_CLIENT_ID';
const CLIENT_SECRET = 'INFISICAL_UNIVERSAL_AUTH_CLIENT_SECRET';
const DEFAULT_URL = 'https://app.infisical.com';
const URL_ADVICE = 'check INFISICAL_API_URL, and that Infisical is running there';

/** The token goes into a header, so it can only have visible ASCII characters. */
const LoginResponse = v.object({ accessToken: v.pipe(v.string(), v.regex(/^[!-~]+$/)) });
const SecretResponse = v.object({
  secret: v.object({ secretValue: v.string(), secretValueHidden: v.nullish(v.boolean()) }),
});
const ErrorResponse = v.object({ statusCode: v.number() });

type RequiredField = 'project' | 'environment' | 'key';
type InfisicalReference = ReferenceFields<RequiredField, 'path'>;

/** The clients are cached, so that all secrets of a machine identity share one login. */
const clients = new SharedCache<InfisicalClient>();

export const infisical: SecretStore<RequiredField, 'path'> = {
  name: 'infisical',
  required: ['project', 'environment', 'key'],
  optional: ['path'],
  credentialVariables: [CLIENT_ID, CLIENT_SECRET],

  open(reference, context) {
    const { project, environment, key } = reference;
    const folders = reference.path?.split('/').filter(Boolean) ?? [];
    const path = `/${folders.join('/')}`;
    const client = clients.get(JSON.stringify(context), () => new InfisicalClient(context));
    return {
      name: [project, environment, ...folders, key].join('/'),
      location: [client.baseUrl, context.env[CLIENT_ID], project, environment, path, key],
      fetch: (signal) => client.fetchSecret({ project, environment, path, key }, signal),
    };
  },
};

class InfisicalClient {
  readonly baseUrl: string;
  readonly #context: StoreContext;
  #token: Secret | undefined;
  #pendingLogin: Promise<FetchResult> | undefined;

  constructor(context: StoreContext) {
    // Infisical's CLI accepts the URL with and without "/api".
    this.baseUrl = (context.env.INFISICAL_API_URL || DEFAULT_URL).replace(/(\/api)?\/*$/, '');
    this.#context = context;
  }

  async fetchSecret(reference: Required<InfisicalReference>, signal: AbortSignal): Promise<FetchResult> {
    const token = this.#token;
    if (token) {
      const result = await this.#getSecret(reference, token, signal);
      if (result.kind !== 'refused') return result;
      // The token might have expired, so drop it and log in again. If a concurrent request has already logged
      // in again, keep the token from that login.
      if (this.#token === token) this.#token = undefined;
    }
    const login = await this.#currentToken(signal);
    return login.kind === 'found' ? await this.#getSecret(reference, login.value, signal) : login;
  }

  async #currentToken(signal: AbortSignal): Promise<FetchResult> {
    if (this.#token) return { kind: 'found', value: this.#token };
    this.#pendingLogin ??= this.#logIn(signal).finally(() => {
      this.#pendingLogin = undefined;
    });
    return await this.#pendingLogin;
  }

  async #logIn(signal: AbortSignal): Promise<FetchResult> {
    const { [CLIENT_ID]: clientId, [CLIENT_SECRET]: clientSecret } = this.#context.env;
    if (!clientId || !clientSecret) return this.#missingCredentials();
    const url = URL.parse(`${this.baseUrl}/api/v1/auth/universal-auth/login`);
    if (url?.protocol !== 'https:' && url?.protocol !== 'http:')
      return refused('INFISICAL_API_URL is not an http or https URL', 'write it with https://');

    const headers = { 'content-type': 'application/json' };
    const body = JSON.stringify({ clientId, clientSecret });
    const response = await requestStore({ method: 'POST', url, headers, body }, this.#context, signal);
    if (isRefusal(response))
      return refused(
        `${url.host} rejected the login (status ${response.status})`,
        `check ${CLIENT_ID} and ${CLIENT_SECRET}, the identity's trusted IPs, and INFISICAL_API_URL`,
      );
    const token = tryParse(LoginResponse, parseJson(response.text))?.accessToken;
    if (response.status !== 200 || token === undefined) return unexpectedResponse(url, response);
    this.#token = new Secret(token);
    return { kind: 'found', value: this.#token };
  }

  #missingCredentials(): FetchFailure {
    const advice = 'set them in the .env file that is named like the configuration, such as snapshot.env';
    return refused(`${CLIENT_ID} or ${CLIENT_SECRET} is not set`, advice);
  }

  async #getSecret(
    { project, environment, path, key }: Required<InfisicalReference>,
    token: Secret,
    signal: AbortSignal,
  ): Promise<FetchResult> {
    const url = new URL(`${this.baseUrl}/api/v3/secrets/raw/${encodeURIComponent(key)}`);
    url.search = new URLSearchParams({
      workspaceId: project,
      environment,
      secretPath: path,
      viewSecretValue: 'true',
      expandSecretReferences: 'true',
      include_imports: 'true',
    }).toString();
    const headers = { authorization: `Bearer ${token.reveal()}` };
    const response = await requestStore({ method: 'GET', url, headers }, this.#context, signal);
    if (isRefusal(response)) return explainRefusal(response.status);

    const secret = tryParse(SecretResponse, parseJson(response.text))?.secret;
    if (response.status !== 200 || !secret) return unexpectedResponse(url, response);
    // If our machine identity may see that the secret exists but not read it, Infisical sends a placeholder
    // as the value. Treat that as denied access.
    if (secret.secretValueHidden) return explainRefusal(403);
    return { kind: 'found', value: new Secret(secret.secretValue) };
  }
}

/**
 * Whether Infisical itself has rejected the request. Infisical's errors repeat the status in their body. A
 * 404 without such a body can come from a load balancer while Infisical is down.
 */
function isRefusal(response: StoreResponse): boolean {
  const { status } = response;
  if (![400, 401, 403, 404, 422].includes(status)) return false;
  return tryParse(ErrorResponse, parseJson(response.text))?.statusCode === status;
}

function explainRefusal(status: number): FetchFailure {
  if (status === 401 || status === 403)
    return refused(
      'access denied',
      'add the machine identity to the project, with a role that can read the value of this secret',
    );
  return refused(
    status === 404 ? 'not found' : `invalid request (status ${status})`,
    'check "key" and "path". "project" must be the ID of the project, and "environment" a slug such as "prod"',
  );
}

function unexpectedResponse({ host }: URL, { status }: StoreResponse): FetchFailure {
  return outage(`unexpected response from ${host} (status ${status})`, URL_ADVICE);
}
