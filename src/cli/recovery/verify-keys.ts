import { parseJson } from '../../base/schema.ts';
import { withCanaryNamespace } from '../../core/vault/canary.ts';
import { checkCanary, findExpectedCanary } from '../../recovery/drill/contents.ts';
import { describeSealedCanary, describeUncheckedNamespace } from '../../recovery/drill/sealed-namespaces.ts';
import { withTemporaryKit } from '../../recovery/make-kit.ts';
import type { Recovery } from '../../recovery/recovery.ts';
import { getKeysToDecrypt } from '../../recovery/secrets/preflight.ts';
import { decryptSnapshot } from '../../recovery/secrets/read-secrets.ts';
import { withSnapshot } from '../../selection/choose.ts';
import type { Snapshot } from '../../selection/read-snapshot.ts';
import type { WalkRequest } from '../../selection/timeline-walk.ts';
import { loadSingleCluster } from '../clusters/clusters.ts';
import type { CommandContext } from '../context.ts';
import type { Result } from '../result.ts';
import { withRecovery } from './recovery.ts';

/**
 * Proves that the unseal keys from `--keys` open the latest or the named snapshot. It also checks that the
 * snapshot contains the canary.
 */
export async function verifyKeys(context: CommandContext): Promise<Result> {
  const { flags } = context;
  const loaded = await loadSingleCluster(context);
  const request: WalkRequest = {
    snapshot: flags.snapshot || undefined,
    purpose: 'inspect',
    isSpoolOptional: true,
  };
  const prove = async (recovery: Recovery, verified: Snapshot): Promise<Result> => {
    const { canary } = loaded.values;
    const paths = canary ? [withCanaryNamespace(canary)] : [];
    const { snapshot, reader, clusterId } = await decryptSnapshot(recovery, verified, { paths });
    const origin = snapshot.kit ? 'not checked (auto-unseal)' : `written by cluster ${clusterId}`;
    const row = { name: snapshot.name, result: 'opens with these keys', origin };
    const problems = reader.sealedNamespaces.map(describeUncheckedNamespace);

    const sealedCanary = describeSealedCanary(canary, reader.sealedNamespaces);
    if (sealedCanary)
      return { rows: [{ ...row, canary: 'not checked' }], problems: [...problems, sealedCanary] };
    const writtenAt = await checkCanary(recovery, snapshot, async () =>
      parseJson(reader.found.get(paths[0]!)?.value?.reveal() ?? 'null'),
    );
    return { rows: [{ ...row, canary: writtenAt?.toISOString() ?? 'none' }], problems };
  };

  return await withRecovery(loaded, context, 'ask', (recovery) =>
    withSnapshot(recovery, request, async (snapshot) => {
      if (recovery.askForKeys) findExpectedCanary(recovery, snapshot);
      const withKeys = await getKeysToDecrypt(recovery, snapshot);
      return await withTemporaryKit(withKeys, snapshot, (withKit) => prove(withKit, snapshot));
    }),
  );
}
