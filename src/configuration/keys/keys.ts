// `keys/` defines which configuration keys exist, and which values they accept. This file has the definitions
// of the general keys, and of those that all destinations share. The keys of each kind of destination are in
// `drivers/`.
//
// `key-definition.ts` explains what a definition is. Each definition names a *format* from `formats.ts`,
// which validates and converts the value, with help from `duration.ts`, `objects.ts`, `recipients.ts` and
// `retention.ts`. `agent-keys.ts` translates the keys of other snapshot agents into ours. `variables.ts`
// derives the name of each key's environment variable.

import * as v from 'valibot';
import { defineKey, type KeyDefinitions, type Values } from './key-definition.ts';
import { defineField, OPTIONAL_FLAG, OPTIONAL_TEXT } from './objects.ts';

export interface AuthMethodRules {
  readonly requiredKeys?: readonly ('role_id' | 'secret_id' | 'token' | 'vault_auth_role')[];
  /** With this auth method, Vault locks a user out after five failed logins. */
  readonly hasLockout?: true;
  /** The auth method is meant for people, so using it for the daemon causes a warning. */
  readonly isForHumans?: true;
}

const WITH_ROLE = { requiredKeys: ['vault_auth_role'] } as const;
const WITH_PASSWORD = {
  requiredKeys: ['vault_auth_role', 'secret_id'],
  hasLockout: true,
  isForHumans: true,
} as const;

/** The choices for `vault_auth_method`. `core/vault/auth/auth-methods.ts` implements them. */
export const AUTH_METHOD_RULES = {
  approle: { requiredKeys: ['role_id'], hasLockout: true },
  k8s: WITH_ROLE,
  kubernetes: WITH_ROLE,
  jwt: { requiredKeys: ['vault_auth_role', 'secret_id'] },
  cert: {},
  aws: WITH_ROLE,
  gcp: WITH_ROLE,
  azure: WITH_ROLE,
  token: { requiredKeys: ['token'] },
  userpass: WITH_PASSWORD,
  ldap: WITH_PASSWORD,
} as const satisfies Record<string, AuthMethodRules>;

const AuthOptionsSchema = v.strictObject({
  wrapped: defineField(
    OPTIONAL_FLAG,
    'For `approle`: `secret_id` is a response-wrapping token, which the daemon unwraps.',
  ),
  unlimited_uses: defineField(
    OPTIONAL_FLAG,
    'For `approle`: the secret ID has no use limit. If the daemon cannot look it up, it tests it with a ' +
      'daily login.',
  ),
  jwt_path: defineField(
    OPTIONAL_TEXT,
    'For `k8s`: file with the service account token. Default: the one that Kubernetes mounts in the pod.',
  ),
  region: defineField(
    OPTIONAL_TEXT,
    'For `aws`: region of the STS endpoint that Vault uses. Default: the global endpoint.',
  ),
  server_id: defineField(
    OPTIONAL_TEXT,
    'For `aws`: the `iam_server_id_header_value` that the auth method requires.',
  ),
  service_account: defineField(
    OPTIONAL_TEXT,
    'For `gcp`: email address of the service account, for a role of type `iam`. Default: the identity of ' +
      'the virtual machine (type `gce`).',
  ),
  resource: defineField(
    OPTIONAL_TEXT,
    'For `azure`: resource to request the token for, as configured in the auth method. Default: ' +
      '`https://management.azure.com/`.',
  ),
  client_id: defineField(
    OPTIONAL_TEXT,
    'For `azure`: client ID that selects a managed identity or workload identity.',
  ),
  subscription_id: defineField(
    OPTIONAL_TEXT,
    'For `azure`: subscription of this host, which Vault checks against the role.',
  ),
  resource_group_name: defineField(
    OPTIONAL_TEXT,
    'For `azure`: resource group of this host, which Vault checks against the role.',
  ),
  resource_id: defineField(
    OPTIONAL_TEXT,
    'For `azure`: full resource ID of this host, if it is not a virtual machine or in a scale set.',
  ),
  vm_name: defineField(OPTIONAL_TEXT, 'For `azure`: name of this virtual machine.'),
  vmss_name: defineField(
    OPTIONAL_TEXT,
    'For `azure`: name of the scale set that this virtual machine belongs to.',
  ),
});

/** The name of the file in which the command `init` saves the signing key. */
export const SIGNING_CREDENTIAL = 'snapshot-signing-key';

