import type { Stats } from 'node:fs';
import { stat } from 'node:fs/promises';
import { dirname } from 'node:path';
import { toShellWord, toSingleCommand } from '../base/text/shell-word.ts';
import { findGroupName, findUserName, hasPrivateGroup } from '../base/users/accounts.ts';
import { ALL_CAN_WRITE } from '../base/users/path-owner.ts';
import { UntrustedFile } from '../base/users/trusted-file.ts';
import { type Advice, advise, bareCommand, SnapshotError } from '../errors.ts';
import { adviseIfReplaceable } from './file-repairs.ts';
import { findDaemonAccount, isServiceFile, PRIVATE_DIRECTORY } from './service.ts';

export interface Distrust {
  readonly path: string;
  /** The end of a sentence that begins with "because". */
  readonly reason: string;
  readonly fix: Advice;
}

const GROUP_CAN_READ = 0o040;

export async function explainDistrust(file: UntrustedFile): Promise<Distrust> {
  return { path: file.path, reason: await describeFlaw(file), fix: await adviseOnRepair(file) };
}

/** Rethrows an error. An `UntrustedFile` becomes a refusal that, by default, says how to repair the file. */
export async function refuseUntrustedFile(error: unknown, advice?: Advice): Promise<never> {
  if (!(error instanceof UntrustedFile)) throw error;
  const { path, reason, fix } = await explainDistrust(error);
  throw new SnapshotError('refused', `${path}: not trusted, because ${reason}`, { advice: advice ?? fix });
}

async function describeFlaw({ stats, flaw, writer }: UntrustedFile): Promise<string> {
  if (flaw === 'owner') {
    const owner = `the user "${await findUserName(stats.uid)}"`;
    return stats.isSymbolicLink() ? `it is a link that belongs to ${owner}` : `it belongs to ${owner}`;
  }
  if (stats.mode & ALL_CAN_WRITE) return 'all users can write to it';
  if (writer.gid !== stats.gid) return 'its group, or a user in its ACL, can write to it';
  return `the group "${await findGroupName(stats.gid)}" can write to it`;
}

/**
 * The repair is a copy, because whoever has opened the file for writing can still write to it after `chown` or
 * `chmod`. The copy belongs to the caller in the caller's own directory, and to root elsewhere.
 */
async function adviseOnRepair({ path, stats, trustedIds }: UntrustedFile): Promise<Advice> {
  const directoryOwner = (await stat(dirname(path)).catch(() => undefined))?.uid ?? 0;
  const owner = trustedIds.has(directoryOwner) ? directoryOwner : 0;
  const guide = await adviseIfReplaceable(path, owner);
  if (guide) return guide;

  const [file, copy] = [toShellWord(path), toShellWord(`${path}.new`)];
  const flags = owner === 0 ? await flagsForRoot(path, stats) : await flagsForCaller(owner, stats);
  const command = toSingleCommand(`install -T ${flags} ${file} ${copy}`, `mv -f ${copy} ${file}`);
  return advise`replace the file with a copy, then check that the copy has what you expect. To copy it,
    run this${owner === 0 ? ' as root' : ''}: ${bareCommand(command)}`;
}

async function flagsForRoot(path: string, stats: Stats): Promise<string> {
  const readingGroup = await findReadingGroup(path, stats);
  const mode = (stats.mode & 0o644) | (readingGroup === undefined ? 0 : GROUP_CAN_READ);
  return `-m ${mode.toString(8)} -g ${toShellWord(await findGroupName(readingGroup ?? stats.gid))}`;
}

/** The copy gets another group, so that group must not inherit the permissions of the old one. */
async function flagsForCaller(uid: number, stats: Stats): Promise<string> {
  return `-m ${(stats.mode & 0o604).toString(8)} -o ${toShellWord(await findUserName(uid))}`;
}

/** Returns the group through which the daemon reads the file once it is root's, or undefined if it needs none. */
async function findReadingGroup(path: string, stats: Stats): Promise<number | undefined> {
  const daemon = await findDaemonAccount();
  // If no unit is known, the daemon might run as the file's owner. A private group gives nobody else access.
  if (!daemon) return isServiceFile(path) && (await hasPrivateGroup(stats)) ? stats.gid : undefined;
  const isDaemonsFile =
    isServiceFile(path) || (stats.uid === daemon.uid && dirname(path) !== PRIVATE_DIRECTORY);
  return isDaemonsFile ? daemon.gid : undefined;
}
