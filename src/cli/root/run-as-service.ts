// If root starts a command that only needs the daemon's permissions, the command runs as the daemon's user
// instead. It runs in a temporary systemd unit with the settings of the service.

import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import type { Host } from '../../base/host.ts';
import { OPEN_PRIVATE_DIRECTORY } from '../../configuration/file-repairs.ts';
import { selectSettingVariables } from '../../configuration/keys/variables.ts';
import {
  buildServiceCommand,
  findServiceName,
  OLD_UNIT,
  PRIVATE_DIRECTORY,
  VAULT_DIRECTORY,
} from '../../configuration/service.ts';
import { advise, quotedCommand, SnapshotError } from '../../errors.ts';
import { findConfig } from '../clusters/load-configuration.ts';
import type { ParsedCommand } from '../context.ts';

/** Exit codes from this value up mean that systemd could not start the command. */
const FIRST_SYSTEMD_EXIT_CODE = 200;
/** With this code, systemd could not enter the unit's "WorkingDirectory=". */
const EXIT_CHDIR = 200;

const SERVICE_COMMANDS = new Set([
  'daemon',
  'snapshot',
  'check',
  'list',
  'verify',
  'prune',
  'copy',
  'report',
]);

/**
 * Runs the command as the daemon's user in a temporary systemd unit, and returns its exit code. Returns
 * undefined if the command has to run in this process instead.
 */
export async function runAsService(
  command: ParsedCommand,
  host: Host,
  variables: Readonly<Record<string, string>>,
): Promise<number | undefined> {
  if (!doesServiceWork(command, host)) return undefined;
  const unit = `vault-snapshotd-by-hand-${host.pid}`;
  const launcher = await buildServiceCommand(host, unit);
  if (!launcher) return undefined;

  const variableArgs = Object.entries(variables).map(([name, value]) => `--setenv=${name}=${value}`);
  const [program = '', ...args] = [...launcher, ...variableArgs, ...host.command, ...host.argv];
  // Detach the child from this terminal. Otherwise, the daemon's user could read what root types there. As a
  // result, Ctrl-C does not reach the child, so the signals are forwarded to its systemd unit below.
  const child = spawn(program, args, { stdio: ['ignore', 'pipe', 'pipe'], detached: true });
  child.stdout.setEncoding('utf8').on('data', host.out);
  child.stderr.setEncoding('utf8').on('data', host.err);
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const)
    host.on(signal, () => void execFile('systemctl', ['kill', `--signal=${signal}`, unit]));

  const [code] = (await once(child, 'close')) as [number | null];
  if (code === null || code < FIRST_SYSTEMD_EXIT_CODE) return code ?? 1;
  const service = await findServiceName();
  if (code === EXIT_CHDIR && service !== OLD_UNIT)
    throw new SnapshotError('config_invalid', `${service} cannot enter ${PRIVATE_DIRECTORY}`, {
      advice: advise`if a link in ${VAULT_DIRECTORY} points to it, delete that link, and find out who has created it.
        Otherwise, run this as root: ${OPEN_PRIVATE_DIRECTORY}`,
    });
  throw new SnapshotError('config_invalid', `${service} cannot start (exit code ${code})`, {
    advice: advise`a user, path or credential in the unit might not exist, or it cannot run
        ${host.command[0]!}: see ${quotedCommand(`systemctl cat ${service}`)} and the journal`,
  });
}

/**
 * Whether the command needs the service's settings. It must use the daemon's configuration file, and no file
 * from the command line. With variables that set keys, it has another configuration, which the unit would not
 * get. A daemon without a terminal is the service itself.
 */
function doesServiceWork({ name, args, flags }: ParsedCommand, host: Host): boolean {
  const isServiceConfig = findConfig(flags) === findConfig({}) && selectSettingVariables(host.env).size === 0;
  const isService = name === 'daemon' && !(flags.once || flags.reload || host.isStdinTerminal);
  const namesFile = args.some((word) => word.includes('/'));
  return SERVICE_COMMANDS.has(name) && isServiceConfig && !isService && !namesFile;
}
