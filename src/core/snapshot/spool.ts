// A *spool* is a private file on the local disk, to which a snapshot is downloaded. The verifier and all
// destinations read it while it grows, each at its own pace, so Vault never waits for them.
//
// No call waits forever for a disk that hangs. The disk, which Vault might use too, never becomes full. The
// files of killed processes are removed.

import { type FileHandle, link, open, unlink } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { releaseBuffer } from '../../base/async/chunks.ts';
import { IdleTimeout, NEVER_ABORTED, unlessAborted, withTimeout } from '../../base/async/timeout.ts';
import {
  createFile,
  type Disk,
  ignoreMissing,
  isFileSystemError,
  makeDirectory,
  measureDisk,
  unlessFileSystemHangs,
  usableSpaceAt,
} from '../../base/file-system.ts';
import { reasonOf, SnapshotError, throwIfAborted, toSnapshotError } from '../../errors.ts';
import { leftoverName, type Processes, removeAbandoned } from './leftover.ts';

export class SpoolDirectory {
  readonly #findPath: () => Promise<string>;
  readonly #processes: Processes;

  /**
   * `findPath` returns the directory. It is called for each use, so nothing is created before the directory
   * is first needed.
   */
  constructor(findPath: () => Promise<string>, processes: Processes) {
    this.#findPath = findPath;
    this.#processes = processes;
  }

  /**
   * Creates an empty spool. An `unnamed` spool is unlinked right away, so it disappears with its process. A
   * `named` spool keeps its file name, so that it can be hard-linked into a local destination.
   */
  async open(kind: 'unnamed' | 'named' = 'unnamed'): Promise<Spool> {
    // Remove leftovers first. Otherwise, a process that keeps crashing would fill the disk.
    await this.sweep();
    return await this.#inDirectory(async (directory) => {
      await makeDirectory(directory);
      const path = join(directory, leftoverName('spool', this.#processes.owner));
      const file = await createFile(path);
      const spool = new Spool(file, path);
      try {
        if (kind === 'unnamed') await spool.hide();
      } catch (error) {
        await file.close();
        throw error;
      }
      return spool;
    });
  }

  async measureDisk(): Promise<Disk> {
    return await this.#inDirectory(measureDisk);
  }

  /** Removes the files of killed processes. Returns their paths. */
  async sweep(): Promise<readonly string[]> {
    return await this.#inDirectory((directory) => removeAbandoned(directory, 'spool', this.#processes));
  }

  /** Runs a file operation with a timeout, and reports its failure as `spool_failed`. */
  async #inDirectory<Result>(work: (directory: string) => Promise<Result>): Promise<Result> {
    const directory = await this.#findPath();
    try {
      return await unlessFileSystemHangs(directory, () => work(directory));
    } catch (error) {
      throw toSpoolError(error, directory);
    }
  }
}

const READ_CHUNK_BYTES = 512 * 1024;
/** This is smaller, because an upload reads many ranges at once. */
const RANGE_CHUNK_BYTES = 256 * 1024;
const SPACE_CHECK_INTERVAL_BYTES = 16 * 1024 * 1024;
/**
 * If the spool is hard-linked into a local destination, it is synced in the background whenever this many new
 * bytes have been written.
 */
const MAX_UNSYNCED_BYTES = 32 * 1024 * 1024;
/** Each read and write has this timeout, because a call to a disk that hangs never returns. */
const STALL_TIMEOUT_MS = 60_000;
/**
 * The timeout of a sync grows with its size, assuming this write rate, which any working disk exceeds. A
 * fixed timeout is not enough, because Vault can send data faster than the disk writes it.
 */
const MIN_SYNC_BYTES_PER_MS = 1_000;
const CLOSE_TIMEOUT_MS = 15_000;

