// This folder applies the rule in `core/storage/disk-space.ts` to a cluster. This file measures the free space, and
// estimates the size of the next snapshot. `forecast.ts` predicts whether `retain` will fit, and
// `refresh-disks.ts` records the result in the cluster's state.

import { bestEffort } from '../../../base/async/timeout.ts';
import { SnapshotError } from '../../../errors.ts';
import type { Catalog } from '../../catalog/catalog.ts';
import { isVerifiedRegularSnapshot, type StoredSnapshot } from '../../snapshot/stored-snapshot.ts';
import {
  type Space,
  spaceOfLocalDestination,
  spaceOfRemoteDestination,
  spaceOfSpool,
} from '../../storage/disk-space.ts';
import type { Cluster, Destination } from '../cluster.ts';

/** The size to expect if there is no snapshot yet. It is more than a new Vault needs. */
export const FIRST_SNAPSHOT_BYTES = 800_000;

export interface ListedDestination {
  readonly name: string;
  /** The snapshots there, latest first. */
  readonly snapshots: readonly StoredSnapshot[];
  /** How many there are, if `snapshots` only has the latest. */
  readonly count?: number;
  readonly catalog?: Catalog | undefined;
  /** Why the catalog cannot be read. Retention deletes nothing then. */
  readonly read_failure?: Pick<SnapshotError, 'code'> | undefined;
}

/** Returns the size of the latest snapshot at any destination. Forecasts use it. */
export function latestSnapshotSize(destinations: readonly ListedDestination[]): number | undefined {
  const latest = destinations.flatMap(({ snapshots }) => snapshots.find(isVerifiedRegularSnapshot) ?? []);
  return latest.sort((a, b) => (a.taken_at < b.taken_at ? 1 : -1))[0]?.size;
}

/**
 * Returns the size that a run expects until it knows the real one. It is the smallest of the latest two snapshots
 * of every destination, because an attacker could add a huge one to make every disk seem too small.
 */
export function estimateSnapshotSize(destinations: readonly ListedDestination[]): number {
  const latest = destinations.flatMap(({ snapshots }) =>
    snapshots.filter(isVerifiedRegularSnapshot).slice(0, 2),
  );
  return latest.length > 0 ? Math.min(...latest.map(({ size }) => size)) : FIRST_SNAPSHOT_BYTES;
}

export async function measureSpool({ spools, recipients }: Cluster): Promise<Space> {
  return spaceOfSpool(await spools.measureDisk(), { isEncrypted: recipients !== undefined });
}

/**
 * Returns the space of each destination that reports it. An unreachable destination is left out, because its
 * upload or its listing reports the cause.
 */
export async function measureDestinations(
  destinations: readonly Destination[],
  spool: Space,
  signal: AbortSignal,
): Promise<readonly Space[]> {
  const spaces = await Promise.all([
    measureLocalDestinations(destinations, spool, signal),
    ...destinations.map(async ({ storage }) => {
      const freeBytes = await bestEffort((callSignal) => storage.freeSpace(callSignal), signal);
      if (freeBytes instanceof SnapshotError || !Number.isFinite(freeBytes)) return [];
      return [spaceOfRemoteDestination(storage.name, freeBytes)];
    }),
  ]);
  return spaces.flat();
}

/** Works like `measureDestinations`, but only for those on this host's disks, so it sends no request. */
export async function measureLocalDestinations(
  destinations: readonly Destination[],
  spool: Space,
  signal: AbortSignal,
): Promise<readonly Space[]> {
  const measuring = destinations.map(async ({ storage, alias }) => {
    const disk = await bestEffort((callSignal) => storage.measureDisk(callSignal), signal);
    if (!disk || disk instanceof SnapshotError) return [];
    return [{ name: storage.name, disk, copies: alias === undefined ? 1 : 2 }];
  });
  const measured = (await Promise.all(measuring)).flat();
  return measured.map(({ name, disk }) => {
    const onSameDisk = measured.filter((other) => other.disk.id === disk.id);
    const copies = onSameDisk.reduce((sum, other) => sum + other.copies, 0);
    return spaceOfLocalDestination(name, disk, copies, spool);
  });
}
