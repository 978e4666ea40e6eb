// The driver that local, SFTP and FTPS destinations share. Each of those destinations only provides
// `FileAccess`, the basic operations on files. An upload is written to a hidden *partial file*, which gets
// its final name when it is complete. So nobody ever sees half a snapshot.

import { dirname, join } from 'node:path/posix';
import { batchesOf } from '../base/async/batches.ts';
import { inParallel, Semaphore } from '../base/async/parallel.ts';
import { timedOut, withGracePeriod, withTimeout } from '../base/async/timeout.ts';
import type { Disk } from '../base/file-system.ts';
import { isAbandoned, isLeftover, leftoverName, type Processes } from '../core/snapshot/leftover.ts';
import type { Driver, FileStats, PutOptions } from '../core/storage/contract.ts';
import { type ErrorRules, existsError, toStorageError } from '../core/storage/errors.ts';
import { SnapshotError, throwIfAborted } from '../errors.ts';
import { requireComplete } from './require-complete.ts';

interface FileEntry {
  readonly name: string;
  readonly isDirectory: boolean;
  /** The size and time of a file. If the listing does not include them, the driver calls `stat`. */
  readonly stats?: FileStats | undefined;
}

/** The basic operations on files, on this host or on a server. They throw the errors of their library. */
export interface FileAccess {
  /**
   * Whether the files are on this host. If so, an upload first tries to create a hard link to
   * `PutOptions.file`, the local file to which the snapshot is downloaded. That only works if the file is on
   * the same disk as the destination.
   */
  readonly isLocal?: true;
  /** The text that messages put before each path, such as `sftp://user@host`. */
  readonly origin: string;
  /** The same as `DriverDefinition.errors`. */
  readonly errors?: ErrorRules;
  /**
   * Creates a file that only its owner can read. Resolves when the data is synced to disk. FTPS cannot sync,
   * so there this resolves when the server has received the data. If the source throws, this closes
   * the file before it rejects.
   */
  write(path: string, source: AsyncIterable<Buffer>, signal: AbortSignal): Promise<unknown>;
  /**
   * Renames a file. Without `replaces`, this should fail if `to` exists. Not every server can guarantee that,
   * so the driver's `put` also checks for `to` before it renames.
   */
  rename(from: string, to: string, replaces: boolean, signal: AbortSignal): Promise<unknown>;
  /** Returns the size and time of a regular file, or undefined if the path is anything else. */
  stat(path: string, signal: AbortSignal): Promise<FileStats | undefined>;
  /** Yields the files and subdirectories of a directory, including hidden ones. */
  list(path: string, signal: AbortSignal): AsyncIterable<FileEntry>;
  read(path: string, size: number, signal: AbortSignal): AsyncIterable<Uint8Array>;
  /** Deletes a file. If it is still open, some servers refuse, and rclone reports success but keeps it. */
  remove(path: string, signal: AbortSignal): Promise<unknown>;
  /** Creates a directory and its missing parents. Succeeds if the directory exists. */
  makeDirectory(path: string, signal: AbortSignal): Promise<unknown>;
  /** Returns a server's free space in bytes. If the directory does not exist yet, measures its nearest parent. */
  freeSpace?(path: string, signal: AbortSignal): Promise<number>;
  /** A directory on this host has this method instead of `freeSpace`. */
  measureDisk?(path: string, signal: AbortSignal): Promise<Disk>;
  close?(): void;
}

/** How long a stopped or failed upload can take to get rid of its partial file. */
const CLEANUP_TIMEOUT_MS = 10_000;
/** How much of that time a stopped upload waits for the server to close the file, before it disconnects. */
const CLOSE_TIMEOUT_MS = 5_000;

