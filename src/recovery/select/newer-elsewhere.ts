import { formatDuration, formatTime } from '../../base/units.ts';
import { SnapshotError } from '../../errors.ts';
import type { Recovery } from '../recovery.ts';
import type { Candidate } from './candidates.ts';
import { readAnnouncedSnapshot } from './live-canary.ts';
import { isOnSchedule } from './on-schedule.ts';

/**
 * Checks whether the cluster's latest snapshot might be somewhere else, for example on the disk of another
 * node. Returns an error that explains this, or undefined if nothing suggests it. `latestHere` is the latest
 * usable snapshot at this host's destinations. It is undefined if they have no such snapshot.
 */
export async function findNewerElsewhere(
  recovery: Recovery,
  latestHere: Candidate | undefined,
  { isSearch }: { readonly isSearch?: boolean },
): Promise<SnapshotError | undefined> {
  const announced = await readAnnouncedSnapshot(recovery);
  const now = recovery.host.clock.now();
  const takenAt = latestHere?.takenAt ?? now;
  if (announced && latestHere && new Date(announced.taken_at) <= takenAt) return undefined;
  // The daemon's record of its latest snapshot could not be read from Vault. Then the only sign of a newer
  // snapshot elsewhere is that, by the schedule, a newer snapshot should exist by now.
  if (!announced && isOnSchedule(recovery, takenAt, now)) return undefined;

  const elsewhere = announced
    ? `${announced.node} has ${announced.name} from ${formatTime(new Date(announced.taken_at))}`
    : 'another node or destination might have a newer one';
  let advice = announced ? `run this on ${announced.node}` : 'run this there';
  if (!latestHere)
    return new SnapshotError('not_found', `no snapshot found here, but ${elsewhere}`, { advice });

  advice += `, or add --snapshot ${latestHere.name} to use the old one`;
  if (isSearch) {
    const justAfter = new Date(takenAt.getTime() + 1).toISOString();
    advice +=
      `. If the item was lost before ${announced?.node ?? 'that node'} took over, ` +
      `search here with --before ${justAfter}`;
  }
  const age = formatDuration(now.getTime() - takenAt.getTime());
  return new SnapshotError('refused', `the latest snapshot here is ${age} old, but ${elsewhere}`, { advice });
}
