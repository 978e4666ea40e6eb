import { ignoreCodes, SnapshotError } from '../../errors.ts';
import type { StoredSecret } from '../barrier/secret-reader.ts';
import type { RecoveryRequest } from './difference.ts';
import * as kv from './kv.ts';
import { existsForOperator, type LiveCluster } from './live-cluster.ts';

/**
 * Checks a path that the operator wants to recover against the running cluster, before any snapshot is read.
 * Throws unless Vault lets the operator read the path, because reading a snapshot bypasses Vault's policies.
 */
export async function checkRequest(
  { path, targetPath, isStateChosen }: RecoveryRequest,
  live: LiveCluster,
): Promise<void> {
  const store = await kv.requireEngine(live, path);
  const targetStore = targetPath === path ? store : await kv.requireEngine(live, targetPath);
  requireSameKind(ITEM_KINDS[store.kind], targetPath, targetStore);
  if (!isStateChosen) {
    await refuseApiPath(path, store);
    await refuseApiPath(targetPath, targetStore);
  }

  const exists = await existsForOperator(store, path);
  const isKv = store.kind === 'versioned' || store.kind === 'plain';
  if (exists || isStateChosen || !isKv || path.endsWith('/')) return;
  const isFolder = await ignoreCodes(kv.isFolder(store, `${path}/`), 'vault_denied');
  if (isFolder && (await kv.readVersions(store, path)).length === 0) throw forgottenSlashError(path);
}

export function forgottenSlashError(path: string): SnapshotError {
  const advice = `write ${path}/. If there was also a secret with this name, add --before TIME`;
  return new SnapshotError('usage', 'is a folder', { subject: path, advice });
}

const ITEM_KINDS = {
  versioned: 'KV secret',
  plain: 'KV secret',
  keys: 'transit key',
  policies: 'policy',
} as const satisfies Record<kv.SecretsEngine['kind'], StoredSecret['kind']>;

/** Throws unless the target holds this kind of item. In a KV engine, a transit key would become readable. */
export function requireSameKind(
  kind: StoredSecret['kind'],
  targetPath: string,
  target: kv.SecretsEngine,
): void {
  const targetKind = ITEM_KINDS[target.kind];
  if (kind === targetKind) return;
  throw new SnapshotError('refused', `cannot write a ${kind} as a ${targetKind}`, {
    subject: targetPath,
    advice: `use --to with the path of a ${kind}`,
  });
}

/**
 * Refuses an API path of KV version 2, such as `secret/data/app` for `secret/app`, because no snapshot
 * contains it. But a folder can really be named "data" or "metadata", so the path is accepted if Vault has
 * such a folder. If that folder was deleted, the operator can skip this check with `--before` or
 * `--snapshot`.
 */
async function refuseApiPath(path: string, store: kv.SecretsEngine): Promise<void> {
  const { mount, kind } = store;
  const [, folder, rest] = /^((?:meta)?data\/)(.*)$/.exec(path.slice(mount.length)) ?? [];
  if (kind !== 'versioned' || !folder) return;
  if (await ignoreCodes(kv.isFolder(store, `${mount}${folder}`), 'vault_denied')) return;
  throw new SnapshotError('usage', `leave out "${folder}"`, {
    subject: path,
    advice: `write ${mount}${rest}. If there was a folder with this name, add --before TIME`,
  });
}
