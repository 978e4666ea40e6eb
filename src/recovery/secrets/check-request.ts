import { ignoreCodes, SnapshotError } from '../../errors.ts';
import * as kv from '../../vault/kv.ts';
import { type Difference, describeDeleted, type RecoveryRequest } from './difference.ts';
import { existsForOperator, type LiveCluster } from './live-cluster.ts';

/**
 * Checks a path that the operator wants to recover against the running cluster, before any snapshot is read.
 * Throws unless Vault lets the operator read the path, because reading a snapshot bypasses Vault's policies.
 * If Vault can undelete the secret, no snapshot is needed, and this returns a `Difference` with the undelete
 * command.
 */
export async function checkRequest(
  { path, targetPath, isSnapshotChosen }: RecoveryRequest,
  live: LiveCluster,
): Promise<Difference | undefined> {
  const store = await kv.requireEngine(live, path);
  if (!isSnapshotChosen) {
    await refuseApiPath(path, store);
    await refuseApiPath(targetPath, await kv.requireEngine(live, targetPath));
  }

  const exists = await existsForOperator(store, path);
  if (exists || isSnapshotChosen || targetPath !== path || path.endsWith('/')) return undefined;
  const { isDeleted, version } = await kv.readLive(store, path);
  return isDeleted ? describeDeleted(store, path, version) : undefined;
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
