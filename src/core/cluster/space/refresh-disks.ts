import { HOUR_MS } from '../../../base/units.ts';
import { ignoreCodes } from '../../../errors.ts';
import type { Space } from '../../storage/disk-space.ts';
import type { Cluster } from '../cluster.ts';
import { type ClusterState, type DiskState, isJobRunning, toFailure } from '../state/cluster-state.ts';
import { findComingShortage, forecastGrowth } from './forecast.ts';
import {
  FIRST_SNAPSHOT_BYTES,
  latestSnapshotSize,
  measureLocalDestinations,
  measureSpool,
} from './measure-space.ts';

/**
 * Measures the disks of the spool and of the local destinations, and warns before one of them is full. A disk that
 * cannot be measured keeps its last result.
 */
export async function refreshDisks(
  cluster: Cluster,
  state: ClusterState,
  signal: AbortSignal,
): Promise<readonly DiskState[]> {
  const { destinations, clock, listings, log } = cluster;
  const { destinations: listed, disks: previous = [] } = state;
  const now = clock.now();
  if (state.role === 'watcher' || shouldWaitForRun(state, now)) return previous;
  const spool = await ignoreCodes(measureSpool(cluster), 'spool_failed');
  if (!spool) return previous;

  // A disk whose listing hangs or fails would only delay the next snapshot.
  const failing = listed.filter(({ name, failure }) => failure || listings.has(name)).map(({ name }) => name);
  const working = destinations.filter(({ storage }) => !failing.includes(storage.name));
  const spaces = await measureLocalDestinations(working, spool, signal);
  const snapshotBytes = latestSnapshotSize(listed);

  const previousShortageOf = ({ destination }: Space) =>
    previous.find((disk) => disk.destination === destination)?.shortage;
  const findShortage = (space: Space) => {
    // Only the leader adds snapshots. But a failover frees no space, so it must not end a warning.
    const needsForecast = state.leads_since !== undefined || previousShortageOf(space) !== undefined;
    // New snapshots never affect the spool, because local destinations stop first.
    const isGrowing = space !== spool && needsForecast && snapshotBytes !== undefined;
    const added = isGrowing ? forecastGrowth(space, { destinations, listed, spaces, now }).soon : 0;
    return findComingShortage(space, snapshotBytes ?? FIRST_SNAPSHOT_BYTES, added);
  };
  // One warning about the spool's disk is enough.
  const isSpoolCovered = spaces.some((space) => space.disk?.id === spool.disk?.id && findShortage(space));

  const measured = [spool, ...spaces].map((space): DiskState => {
    const { destination, freeBytes } = space;
    const error = space === spool && isSpoolCovered ? undefined : findShortage(space);
    const earlier = previousShortageOf(space);
    if (error && !earlier)
      log.warn({ event: 'disk_space_low', destination, err: error }, 'running out of disk space');
    const shortage = error && toFailure(error, now, earlier);
    return { destination, free_bytes: freeBytes, measured_at: now.toISOString(), shortage };
  });
  return [...measured, ...previous.filter(({ destination }) => destination && failing.includes(destination))];
}

/**
 * During a run, its temporary files would count twice: as used space, and as needed space. But with slow uploads,
 * there can always be a run, so a measurement waits for an hour at most.
 */
function shouldWaitForRun({ jobs: { snapshot }, disks: [spool] = [] }: ClusterState, now: Date): boolean {
  const isRunning = snapshot !== undefined && isJobRunning(snapshot);
  return isRunning && spool !== undefined && now.getTime() - Date.parse(spool.measured_at) < HOUR_MS;
}
