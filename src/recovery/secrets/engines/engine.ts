import type { Fields } from '../../../base/fields.ts';
import { toShellWord } from '../../../base/text/shell-word.ts';
import { MountTableSchema } from '../../../core/vault/api.ts';
import { requestPath } from '../../../core/vault/http/request-path.ts';
import type { Call } from '../../../core/vault/http/server.ts';
import { getParsed, type KvAccess } from '../../../core/vault/kv-access.ts';
import { advise, cli, SnapshotError } from '../../../errors.ts';
import type { Snapshot } from '../../../selection/read-snapshot.ts';
import type { Mount } from '../../barrier/mount-table.ts';
import { isZeroValue } from '../../barrier/policy-record.ts';
import type { LiveCluster } from '../live-cluster.ts';
import type { SnapshotSecrets } from '../read-secrets.ts';

export interface Engine extends Pick<SnapshotSecrets, 'secrets'> {
  /** The path of the engine, without its namespace. */
  readonly path: string;
  readonly mount: Mount;
  readonly snapshot: Snapshot;
  /**
   * The engine's decrypted storage entries, by name. This is empty for KV and transit, which have `secrets`
   * instead.
   */
  readonly records: ReadonlyMap<string, Buffer>;
  /**
   * The names of the storage entries that are not recovered, because their names are not safe to write with
   * sys/raw.
   */
  readonly skippedRecords: readonly string[];
}

/**
 * The timeout for each step of an engine's recovery, such as enabling it, writing a record or renaming it.
 */
export const ENGINE_TIMEOUT_MS = 60_000;
export const ENGINE_POST = { method: 'POST', timeoutMs: ENGINE_TIMEOUT_MS } as const satisfies Partial<Call>;

/** Vault stores a token type as its index in this list, but the API expects the name. */
const TOKEN_TYPES = ['default', 'service', 'batch', 'default-service', 'default-batch'];

/**
 * The fields of a mount that are not written back. Every other field is, even if we do not know it. The server
 * sets these by itself, except for `user_lockout_config`, whose loss is a caveat.
 */
const SKIPPED_FIELDS = [
  'table',
  'path',
  'type',
  'uuid',
  'backend_aware_uuid',
  'accessor',
  'namespace_id',
  'tainted',
  'mount_state',
  'plugin_name',
  'running_plugin_version',
  'running_sha256',
  'user_lockout_config',
];

/**
 * Splits a path such as `pki/` or `auth/approle/`. `prefix` is `auth/` for an auth method, and otherwise
 * empty. `table` is the API path that lists and enables such mounts.
 */
export function parseEnginePath(path: string) {
  const [, prefix = '', name = ''] = /^(auth\/)?(.*)\/$/.exec(path) ?? [];
  const isAuthMethod = prefix !== '';
  return { prefix, name, isAuthMethod, table: isAuthMethod ? 'sys/auth' : 'sys/mounts' };
}

export function insideEngineError(path: string, engine: string): SnapshotError {
  const advice = advise`recover all of it with ${cli(`recover ${toShellWord(engine)}`)}`;
  return new SnapshotError('refused', `is inside the disabled engine ${engine}`, { subject: path, advice });
}

/**
 * Returns the command that disables this engine. It is quoted for a shell, because operators copy and paste
 * it.
 */
export function formatDisableCommand({ namespace, program }: LiveCluster, path: string): string {
  const { isAuthMethod, name } = parseEnginePath(path);
  const namespaceFlag = namespace ? `-namespace=${toShellWord(namespace)} ` : '';
  return `${program} ${isAuthMethod ? 'auth' : 'secrets'} disable ${namespaceFlag}${toShellWord(name)}`;
}

/**
 * Returns the cluster's enabled auth methods if `path` begins with `auth/`, and otherwise its enabled secrets
 * engines.
 */
export async function readEnabledMounts(access: KvAccess, path: string) {
  return (await getParsed(access, parseEnginePath(path).table, MountTableSchema)) ?? {};
}

export async function enableEngine({ ask, namespace }: LiveCluster, path: string, { type, entry }: Mount) {
  const { name, table } = parseEnginePath(path);
  const body = { type, ...toApiSettings(entry) };
  await ask({ ...ENGINE_POST, path: requestPath(`${table}/`, name), namespace, body });
}

/** Returns the settings of a mount that differ from their defaults, in the form that the API takes. */
export function toApiSettings({ config, ...entry }: Mount['entry']): Fields & { readonly config: Fields } {
  const isSetting = ([key, value]: [string, unknown]) => !SKIPPED_FIELDS.includes(key) && !isZeroValue(value);
  const tuning = Object.entries(config ?? {})
    .filter(isSetting)
    .map(([key, value]) => [key, toApiValue(key, value)]);
  return {
    ...Object.fromEntries(Object.entries(entry).filter(isSetting)),
    config: Object.fromEntries(tuning),
  };
}

function toApiValue(key: string, value: unknown): unknown {
  if (key === 'token_type') return TOKEN_TYPES[Number(value)];
  // The server stores a TTL in nanoseconds.
  if (key.endsWith('_ttl')) return `${Number(value) / 1e9}s`;
  return value;
}
