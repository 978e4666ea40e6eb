import type { Stats } from 'node:fs';
import { lstat, readlink } from 'node:fs/promises';
import { constants } from 'node:os';
import { dirname, isAbsolute, join, resolve } from 'node:path';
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

/** Reads a link, and throws if it is no longer the link whose owner the caller has seen. */
async function readSameLink(path: string, before: Stats): Promise<string> {
  const target = await readlink(path);
  const after = await lstat(path);
  if (after.ino !== before.ino || after.ctimeMs !== before.ctimeMs)
    throw new Error('changed while it was read');
  return target;
}

function splitPath(path: string): string[] {
  return path.split('/').filter((name) => name !== '' && name !== '.');
}
