// In OpenBao, a namespace can have its own seal. Its records, and those of the namespaces inside it, are
// encrypted with other keys than the rest of a snapshot. So the cluster's unseal keys cannot decrypt them,
// although nothing is damaged. Only a server can, after the owners of the namespace have unsealed it there.
//
// Such a namespace is named by its path with a slash at the end, such as `eu/bank/`.

import { toShellWord } from '../../base/text/shell-word.ts';

export function findSealedNamespace(sealedNamespaces: readonly string[], path: string): string | undefined {
  return sealedNamespaces.find((namespace) => path.startsWith(namespace));
}

/**
 * Returns the command that unseals a namespace. The command always names the parent namespace, even the root,
 * because BAO_NAMESPACE in the operator's shell might select another namespace.
 */
export function formatUnsealCommand(namespace: string): string {
  const names = namespace.split('/').slice(0, -1);
  const parent = names.slice(0, -1).join('/') || '/';
  return `bao namespace unseal -namespace=${toShellWord(parent)} ${toShellWord(names.at(-1) ?? '')}`;
}
