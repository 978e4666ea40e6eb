// The fixes for a file's owner and mode. Root pastes them, so another user must not be able to redirect them. Whoever
// can change a file's directory can turn the file into a link to one of root's just before root runs the command. So
// for such a file, the fix is only a link to the guide.

import { existsSync } from 'node:fs';
import { realpath } from 'node:fs/promises';
import { unlessFileSystemHangs } from '../base/file-system.ts';
import { guideLink } from '../base/guide.ts';
import { toShellWord, toSingleCommand } from '../base/text/shell-word.ts';
import { findGroupName, findUserName } from '../base/users/accounts.ts';
import { canOthersReplace } from '../base/users/path-owner.ts';
import { type Advice, advise, bareCommand } from '../errors.ts';
import { findDaemonAccount, isServiceFile, PRIVATE_DIRECTORY, VAULT_DIRECTORY } from './service.ts';

export const REPLACEABLE_FILE_GUIDE = guideLink('docs/config.md#repair-a-file-safely');

export const OPEN_PRIVATE_DIRECTORY = bareCommand(
  `install -d -m 0750 -o root -g vault-snapshotd ${PRIVATE_DIRECTORY}`,
);

/**
 * Returns the fix if a command for this file would not be safe, and otherwise undefined. `callerUid` is the user who
 * would run that command. A file of the service is always repaired by root.
 */
export async function adviseIfReplaceable(path: string, callerUid = 0): Promise<Advice | undefined> {
  const inspect = () => canOthersReplace(path, isServiceFile(path) ? 0 : callerUid);
  if (!(await unlessFileSystemHangs(path, inspect).catch(() => true))) return undefined;
  return advise`another user can replace this file, so follow the guide to repair it
    (${REPLACEABLE_FILE_GUIDE})`;
}

/** Returns the real path of a file, or undefined if this process cannot resolve it. */
export async function findRealPath(path: string): Promise<string | undefined> {
  return await unlessFileSystemHangs(path, () => realpath(path)).catch(() => undefined);
}

/** Returns the command after which only the owner of a file and the service can read it. */
export async function commandToShareWithService(path: string): Promise<string> {
  const daemon = await findDaemonAccount();
  const group = daemon ? toShellWord(await findGroupName(daemon.gid)) : 'vault-snapshotd';
  return toSingleCommand(`chgrp ${group} ${toShellWord(path)}`, `chmod 0640 ${toShellWord(path)}`);
}

/** Lets only the service enter the directory. `chmod o+x` would expose Vault's own files to all users. */
export async function adviseToOpenVaultDirectory(): Promise<Advice> {
  const daemon = await findDaemonAccount();
  const user = daemon ? await findUserName(daemon.uid) : 'vault-snapshotd';
  const command = bareCommand(`setfacl -m ${toShellWord(`u:${user}:x`)} ${VAULT_DIRECTORY}`);
  const installStep = ['/usr/bin/setfacl', '/bin/setfacl'].some(existsSync)
    ? ''
    : 'install the package "acl", and ';
  return advise`to let the service enter ${VAULT_DIRECTORY}, ${installStep}run this as root: ${command}`;
}
