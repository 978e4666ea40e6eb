import { rm } from 'node:fs/promises';
import { guideLink } from '../../../base/guide.ts';
import { writeAuditLog } from '../../../base/host-log.ts';
import { parseSeal, RECOVERY_CONFIG_KEY } from '../../../core/snapshot/archive/archive-contents.ts';
import { advise, SnapshotError } from '../../../errors.ts';
import { formatKit } from '../../../recovery/barrier/emergency-kit.ts';
import { drillSnapshot } from '../../../recovery/drill/drill.ts';
import { makeKit } from '../../../recovery/make-kit.ts';
import type { Recovery } from '../../../recovery/recovery.ts';
import { requireRecoveryKeys } from '../../../recovery/recovery-keys.ts';
import { checkIsolatedServer, externalServerUrl } from '../../../recovery/sandbox/sandbox.ts';
import { getKeys, unlockSnapshot } from '../../../recovery/unlock.ts';
import { withSnapshot } from '../../../selection/choose.ts';
import type { Snapshot } from '../../../selection/read-snapshot.ts';
import { loadSingleCluster } from '../../clusters/clusters.ts';
import type { CommandContext } from '../../context.ts';
import { writeNewFile } from '../../files/write-new-file.ts';
import { askOperator } from '../../prompts.ts';
import type { Result } from '../../result.ts';
import { describeDrillReport } from '../drill-report.ts';
import { withRecovery } from '../recovery.ts';

/**
 * Makes an emergency kit. The kit is only saved after a drill has opened a snapshot with it. The cluster is
 * not changed.
 */
export async function run(context: CommandContext): Promise<Result> {
  const [file = ''] = context.args;
  // Test now that the file can be created, so that a bad path does not fail after an hour of work. This also
  // fails if the file exists: older snapshots can still need an existing kit, so it is never replaced.
  await writeNewFile(file, '');
  await rm(file);

  const loaded = await loadSingleCluster(context);
  return await withRecovery(loaded, context, 'ask', async (recovery) => {
    if (externalServerUrl(recovery))
      throw new SnapshotError('usage', 'drill.server: needs a binary, not a URL', {
        advice: advise`run this on a host that has "vault" or "bao", can read the snapshots and can use the KMS
            key, and do not set "drill.server" there: see
            ${guideLink('docs/kubernetes.md#9-with-auto-unseal-create-an-emergency-kit')}`,
      });
    const { kit, keys } = await confirmAndMakeKit(recovery, context);

    // This drill only tests the kit, which works however old the snapshot is.
    const options = { ...context.flags, maxAge: Number.POSITIVE_INFINITY };
    const report = await drillSnapshot({ ...recovery, unseal: { keys, kits: [kit] } }, options);
    const drillResult = describeDrillReport(report);
    if (report.restored === undefined) return { ...drillResult, summary: ['the kit was not saved'] };

    const text = formatKit(kit);
    await writeNewFile(file, text);
    const message =
      `Opened ${report.restored.snapshot.name} without the KMS. Saved the kit (${text.length} bytes). ` +
      'Keep it offline.';
    return { ...drillResult, summary: [message] };
  });
}

/**
 * Asks the operator to confirm, asks for any recovery keys, and makes the kit. Returns the kit and those
 * keys.
 */
async function confirmAndMakeKit(recovery: Recovery, context: CommandContext) {
  // Any existing kit is ignored, so that the snapshot is opened with its KMS.
  const withoutKits = { ...recovery, unseal: { ...recovery.unseal, kits: [] } };
  return await withSnapshot(withoutKits, { ...context.flags, purpose: 'use data' }, async (verified) => {
    requireRecoveryKeys(withoutKits, verified);
    await confirmKit(verified, recovery.loaded.name, context);
    if (recovery.askForKeys) await checkIsolatedServer(withoutKits, verified);
    writeAuditLog(`creates an emergency kit from ${verified.name}`, context.host);

    const withKeys = await getKeys(withoutKits, verified);
    const snapshot = await unlockSnapshot(withKeys, verified);
    recovery.print(`opening ${snapshot.name} with the KMS`);
    return { kit: await makeKit(withKeys, snapshot), keys: withKeys.unseal.keys };
  });
}

/** Explains the risk of a kit, and throws unless the operator then types the name of the cluster. */
async function confirmKit(
  { name, manifest, summary }: Snapshot,
  configuredName: string | undefined,
  context: CommandContext,
): Promise<void> {
  if (summary.seal?.type === 'shamir')
    throw new SnapshotError('refused', `${name}: opens without a KMS`, {
      advice: 'keep the unseal keys. You need no emergency kit',
    });

  const clusterName = configuredName || manifest?.cluster_name || manifest?.cluster_id || name;
  const { threshold = 1, shares = 1 } = parseSeal(summary.sealedRecords.get(RECOVERY_CONFIG_KEY)) ?? {};
  const question = `
This file and ${threshold} of ${shares} recovery keys open every snapshot of "${clusterName}", even later ones, \
without the KMS and without Vault's audit log. This cannot be revoked.
Type the name of the cluster to continue: `;
  if ((await askOperator(question, 'run this in a terminal', context)) === clusterName) return;
  throw new SnapshotError('refused', `you did not type "${clusterName}"`, { advice: 'run this again' });
}
