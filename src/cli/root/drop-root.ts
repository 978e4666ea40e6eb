// `root/` decides as which user a command runs that root has started. Root trusts a configuration completely,
// or not at all: see `base/users/trusted-file.ts` for the rule.
//
// | the command                                   | trusted configuration | otherwise                 |
// | --------------------------------------------- | --------------------- | ------------------------- |
// | handles keys or the operator's token          | stays root            | refuses, in `load`        |
// | does the service's work, on a host with D-Bus | `run-as-service.ts`   | `run-as-service.ts`       |
// | anything else, including the daemon           | stays root            | `run-as-user.ts`          |
//
// A process that stays root applies the rule again whenever it loads the configuration. So it does not help an
// attacker to replace a file after the check in this file.

import { existsSync } from 'node:fs';
import { type Host, TERMINAL_WIDTH_VARIABLE } from '../../base/host.ts';
import type { Note } from '../../base/note.ts';
import { findUserName, type User } from '../../base/users/accounts.ts';
import { isOwnDescriptor, trustedUsersOf, type UntrustedFile } from '../../base/users/trusted-file.ts';
import { checkServerRestart } from '../../check/check-server-restart.ts';
import { findUntrustedFile } from '../../configuration/load.ts';
import { findDaemonAccount, isServiceFile } from '../../configuration/service.ts';
import { explainDistrust } from '../../configuration/untrusted-file.ts';
import { findConfig, sourceOf } from '../clusters/load-configuration.ts';
import { type Flags, type ParsedCommand, RECOVERY_CONFIG_PATH } from '../context.ts';
import { handlesKeys } from '../program.ts';
import { findSudoPrefix, SUDO_VARIABLE } from '../sudo.ts';
import { passOnVerdict } from './inherited-verdict.ts';
import { runAsService } from './run-as-service.ts';
import { runAsUser } from './run-as-user.ts';

const COMMANDS_WITHOUT_CONFIG = ['init', 'keygen'];

/**
 * Runs the command as another user, and returns its exit code. Returns undefined if the command has to run in
 * this process instead.
 */
export async function dropRoot(command: ParsedCommand, host: Host): Promise<number | undefined> {
  const { name, flags } = command;
  if (handlesKeys(command) || COMMANDS_WITHOUT_CONFIG.includes(name)) return undefined;

  const config = findConfig(flags);
  const untrusted = await findFirstUntrusted(config, host);
  const distrust = untrusted && (await explainDistrust(untrusted));
  const isOnTerminal = host.isStdoutTerminal && host.isStderrTerminal;
  const sudo = findSudoPrefix(host);
  const variables = {
    ...passOnVerdict({ distrust, notes: name === 'check' ? await inspectHost(flags, host) : [] }),
    ...(isOnTerminal && { [TERMINAL_WIDTH_VARIABLE]: String(host.columns()) }),
    ...(sudo && { [SUDO_VARIABLE]: sudo }),
  };

  const exitCode = await runAsService(command, host, variables);
  if (exitCode !== undefined || !untrusted || !distrust) return exitCode;

  const user = await chooseUser(config, untrusted);
  const { path, reason } = distrust;
  const notice = `running as ${await findUserName(user.uid)}: root does not trust ${path}, because ${reason}`;
  (await import('../render/print.ts')).printNotice(notice, host);
  return await runAsUser(user, config, host, variables);
}

/** Returns the problems for `check` that the service could not see, because its unit hides all other users. */
export async function inspectHost(flags: Flags, host: Host): Promise<readonly Note[]> {
  const blockers = host.isRoot ? await checkServerRestart(findConfig(flags)) : [];
  return [...blockers, ...(await warnIfUntrusted(flags, host))];
}

/** Warns about a file that a recovery would refuse, so that nobody finds out during an outage. */
async function warnIfUntrusted(flags: Flags, host: Host): Promise<readonly Note[]> {
  const isDefault = findConfig(flags) === findConfig({});
  const untrusted = await findFirstUntrusted(
    findConfig(isDefault ? { config: RECOVERY_CONFIG_PATH } : flags),
    host,
  );
  if (!untrusted) return [];
  const { path, reason, fix } = await explainDistrust(untrusted);
  return [{ message: `${path}: recoveries will refuse this file, because ${reason}`, fix }];
}

async function findFirstUntrusted(config: string, host: Host): Promise<UntrustedFile | undefined> {
  // A pipe can only be read once, which `load` has to do.
  return isOwnDescriptor(config)
    ? undefined
    : await findUntrustedFile(sourceOf(config, host, trustedUsersOf(host)));
}

/**
 * Returns the daemon's user for the daemon's configuration. Any other file runs as the user who can change it,
 * because that user must not get the daemon's snapshots and credentials just by having root look at a file.
 */
async function chooseUser(config: string, { path, writer }: UntrustedFile): Promise<User> {
  const isDaemonsConfig = (isServiceFile(config) && existsSync(config)) || isServiceFile(path);
  return (isDaemonsConfig ? await findDaemonAccount() : undefined) ?? writer;
}
