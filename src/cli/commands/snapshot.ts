import { resolve } from 'node:path';
import { SnapshotError } from '../../errors.ts';
import { findConfig } from '../clusters/load-configuration.ts';
import type { CommandContext } from '../context.ts';
import { askDaemonForSnapshot } from '../daemon-client/ask-daemon.ts';
import { findDifferingVariables } from '../daemon-client/compare-variables.ts';
import { DAEMON_REQUESTS } from '../daemon-client/daemon-requests.ts';
import { describeOutcome, snapshotOnce } from '../once.ts';
import { mergeResults, type Result, withCluster } from '../result.ts';

/** Requests a snapshot from the daemon. If no daemon is running, takes the snapshot in this process. */
export async function run(context: CommandContext): Promise<Result> {
  const { cluster = '', keep = 0 } = context.flags;
  const differing = await findDifferingVariables(context);
  if (differing.length > 0)
    throw new SnapshotError('usage', `${differing.join(', ')}: the daemon on this host has other settings`, {
      advice: 'unset these variables. To use them, replace "snapshot" with --once',
    });

  const path = findConfig(context.flags);
  // If the operator has chosen a configuration file, only a daemon with that file should take the snapshot.
  // With the default file, send an empty `config`, which any daemon accepts.
  const config = path === findConfig({}) ? '' : resolve(path);
  const request = DAEMON_REQUESTS.snapshots({ cluster, keep_ms: String(keep), config });
  const runs = await askDaemonForSnapshot(request, context);
  if (!runs) return await snapshotOnce(context);
  return mergeResults(
    runs.map(([key, answer, problems]) => withCluster(key, describeOutcome(answer, problems, context))),
  );
}
