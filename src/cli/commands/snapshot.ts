import type { RunOfCluster } from '../../daemon/daemon.ts';
import { askDaemon, command } from '../ask-daemon.ts';
import { describeRun, snapshotOnce } from '../once.ts';
import { mergeResults, type Result, withCluster } from '../result.ts';
import type { Work } from '../work.ts';

/** Requests a snapshot from the daemon. Takes one itself if no daemon is running. */
export async function run(work: Work): Promise<Result> {
  const { cluster = '', keep = 0 } = work.flags;
  const request = command('snapshots', { cluster, keep_ms: String(keep) });
  const runs = await askDaemon<readonly RunOfCluster[]>(request, work);
  if (!runs) return await snapshotOnce(work);
  return mergeResults(runs.map(([key, answer]) => withCluster(key, describeRun(answer))));
}