/** A file to which one writer appends, while any number of readers follow. */
export class Spool {
  readonly #file: FileHandle;
  readonly #path: string;
  readonly #writeTimeout = createStallTimeout(new AbortController().signal);
  #isLinked = false;
  #writtenBytes = 0;
  /** The file can grow to this size before the free space has to be checked again. */
  #spaceCheckedUpToBytes = 0;
  #lastSync = Promise.resolve();
  /** The size of the file when the last sync was requested. */
  #syncedBytes = 0;
  #isEnded = false;
  /**
   * Readers that have caught up wait for this promise. It is resolved and replaced when the file grows or
   * ends.
   */
  #nextChange = Promise.withResolvers<void>();

  constructor(file: FileHandle, path: string) {
    this.#file = file;
    this.#path = path;
  }

  async append(chunk: Uint8Array): Promise<void> {
    await this.#callDisk(this.#writeTimeout, async () => {
      await this.#requireSpace(chunk.length);
      for (let offset = 0; offset < chunk.length; )
        offset += (await this.#file.write(chunk, offset, chunk.length - offset)).bytesWritten;
    });
    this.#writtenBytes += chunk.length;
    if (this.#isLinked && this.#writtenBytes - this.#syncedBytes >= MAX_UNSYNCED_BYTES)
      this.sync().catch(() => undefined);
    this.#wakeReaders();
  }

  end(): void {
    this.#isEnded = true;
    this.#wakeReaders();
  }

