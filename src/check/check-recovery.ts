// Warns about what lets snapshots succeed today, but would stop a recovery later. This only uses what the daemon can
// see. The rest, such as "drill.seal_file" or the secret key of encrypted snapshots, belongs on another host, where
// a drill tests it.

import { bestEffort } from '../base/async/timeout.ts';
import { guideLink } from '../base/guide.ts';
import type { Note } from '../base/note.ts';
import type { ListedDestination } from '../core/cluster/space/measure-space.ts';
import type { ClusterFacts } from '../core/snapshot/manifest.ts';
import type { ManifestSummary } from '../core/snapshot/stored-snapshot.ts';
import { getSealStatus } from '../core/vault/cluster-facts.ts';
import { connectLeader } from '../core/vault/leader.ts';
import { advise, cli, quotedCommand, SnapshotError } from '../errors.ts';

export const CREATE_RECOVERY_KEYS_COMMAND = 'bao operator rotate-keys -init -target=recovery';

/** `node` is what the configured node reports about the cluster. */
export async function warnIfNoRecoveryKeys(
  node: ClusterFacts,
  settings: Parameters<typeof connectLeader>[0],
  stop: AbortSignal,
): Promise<readonly Note[]> {
  if (node.seal_type === 'shamir' || node.seal_shares > 0) return [];
  // A standby of OpenBao does not notice new recovery keys until it restarts or becomes the leader.
  const status = await bestEffort(async (signal) => {
    const leader = await connectLeader(settings, signal);
    return await getSealStatus(leader, signal).finally(() => leader.close());
  }, stop);
  if (status instanceof SnapshotError || status.n > 0) return [];

  const message =
    'the cluster has no recovery keys, so "recover" and "emergency-kit" cannot open its snapshots';
  const fix = advise`run ${quotedCommand(CREATE_RECOVERY_KEYS_COMMAND)} as an administrator, and keep the keys
      (${guideLink('docs/openbao.md#self-initialization')})`;
  return [{ message, fix }];
}

export function warnOfLegacyKeys(listed: readonly ListedDestination[]): readonly Note[] {
  const manifests = listed.flatMap(({ snapshots }) => snapshots[0]?.manifest ?? []);
  const [latest] = manifests.toSorted((a, b) => b.taken_at.localeCompare(a.taken_at));
  if (!latest || !hasLegacyKeys(latest)) return [];
  const message =
    'the latest snapshot has unseal keys from before Vault 1.3, so "drill" and "shell" cannot open it';
  return [
    {
      message,
      fix: advise`replace the keys with ${quotedCommand('vault operator rekey')}, then run
      ${cli('snapshot')}`,
    },
  ];
}

/** Only with such keys does a complete snapshot in a known format lack the record behind the seal fingerprint. */
function hasLegacyKeys(manifest: ManifestSummary): boolean {
  const { seal_type, seal_fingerprint, suspicious, unknown_contents } = manifest;
  return seal_type === 'shamir' && seal_fingerprint === null && suspicious.length === 0 && !unknown_contents;
}
