import { type Command, CommanderError } from 'commander';
import type { Host } from '../base/host.ts';
import { findNearestWord } from '../base/text/nearest.ts';
import { VERSION } from '../base/version.ts';
import { SnapshotError } from '../errors.ts';
import type { ParsedCommand } from './context.ts';
import { createProgram, findRecoveryFeature, RECOVERY_COMMANDS } from './program.ts';
import { RECOVERY_PART } from './recovery-part.ts';

const WITHOUT_RECOVERY_HELP = `These need the full build, because this one is without recovery:
  ${RECOVERY_COMMANDS.join(', ')}, verify --keys`;

/**
 * Returns the command with its arguments and flags. Returns undefined if it has only printed help, the
 * version or completions.
 */
export async function parseCommandLine(host: Host): Promise<ParsedCommand | undefined> {
  // Only `init` needs the names of the storage drivers, such as `s3`. Importing the drivers would slow down
  // every other command.
  const driverNames = host.argv.includes('init')
    ? (await import('../drivers/drivers.ts')).DRIVERS_BY_NAME.keys()
    : [];
  const program = createProgram(driverNames);
  if (!RECOVERY_PART) program.addHelpText('after', WITHOUT_RECOVERY_HELP);

  const { sharedFlags, words } = splitLeadingFlags(host.argv);
  const [first, ...rest] = words;
  if (first === 'complete') {
    host.out(complete(host.env.COMP_LINE ?? '', program));
    return undefined;
  }
  if (['version', '-v', '--version'].includes(first ?? '')) {
    host.out(`vault-snapshotd ${VERSION}${RECOVERY_PART ? '' : ' (without recovery)'}\n`);
    return undefined;
  }
  const [helpTopic] = rest;
  if (first === 'help' && helpTopic && !listCommandNames(program).includes(helpTopic))
    throw unknownCommandError(helpTopic, program);

  const getOutHelpWidth = () => (host.isStdoutTerminal ? host.columns() : 80);
  // Keep commander from exiting and from printing errors, and record which command it has matched.
  let parsed: ParsedCommand | undefined;
  for (const command of [program, ...program.commands])
    command
      .exitOverride()
      .configureOutput({ writeOut: host.out, writeErr: () => undefined, getOutHelpWidth });
  for (const command of program.commands)
    command.action(() => {
      parsed = { name: command.name(), args: command.args, flags: command.opts() };
    });

  // Commander only accepts a command's flags after its name.
  const argv =
    first && listCommandNames(program).includes(first) ? [first, ...sharedFlags, ...rest] : host.argv;
  try {
    await program.parseAsync(first === 'help' ? [...rest, '--help'] : argv, { from: 'user' });
  } catch (error) {
    if (!(error instanceof CommanderError)) throw error;
    if (error.exitCode === 0) return undefined;
    throw toUsageError(error);
  }
  if (parsed && !RECOVERY_PART) refuseRecovery(parsed);
  return parsed && withConfigArgument(parsed, program);
}

function refuseRecovery(command: ParsedCommand): void {
  const feature = findRecoveryFeature(command);
  if (feature === undefined) return;
  throw new SnapshotError('usage', `"${feature}" needs the full build`, {
    advice: 'run it on a host with the full build, because this one leaves out recoveries',
  });
}

/** Separates the flags that every command has, such as `--config FILE`, from the start of the arguments. */
function splitLeadingFlags(argv: readonly string[]) {
  let count = 0;
  for (;;) {
    const word = argv[count] ?? '';
    if (word === '--config' || word === '--cluster') count += 2;
    else if (/^--(?:json$|config=|cluster=)/.test(word)) count += 1;
    else return { sharedFlags: argv.slice(0, count), words: argv.slice(count) };
  }
}

/** Shortens commander's message, and points to the help unless the message already has a hint. */
function toUsageError(error: CommanderError): SnapshotError {
  const message = error.message
    .replace(/^error: /, '')
    .replace(/\. Expected \d+ arguments? but got .*$/s, '')
    .replace(/^command-argument value (.+) is invalid for argument '\w+'/, '$1 is invalid')
    .replace('\n', ' ');
  const hasHint = /did you mean|Use a|choices are/i.test(message);
  return new SnapshotError('usage', hasHint ? message : `${message}: add --help to see the flags`);
}

/**
 * Returns the words that can come next in this command line, one per line, for the shell's tab completion. If
 * the result is empty, the shell completes file names instead.
 */
function complete(line: string, { commands }: Command): string {
  const words = line.split(/\s+/);
  const partialWord = words.pop() ?? '';
  const command = commands.find((candidate) => words.includes(candidate.name()));
  const flags = command?.options ?? [];
  const needsValue = flags.some(({ long, required }) => long === words.at(-1) && required);
  const names = commands.map((candidate) => candidate.name()).filter((name) => name !== 'daemon');
  const next = command ? flags.map(({ long }) => long ?? '') : names;
  const offered = needsValue ? [] : next.filter((word) => word.startsWith(partialWord));
  return offered.map((word) => `${word}\n`).join('');
}

/**
 * Treats `vault-snapshotd FILE` like `vault-snapshotd --config FILE`. The Lucretius agent takes its
 * configuration file as an argument. An argument that does not look like a path is reported as an unknown
 * command, because a misspelled command also ends up here.
 */
function withConfigArgument(command: ParsedCommand, program: Command): ParsedCommand {
  const [path] = command.args;
  if (command.name !== 'daemon' || path === undefined) return command;
  if (!/[/.]/.test(path)) throw unknownCommandError(path, program);
  if (command.flags.config !== undefined)
    throw new SnapshotError('usage', `two configuration files: ${path} and ${command.flags.config}`);
  return { ...command, args: [], flags: { ...command.flags, config: path } };
}

function unknownCommandError(word: string, program: Command): SnapshotError {
  if (listCommandNames(program).includes(word))
    return new SnapshotError('usage', `write "${word}" before its flags`);
  const suggestion = findNearestWord(word, listCommandNames(program));
  const hint = suggestion ? `did you mean "${suggestion}"?` : 'see "vault-snapshotd help"';
  return new SnapshotError('usage', `unknown command "${word}": ${hint}`);
}

function listCommandNames({ commands }: Command): readonly string[] {
  return commands.map((command) => command.name());
}
