import { toShellWord } from '../../base/text/shell-word.ts';
import type { CommandContext } from '../context.ts';

interface Choice {
  readonly snapshotName: string;
  /** The one path of `recover` that the snapshot is right for. Its other paths might have newer data. */
  readonly path: string | undefined;
  /** The cluster's name, or an empty string if the configuration has only one cluster. */
  readonly cluster: string;
}

/** Returns the current command line, changed so that it uses this snapshot. It can be pasted into a shell. */
export function formatCommandFor(
  { snapshotName, path, cluster }: Choice,
  { host: { argv }, args, flags }: CommandContext,
): string {
  const flagsEnd = argv.includes('--') ? argv.indexOf('--') : argv.length;
  const kept = argv.slice(0, flagsEnd).filter((word, index) => {
    const isSelector =
      /^--(before|snapshot)(=|$)/.test(word) || /^--(before|snapshot)$/.test(argv[index - 1] ?? '');
    return !isSelector && word !== '--sidecar';
  });
  if (cluster && !flags.cluster) kept.push('--cluster', cluster);
  const words = ['vault-snapshotd', ...kept, '--snapshot', snapshotName, ...argv.slice(flagsEnd)];
  if (path === undefined) return words.map(toShellWord).join(' ');
  const isPath = (word: string, index: number) =>
    args.includes(word) && !/^--(namespace|to)$/.test(words[index - 1] ?? '');
  const withOnePath = words
    .filter((word, index) => !isPath(word, index))
    .toSpliced(words.findIndex(isPath), 0, path);
  return withOnePath.map(toShellWord).join(' ');
}
