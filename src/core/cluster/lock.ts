// A lock is a listening Unix socket in the state directory. So it ends with its process, even after a kill,
// and it also works between containers on the same host. Each process creates a socket with a random name,
// and then connects to the other sockets of the same lock. If one of them accepts the connection, another
// process already holds the lock.

import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { chmod, type FileHandle, lstat, open, readdir, unlink } from 'node:fs/promises';
import { connect, createServer } from 'node:net';
import { platform } from 'node:os';
import { join } from 'node:path';
import { addAbortSignal } from 'node:stream';
import { text } from 'node:stream/consumers';
import { NEVER_ABORTED, timedOut, withTimeout } from '../../base/async/timeout.ts';
import { ignoreMissing, isFileSystemError, makeDirectory, STICKY_BIT } from '../../base/file-system.ts';
import type { SnapshotError } from '../../errors.ts';
import { toSpoolError } from '../snapshot/spool.ts';

/**
 * How long to wait for the holder of a lock to say who it is. This is long enough for a busy process. The
 * wait needs a limit, because a suspended process still holds its lock, but never responds.
 */
const RESPONSE_TIMEOUT_MS = 5_000;
const UNRESPONSIVE_HOLDER = 'another process, which does not respond';

interface LockOptions {
  readonly directory: string;
  readonly name: string;
  /** A description of this process. Other processes that want the lock show it in their error. */
  readonly holder: string;
  taken(holder: string): SnapshotError;
}

export interface Lock {
  release(): Promise<void>;
  /** Whether the socket of the lock was deleted, so that it no longer keeps other processes out. */
  isDeleted(): Promise<boolean>;
}

/** Rejects if another process holds it. */
export async function lock({ directory, name, holder, taken }: LockOptions): Promise<Lock> {
  const prefix = prefixOf(name);
  const ownFile = `${prefix}${randomBytes(8).toString('hex')}.lock`;
  const server = createServer((socket) => void socket.on('error', () => undefined).end(holder));
  let folder: FileHandle | undefined;
  const release = async () => {
    // Ignore errors, because they would hide the result of the work that the lock protected. A socket file
    // that stays behind is harmless: nobody listens on it, so it holds no lock.
    await unlink(join(directory, ownFile)).catch(() => undefined);
    server.close();
    await folder?.close();
  };
  try {
    await makeDirectory(directory);
    folder = await open(directory, 'r');
    await once(server.listen(shortPath(directory, folder, ownFile)), 'listening');
    // Ignore an error with an incoming connection, because this process must keep the lock.
    server.on('error', () => undefined);
    // The lock also works on a file system that cannot do this.
    await protectFromCleanup(shortPath(directory, folder, ownFile)).catch(() => undefined);
    // Listen before checking for others, so that two processes that start at the same time notice each other.
    const otherFiles = (await readdir(directory)).filter(
      (file) => file.startsWith(prefix) && file !== ownFile,
    );
    for (const otherFile of otherFiles) {
      const otherHolder = await findHolder(shortPath(directory, folder, otherFile));
      if (otherHolder !== undefined) throw taken(otherHolder);
      await ignoreMissing(unlink(join(directory, otherFile)));
    }
    // Before we listened on our socket, another process might have mistaken it for a leftover and removed it.
    // Nobody could see our lock then, so give up.
    if (!(await readdir(directory)).includes(ownFile)) throw taken(UNRESPONSIVE_HOLDER);
    const isDeleted = async () => (await ignoreMissing(lstat(join(directory, ownFile)))) === undefined;
    return { release, isDeleted };
  } catch (error) {
    await release();
    throw toSpoolError(error, directory);
  }
}

/** Whether any process holds this lock. Returns false if the directory cannot be read. */
export async function isLocked(directory: string, name: string): Promise<boolean> {
  try {
    await using folder = await open(directory, 'r');
    for (const file of await readdir(directory))
      if (
        file.startsWith(prefixOf(name)) &&
        (await findHolder(shortPath(directory, folder, file))) !== undefined
      )
        return true;
    return false;
  } catch (error) {
    if (isFileSystemError(error)) return false;
    throw error;
  }
}

/** Removes the locks that killed processes have left behind, if their names begin with `namePrefix`. */
export async function removeStaleLocks(directory: string, namePrefix: string): Promise<void> {
  await using folder = await open(directory, 'r');
  for (const file of await readdir(directory))
    if (
      file.startsWith(prefixOf(namePrefix)) &&
      (await findHolder(shortPath(directory, folder, file))) === undefined
    )
      await ignoreMissing(unlink(join(directory, file)));
}

/** A daemon holds its lock for months, and systemd deletes old files in /var/tmp. */
async function protectFromCleanup(path: string): Promise<void> {
  await chmod(path, (await lstat(path)).mode | STICKY_BIT);
}

function prefixOf(name: string): string {
  return `.${name}-`;
}

/**
 * Returns a short path to a file in the open folder, because the path of a socket is limited to about 100
 * characters. Only Linux has such paths. On other systems, which only run the demo, the directory must be short.
 */
function shortPath(directory: string, folder: FileHandle, file: string): string {
  return join(platform() === 'linux' ? `/proc/self/fd/${folder.fd}` : directory, file);
}

/**
 * Asks who holds the lock with this socket. Returns undefined if nobody does, because the process has ended.
 */
async function findHolder(path: string): Promise<string | undefined> {
  const readDescription = (signal: AbortSignal) => text(addAbortSignal(signal, connect(path)));
  try {
    const description = await withTimeout(
      NEVER_ABORTED,
      RESPONSE_TIMEOUT_MS,
      () => timedOut('timed out'),
      readDescription,
    );
    return description || UNRESPONSIVE_HOLDER;
  } catch (error) {
    return isFileSystemError(error, 'ECONNREFUSED', 'ENOENT') ? undefined : UNRESPONSIVE_HOLDER;
  }
}
