import { formatBytes } from '../base/units.ts';
import type { Cluster } from '../core/cluster/cluster.ts';
import {
  describeRoom,
  findComingShortage,
  forecastGrowth,
  type Growth,
} from '../core/cluster/space/forecast.ts';
import {
  FIRST_SNAPSHOT_BYTES,
  type ListedDestination,
  latestSnapshotSize,
  measureDestinations,
  measureSpool,
} from '../core/cluster/space/measure-space.ts';
import { findLackOfSpace, GROWTH_FACTOR, neededBytes, type Space } from '../core/storage/disk-space.ts';
import { advise, SnapshotError, toExpectedError } from '../errors.ts';
import type { CheckResult } from './check-vault.ts';

type Verdict = Omit<CheckResult, 'check' | 'proof'>;

export interface SpaceResults {
  readonly spool: CheckResult;
  /** The results for those of the listed destinations that report their free space. */
  readonly destinations: readonly CheckResult[];
}

/** Checks that the next snapshot fits, by the same rule as a run, and says whether `retain` will fit. */
export async function checkSpace(
  cluster: Cluster,
  listed: readonly ListedDestination[],
  stop: AbortSignal,
): Promise<SpaceResults> {
  const spool = await measureSpool(cluster).catch((error: unknown) => toExpectedError(error, stop));
  if (spool instanceof SnapshotError)
    return { spool: { check: 'spool', result: 'FAIL', error: spool }, destinations: [] };

  const destinations = cluster.destinations.filter(({ storage }) =>
    listed.some(({ name }) => name === storage.name),
  );
  const spaces = await measureDestinations(destinations, spool, stop);
  // An unverified snapshot, such as one from the Lucretius agent, is a better estimate than none.
  const snapshotBytes = latestSnapshotSize(listed) ?? listed.flatMap(({ snapshots }) => snapshots)[0]?.size;
  const context = { destinations, listed, spaces, now: cluster.clock.now() };
  return {
    spool: { check: 'spool', ...judgeSpool(spool, snapshotBytes ?? FIRST_SNAPSHOT_BYTES) },
    destinations: spaces.map((space) => ({
      check: space.destination!,
      proof: 'space',
      ...judgeDestination(space, snapshotBytes, forecastGrowth(space, context)),
    })),
  };
}

function judgeSpool(space: Space, snapshotBytes: number): Verdict {
  const error = findLackOfSpace(space, snapshotBytes);
  if (error) return { result: 'FAIL', error };
  const shortage = findComingShortage(space, snapshotBytes, 0);
  return shortage ? toWarning(shortage) : { result: 'ok', detail: `${formatBytes(space.freeBytes)} free` };
}

function judgeDestination(
  space: Space,
  snapshotBytes: number | undefined,
  { soon, eventually }: Growth,
): Verdict {
  const error = findLackOfSpace(space, snapshotBytes ?? FIRST_SNAPSHOT_BYTES);
  if (error) return { result: 'FAIL', error };

  const free = `${formatBytes(space.freeBytes)} free`;
  const isUnlimited = !Number.isFinite(eventually);
  if (snapshotBytes === undefined) {
    if (isUnlimited) return { result: 'ok', detail: `${free}, and "retain" keeps everything` };
    const maxBytes = Math.floor(
      (space.freeBytes - space.reservedBytes) / (eventually + GROWTH_FACTOR * space.copies),
    );
    return { result: 'ok', detail: `${free}: "retain" fits snapshots under ${formatBytes(maxBytes)}` };
  }

  const room = `room for ${describeRoom(space, snapshotBytes)}`;
  const lackingBytes = neededBytes(space, snapshotBytes) + eventually * snapshotBytes - space.freeBytes;
  if (!isUnlimited && lackingBytes > 0) {
    const fix = `keep ${Math.ceil(lackingBytes / snapshotBytes)} fewer, or add ${formatBytes(lackingBytes)}`;
    return {
      result: 'note',
      detail: `"retain" will not fit: there is ${room}, but it keeps ${eventually} more: ${fix}`,
    };
  }
  const shortage = findComingShortage(space, snapshotBytes, soon);
  if (shortage) return toWarning(shortage);
  return {
    result: 'ok',
    detail: isUnlimited ? `${free}: ${room}, and "retain" keeps everything` : `${free}: "retain" fits`,
  };
}

function toWarning({ fact, parts }: SnapshotError): Verdict {
  return { result: 'note', detail: advise`${fact}: ${parts.advice}` };
}
