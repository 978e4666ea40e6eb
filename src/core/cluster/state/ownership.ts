// A running daemon owns its state directory: no other process saves a state or alerts there. A command beside
// it, such as `--once` with another configuration, works with a temporary state. While no daemon is running,
// commands save to the daemon's files, one after the other (`cli/files/file-lock.ts`).
//
// A watcher has its own lock and files, so it can use the same directory. The same rule applies to those files.

import type { Host } from '../../../base/host.ts';
import type { GeneralSettings } from '../../../configuration/keys/keys.ts';
import { findStateDirectory } from '../../../configuration/state-directory.ts';
import { ignoreCodes } from '../../../errors.ts';
import { lazily } from '../../storage/storage.ts';
import { isLocked } from '../lock.ts';

export type OwnerKind = 'daemon' | 'watcher';

export interface StateDirectory {
  /** Returns the path. Rejects if there is no usable directory. */
  find(): Promise<string>;
  /** Whether this process must not save there, because it does not own the directory. */
  isReadOnly(): Promise<boolean>;
}

/** Opens the state directory for a command. A daemon uses `daemon/locked-directory.ts` instead. */
export function openForCommand(settings: GeneralSettings, host: Host, kind: OwnerKind): StateDirectory {
  const find = lazyStateDirectory(settings, host);
  let hasSeenOwner = false;
  return {
    find,
    // Check each time, because a daemon can start during the command. But a temporary state stays temporary if
    // the daemon stops, or it would replace the daemon's state.
    async isReadOnly() {
      const path = await ignoreCodes(find(), 'spool_failed');
      if (!hasSeenOwner && path !== undefined && (await isLocked(path, kind))) hasSeenOwner = true;
      return hasSeenOwner;
    },
  };
}

/**
 * Returns a function that finds or creates the state directory at its first call. After a failure, the next
 * call retries, because a disk might be mounted later.
 */
export function lazyStateDirectory(
  { spool_path: configured }: GeneralSettings,
  host: Host,
): () => Promise<string> {
  return lazily(() => findStateDirectory({ configured, ...host }));
}
