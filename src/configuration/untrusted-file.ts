import type { Stats } from 'node:fs';
import { readlink } from 'node:fs/promises';
import { dirname } from 'node:path';
import { toShellWord, toSingleCommand } from '../base/text/shell-word.ts';
import { findGroupName, findUserName, hasPrivateGroup } from '../base/users/accounts.ts';
import { ALL_CAN_WRITE, GROUP_CAN_WRITE } from '../base/users/path-owner.ts';
import { UntrustedFile } from '../base/users/trusted-file.ts';
import { type Advice, advise, bareCommand, SnapshotError } from '../errors.ts';
import { findDaemonAccount, isServiceFile, PRIVATE_DIRECTORY } from './service.ts';

export interface Distrust {
  readonly path: string;
  /** The end of a sentence that begins with "because". */
  readonly reason: string;
  readonly fix: Advice;
}

const GROUP_CAN_READ = 0o040;

export async function explainDistrust(file: UntrustedFile): Promise<Distrust> {
  const fix = advise`read it, and if it is what you expect, run this as root:
    ${bareCommand(await buildRepairCommand(file))}`;
  return { path: file.path, reason: await describeFlaw(file), fix };
}

/** Rethrows an error. An `UntrustedFile` becomes a refusal that, by default, says how to make the file root's. */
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
 * Returns the command after which the file is trusted, and the daemon can still read it if it is the daemon's.
 * The owner could make the path lead to one of root's files before root runs the command. So `chown` gets `-h` and
 * `--from`. `chmod` has no such options, so it only runs if it is needed, and never gives all users a permission.
 */
async function buildRepairCommand({ path, stats, flaw }: UntrustedFile): Promise<string> {
  const file = toShellWord(path);
  if (flaw === 'writable') return `chmod go-w ${file}`;
  // A link is created again, because its owner could change where it leads before it becomes root's.
  if (stats.isSymbolicLink()) return `ln -sfT -- ${toShellWord(await readlink(path))} ${file}`;

  const gid = await findReadingGroup(path, stats);
  const group = gid === undefined ? undefined : await findGroupName(gid);
  const owner = toShellWord(await findUserName(stats.uid));
  const chown = `chown -h --from=${owner} root${group ? `:${toShellWord(group)}` : ''} ${file}`;

  const changes: string[] = [];
  if (group && (stats.mode & GROUP_CAN_READ) === 0) changes.push('g+r');
  if (stats.mode & (GROUP_CAN_WRITE | ALL_CAN_WRITE)) changes.push('go-w');
  return changes.length > 0 ? toSingleCommand(chown, `chmod ${changes.join()} ${file}`) : chown;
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