export function createDirectoryDriver(root: string, files: FileAccess, processes: Processes): Driver {
  const { freeSpace, measureDisk } = files;
  const pathOf = (key: string) => join(root, key);
  /** A relative path is in the user's home directory, which a URL shows as `/~/`. */
  const urlOf = (path: string) => `${files.origin}${path.startsWith('/') ? '' : '/~/'}${path}`;
  /**
   * Lets only one upload at a time rename its file or create a directory. Otherwise, two uploads could both
   * find a name free, and the second rename would replace the first file. Some servers also reject concurrent
   * requests to create a directory.
   */
  const changeLock = new Semaphore(1);

  const ignoreNotFound = (error: unknown): undefined => {
    if (toStorageError(error, files.errors).code !== 'not_found') throw error;
  };
  const ignoreDenied = (error: unknown): void => {
    if (toStorageError(error, files.errors).code !== 'storage_denied') throw error;
  };
  const statIfExists = (path: string, signal: AbortSignal) => files.stat(path, signal).catch(ignoreNotFound);

  /**
   * Yields the entries of a directory, or nothing if it does not exist. Only the files that `needsStats`
   * selects get their size and time, because finding those out can cost a request for each file.
   */
  async function* listEntries(
    path: string,
    signal: AbortSignal,
    needsStats = (_name: string) => true,
  ): AsyncIterable<FileEntry> {
    const addStats = async ({ name, isDirectory, stats }: FileEntry): Promise<FileEntry> => {
      if (isDirectory || !needsStats(name)) return { name, isDirectory };
      return { name, isDirectory, stats: stats ?? (await statIfExists(join(path, name), signal)) };
    };
    try {
      for await (const entries of batchesOf(files.list(path, signal)))
        yield* await inParallel(entries, addStats, signal);
    } catch (error) {
      ignoreNotFound(error);
    }
  }

  async function writeAndCheckSize(
    path: string,
    source: AsyncIterable<Buffer>,
    sent: PutOptions['sent'],
    signal: AbortSignal,
  ) {
    // After an abort, the source throws, which ends the write in an orderly way. If we disconnected right away,
    // the server might still be creating or writing the file when we ask it to remove the file.
    await withGracePeriod(signal, CLOSE_TIMEOUT_MS, (writeSignal) => files.write(path, source, writeSignal));
    const writtenBytes = (await files.stat(path, signal))?.size ?? 0;
    if (writtenBytes !== sent.size)
      throw new SnapshotError('storage_mismatch', `incomplete: ${writtenBytes} of ${sent.size} bytes`);
  }

  async function publish(partialPath: string, targetPath: string, options: PutOptions, signal: AbortSignal) {
    const { replaces = false, skipsExistenceCheck = false } = options;
    const requireFreeName = async () => {
      if (!replaces && (await statIfExists(targetPath, signal))) throw existsError();
    };

    // On many servers, a rename silently replaces an existing file, so check first that the name is free.
    if (!skipsExistenceCheck) await requireFreeName();
    throwIfAborted(signal);
    try {
      await files.rename(partialPath, targetPath, replaces, signal);
    } catch (error) {
      // A server does not say why it refuses a rename. Check whether another process has just taken the name,
      // and if so, report that instead.
      if (!files.isLocal) await requireFreeName();
      throw error;
    }
  }

  /** Removes the partial file of a failed upload. Never rejects. */
  async function tryToRemove(partialPath: string, cleanupSignal: AbortSignal): Promise<void> {
    const timeoutError = () => timedOut('cannot remove the partial file');
    const remove = (signal: AbortSignal) => files.remove(partialPath, signal);
    await withTimeout(cleanupSignal, CLEANUP_TIMEOUT_MS, timeoutError, remove).catch(() => undefined);
  }

  return {
    ...(files.isLocal && { isOnDisk: true as const }),
    locate: (key) => urlOf(pathOf(key)),

    async put(key, source, options, signal) {
      const { sent, file } = options;
      const targetPath = pathOf(key);
      const partialPath = join(dirname(targetPath), leftoverName('partial', processes.owner));
      await changeLock.run(signal, () => files.makeDirectory(dirname(targetPath), signal));
      return await withGracePeriod(signal, CLEANUP_TIMEOUT_MS, async (cleanupSignal) => {
        try {
          // If the same bytes are in a file on this disk, a hard link saves the copy.
          const isHardLink = files.isLocal && (await file?.link(partialPath));
          if (isHardLink) await file?.complete(signal);
          else await writeAndCheckSize(partialPath, source, sent, signal);

          await changeLock.run(signal, () => publish(partialPath, targetPath, options, signal));
          return isHardLink ? 'same' : undefined;
        } catch (error) {
          await tryToRemove(partialPath, cleanupSignal);
          throw error;
        }
      });
    },

    async *list(prefix, signal) {
      for await (const { name, stats } of listEntries(pathOf(prefix), signal))
        if (stats) yield { name: `${prefix}${name}`, ...stats };
    },

    async *read(key, signal) {
      const stats = await statIfExists(pathOf(key), signal);
      if (!stats) throw new SnapshotError('not_found', 'no such file');
      yield* requireComplete(files.read(pathOf(key), stats.size, signal), async (receivedBytes) => {
        if (receivedBytes >= stats.size) return stats.size;
        // The download is also complete if a file of the received size has just replaced a larger one.
        const current = await statIfExists(pathOf(key), signal);
        return current?.size === receivedBytes ? receivedBytes : stats.size;
      });
    },

    stat: (key, signal) => statIfExists(pathOf(key), signal),
    delete: (key, signal) => files.remove(pathOf(key), signal),
    ...(freeSpace && { freeSpace: (signal) => freeSpace(root, signal) }),
    ...(measureDisk && { measureDisk: (signal) => measureDisk(root, signal) }),
    close: () => files.close?.(),

    /**
     * Removes the partial files of killed processes from a directory and its direct subdirectories. The
     * daemon creates nothing deeper.
     */
    async sweep(prefix, signal) {
      const removedUrls: string[] = [];
      const isPartial = (name: string) => isLeftover('partial', name);
      const sweepDirectory = async (directory: string, isTopLevel: boolean): Promise<void> => {
        for await (const { name, isDirectory, stats } of listEntries(directory, signal, isPartial)) {
          const path = join(directory, name);
          // Skip unreadable directories such as lost+found, because we cannot have written there.
          if (isDirectory && isTopLevel) await sweepDirectory(path, false).catch(ignoreDenied);
          if (!stats || !isAbandoned(name, stats.modifiedAt, processes)) continue;
          await files.remove(path, signal);
          removedUrls.push(urlOf(path));
        }
      };
      await sweepDirectory(pathOf(prefix), true);
      return removedUrls;
    },
  };
}
