// Copies snapshots between destinations. A copy only becomes visible after it was compared with its manifest.

import { retryFor } from '../../../base/async/retry.ts';
import type { Clock } from '../../../base/time/clock.ts';
import { MINUTE_MS } from '../../../base/units.ts';
import { hasCode, type SnapshotError, throwIfAborted } from '../../../errors.ts';
import type { StoredSnapshot } from '../../snapshot/stored-snapshot.ts';
import {
  requireRoom,
  type Space,
  spaceOfLocalDestination,
  spaceOfRemoteDestination,
  spaceOfSpool,
} from '../disk-space.ts';
import type { SnapshotFolder } from './folder.ts';
import { openForCopy, SourceError, storeSnapshot } from './store-snapshot.ts';

export interface MissingCopy<Source extends SnapshotFolder = SnapshotFolder> {
  readonly snapshot: StoredSnapshot;
  /** The destinations that have the snapshot, in the order in which to try them. */
  readonly from: readonly Source[];
}

const RETRY_FOR_MS = 5 * MINUTE_MS;

/**
 * Copies a snapshot from the first source that works. Resolves with that source, or with the reason why this
 * snapshot cannot be copied. Rejects if the target itself fails, because other copies would then fail, too.
 */
export async function copySnapshot(
  target: SnapshotFolder,
  { snapshot: { name, size }, from }: MissingCopy,
  { clock, onBytes }: { readonly clock: Clock; onBytes(bytes: number): void },
  signal: AbortSignal,
): Promise<SnapshotFolder | SnapshotError> {
  requireRoom(await measureTarget(target, name, signal), size);
  let firstFailure: SnapshotError | undefined;
  for (const source of from) {
    try {
      const snapshot = await openForCopy(source, name, onBytes, signal);
      await storeSnapshot(target, snapshot, retryFor(RETRY_FOR_MS, clock), signal);
      return source;
    } catch (error) {
      throwIfAborted(signal);
      if (hasCode(error, 'storage_exists')) return error;
      if (!(error instanceof SourceError)) throw error;
      firstFailure ??= error.about(source.storage.name, name);
    }
  }
  return firstFailure!;
}

/** A local target always leaves room for the spool, because a command cannot be sure where the daemon has it. */
async function measureTarget({ storage }: SnapshotFolder, name: string, signal: AbortSignal): Promise<Space> {
  const disk = await storage.measureDisk(signal);
  if (!disk) return spaceOfRemoteDestination(storage.name, await storage.freeSpace(signal));
  return spaceOfLocalDestination(
    storage.name,
    disk,
    1,
    spaceOfSpool(disk, { isEncrypted: name.endsWith('.age') }),
  );
}
