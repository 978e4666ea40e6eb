// The system, token and login endpoints of Vault and OpenBao. Each function returns a `Command` for
// `Server.run`, and sends nothing itself. A command has the call to the package node-vault that builds the
// request, and the schema of the response. If node-vault has no suitable function for an endpoint, the
// command uses its generic `read` or `write`. Each schema only names the fields that the program uses.

import * as v from 'valibot';
import type { Fields } from '../../base/fields.ts';
import { Count } from '../../base/schema.ts';
import { requestPath } from './http/request-path.ts';
import type { Command } from './http/server.ts';

/** A number of seconds. It can be negative, such as the TTL of a token that is just expiring. */
export const SecondsSchema = v.pipe(v.number(), v.safeInteger());

export const SealStatusResponse = v.object({
  initialized: v.boolean(),
  sealed: v.boolean(),
  type: v.string(),
  /**
   * `t` is the number of keys that are needed to unseal the server, and `n` is the number of keys that exist.
   * With auto-unseal, these numbers describe the recovery keys.
   */
  t: Count,
  n: Count,
  /** How many unseal keys have been entered so far. */
  progress: v.optional(Count, 0),
  /**
   * `version`, `cluster_name` and `cluster_id` can be empty. A listener can redact the version and the
   * cluster name, and a sealed server reports neither the name nor the ID.
   */
  version: v.optional(v.string(), ''),
  cluster_name: v.optional(v.string(), ''),
  cluster_id: v.optional(v.string(), ''),
  storage_type: v.optional(v.string(), 'raft'),
  removed_from_cluster: v.nullish(v.boolean(), false),
});
export type SealStatus = v.InferOutput<typeof SealStatusResponse>;

export function sealStatus(): Command<SealStatus> {
  return { send: (vault) => vault.status(), schema: SealStatusResponse };
}

const LeaderResponse = v.object({
  ha_enabled: v.boolean(),
  is_self: v.optional(v.boolean(), false),
  leader_address: v.optional(v.string(), ''),
  leader_cluster_address: v.optional(v.string(), ''),
  raft_applied_index: v.optional(Count),
  /** When this node became the leader. */
  active_time: v.nullish(v.string()),
  /** Vault sends this field, but OpenBao does not. */
  performance_standby: v.optional(v.boolean()),
});
export type LeaderStatus = v.InferOutput<typeof LeaderResponse>;

export function leader(): Command<LeaderStatus> {
  return { send: (vault) => vault.leader(), schema: LeaderResponse };
}

/** A server without high availability counts as the leader, because it is the only node. */
export function isLeaderStatus(status: LeaderStatus): boolean {
  return status.is_self || !status.ha_enabled;
}

const HealthResponse = v.object({
  sealed: v.boolean(),
  standby: v.boolean(),
  version: v.optional(v.string(), ''),
  cluster_id: v.optional(v.string()),
  /** Vault sends this field, but OpenBao does not. */
  enterprise: v.optional(v.boolean()),
  /** Whether a standby can reach its leader. Only Vault has this field, and only on a standby. */
  ha_connection_healthy: v.nullish(v.boolean()),
});
export type Health = v.InferOutput<typeof HealthResponse>;

export function health(): Command<Health> {
  return { send: (vault) => vault.health(), schema: HealthResponse };
}

export interface Login {
  /**
   * The function of node-vault that builds the request. The generic `write` is for auth methods for which
   * node-vault has no suitable function.
   */
  readonly command:
    | 'approleLogin'
    | 'kubernetesLogin'
    | 'jwtLogin'
    | 'userpassLogin'
    | 'ldapLogin'
    | 'awsIamLogin'
    | 'gcpLogin'
    | 'write';
  readonly mount: string;
  readonly username?: string;
  readonly body: Fields;
}

const LEASE_FIELDS = { lease_duration: SecondsSchema, renewable: v.boolean() };

/** If Vault requires MFA, `client_token` is empty. */
const LoginResponse = v.object({
  auth: v.object({
    client_token: v.string(),
    metadata: v.nullish(v.object({ role_name: v.optional(v.string()) })),
    ...LEASE_FIELDS,
  }),
});

export function logIn({ command, mount, username = '', body }: Login) {
  const mountPoint = encodePath(mount);
  // node-vault would reject an optional field whose value is undefined.
  const fields = Object.fromEntries(Object.entries(body).filter(([, value]) => value !== undefined));
  return defineCommand(LoginResponse, (vault) =>
    command === 'write'
      ? vault.write(`auth/${mountPoint}/login`, fields)
      : vault[command]({ ...fields, mount_point: mountPoint, username: encodeSegment(username) }),
  );
}

