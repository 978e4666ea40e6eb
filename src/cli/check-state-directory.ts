import type { Note } from '../base/note.ts';
import { warnIfFallbackDirectory } from '../base/users/fallback-directory.ts';
import { isOwnDescriptor } from '../base/users/trusted-file.ts';
import { findOldUnitDirectory } from '../configuration/service.ts';
import { findStateDirectory } from '../configuration/state-directory.ts';
import { ignoreCodes } from '../errors.ts';
import { findConfig, findConfiguredSpoolPath } from './clusters/load-configuration.ts';
import type { CommandContext } from './context.ts';

/** Recommends a lasting state directory if the daemon only has a fallback directory. */
export async function warnIfStateIsTemporary(context: CommandContext): Promise<readonly Note[]> {
  const { flags, host } = context;
  // A configuration from a pipe cannot be read again.
  if (flags.offline || isOwnDescriptor(findConfig(flags))) return [];
  if ((await findConfiguredSpoolPath(context)) !== undefined) return [];

  const oldUnitDirectory = host.isRoot ? await findOldUnitDirectory() : undefined;
  // If there is no usable directory at all, the check "spool" reports that.
  const path =
    oldUnitDirectory?.path ??
    (await ignoreCodes(findStateDirectory({ configured: undefined, ...host }), 'spool_failed'));
  return path === undefined ? [] : warnIfFallbackDirectory(path);
}
