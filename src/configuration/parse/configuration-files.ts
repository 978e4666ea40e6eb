import { realpath } from 'node:fs/promises';
import { basename, dirname } from 'node:path';
import { isFileSystemError, unlessFileSystemHangs } from '../../base/file-system.ts';
import { toShellWord, toSingleCommand } from '../../base/text/shell-word.ts';
import { findGroupName } from '../../base/users/accounts.ts';
import { readTrustedFile, type TrustedUsers, UntrustedFile } from '../../base/users/trusted-file.ts';
import { type Advice, advise, bareCommand, cli, reasonOf, SnapshotError } from '../../errors.ts';
import { findDaemonAccount, isServiceFile, PRIVATE_DIRECTORY } from '../service.ts';

/**
 * Reads a file that is part of a configuration. Throws `UntrustedFile` if anyone besides `trustedUsers`
 * can change the file. Callers must let that error pass, even if they can do without the file.
 */
export async function readConfigurationFile(path: string, trustedUsers: TrustedUsers): Promise<string> {
  const read = () => readTrustedFile(path, trustedUsers);
  const bytes = await unlessFileSystemHangs(path, read).catch(async (cause: unknown) => {
    if (cause instanceof UntrustedFile) throw cause;
    const advice = await adviceFor(path, cause);
    throw new SnapshotError('config_invalid', `${path}: ${reasonOf(cause)}`, { cause, advice });
  });
  try {
    return new TextDecoder('utf-8', { fatal: true }).decode(bytes);
  } catch (cause) {
    throw new SnapshotError('config_invalid', `${path}: not UTF-8: save the file as UTF-8`, { cause });
  }
}

async function adviceFor(path: string, cause: unknown): Promise<Advice> {
  if (isFileSystemError(cause, 'ENOENT'))
    return advise`set the path with --config FILE, or generate a configuration with ${cli('init')}`;
  // The operator has to give the service access to a file in /etc/vault.d by hand. The systemd unit must not
  // do that automatically: the owner of the directory could give any of root's files there this name, and the
  // service would get access to that file.
  const target = isFileSystemError(cause, 'EACCES') ? await findRealPath(path) : undefined;
  if (target !== undefined && isServiceFile(target))
    return advise`to let the service read it, run this as root:
      ${bareCommand(await commandToShareWithService(target))}`;
  return "check that the daemon's user can read it";
}

/**
 * Returns the real path of a file, or undefined if this process cannot resolve it. A command that we suggest
 * to root, such as `chmod`, must name the real path. Otherwise, another user could use a link or ".." to make
 * root change one of root's own files.
 */
export async function findRealPath(path: string): Promise<string | undefined> {
  return await unlessFileSystemHangs(path, () => realpath(path)).catch(() => undefined);
}

/**
 * Returns the command after which only the owner of a file and the service can read it. The owner of
 * /etc/vault.d could first replace the file, or a directory above it, with a link to one of root's files. So
 * `chgrp` gets `-h`, and only runs in the directory that the path names now.
 */
export async function commandToShareWithService(path: string): Promise<string> {
  const daemon = await findDaemonAccount();
  const group = daemon ? toShellWord(await findGroupName(daemon.gid)) : 'vault-snapshotd';
  const share = (file: string) => [
    `chgrp -h ${group} ${toShellWord(file)}`,
    `chmod 0640 ${toShellWord(file)}`,
  ];
  if (['/etc/vault.d', PRIVATE_DIRECTORY].includes(dirname(path))) return toSingleCommand(...share(path));
  const directory = toShellWord(dirname(path));
  return toSingleCommand(`cd -P ${directory}`, `[ "$PWD" = ${directory} ]`, ...share(`./${basename(path)}`));
}