const TokenLookupResponse = v.object({
  data: v.object({
    /** The remaining lifetime, or 0 if the token does not expire. */
    ttl: SecondsSchema,
    creation_ttl: v.optional(SecondsSchema, 0),
    /** When the token was created, in seconds since 1970. */
    creation_time: v.optional(SecondsSchema, 0),
    explicit_max_ttl: v.optional(SecondsSchema, 0),
    /** The endpoint that created the token, such as `auth/token/create` or `auth/approle/login`. */
    path: v.optional(v.string(), ''),
    period: v.optional(SecondsSchema, 0),
    renewable: v.optional(v.boolean(), false),
  }),
});

export function lookUpOwnToken() {
  return defineCommand(TokenLookupResponse, (vault) => vault.tokenLookupSelf());
}

const TokenRenewalResponse = v.object({
  auth: v.object(LEASE_FIELDS),
  warnings: v.nullish(v.array(v.string()), []),
});

export function renewOwnToken(seconds: number) {
  return defineCommand(TokenRenewalResponse, (vault) => vault.tokenRenewSelf({ increment: `${seconds}s` }));
}

const EmptyResponse = v.object({});

export function revokeOwnToken() {
  return defineCommand(EmptyResponse, (vault) => vault.tokenRevokeSelf());
}

/**
 * Asks what the request's token can do at this path, such as `read`. A root token has the single capability
 * `root`.
 */
export function capabilities(path: string): Command<readonly string[]> {
  const CapabilitiesResponse = v.pipe(
    v.object({ data: v.object({ [path]: v.nullish(v.array(v.string())) }) }),
    v.transform(({ data }) => data[path] ?? []),
  );
  return defineCommand(CapabilitiesResponse, (vault) =>
    vault.write('sys/capabilities-self', { paths: [path] }),
  );
}

const TimestampSchema = v.pipe(v.string(), v.isoTimestamp());

/** The response is empty if Vault does not know the secret ID. */
const SecretIdLookupResponse = v.object({
  data: v.nullish(
    v.object({
      creation_time: TimestampSchema,
      expiration_time: TimestampSchema,
      /** Each login changes this time if the uses are limited. */
      last_updated_time: TimestampSchema,
      /** How many logins are left, or 0 if they are unlimited. */
      secret_id_num_uses: v.pipe(v.number(), v.safeInteger()),
    }),
  ),
});

export function lookUpSecretId(path: string, secretId: string) {
  return defineCommand(SecretIdLookupResponse, (vault) =>
    vault.write(encodePath(path), { secret_id: secretId }),
  );
}

const WrappingLookupResponse = v.object({ data: v.object({ creation_path: v.string() }) });

export function lookUpWrappingToken(token: string) {
  return defineCommand(WrappingLookupResponse, (vault) => vault.write('sys/wrapping/lookup', { token }));
}

/**
 * All fields are optional, because a wrapping token can contain something other than a secret ID, or nothing.
 */
const WrappedSecretIdResponse = v.object({
  data: v.nullish(v.object({ secret_id: v.optional(v.string()) })),
});

/** Unwraps an AppRole secret ID. Send this command with the wrapping token as its token. */
export function unwrapSecretId() {
  return defineCommand(WrappedSecretIdResponse, (vault) => vault.unwrap());
}

/**
 * The `data` of `sys/mounts` and `sys/auth`. `v.record()` is safe here, although it drops keys such as
 * `constructor`: every key is a path that ends with a slash.
 */
export const MountTableSchema = v.record(v.string(), v.object({ uuid: v.string(), type: v.string() }));

const MountsResponse = v.object({ data: MountTableSchema });

/**
 * Lists the secrets engines of a namespace. `namespace` ends with a slash, or is empty for the root
 * namespace. It is sent as part of the path, because some names are not valid in an HTTP header.
 */
export function mounts(namespace: string) {
  return defineCommand(MountsResponse, (vault) =>
    namespace === '' ? vault.mounts() : vault.read(requestPath(namespace, 'sys/mounts')),
  );
}

export const KeyListResponse = v.object({ data: v.object({ keys: v.nullish(v.array(v.string()), []) }) });

/** Lists the namespaces of OpenBao at every depth. */
export function namespaces() {
  return defineCommand(KeyListResponse, (vault) => vault.read('sys/namespaces?scan=true'));
}

export function defineCommand<Response>(
  schema: v.GenericSchema<unknown, Response>,
  send: Command<Response>['send'],
): Command<Response> {
  return { send, schema };
}

function encodePath(path: string): string {
  return path.split('/').map(encodeSegment).join('/');
}

/**
 * Encodes one segment of a path, including apostrophes, which node-vault's path templates would turn into
 * HTML entities.
 */
function encodeSegment(segment: string): string {
  return encodeURIComponent(segment).replaceAll("'", '%27');
}
