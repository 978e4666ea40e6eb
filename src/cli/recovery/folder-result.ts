// The last lines of `recover` for a folder: what still differs from the chosen state, and how to get it back.

import { type Note, toNote } from '../../base/note.ts';
import { formatCount } from '../../base/units.ts';
import { advise, cli, SnapshotError } from '../../errors.ts';
import { listNames } from '../../monitoring/problems/problem.ts';
import type { Difference } from '../../recovery/secrets/difference.ts';
import type { CommandContext } from '../context.ts';
import { formatOverwriteCommand } from '../format-command.ts';
import type { Result } from '../result.ts';

/** What it takes to print the operator's command line with other flags. */
export interface PrintedCommand {
  readonly context: CommandContext;
  /** The cluster's name, or an empty string if the configuration has only one cluster. */
  readonly cluster: string;
}

/** The states of the items that have nothing to get back. */
const SETTLED_STATES: readonly Difference['state'][] = ['same', 'newer', 'gone'];

/** `recovered` has the paths that were written, or in a dry run, that would be. */
export function addFolderResult(
  result: Result,
  differences: readonly Difference[],
  recovered: ReadonlySet<string>,
  command: PrintedCommand,
): Result {
  const folders = differences.flatMap(({ folder }) => folder ?? []);
  if (folders.length === 0) return result;
  const { flags } = command.context;
  const items = differences.filter(isCountable);
  // Nobody can get an expired item back, so in a folder, it neither differs nor makes the command fail.
  const isExpired = ({ state, folder }: Difference) => state === 'expired' && folder !== undefined;
  const expiredCount = items.filter(isExpired).length;
  const open = items.filter((item) => !SETTLED_STATES.includes(item.state) && !isExpired(item));
  const differingCount = open.filter(({ path }) => !recovered.has(path)).length;
  const noun = folders.every(({ hasOnlySecrets }) => hasOnlySecrets) ? 'secret' : 'item';
  const back = formatCount(open.length - differingCount, noun);
  const expired = expiredCount > 0 ? `${expiredCount} expired, ` : '';
  const counts = flags.dryRun
    ? `${back} would be recovered, ${expired}${differingCount} would still differ`
    : `${back} recovered, ${expired}${differingCount} still ${differingCount === 1 ? 'differs' : 'differ'}`;
  const failedPaths = differences
    .filter((item) => !isCountable(item) && item.state !== 'same' && !recovered.has(item.path))
    .map(({ path }) => path);
  const failures =
    failedPaths.length > 0 ? `not recovered: ${listNames(failedPaths)}. Apart from that, ` : '';

  const kept = differences.filter(({ heldBack, write }) => heldBack?.write && !write);
  const byState = Map.groupBy(kept, ({ folder }) => folder!.state.valueOf());
  // The refusal of a single deleted secret already has its command.
  const groups = [...byState.values()].filter((group) => group.length > 1 || !group[0]!.refusal);
  return {
    ...result,
    summary: [...(result.summary ?? []), `${failures}${counts} from the chosen state`],
    problems: [...result.problems, ...groups.map((group) => describeKept(group, command))],
    ...(!flags.json && { isSummaryLast: true }),
  };
}

/** A whole folder or engine stands for an unknown number of items, and without a choice, nothing was compared. */
function isCountable({ path, folder, state }: Difference): boolean {
  return folder !== undefined || (!path.endsWith('/') && state !== 'needs a choice');
}

/** Returns the note with one command for these items, which must have the same chosen state. */
function describeKept(kept: readonly Difference[], { context, cluster }: PrintedCommand): Note {
  const paths = [...new Set(kept.map(({ folder }) => folder!.path))];
  const command = formatOverwriteCommand({ state: kept[0]!.folder!.state, path: paths, cluster }, context);
  const isSingle = kept.length === 1;
  const fact = `${formatCount(kept.length, 'value')} ${isSingle ? 'was' : 'were'} not replaced`;
  const names = listNames(kept.map(({ path }) => path));
  const advice = advise`${describePurpose(kept)}, run ${cli(command)}`;
  const note = toNote(undefined, new SnapshotError('refused', `${fact} (${names})`, { advice }));
  return kept.every(({ hasOnlyWarnings }) => hasOnlyWarnings) ? toWarning(note) : note;
}

/** A value that the choice does not cover was probably changed on purpose, such as a rotated password. */
function describePurpose(kept: readonly Difference[]): string {
  const otherCount = kept.filter(({ heldBack }) => !heldBack?.isCovered).length;
  if (otherCount === 0) return `to replace ${kept.length === 1 ? 'it' : 'all of them'}`;
  if (otherCount < kept.length) return `to replace all of them, including ${otherCount} from other changes`;
  return otherCount === 1
    ? 'nothing, unless that change was a mistake, too. To undo it'
    : 'nothing, unless those changes were mistakes, too. To undo them';
}

export function toWarning({ code: _, ...note }: Note): Note {
  return note;
}

/** Merges the notes that only differ in their subject, for example after Ctrl-C among hundreds of secrets. */
export function mergeIdenticalNotes(notes: readonly Note[]): readonly Note[] {
  const groups = Map.groupBy(notes, ({ code, message, fix }) => JSON.stringify([code, message, fix]));
  return [...groups.values()].map((group) => {
    const subjects = group.flatMap(({ subject }) => subject ?? []);
    return subjects.length > 1 ? { ...group[0]!, subject: listNames(subjects) } : group[0]!;
  });
}
