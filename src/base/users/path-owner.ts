// Finds out who besides root can change a path. That user is called the "owner" of the path here, even if
// they only own a directory above it or only have write permission.
//
// This is stricter than `trusted-file.ts`, because it is for paths that root uses by name, again and again: a
// program, a state directory or a destination. Whoever can change a directory above them can replace them.

import type { Stats } from 'node:fs';
import { lstat, stat } from 'node:fs/promises';
import { dirname } from 'node:path';
import { SnapshotError } from '../../errors.ts';
import { ignoreMissing, STICKY_BIT } from '../file-system.ts';
import { hasPrivateGroup, listGroups, NOBODY, tryRunProgram, type User } from './accounts.ts';
import { walkPath } from './walk-path.ts';

export const GROUP_CAN_WRITE = 0o020;
export const ALL_CAN_WRITE = 0o002;

/**
 * Returns a user besides root who can change this path, a directory above it, or the target of a link in it.
 * Returns undefined if only root can. Adding a file to a directory counts as a change. If a whole group or
 * all users can write, the user `nobody` stands in for them.
 */
export async function findNonRootOwner(path: string): Promise<User | undefined> {
  return await findFirstOwner(path, { allowsAdding: false });
}

/**
 * Whether only root can replace root's files in this directory. That is also true for a sticky directory such
 * as `/tmp`, where other users can only add files.
 */
export async function protectsRootsFiles(directory: string): Promise<boolean> {
  return (await findFirstOwner(directory, { allowsAdding: true })) === undefined;
}

/**
 * Whether anyone besides root and this user can make the path lead to another file, whoever owns the file itself.
 * Unlike in `protectsRootsFiles`, a file directly in `/tmp` counts as replaceable, because it might not be root's.
 */
export async function canOthersReplace(filePath: string, trustedUid: number): Promise<boolean> {
  let isInSharedDirectory = false;
  for await (const { path, stats, isLast } of walkPath(filePath)) {
    if (isLast || !stats) break;
    if (stats.uid !== 0 && stats.uid !== trustedUid) return true;
    if (stats.isSymbolicLink()) continue;

    const writer = await findWriter(path, stats);
    isInSharedDirectory =
      writer !== undefined && !(writer.gid === stats.gid && (await hasPrivateGroup(stats)));
    if (isInSharedDirectory && (stats.mode & STICKY_BIT) === 0) return true;
  }
  return isInSharedDirectory;
}

/**
 * Throws if another user can replace a program that root is about to run. `key` is the configuration key that
 * names the program.
 */
export async function requireTrustedProgram(key: string, path: string): Promise<void> {
  if (!(await findNonRootOwner(path))) return;
  throw new SnapshotError('config_invalid', `${key}: root does not run ${path}: another user can change it`, {
    advice: 'install the program as root, in a directory that only root can change, such as /usr/local/bin',
  });
}

export async function isRootProcess(): Promise<boolean> {
  return (await ignoreMissing(stat('/proc/self')))?.uid === 0;
}

/**
 * Stops at the first file, directory or link that another user can change, because that user also controls
 * where the rest of the path leads. With `allowsAdding`, the path can end in a sticky directory.
 */
async function findFirstOwner(requestedPath: string, { allowsAdding }: { allowsAdding: boolean }) {
  for await (const { path, stats, isLast } of walkPath(requestedPath)) {
    // A missing file belongs to whoever could create it.
    if (!stats) return await findWriter(dirname(path), await lstat(dirname(path)));
    if (stats.uid !== 0) return await findOwnerWithGroup(stats);
    if (stats.isSymbolicLink()) continue;

    // In a sticky directory such as /tmp, other users can add files, but cannot replace root's files. So such
    // a directory can be part of the path, and the next step shows who owns the file in it.
    const isSticky = stats.isDirectory() && (stats.mode & STICKY_BIT) !== 0;
    if (isSticky && (!isLast || allowsAdding)) continue;
    const writer = await findWriter(path, stats);
    if (writer) return writer;
  }
  return undefined;
}

/**
 * Returns a user who stands in for everyone besides the owner who can write to a file. Returns undefined if
 * only the owner can write. The stand-in is the user `nobody`, and must have no permission that the real
 * writers lack. So it only gets the file's group if the writers are certain to be in that group.
 */
export async function findWriter(path: string, { mode, gid }: Stats): Promise<User | undefined> {
  if (mode & ALL_CAN_WRITE) return { uid: NOBODY, gid: NOBODY };
  if ((mode & GROUP_CAN_WRITE) === 0) return undefined;
  // If the file has an ACL, the group's write bit only means that some user or group can write. That writer
  // need not be in the file's group.
  const isGroupWriter = gid !== 0 && !(await mightHaveAcl(path));
  return { uid: NOBODY, gid: isGroupWriter ? gid : NOBODY };
}

/**
 * Whether the file might have an ACL. Node cannot read ACLs, but `ls` marks them with a "+" after the mode.
 * If `ls` fails, this returns true, because an ACL cannot be ruled out.
 */
async function mightHaveAcl(path: string): Promise<boolean> {
  const listing = await tryRunProgram('/bin/ls', ['-ldnL', '--', path]);
  return listing === undefined || listing[10] === '+';
}

/** Caches the groups of each user, because a thousand clusters can have a destination of the same owner. */
const groupsByUser = new Map<number, readonly number[]>();

/**
 * Returns the owner of a file, and a group to act with: the file's group if the owner is a member, otherwise
 * the owner's primary group. An owner without an account, as in a container, gets the file's group. If the
 * result would be root's group, the group of `nobody` is used instead.
 */
export async function findOwnerWithGroup({ uid, gid }: Stats): Promise<User> {
  const groups = groupsByUser.get(uid) ?? (await listGroups(uid));
  groupsByUser.set(uid, groups);
  const ownerGroup = groups.includes(gid) ? gid : (groups[0] ?? gid);
  return { uid, gid: ownerGroup || NOBODY };
}
