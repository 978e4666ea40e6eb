import { toShellWord } from '../base/text/shell-word.ts';
import type { CommandContext } from './context.ts';

interface Choice {
  /** The name of a snapshot, or a time for `--before`. */
  readonly state: string | Date;
  /** The paths of `recover` that the state is right for. Its other paths might have newer data. */
  readonly path: string | readonly string[] | undefined;
  /** Replaces the value of `--to`. */
  readonly to?: string | undefined;
  /** The cluster's name, or an empty string if the configuration has only one cluster. */
  readonly cluster: string;
}

/** Returns the current command line, changed so that it uses this state. It can be pasted into a shell. */
export function formatCommandFor(choice: Choice, context: CommandContext): string {
  return `vault-snapshotd ${formatArguments(choice, context.host.argv, context)}`;
}

/** Returns the arguments with which `recover` also replaces the values that differ from this state. */
export function formatOverwriteCommand(choice: Choice, context: CommandContext): string {
  const argv = context.host.argv.filter((word) => word !== '--overwrite' && word !== '--no-overwrite');
  const flagsEnd = argv.includes('--') ? argv.indexOf('--') : argv.length;
  return formatArguments(choice, argv.toSpliced(flagsEnd, 0, '--overwrite'), context);
}

function formatArguments(
  { state, path, to, cluster }: Choice,
  argv: readonly string[],
  { args, flags }: CommandContext,
): string {
  const paths = [path ?? []].flat();
  const flagsEnd = argv.includes('--') ? argv.indexOf('--') : argv.length;
  // An item of a folder needs its own target.
  const folder = `${args[0]?.replace(/^\/+|\/+$/g, '')}/`;
  const nameInFolder = paths[0]?.startsWith(folder) ? paths[0].slice(folder.length) : undefined;
  const target = to ?? (flags.to && nameInFolder && `${flags.to.replace(/\/+$/, '')}/${nameInFolder}`);
  const replaced = ['--before', '--snapshot', ...(target ? ['--to'] : [])];
  const kept = argv.slice(0, flagsEnd).filter((word, index) => {
    const isReplaced = replaced.includes(word.split('=')[0]!) || replaced.includes(argv[index - 1] ?? '');
    return !isReplaced && word !== '--sidecar';
  });
  if (target) kept.push('--to', target);
  if (cluster && !flags.cluster) kept.push('--cluster', cluster);
  const selector = state instanceof Date ? ['--before', state.toISOString()] : ['--snapshot', state];
  const words = [...kept, ...selector, ...argv.slice(flagsEnd)];
  if (path === undefined) return words.map(toShellWord).join(' ');
  const isPath = (word: string, index: number) =>
    args.includes(word) && !/^--(namespace|to)$/.test(words[index - 1] ?? '');
  const withPaths = words
    .filter((word, index) => !isPath(word, index))
    .toSpliced(words.findIndex(isPath), 0, ...paths);
  return withPaths.map(toShellWord).join(' ');
}
