import { randomBytes } from 'node:crypto';
import { OPENBAO, TESTED_SERVER } from '../install/binaries.ts';
import type { VaultNode } from './vault-node.ts';

/** The size of each secret stays below Raft's limit of 1 MB per entry. */
const VALUE_BYTES = 800_000;
const WRITERS = 4;

/** Writes this many random bytes to a new KV secrets engine, so that a snapshot has about that size. */
export async function fillVault(
  node: VaultNode,
  bytes: number,
  mount = 'filling',
  valueBytes = VALUE_BYTES,
): Promise<void> {
  await node.write(`sys/mounts/${mount}`, { type: 'kv', options: { version: '1' } });
  let remainingBytes = bytes;
  let number = 0;
  const writer = async () => {
    while (remainingBytes > 0) {
      const size = Math.min(valueBytes, remainingBytes);
      remainingBytes -= size;
      await node.write(`${mount}/value-${number++}`, {
        value: randomBytes(Math.ceil((size * 3) / 4)).toString('base64'),
      });
    }
  };
  await Promise.all(Array.from({ length: WRITERS }, writer));
}

/** The policy that our documentation recommends for the daemon. */
export const SNAPSHOT_POLICY = `path "sys/storage/raft/snapshot" { capabilities = ["read"] }
`;

/** Matches the tokens of Vault and OpenBao: `hvs.…`, `hvb.…`, `s.…`, `b.…`. */
export const SERVER_TOKENS = /(?<![\w.-])(?:hvs|hvb|s|b)\.[\w-]{24,}/g;

export interface AppRole {
  readonly roleId: string;
  readonly secretId: string;
}

export interface AppRoleOptions {
  readonly mount?: string;
  readonly role?: string;
  readonly policy?: string;
  /** Additional fields of the role, for example `token_ttl`. */
  readonly settings?: Readonly<Record<string, unknown>>;
}

/** Creates a role with this policy, and the auth mount if it is missing. */
export async function appRole(node: VaultNode, options: AppRoleOptions = {}): Promise<AppRole> {
  const { mount = 'approle', role = 'snapshot', policy = SNAPSHOT_POLICY, settings = {} } = options;
  const mounts = await node.request('GET', 'sys/auth', undefined, node.rootToken);
  if (!(`${mount}/` in mounts.json)) await node.write(`sys/auth/${mount}`, { type: 'approle' });
  await node.write(`sys/policies/acl/${role}`, { policy });
  await node.write(`auth/${mount}/role/${role}`, { token_policies: [role], ...settings });
  const roleId = await node.request('GET', `auth/${mount}/role/${role}/role-id`, undefined, node.rootToken);
  const secretId = await node.write(`auth/${mount}/role/${role}/secret-id`);
  return { roleId: dataField(roleId.json, 'role_id'), secretId: dataField(secretId, 'secret_id') };
}

/**
 * Writes the policy under this name, and creates a token with it. `settings` are additional fields of the
 * token, for example `ttl`.
 */
export async function createToken(
  node: VaultNode,
  settings: Readonly<Record<string, unknown>> = {},
  policy = SNAPSHOT_POLICY,
  name = 'snapshot',
): Promise<string> {
  await node.write(`sys/policies/acl/${name}`, { policy });
  const response = await node.write('auth/token/create', { policies: [name], ...settings });
  return (response.auth as { readonly client_token: string }).client_token;
}

function dataField(response: Record<string, unknown>, field: string): string {
  return (response.data as Record<string, string>)[field] ?? '';
}

/** Replaces the unseal keys with a single new one. */
export async function rekey(node: VaultNode): Promise<void> {
  // OpenBao has disabled the unauthenticated `sys/rekey` endpoints.
  const path = TESTED_SERVER === OPENBAO ? 'sys/rotate/root' : 'sys/rekey';
  const initResponse = await node.write(`${path}/init`, { secret_shares: 1, secret_threshold: 1 });
  const { nonce } = (initResponse.data ?? initResponse) as { readonly nonce: string };
  let lastResponse: Record<string, unknown> = {};
  for (const key of node.keys.slice(0, node.threshold))
    lastResponse = await node.write(`${path}/update`, { key, nonce });
  node.keys = (
    (lastResponse.data ?? lastResponse) as { readonly keys_base64: readonly string[] }
  ).keys_base64;
  node.threshold = 1;
}
