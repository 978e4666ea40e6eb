// With auto-unseal, the KMS unseals a restored server, and the recovery keys generate a root token there. An
// OpenBao cluster that has initialized itself has no recovery keys until someone creates them.
//
// Only later snapshots contain those keys. But an emergency kit contains the cluster's root key, which stays the
// same. So a kit that is made from a later snapshot opens the earlier ones, too.

import { guideLink } from '../base/guide.ts';
import { CREATE_RECOVERY_KEYS_COMMAND } from '../check/check-recovery.ts';
import { parseSeal, RECOVERY_CONFIG_KEY } from '../core/snapshot/archive/archive-contents.ts';
import { advise, cli, quotedCommand, SnapshotError } from '../errors.ts';
import type { Recovery, SealedSnapshot } from './recovery.ts';

const NO_RECOVERY_KEYS_ADVICE = advise`if it still has none, create them with
    ${quotedCommand(CREATE_RECOVERY_KEYS_COMMAND)}. Then run ${cli('snapshot')}, and run this again with those keys. To
    select an earlier snapshot, also add an emergency kit
    (${guideLink('docs/openbao.md#self-initialization')})`;

/** The step after a restore or a bootstrap. Until a node restarts, it reports the keys that it had before. */
export const CREATE_RECOVERY_KEYS_STEP = advise`the cluster has no recovery keys now: once all nodes have
  restarted, create them with ${quotedCommand(CREATE_RECOVERY_KEYS_COMMAND)}`;

/** Whether the snapshot needs its KMS, and the cluster had no recovery keys when it was taken. */
export function lacksRecoveryKeys({ seal, summary }: SealedSnapshot): boolean {
  return seal?.type !== 'shamir' && parseSeal(summary.sealedRecords.get(RECOVERY_CONFIG_KEY))?.shares === 0;
}

/** Whether no keys can open the snapshot, because it has no recovery keys and there is no emergency kit. */
export function acceptsNoKeys({ unseal }: Pick<Recovery, 'unseal'>, snapshot: SealedSnapshot): boolean {
  return lacksRecoveryKeys(snapshot) && unseal.kits.length === 0;
}

/** Throws if no keys can open the snapshot. */
export function requireRecoveryKeys(recovery: Pick<Recovery, 'unseal'>, snapshot: SealedSnapshot): void {
  if (!acceptsNoKeys(recovery, snapshot)) return;
  throw new SnapshotError('refused', 'the cluster had no recovery keys when this snapshot was taken', {
    subject: snapshot.name,
    advice: NO_RECOVERY_KEYS_ADVICE,
  });
}
