import { existsSync, constants as fileFlags, type Stats } from 'node:fs';
import { type FileHandle, lstat, open, readlink } from 'node:fs/promises';
import { constants } from 'node:os';
import { basename, dirname, isAbsolute, join, resolve } from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { ignoreMissing } from '../file-system.ts';

/** A directory, link or file on the way along a path. */
export interface PathStep {
  /** The absolute path of this step. Only its last name can be a link. */
  readonly path: string;
  /** Undefined if nothing exists at `path`, which ends the walk. */
  readonly stats: Stats | undefined;
  readonly isLast: boolean;
}

/** Linux follows no more links than this in one path. */
const MAX_LINKS = 40;

/**
 * Walks along a path from `/`, name by name, like the kernel. Unlike `realpath`, it shows each directory and
 * link that it passes, so that the caller can check who owns them.
 */
export async function* walkPath(requestedPath: string): AsyncGenerator<PathStep> {
  const remainingNames = splitPath(
    isAbsolute(requestedPath) ? requestedPath : `${resolve('.')}/${requestedPath}`,
  );
  let path = '/';
  let linkCount = 0;
  while (linkCount <= MAX_LINKS) {
    const stats = await ignoreMissing(lstat(path));
    if (stats?.isSymbolicLink()) {
      yield { path, stats, isLast: false };
      const target = await readSameLink(path, stats);
      remainingNames.unshift(...splitPath(target));
      path = isAbsolute(target) ? '/' : dirname(path);
      linkCount++;
      continue;
    }

    const nextName = stats && remainingNames.shift();
    yield { path, stats, isLast: nextName === undefined };
    if (nextName === undefined) return;
    path = join(path, nextName);
  }
  throw Object.assign(new Error('too many symbolic links'), { code: 'ELOOP', errno: -constants.errno.ELOOP });
}

/** Many kernels only advance the time for files every few milliseconds. */
const FILE_CLOCK_TICK_MS = 50;

/** Reads a link, and throws if it is no longer the link whose owner the caller has seen. */
async function readSameLink(path: string, before: Stats): Promise<string> {
  // Renaming a link changes its ctime, but only once the clock has moved on.
  if (Date.now() - before.ctimeMs < FILE_CLOCK_TICK_MS) await setTimeout(FILE_CLOCK_TICK_MS);
  return await inRealDirectory(path, async (link) => {
    const target = await readlink(link);
    const { dev, ino, ctimeMs } = await lstat(link);
    if (dev === before.dev && ino === before.ino && ctimeMs === before.ctimeMs) return target;
    throw new Error('changed while it was read');
  });
}

/** Opens a path that had no links a moment ago, and throws if someone has inserted one since. */
export async function openWithoutLinks(realPath: string, flags = fileFlags.O_NONBLOCK): Promise<FileHandle> {
  return await inRealDirectory(realPath, (path) => open(path, flags | fileFlags.O_NOFOLLOW));
}

/** Linux's flag O_PATH, which also opens a socket, or a directory without the permission to list it. */
export const ONLY_AS_PATH = 0o10000000;

/**
 * Calls `use` with a path to the same file, whose directories nobody can replace with links. Node has no `openat`,
 * but a path below /proc/self/fd has the same effect.
 */
async function inRealDirectory<Result>(
  realPath: string,
  use: (path: string) => Promise<Result>,
): Promise<Result> {
  if (dirname(realPath) === '/' || !existsSync('/proc/self/fd')) return await use(realPath);
  await using directory = await openWithoutLinks(dirname(realPath), ONLY_AS_PATH | fileFlags.O_DIRECTORY);
  return await use(`/proc/self/fd/${directory.fd}/${basename(realPath)}`);
}

function splitPath(path: string): string[] {
  return path.split('/').filter((name) => name !== '' && name !== '.');
}
