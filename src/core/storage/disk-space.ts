// The one rule for disk space. A disk can hold Vault's data, the spool and local destinations, and they get its
// space in that order:
//
// 1. Vault gets a reserve, because it crashes if its disk is full.
// 2. The spool gets room for the next snapshot, because no destination works without it.
// 3. Local destinations get the rest. On the spool's disk, they leave a second reserve, so that the spool still
//    fits after Vault's data and the logs have grown.
//
// So a local destination fails first, and the other destinations continue. Snapshot runs, the commands `check`
// and `copy`, and the early warning in `cluster/space/` all use this rule.

import type { Disk } from '../../base/file-system.ts';
import { formatBytes } from '../../base/units.ts';
import { advise, cli, SnapshotError } from '../../errors.ts';

/** The free space of the spool or of a destination, and what has to fit into it. */
export interface Space {
  /** The name of the destination. It is undefined for the spool. */
  readonly destination: string | undefined;
  /** This is undefined if the destination is on another host. */
  readonly disk: Disk | undefined;
  readonly freeBytes: number;
  /** How much has to stay free, whatever the size of the snapshot. */
  readonly reservedBytes: number;
  /** How many files of the size of a snapshot have to fit. */
  readonly copies: number;
}

/** A snapshot is expected to be at most this many times as large as the previous snapshot. */
export const GROWTH_FACTOR = 1.25;

/** With encryption, the spool has two files, because the verifier reads the unencrypted archive. */
export function spaceOfSpool(disk: Disk, { isEncrypted }: { readonly isEncrypted: boolean }): Space {
  const { freeBytes, reserveBytes } = disk;
  return {
    destination: undefined,
    disk,
    freeBytes,
    reservedBytes: reserveBytes,
    copies: isEncrypted ? 2 : 1,
  };
}

/** `copies` is how many times a run stores its snapshot on this disk, at all destinations together. */
export function spaceOfLocalDestination(
  destination: string,
  disk: Disk,
  copies: number,
  spool: Space,
): Space {
  const space = { destination, disk, freeBytes: disk.freeBytes };
  if (spool.disk?.id !== disk.id) return { ...space, reservedBytes: disk.reserveBytes, copies };
  return { ...space, reservedBytes: 2 * disk.reserveBytes, copies: copies + spool.copies };
}

export function spaceOfRemoteDestination(destination: string, freeBytes: number): Space {
  return { destination, disk: undefined, freeBytes, reservedBytes: 0, copies: 1 };
}

/** Returns how much has to be free to take a snapshot of about this size. */
export function neededBytes({ reservedBytes, copies }: Space, snapshotBytes: number): number {
  return reservedBytes + Math.ceil(copies * GROWTH_FACTOR * snapshotBytes);
}

export function findLackOfSpace(space: Space, snapshotBytes: number): SnapshotError | undefined {
  const needed = neededBytes(space, snapshotBytes);
  if (space.freeBytes >= needed) return undefined;
  const reason = space.disk ? ', including a reserve for Vault' : '';
  return spaceError(
    space,
    `${formatBytes(space.freeBytes)} free, about ${formatBytes(needed)} needed${reason}`,
  );
}

export function requireRoom(space: Space, snapshotBytes: number): void {
  const error = findLackOfSpace(space, snapshotBytes);
  if (error) throw error;
}

export function spaceError({ destination }: Space, fact: string): SnapshotError {
  if (destination !== undefined) return new SnapshotError('storage_no_space', fact, { subject: destination });
  const advice = advise`free up space on the disk of the state directory, or set "spool_path" to another disk.
    If local snapshots are on that disk, you can lower their "retain" and run ${cli('prune')}`;
  return new SnapshotError('spool_failed', fact, { subject: 'spool', advice });
}
