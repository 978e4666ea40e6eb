// The types that connect `run.ts` with the files in `commands/`, and the default paths of the configuration.

import type { Host } from '../base/host.ts';
import type { Progress } from '../base/progress.ts';
import type { DaemonSignals } from '../daemon/daemon.ts';
import type { Result } from './result.ts';

export const CONFIG_PATH = '/etc/vault.d/snapshot.json';
/** This file is read instead of `CONFIG_PATH` if it exists. The user `vault` cannot replace it. */
export const PRIVATE_CONFIG_PATH = '/etc/vault-snapshotd/snapshot.json';
/**
 * The default configuration of the recovery commands. That file can contain unseal keys, so the daemon must
 * not be able to read it.
 */
export const RECOVERY_CONFIG_PATH = '/etc/vault-snapshotd/recovery.json';

/**
 * The flags of all commands, in camel case: `--dry-run` is `dryRun`. Durations are in milliseconds.
 * `program.ts` declares and describes them.
 */
export interface Flags {
  readonly all?: boolean;
  readonly allowLowerThreshold?: boolean;
  readonly ask?: string;
  readonly before?: Date;
  readonly cluster?: string;
  readonly config?: string;
  readonly confirm?: string;
  readonly deleted?: boolean;
  readonly destination?: string;
  readonly dryRun?: boolean;
  readonly force?: boolean;
  readonly format?: 'json' | 'yaml';
  readonly from?: string;
  readonly json?: boolean;
  readonly keys?: readonly string[];
  readonly keep?: number;
  readonly lose?: number;
  readonly maxAge?: number;
  readonly namespace?: string;
  readonly offline?: boolean;
  readonly once?: boolean;
  readonly out?: string;
  readonly peers?: string;
  readonly product?: string;
  readonly raw?: boolean;
  readonly rehearse?: string;
  readonly reload?: boolean;
  readonly safetySnapshot?: boolean;
  readonly sendAlert?: boolean;
  readonly settings?: boolean;
  readonly sidecar?: boolean;
  readonly sign?: boolean;
  readonly since?: Date;
  readonly sizes?: boolean;
  readonly snapshot?: string;
  readonly to?: string;
  readonly versions?: boolean;
  readonly wait?: boolean;
  readonly overwrite?: boolean;
  readonly scheduled?: boolean;
  readonly withoutKms?: boolean;
  readonly yes?: boolean;
}

/**
 * Everything that a command receives: its command line, the signals that stop it, and access to the process.
 */
export interface CommandContext extends ParsedCommand, DaemonSignals {
  readonly host: Host;
  readonly progress: Progress;
}

/**
 * Whether a command reports in log lines instead of printing its result as text. Only `--once` does, which is a flag
 * of the default command, `daemon`. It does not if a person reads all its output in a terminal.
 */
export function writesLog({ name, flags, host }: Pick<CommandContext, 'name' | 'flags' | 'host'>): boolean {
  return name === 'daemon' && (flags.json === true || !host.isStdoutTerminal || !host.isStderrTerminal);
}

/** Whether the result is printed as text in a terminal. A pipe and `--json` get each field by itself. */
export function printsToTerminal({ flags, host }: Pick<CommandContext, 'flags' | 'host'>): boolean {
  return host.isStdoutTerminal && !flags.json;
}

/** What each file in `commands/` and `recovery/commands/` exports. */
export interface CommandFile {
  /** Runs the command. Returns its result, or only an exit code if there is nothing to print. */
  run(context: CommandContext): Promise<Result | number>;
}

export interface ParsedCommand {
  readonly name: string;
  readonly args: readonly string[];
  readonly flags: Flags;
}
