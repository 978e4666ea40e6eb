// A login has two steps: `readCredentials` builds the request, and `authenticate` exchanges it for a token.

import { unlessAborted, withTimeout } from '../../../base/async/timeout.ts';
import { fieldOf } from '../../../base/fields.ts';
import { type Environment, Secret } from '../../../base/secret.ts';
import { toOneLine } from '../../../base/text/one-line.ts';
import { authMethodOf, type LoginSettings } from '../../../configuration/login.ts';
import { HOP_LIMIT_ADVICE } from '../../../configuration/stores/aws-sdk.ts';
import {
  type Advice,
  advise,
  ignoreCodes,
  quotedCommand,
  SnapshotError,
  throwIfAborted,
  toSnapshotError,
} from '../../../errors.ts';
import * as api from '../api.ts';
import { vaultError } from '../errors.ts';
import type { RunCommand, Server } from '../http/server.ts';
import { AUTH_METHODS, type LoginRequest } from './auth-methods.ts';

export interface LoginDeps {
  /** The environment variables, in which cloud SDKs find their credentials. */
  readonly env: Environment;
  /**
   * The unwrapped secret IDs, by their wrapping token. This map must survive a reload, because a wrapping
   * token can only be used once. Callers that must not use up the daemon's wrapping token, such as the
   * command `check`, pass undefined. A wrapping token is then only validated, not unwrapped.
   */
  readonly unwrapped: Map<string, string> | undefined;
}

export interface TokenInfo {
  /** Undefined if a proxy such as Vault Agent adds a token to our requests. */
  readonly token: Secret | undefined;
  /**
   * Whether the token is from our own login. If so, we revoke it at the end, and can log in again to get a
   * new token.
   */
  readonly isFromLogin: boolean;
  /** The full lifetime of the token. It is 0 if the token does not expire, or if its TTL is unknown. */
  readonly ttlMs: number;
  /** How much of the token's lifetime was left when Vault responded. */
  readonly remainingMs: number;
  readonly isRenewable: boolean;
  /** Only a token from our own AppRole login has this. */
  readonly appRole?: AppRoleLogin | undefined;
  /** Only a configured token has this, and only if it could look itself up. */
  readonly creation?: TokenCreation;
}

export interface AppRoleLogin {
  readonly mount: string;
  /** The configuration only has the role's ID. Vault reveals its name in the metadata of the token. */
  readonly roleName: string;
  readonly roleId: Secret;
  readonly secretId: Secret;
}

interface TokenCreation {
  readonly atMs: number;
  readonly ttlMs: number;
  /** Whether the token is from a login of another program, and not from `vault token create`. */
  readonly isByLogin: boolean;
  /** When the token reaches its `explicit_max_ttl`, if it has one. */
  readonly explicitEndMs: number | undefined;
}

/** Builds the login request. It reads the current credentials, or requests them from the cloud provider. */
export async function readCredentials(
  server: Server,
  settings: LoginSettings,
  { env, unwrapped }: LoginDeps,
  signal: AbortSignal,
): Promise<LoginRequest> {
  const method = authMethodOf(settings);
  const fail = (message: string, advice?: Advice) =>
    new SnapshotError('secret_unavailable', `auth method ${method}: ${message}`, { advice });
  const { vault_auth_role: role, vault_auth_path: mount, vault_auth_options } = settings;
  const options = vault_auth_options ?? {};
  const credentials = {
    env,
    read: async (source: LoginSettings['token']) => (await source?.read())?.reveal().trim(),
    unwrap: (token = '', approleMount: string) => unwrap(server, token, approleMount, unwrapped, signal),
  };

  // Getting the credentials has a timeout, because a cloud's unreachable metadata service must not block all
  // later logins.
  const timeoutError = () => fail(`no credentials within ${CREDENTIALS_TIMEOUT_MS / 1000} s`);
  try {
    throwIfAborted(signal);
    const buildRequest = (timeoutSignal: AbortSignal) =>
      AUTH_METHODS[method]({ ...settings, role, mount, options }, { ...credentials, signal: timeoutSignal });
    return await withTimeout(signal, CREDENTIALS_TIMEOUT_MS, timeoutError, (timeoutSignal) =>
      unlessAborted(buildRequest(timeoutSignal), timeoutSignal),
    );
  } catch (error) {
    if (error instanceof SnapshotError) throw error;
    const message = toOneLine(error instanceof Error ? error.message : String(error), 300);
    const advice = 'check the identity of this host or pod, and whether it can reach the metadata service';
    const lacksAwsRole = fieldOf(error, 'name') === 'CredentialsProviderError';
    throw fail(message, lacksAwsRole ? advise`${advice}. ${HOP_LIMIT_ADVICE}` : advice);
  }
}

const CREDENTIALS_TIMEOUT_MS = 30_000;

/**
 * Logs in, or looks up an existing token. The error only has the code `vault_login_failed` if Vault rejects
 * the credentials.
 */
export async function authenticate(
  server: Server,
  request: LoginRequest,
  signal: AbortSignal,
): Promise<TokenInfo> {
  if ('token' in request) return await lookUpConfiguredToken(server, request.token, signal);
  const { auth } = await server.run(api.logIn(request), signal).catch((error: unknown) => {
    throw toLoginError(error);
  });
  const { client_token: token, renewable: isRenewable } = auth;
  if (token === '') {
    const reason = 'no token in the response, probably because Vault requires MFA';
    const advice = 'exempt this role from the MFA login enforcement';
    throw vaultError('vault_login_failed', reason, { path: `auth/${request.mount}/login`, advice });
  }
  const ttlMs = auth.lease_duration * 1000;
  const appRole = toAppRoleLogin(request, auth.metadata?.role_name);
  return { token: new Secret(token), isFromLogin: true, ttlMs, remainingMs: ttlMs, isRenewable, appRole };
}

