// In OpenBao, a namespace can have its own seal, which the cluster's keys do not open. This file has the
// messages that `drill` and `verify --keys` print about such namespaces. The messages are only warnings,
// because the snapshot is healthy.

import type { Note } from '../../base/note.ts';
import { type CanaryPath, withCanaryNamespace } from '../../core/vault/canary.ts';
import { advise, cli, quotedCommand } from '../../errors.ts';
import { findSealedNamespace, formatUnsealCommand } from '../barrier/sealed-namespaces.ts';

export function describeUncheckedNamespace(namespace: string): Note {
  return {
    subject: namespace,
    message: 'not checked: this namespace has its own seal',
    fix: advise`to check it, run ${cli('shell')}, then ${quotedCommand(formatUnsealCommand(namespace))}
      there`,
  };
}

export function describeSealedCanary(
  canary: CanaryPath | undefined,
  sealedNamespaces: readonly string[],
): Note | undefined {
  const namespace = canary && findSealedNamespace(sealedNamespaces, withCanaryNamespace(canary));
  if (namespace === undefined) return undefined;
  return {
    subject: 'canary',
    message: `not checked: the namespace ${namespace} has its own seal`,
    fix: `set "canary" to a path outside of ${namespace}`,
  };
}