/** The general keys, which are all keys outside the destinations. */
export const GENERAL_KEYS = {
  base: defineKey('text', 'Configuration file to extend. A key here replaces the whole key there.'),
  clusters_dir: defineKey(
    'path',
    'Directory with one file per cluster, including subdirectories. This file is the `base` of each.',
  ),
  env_file: defineKey('path', 'File with environment variables, in addition to `snapshot.env`.'),

  addr: defineKey(
    'addresses',
    'URL of the local Vault node, not a load balancer. To run the daemon elsewhere, list all nodes.',
    { default: 'https://127.0.0.1:8200', env: 'VAULT_ADDR', example: 'https://127.0.0.1:8200' },
  ),
  tls: {
    ca_cert: defineKey('path', "CA that signed Vault's certificate, or a directory with several CAs.", {
      env: ['VAULT_CACERT', 'VAULT_CAPATH'],
    }),
    client_cert: defineKey('path', 'Client certificate for Vault.', { env: 'VAULT_CLIENT_CERT' }),
    client_key: defineKey('keyFile', 'Private key of `client_cert`.', { env: 'VAULT_CLIENT_KEY' }),
    server_name: defineKey('text', "Host name in Vault's certificate, if it differs from `addr`.", {
      env: 'VAULT_TLS_SERVER_NAME',
    }),
    skip_verify: defineKey(
      'flag',
      "Do not verify Vault's certificate. Insecure: anyone on the network path can steal the token.",
      {
        default: false,
        env: 'VAULT_SKIP_VERIFY',
      },
    ),
  },

  vault_auth_method: defineKey(
    Object.keys(AUTH_METHOD_RULES) as readonly (keyof typeof AUTH_METHOD_RULES)[],
    'Auth method. Default: AppRole, or a token if one is set. `userpass` and `ldap` are for human users.',
  ),
  role_id: defineKey('secret', 'Role ID of the AppRole.', { example: { credential: 'snapshot-role-id' } }),
  secret_id: defineKey('secret', 'Secret ID of the AppRole. For `jwt`: the signed token.', {
    example: { credential: 'snapshot-secret-id' },
  }),
  token: defineKey('secret', 'Vault token.', { env: 'VAULT_TOKEN' }),
  token_path: defineKey('keyFile', 'File with a Vault token, such as a Vault Agent sink.'),
  vault_auth_role: defineKey('text', 'Role name, for auth methods other than AppRole.'),
  vault_auth_path: defineKey('mount', 'Mount path of the auth method. Default: its name.'),
  vault_auth_options: defineKey(AuthOptionsSchema, 'Options of the auth method.'),

  frequency: defineKey('frequency', 'Snapshot interval, or a cron expression.', {
    default: '1h',
    example: '1h',
  }),
  timezone: defineKey('timezone', 'Time zone for cron expressions.', { default: 'UTC' }),
  retain: defineKey('retain', 'Retention policy for each destination. 0 keeps everything.', {
    example: { last: 24, daily: 14, weekly: 8, monthly: 14 },
  }),
  snapshot_timeout: defineKey(
    'duration',
    'Maximum time for a snapshot, including all uploads. Stalled connections end sooner: see `stall_timeout`.',
  ),
  stall_timeout: defineKey('duration', 'Abort a transfer that makes no progress for this long.', {
    default: '60s',
  }),
  spool_path: defineKey(
    'path',
    'The state directory, which also holds the temporary copies of snapshots. Default: `/var/lib/vault-snapshotd`, ' +
      'or `~/.local/state/vault-snapshotd` for a user who cannot write there, ' +
      'or a private directory in `/var/tmp` for a user without a home. ' +
      'Other users must not have write access to it or its parent, so never use `/tmp`. ' +
      'Root has its own directory next to it.',
  ),
  cluster: {
    name: defineKey('text', 'Cluster name. Default in `clusters_dir`: the file name.'),
    id: defineKey('text', 'Only take snapshots of the cluster with this `cluster_id`.', {
      protects: true,
    }),
  },

  encrypt: defineKey(
    'recipients',
    'Encrypt snapshots with these age public keys. Keep the secret keys on another host.',
    { protects: true },
  ),
  identity: defineKey('multilineSecret', 'age secret key, for recoveries and `vault-snapshotd watch`.'),
  signing_key: defineKey('secret', 'Signs snapshots, so forged ones are detected.', {
    example: { credential: SIGNING_CREDENTIAL },
    protects: true,
  }),
  public_key: defineKey(
    'publicKeys',
    'Only trust snapshots signed with one of these keys. Default: the public half of `signing_key`.',
    { protects: true },
  ),
  ca_cert: defineKey('path', 'Additional trusted CAs, for everything except Vault.'),

  listen: {
    address: defineKey(
      'listen',
      'Address for metrics, health checks and the status page, such as `127.0.0.1:9217`. Default: a local socket only.',
    ),
    token: defineKey('secret', 'Token that clients must send, except for health checks.', { protects: true }),
    tls: defineKey('certificate', 'Certificate and key for HTTPS. Read again at each reload.', {
      protects: true,
    }),
  },
  notify: {
    heartbeat: defineKey(
      'secret',
      'URL of a heartbeat service such as Healthchecks, which alerts you if this host is down.',
    ),
    webhook: defineKey(
      'webhooks',
      'URL that receives firing and resolved alerts, as JSON or in the `format` of a service.',
    ),
    ca_cert: defineKey('paths', 'Trusted CAs for alerts and email, instead of the general `ca_cert`.'),
  },
  email: {
    server: defineKey('secret', 'Mail server, such as `smtps://user:password@mail.example.com`.'),
    from: defineKey('text', 'Sender. Default: the first recipient.'),
    to: defineKey('texts', 'Recipients.'),
  },
  log: {
    level: defineKey(['debug', 'info', 'warn', 'error'], 'Minimum log level.', { default: 'info' }),
    format: defineKey(['auto', 'text', 'json'], 'Log format: `text` or `json`.', { default: 'auto' }),
  },

  canary: defineKey(
    'canary',
    'KV secret that is updated before each snapshot and checked after a restore. ' +
      'Also shows the standbys that the leader takes snapshots.',
    { example: 'secret/check_timestamp' },
  ),
  mass_deletion: {
    ignore: defineKey(
      'texts',
      'Paths of secrets engines that never count as a mass deletion, such as `pr-*`. ' +
        'Needs permission to read `sys/mounts`.',
      { protects: true },
    ),
  },
  verify_schedule: defineKey('frequency', 'How often to read stored snapshots and verify them again.', {
    example: '0 3 * * *',
  }),
  drill: {
    server: defineKey(
      'server',
      '`vault` or `bao` binary to start. Default: the one in `PATH`. ' +
        'Or the URL of an empty server that you start and isolate yourself.',
    ),
    skip_memory_check: defineKey(
      'flag',
      'Start the isolated server even if too little memory seems to be available. Do not set this on a Vault node.',
    ),
    seal_file: defineKey('path', 'File with the `seal` stanza of the cluster. Required for auto-unseal.'),
    probe: defineKey(
      'servers',
      'Addresses that your own isolated server must not be able to reach, in addition to `addr`. ' +
        'If `drill.server` is a URL, list at least one that is always up and is not a Vault node.',
      {
        protects: true,
      },
    ),
    allow: defineKey(
      'servers',
      'Additional addresses that the isolated server can reach, if its `seal` stanza does not name all KMS endpoints.',
    ),
    role_id: defineKey('secret', 'Role ID of an AppRole in the snapshot, to check the restored data.'),
    secret_id: defineKey('secret', 'Secret ID of that AppRole.'),
    paths: defineKey('texts', 'Paths that must be readable, such as `secret/data/team/app`.'),
    max_age: defineKey(
      'duration',
      'A drill fails if the data in the latest snapshot is older than this, such as `3h`. ' +
        'By default, it fails once the next snapshot has been overdue for a day, according to `frequency`.',
    ),
  },
  recovery: {
    shares: defineKey(
      'references',
      'The unseal or recovery keys, in files or a secret store. ' +
        'Only for recoveries: the daemon does not start with this key.',
      { isNeverCached: true },
    ),
  },
} as const satisfies KeyDefinitions;

export const COMMON_DESTINATION_KEYS = {
  name: defineKey('name', 'Name in logs, metrics and commands. Default: the kind of destination.'),
  retain: defineKey('retain', 'Overrides the general `retain`.'),
  expires_after: defineKey(
    'duration',
    'The age at which a lifecycle rule or a script deletes snapshots there. Older ones are not reported as missing.',
  ),
  write_only: defineKey(
    'flag',
    'The credentials can only write, so the daemon does not list, verify or delete snapshots there. ' +
      'Each node tests its credentials with one denied request at its start, after a reload, and daily. ' +
      'Commands such as `list` test them, too. Without this key, a denied listing is a problem.',
    { default: false },
  ),
  frequency: defineKey('frequency', 'Overrides the general `frequency`.'),
  latest_alias: defineKey(
    'alias',
    'Fixed name for an extra copy of the latest snapshot, for scripts. ' +
      'The name always ends with `.snap`, or with `.snap.age` if snapshots are encrypted.',
  ),
  ca_cert: defineKey('path', 'Overrides the general `ca_cert`.'),
} as const satisfies KeyDefinitions;

export type GeneralSettings = Values<typeof GENERAL_KEYS>;
