// Warns about what lets snapshots succeed today, but would stop a recovery later. This only uses what the daemon can
// see. The rest, such as "drill.seal_file" or the secret key of encrypted snapshots, belongs on another host, where
// a drill tests it.

import type { Note } from '../../base/note.ts';
import type { ListedDestination } from '../../cluster/space/measure-space.ts';
import { CREATE_RECOVERY_KEYS_COMMAND } from '../../recovery/recovery-keys.ts';
import type { ClusterFacts } from '../../snapshot/manifest.ts';
import type { ManifestSummary } from '../../snapshot/stored-snapshot.ts';

export function warnOfRecoveryObstacles(
  cluster: ClusterFacts,
  listed: readonly ListedDestination[],
): readonly Note[] {
  const notes: Note[] = [];
  if (cluster.seal_type !== 'shamir' && cluster.seal_shares === 0)
    notes.push({
      message: 'the cluster has no recovery keys, so "recover" and "emergency-kit" cannot open its snapshots',
      fix: `run "${CREATE_RECOVERY_KEYS_COMMAND}" as an administrator, and keep the keys (docs/openbao.md#self-initialization)`,
    });

  const manifests = listed.flatMap(({ snapshots: [latest] }) => latest?.manifest ?? []);
  const [latest] = manifests.toSorted((a, b) => b.taken_at.localeCompare(a.taken_at));
  if (latest && hasLegacyKeys(latest))
    notes.push({
      message:
        'the latest snapshot has unseal keys from before Vault 1.3, so "drill" and "shell" cannot open it',
      fix: 'replace the keys with "vault operator rekey", then run "vault-snapshotd snapshot"',
    });
  return notes;
}

/** Only with such keys does a complete snapshot in a known format lack the record behind the seal fingerprint. */
function hasLegacyKeys(manifest: ManifestSummary): boolean {
  const { seal_type, seal_fingerprint, suspicious, unknown_contents } = manifest;
  return seal_type === 'shamir' && seal_fingerprint === null && suspicious.length === 0 && !unknown_contents;
}
