// The `drill` command. The procedure is in recovery/drill/drill.ts.

import { access, constants } from 'node:fs/promises';
import { reasonOf, SnapshotError } from '../../../errors.ts';
import { drillCluster, recordFailedStart } from '../../../recovery/drill/drill.ts';
import type { Recovery } from '../../../recovery/recovery.ts';
import { forEachCluster } from '../../clusters/clusters.ts';
import type { CommandContext } from '../../context.ts';
import { refreshDaemon } from '../../daemon-client/ask-daemon.ts';
import { mergeResults, type Result } from '../../result.ts';
import { describeDrillReport } from '../drill-report.ts';
import { withRecovery } from '../recovery.ts';

/** Restores the latest snapshot into an isolated server and checks its contents. */
export async function run(context: CommandContext): Promise<Result> {
  const { flags } = context;
  if (flags.rehearse !== undefined)
    await access(flags.rehearse, constants.X_OK).catch((error: unknown) => {
      throw new SnapshotError('usage', `--rehearse: ${flags.rehearse}: ${reasonOf(error)}`);
    });

  const drill = async (recovery: Recovery) => {
    if (flags.withoutKms && recovery.unseal.kits.length === 0)
      throw new SnapshotError('usage', '--without-kms: add the emergency kit with --keys FILE');
    const reports = await drillCluster(recovery, flags);
    return mergeResults(reports.map(describeDrillReport));
  };
  const recordFailure = async (recovery: Recovery, error: SnapshotError) =>
    describeDrillReport(await recordFailedStart(recovery, flags, error));
  const result = await forEachCluster(context, (loaded) =>
    withRecovery(loaded, context, 'continue', drill, recordFailure),
  );
  await refreshDaemon(context);
  return result;
}
