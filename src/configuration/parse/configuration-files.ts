import { isFileSystemError, isPermissionDenied, unlessFileSystemHangs } from '../../base/file-system.ts';
import { readTrustedFile, type TrustedUsers, UntrustedFile } from '../../base/users/trusted-file.ts';
import { type Advice, advise, bareCommand, cli, reasonOf, SnapshotError } from '../../errors.ts';
import {
  adviseIfReplaceable,
  adviseToOpenVaultDirectory,
  commandToShareWithService,
  findRealPath,
} from '../file-repairs.ts';
import { isServiceFile, VAULT_DIRECTORY } from '../service.ts';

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
  const isDenied = isFileSystemError(cause, 'EACCES');
  if (
    isDenied &&
    path.startsWith(`${VAULT_DIRECTORY}/`) &&
    (await isPermissionDenied(VAULT_DIRECTORY, 'enter'))
  )
    return await adviseToOpenVaultDirectory();

  const target = isDenied ? await findRealPath(path) : undefined;
  if (target === undefined || !isServiceFile(target)) return "check that the daemon's user can read it";
  return (
    (await adviseIfReplaceable(path)) ??
    advise`to let the service read it, run this as root: ${bareCommand(await commandToShareWithService(target))}`
  );
}
