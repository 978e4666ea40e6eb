// A path does not show where its namespace ends: `team/kv/` can be the engine `kv/` in the namespace `team`, or
// an engine in the root namespace. Clients and policies only work with the original, so a recovery only writes
// to the namespace that an item comes from. It never creates one, because that would not bring back its contents.

import { toShellWord } from '../../../base/text/shell-word.ts';
import { BINARY_NAMES } from '../../../core/vault/cluster-facts.ts';
import { requestPath } from '../../../core/vault/http/request-path.ts';
import { getData } from '../../../core/vault/kv-access.ts';
import { advise, bareCommand, ignoreCodes, joinAdvice, SnapshotError } from '../../../errors.ts';
import { type LiveCluster, withNamespace } from '../live-cluster.ts';

/** Returns a refusal if the snapshot has this path in another namespace than the one that is selected. */
export function findNamespaceMismatch(
  live: LiveCluster,
  path: string,
  storedNamespace: string | undefined,
): SnapshotError | undefined {
  if (storedNamespace === undefined || storedNamespace === withNamespace(live, '')) return undefined;
  const fullPath = withNamespace(live, path);
  if (storedNamespace === '')
    return new SnapshotError('refused', 'was in the root namespace', {
      subject: path,
      advice: `write ${toShellWord(fullPath)}, leave out --namespace, and unset BAO_NAMESPACE and VAULT_NAMESPACE`,
    });

  const names = storedNamespace.slice(0, -1).split('/');
  const commands = names.map((name, depth) => {
    const parentFlag = depth > 0 ? `-namespace=${toShellWord(names.slice(0, depth).join('/'))} ` : '';
    return bareCommand(`${live.program} namespace create ${parentFlag}${toShellWord(name)}`);
  });
  return new SnapshotError('refused', `was in the namespace ${names.join('/')}`, {
    subject: path,
    advice: advise`create the namespace if it is missing: ${joinAdvice(commands, '; ')}.
      Then write ${formatArguments(fullPath, storedNamespace)}`,
  });
}

/** Throws if this folder begins with a namespace of the running cluster. That needs no unseal keys. */
export async function refuseNamespacePrefix(live: LiveCluster, path: string): Promise<void> {
  if (live.program !== BINARY_NAMES.openbao) return;
  const selected = withNamespace(live, '');
  let namespace = selected;
  for (const name of path.slice(0, -1).split('/')) {
    const lookup = getData({ ...live, namespace }, requestPath('sys/namespaces/', name));
    if (!(await ignoreCodes(lookup, 'vault_denied', 'vault_error', 'vault_sealed'))) break;
    namespace += `${name}/`;
  }
  if (namespace === selected) return;
  throw new SnapshotError('usage', `${namespace.slice(0, -1)} is a namespace`, {
    subject: path,
    advice: `write ${formatArguments(withNamespace(live, path), namespace)}`,
  });
}

function formatArguments(fullPath: string, namespace: string): string {
  const path = fullPath.slice(namespace.length) || 'ENGINE/';
  return `${toShellWord(path)} --namespace ${toShellWord(namespace.slice(0, -1))}`;
}
