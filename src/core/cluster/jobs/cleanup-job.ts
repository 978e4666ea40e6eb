import { DAY_MS } from '../../../base/units.ts';
import { hasCode, type SnapshotError, toSnapshotError } from '../../../errors.ts';
import { removeStaleProbes } from '../../storage/probe-files.ts';
import { isLockOrHold } from '../../storage/protection.ts';
import type { Cluster, Destination } from '../cluster.ts';
import { toTime } from '../state/cluster-state.ts';
import { forEachDestination, type Job, type Task } from './job.ts';

/**
 * Removes the leftovers of killed processes. It runs daily, and also at each start, because a crash loop
 * could otherwise fill a disk.
 */
export function cleanupJob(cluster: Cluster): Job {
  const { clock, spools } = cluster;
  const startedMs = clock.now().getTime();
  /**
   * When the next run is due, by destination, so that retries at one destination do not postpone the cleanup
   * at the other destinations.
   */
  const nextRunMs = new Map<string, number>();
  return {
    name: 'cleanup',
    trigger: { dueAt: ({ name }) => toTime(nextRunMs.get(name) ?? startedMs) },
    runsOn: 'every node',
    async run(task) {
      const tomorrowMs = clock.now().getTime() + DAY_MS;
      // Clean the state directory before the destinations. The loop only retries a job while some destination
      // has not succeeded. If the state directory came last and failed, there would be no retry.
      await sweepAndLog(cluster, task, undefined, () => spools.sweep());
      await forEachDestination(cluster, task, async (destination, { name }) => {
        await sweepAndLog(cluster, task, name, () => sweepDestination(destination, task.signal));
        await removeLockedProbes(destination, task.signal);
        nextRunMs.set(name, tomorrowMs);
      });
    },
  };
}

/**
 * Removes leftovers and logs the result. It does not wait for the end of the run to log, because another
 * destination might hang. For the state directory, `destination` is undefined.
 */
async function sweepAndLog(
  { log }: Cluster,
  { state, signal }: Task,
  destination: string | undefined,
  sweep: () => Promise<readonly string[]>,
): Promise<void> {
  try {
    for (const what of await sweep())
      log.warn({ event: 'leftover_removed', what }, 'removed the leftovers of a killed process');
  } catch (thrown) {
    const error = toSnapshotError(thrown);
    const history = state.jobs.cleanup;
    const previous = destination === undefined ? history?.failure : history?.errors[destination];
    const fields = { event: 'cleanup_failed', destination, err: error };
    const level = previous?.code === error.code ? 'debug' : 'warn';
    if (!signal.aborted) log[level](fields, 'cannot remove temporary files, retrying');
    throw error;
  }
}

async function sweepDestination(
  { storage, prefix }: Destination,
  signal: AbortSignal,
): Promise<readonly string[]> {
  try {
    return await storage.sweep(prefix, signal);
  } catch (error) {
    // A denied or unsupported cleanup is not a failure. A minimal access policy does not allow the cleanup,
    // and some storage services clean up by themselves. A failed login is reported by the listing.
    const isRefused = hasCode(error, 'storage_denied', 'storage_login_failed');
    if (isRefused || isUnsupported(toSnapshotError(error))) return [];
    throw error;
  }
}

/**
 * Removes old probes that `check` has left behind if the destination locks new files. It sends no request if
 * no lock is configured.
 */
async function removeLockedProbes(destination: Destination, signal: AbortSignal): Promise<void> {
  const protection = await destination.storage.protection(signal);
  if (protection?.safeguards.some(isLockOrHold)) await removeStaleProbes(destination, protection, signal);
}

function isUnsupported({ httpStatus }: SnapshotError): boolean {
  return httpStatus === 405 || httpStatus === 501;
}
