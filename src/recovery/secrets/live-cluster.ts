// Vault's policies do not protect a snapshot: with the unseal keys, everything in it is readable. So a
// recovery asks the running cluster what the operator is allowed to read and list, and shows nothing else.

import type { Secret } from '../../base/secret.ts';
import { isSafeName } from '../../core/vault/http/request-path.ts';
import type { KvAccess } from '../../core/vault/kv-access.ts';
import { hasCode, type SnapshotError, toExpectedError } from '../../errors.ts';
import type { Recovery } from '../recovery.ts';
import type { RecoveryServer } from '../recovery-server.ts';
import * as kv from './kv.ts';

/** The running cluster, with the operator's own token. */
export interface LiveCluster extends KvAccess {
  readonly server: RecoveryServer;
  readonly token: Secret;
  /** `vault` or `bao`, for the commands that we suggest to the operator. */
  readonly program: string;
}

/** Returns the path with the namespace in front, which is how paths in a snapshot are written. */
export function withNamespace({ namespace }: LiveCluster, path: string): string {
  const name = namespace?.replace(/^\/+|\/+$/g, '');
  return name ? `${name}/${path}` : path;
}

/** Whether Vault has this secret or folder. Throws if the operator's token is not allowed to read it. */
export async function existsForOperator(store: kv.SecretsEngine, path: string): Promise<boolean> {
  try {
    return path.endsWith('/') ? await kv.isFolder(store, path) : Boolean(await kv.read(store, path));
  } catch (error) {
    if (!hasCode(error, 'vault_denied')) throw error;
    const advice = 'use a token that can read this path in Vault';
    throw error.reworded({ subject: path, message: 'your token has no permission to read it', advice });
  }
}

/**
 * Returns a function that says whether Vault would show a name to the operator. It asks Vault about each
 * folder only once, and prints a notice for the first folder that is denied.
 */
export function createCanList(live: LiveCluster, print: (line: string) => void): Recovery['canList'] {
  const canListByFolder = new Map<string, boolean>();
  return async (name) => {
    const folder = findSafeFolder(name.slice(withNamespace(live, '').length));
    const canList = canListByFolder.get(folder) ?? (await canListFolder(live, folder));
    const isFirstDenial = !canList && ![...canListByFolder.values()].includes(false);
    if (isFirstDenial) print('skipping folders that your token cannot list');
    canListByFolder.set(folder, canList);
    return canList;
  };
}

/**
 * Whether the operator can list this folder. If the server rejects the folder's name, for example because it
 * is too long, this checks the parent folder instead.
 */
async function canListFolder(live: LiveCluster, folder: string): Promise<boolean> {
  try {
    await kv.isFolder(await kv.requireEngine(live, folder), folder);
    return true;
  } catch (error) {
    if (hasCode(error, 'vault_denied', 'not_found')) return false;
    const parent = findSafeFolder(folder.slice(0, -1));
    if (!isNameRejected(toExpectedError(error, live.server.signal)) || parent === '/') throw error;
    return await canListFolder(live, parent);
  }
}

/**
 * Whether the server or a proxy does not accept the path of a request, for example because it is too long.
 */
export function isNameRejected({ httpStatus }: SnapshotError): boolean {
  return httpStatus !== undefined && [400, 404, 405, 414, 431].includes(httpStatus);
}

/**
 * Returns the folder that contains this path. If a folder's name is not safe in a request, such as `..`, the
 * result ends before that folder.
 */
function findSafeFolder(path: string): string {
  const folders = path.split('/').slice(0, -1);
  const firstUnsafe = folders.findIndex((folder) => !isSafeName(folder));
  return `${(firstUnsafe < 0 ? folders : folders.slice(0, firstUnsafe)).join('/')}/`;
}