  /**
   * Yields the file from its beginning, and follows it while it grows. Each chunk is only valid until the
   * next chunk is requested. The last byte is held back until `verified` resolves, so no reader ever gets a
   * complete file that is not verified.
   */
  async *tail(signal: AbortSignal, verified?: Promise<unknown>): AsyncGenerator<Buffer, void, undefined> {
    const readTimeout = createStallTimeout(signal);
    const buffer = Buffer.allocUnsafeSlow(READ_CHUNK_BYTES);
    let pendingVerification = verified;
    for (let position = 0; ; ) {
      throwIfAborted(signal);
      const end = pendingVerification === undefined ? this.#writtenBytes : this.#writtenBytes - 1;
      if (position < end) {
        const chunk = await this.#read(buffer.subarray(0, end - position), position, readTimeout);
        position += chunk.length;
        yield chunk;
      } else if (!this.#isEnded) {
        await unlessAborted(this.#nextChange.promise, signal);
      } else if (pendingVerification === undefined) {
        return;
      } else {
        // Only the last byte is left. Hold it back until the archive is verified.
        await unlessAborted(pendingVerification, signal);
        pendingVerification = undefined;
      }
    }
  }

  /** Yields bytes that were already written. Each chunk is only valid until the next chunk is requested. */
  async *range(start: number, end: number, signal: AbortSignal): AsyncGenerator<Buffer, void, undefined> {
    const readTimeout = createStallTimeout(signal);
    const buffer = Buffer.allocUnsafeSlow(RANGE_CHUNK_BYTES);
    for (let position = start; position < end; ) {
      const chunk = await this.#read(buffer.subarray(0, end - position), position, readTimeout);
      position += chunk.length;
      yield chunk;
    }
    // The buffer is not released after a failure, because a read or a write might still be using it.
    releaseBuffer(buffer);
  }

  /**
   * Creates a hard link at this path, which saves copying the file, and then removes the file's name from the
   * spool directory. Resolves with false if the path is on another disk, or if the file was already linked:
   * two destinations must not share a file, because damage would affect both.
   */
  async link(path: string): Promise<boolean> {
    if (this.#isLinked) return false;
    this.#isLinked = true;
    try {
      await link(this.#path, path);
    } catch (error) {
      if (!isFileSystemError(error)) throw error;
      this.#isLinked = false;
      return false;
    }
    await this.hide();
    return true;
  }

  /**
   * Opens the file again, so that another program can read it from the beginning. This also works after the
   * file was unlinked.
   */
  async reopen(): Promise<FileHandle> {
    return await open(`/proc/self/fd/${this.#file.fd}`, 'r');
  }

  /** Removes the file's name from the spool directory. The open file stays readable. */
  async hide(): Promise<void> {
    await ignoreMissing(unlink(this.#path));
  }

  async sync(): Promise<void> {
    const newBytes = this.#writtenBytes - this.#syncedBytes;
    this.#syncedBytes = this.#writtenBytes;
    // A sync reports no progress, so its timeout depends on its size.
    const extraMs = newBytes / MIN_SYNC_BYTES_PER_MS;
    const syncFile = () => this.#callDisk(this.#writeTimeout, () => this.#file.sync(), extraMs);
    // The operating system reports a write error to only one sync, and the next sync would succeed. So each
    // sync is chained to the previous sync, which makes all syncs after a failure reject, too.
    if (newBytes > 0) this.#lastSync = this.#lastSync.then(syncFile);
    await this.#lastSync;
  }

  /**
   * Closes the file, which frees its disk space unless it was hard-linked into a destination. It is safe to
   * call this twice.
   */
  async remove(): Promise<void> {
    const hideAndClose = async () => {
      try {
        await this.hide();
      } finally {
        // Closing waits for pending reads and writes.
        await this.#file.close();
      }
    };
    const timeoutError = () => stalledDiskError(CLOSE_TIMEOUT_MS);
    try {
      await withTimeout(NEVER_ABORTED, CLOSE_TIMEOUT_MS, timeoutError, (signal) =>
        unlessAborted(hideAndClose(), signal),
      );
    } catch (error) {
      throw toSpoolError(error, dirname(this.#path));
    }
  }

  /** Reads into the buffer, and returns the part of it that was filled. */
  async #read(buffer: Buffer, position: number, timeout: IdleTimeout): Promise<Buffer> {
    const read = () => this.#file.read(buffer, 0, buffer.length, position);
    const { bytesRead } = await this.#callDisk(timeout, read);
    if (bytesRead === 0)
      throw new SnapshotError('spool_failed', 'the file is shorter than expected', { subject: 'spool' });
    return buffer.subarray(0, bytesRead);
  }

  /** Runs one call to the disk with a timeout, and reports its failure as `spool_failed`. */
  async #callDisk<Result>(timeout: IdleTimeout, call: () => Promise<Result>, extraMs = 0): Promise<Result> {
    try {
      return await timeout.step(call, extraMs);
    } catch (error) {
      throw toSpoolError(error, dirname(this.#path));
    }
  }

  /** Throws if appending this many bytes would use up the space that is reserved for Vault. */
  async #requireSpace(bytes: number): Promise<void> {
    if (this.#writtenBytes + bytes <= this.#spaceCheckedUpToBytes) return;
    const directory = dirname(this.#path);
    const freeSpace = await usableSpaceAt(directory);
    if (freeSpace < bytes)
      throw new SnapshotError('spool_failed', 'the disk is almost full', {
        subject: 'spool',
        path: directory,
      });
    this.#spaceCheckedUpToBytes =
      this.#writtenBytes + Math.min(freeSpace, Math.max(bytes, SPACE_CHECK_INTERVAL_BYTES));
  }

  #wakeReaders(): void {
    this.#nextChange.resolve();
    this.#nextChange = Promise.withResolvers();
  }
}

function createStallTimeout(signal: AbortSignal): IdleTimeout {
  return new IdleTimeout(signal, STALL_TIMEOUT_MS, () => stalledDiskError(STALL_TIMEOUT_MS));
}

function stalledDiskError(timeoutMs: number): SnapshotError {
  return new SnapshotError('spool_failed', `the disk has not responded for ${timeoutMs / 1000} s`, {
    subject: 'spool',
  });
}

export function changedDataError(): SnapshotError {
  return new SnapshotError('spool_failed', 'the disk returned different data than was verified', {
    subject: 'spool',
  });
}

export function toSpoolError(error: unknown, directory: string): SnapshotError {
  if (!isFileSystemError(error)) return toSnapshotError(error);
  return new SnapshotError('spool_failed', reasonOf(error), {
    subject: 'spool',
    path: directory,
    cause: error,
  });
}

/**
 * Yields a copy of each chunk. A stream needs that, because it reads ahead, while the spool reuses the
 * memory of its chunks.
 */
export async function* copyChunks(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Buffer> {
  for await (const chunk of chunks) yield Buffer.from(chunk);
}