function toAppRoleLogin({ command, mount, body }: api.Login, roleName?: string): AppRoleLogin | undefined {
  if (command !== 'approleLogin' || !roleName) return undefined;
  return {
    mount,
    roleName,
    roleId: new Secret(String(body.role_id)),
    secretId: new Secret(String(body.secret_id)),
  };
}

/**
 * Turns Vault's refusal of a login into `vault_login_failed`. Other errors, such as an outage, stay as they
 * are.
 */
function toLoginError(error: unknown): unknown {
  const { httpStatus: status = 0, code, subject, path, fact, cause } = toSnapshotError(error);
  const hasReachedVault = code !== 'vault_unreachable' && code !== 'vault_tls';
  if (![400, 401, 403, 404, 405].includes(status) || !hasReachedVault) return error;
  const isNotMounted = status === 404 || status === 405;
  const advice = isNotMounted
    ? advise`enable the auth method, or correct "vault_auth_path": ${quotedCommand('vault auth list')} or
      ${quotedCommand('bao auth list')} shows all paths`
    : undefined;
  return new SnapshotError('vault_login_failed', fact, { subject, path, cause, advice });
}

const UNKNOWN_LIFETIME = { isFromLogin: false, ttlMs: 0, remainingMs: 0, isRenewable: false } as const;

/** Looks up a token from the configuration. We renew it, but never revoke it. */
async function lookUpConfiguredToken(
  server: Server,
  tokenText: string | undefined,
  signal: AbortSignal,
): Promise<TokenInfo> {
  if (tokenText === undefined) return { ...UNKNOWN_LIFETIME, token: undefined };
  // Only accept visible ASCII characters. Node would reject other characters in a header, with an error that
  // quotes the token.
  if (!/^[\x21-\x7e]+$/.test(tokenText))
    throw new SnapshotError('secret_unavailable', 'the token is empty or contains invalid characters');

  const token = new Secret(tokenText);
  const call = server.run({ ...api.lookUpOwnToken(), token }, signal);
  // Ignore a denied lookup. Without the "default" policy, a token cannot look itself up, but might still be
  // able to read snapshots.
  const data = (await ignoreCodes(call, 'vault_denied'))?.data;
  if (data === undefined) return { ...UNKNOWN_LIFETIME, token };
  const creation = {
    atMs: data.creation_time * 1000,
    ttlMs: data.creation_ttl * 1000,
    isByLogin: /\/login(\/|$)/.test(data.path),
    explicitEndMs: data.explicit_max_ttl ? (data.creation_time + data.explicit_max_ttl) * 1000 : undefined,
  };
  if (data.ttl === 0) return { ...UNKNOWN_LIFETIME, token, creation };
  const remainingMs = data.ttl * 1000;
  const ttlMs = Math.max(remainingMs, (data.period || data.creation_ttl) * 1000);
  return { token, isFromLogin: false, ttlMs, remainingMs, isRenewable: data.renewable, creation };
}

const USED_UP_ADVICE =
  'provide a new wrapped secret_id: each start of the daemon needs one. If it was already new, ' +
  'an attacker might have used it: revoke all secret IDs of this role';
const REPLACED_ADVICE =
  'revoke all secret IDs of this role, because an attacker might have replaced this one. ' +
  'Then provide a new wrapped secret_id';

/**
 * Returns the AppRole secret ID in a wrapping token. First checks where the token was created, because an
 * attacker could have swapped it for another wrapping token. If `unwrapped` is undefined, the token must not
 * be used up, so this stops after the check and returns the wrapping token itself.
 */
async function unwrap(
  server: Server,
  wrappingToken: string,
  mount: string,
  unwrapped: LoginDeps['unwrapped'],
  signal: AbortSignal,
): Promise<string> {
  const cachedSecretId = unwrapped?.get(wrappingToken);
  if (cachedSecretId !== undefined) return cachedSecretId;

  const wrappingError = (reason: string, advice = REPLACED_ADVICE) =>
    vaultError('vault_login_failed', `the wrapped secret_id ${reason}`, { advice });
  const run: RunCommand = (command) =>
    server.run(command, signal).catch((error: unknown) => {
      if (![400, 403].includes(toSnapshotError(error).httpStatus ?? 0)) throw error;
      throw wrappingError('was already used or has expired', USED_UP_ADVICE);
    });

  const { creation_path: creationPath } = (await run(api.lookUpWrappingToken(wrappingToken))).data;
  const [, pathAfterRole = ''] = creationPath.split(`auth/${mount}/role/`);
  if (!/^[^/]+\/secret-id$/.test(pathAfterRole))
    throw wrappingError(`was created at ${JSON.stringify(creationPath)}, not by auth/${mount}`);
  if (unwrapped === undefined) return wrappingToken;

  const { data } = await run({ ...api.unwrapSecretId(), token: new Secret(wrappingToken) });
  const secretId = data?.secret_id;
  if (!secretId) throw wrappingError('does not contain a secret_id');
  unwrapped.clear();
  unwrapped.set(wrappingToken, secretId);
  return secretId;
}
