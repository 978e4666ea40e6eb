// A user who can write neither to /var/lib nor to a home directory, as in the unit of the Lucretius agent, gets a
// state directory in /var/tmp. Unlike /tmp, that is on a disk, and survives a reboot.
//
// Every user can create any name there. So a directory is recognized by its owner and its mode, which nobody can
// forge, and it gets a random name if another user has taken the usual one.

import { lstat, mkdir, mkdtemp, readdir, stat } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { advise } from '../../errors.ts';
import { ignoreMissing, isFileSystemError, STICKY_BIT } from '../file-system.ts';
import { guideLink } from '../guide.ts';
import type { Note } from '../note.ts';
import { ALL_CAN_WRITE, GROUP_CAN_WRITE } from './path-owner.ts';

export const FALLBACK_PARENT = '/var/tmp';
const PREFIX = 'vault-snapshotd-fallback-';
const GROUP_AND_OTHERS = 0o077;

/** Returns the user's fallback directory, and creates it if necessary. Returns undefined if `parent` is not safe. */
export async function makeFallbackDirectory(
  uid: number,
  parent = FALLBACK_PARENT,
): Promise<string | undefined> {
  if (!(await protectsFilesOf(uid, parent))) return undefined;
  const existing = await findFallbackDirectory(uid, parent);
  if (existing) return existing;

  // Try the usual name first, so that two processes that start at the same time get the same directory.
  const usual = join(parent, `${PREFIX}${uid}`);
  try {
    await mkdir(usual, { mode: 0o700 });
  } catch (error) {
    if (!isFileSystemError(error, 'EEXIST')) throw error;
  }
  return (await isPrivateDirectory(usual, uid)) ? usual : await mkdtemp(`${usual}-`);
}

/** Returns the user's fallback directory, or undefined if there is none, or if this process cannot see it. */
export async function findFallbackDirectory(
  uid: number,
  parent = FALLBACK_PARENT,
): Promise<string | undefined> {
  try {
    if (!(await protectsFilesOf(uid, parent))) return undefined;
    const names = (await readdir(parent)).filter((name) => name.startsWith(`${PREFIX}${uid}`));
    for (const name of names.sort()) {
      const path = join(parent, name);
      if (await isPrivateDirectory(path, uid)) return path;
    }
  } catch (error) {
    if (!isFileSystemError(error)) throw error;
  }
  return undefined;
}

export function isFallbackDirectory(path: string): boolean {
  return basename(path).startsWith(PREFIX);
}

/** Whether this is a fallback directory that was deleted, even if another user has taken its name since. */
export async function isLostFallbackDirectory(path: string, uid: number): Promise<boolean> {
  return isFallbackDirectory(path) && !(await isPrivateDirectory(path, uid));
}

export function warnIfFallbackDirectory(path: string): readonly Note[] {
  if (!isFallbackDirectory(path)) return [];
  const message = `${path}: the state directory is temporary: if it is cleaned up, alerts might repeat or never resolve`;
  const fix = advise`add StateDirectory=vault-snapshotd and StateDirectoryMode=0700 to the systemd unit,
      or set "spool_path". Then restart the daemon (${guideLink('docs/moving-over.md#keep-the-old-unit')})`;
  return [{ message, fix }];
}

/** Whether no user besides this one and root can rename or replace this user's files in the directory. */
async function protectsFilesOf(uid: number, directory: string): Promise<boolean> {
  const { uid: owner, mode } = await stat(directory);
  const isShared = (mode & (GROUP_CAN_WRITE | ALL_CAN_WRITE)) !== 0;
  return (owner === 0 || owner === uid) && (!isShared || (mode & STICKY_BIT) !== 0);
}

async function isPrivateDirectory(path: string, uid: number): Promise<boolean> {
  const stats = await ignoreMissing(lstat(path));
  return stats?.isDirectory() === true && stats.uid === uid && (stats.mode & GROUP_AND_OTHERS) === 0;
}
