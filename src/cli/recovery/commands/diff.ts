import type { Note } from '../../../base/note.ts';
import { formatTime } from '../../../base/units.ts';
import { advise, cli, quotedCommand, SnapshotError } from '../../../errors.ts';
import { formatUnsealCommand } from '../../../recovery/barrier/sealed-namespaces.ts';
import { withTemporaryKit } from '../../../recovery/make-kit.ts';
import type { Recovery } from '../../../recovery/recovery.ts';
import {
  type Change,
  compareItems,
  groupByFolder,
  readSnapshotContents,
  type SnapshotContents,
} from '../../../recovery/secrets/compare-snapshots.ts';
import { getKeysToDecrypt } from '../../../recovery/secrets/preflight.ts';
import { listCanaryPaths } from '../../../recovery/secrets/search/canary-paths.ts';
import type { SnapshotSelector } from '../../../selection/candidates.ts';
import { withSnapshot } from '../../../selection/choose.ts';
import type { Snapshot } from '../../../selection/read-snapshot.ts';
import type { WalkRequest } from '../../../selection/timeline-walk.ts';
import { loadSingleCluster } from '../../clusters/clusters.ts';
import type { CommandContext } from '../../context.ts';
import { addMissingZone, parsePastTime } from '../../parse-past-time.ts';
import type { Result, Row } from '../../result.ts';
import { withRecovery } from '../recovery.ts';

/**
 * If there are more changes than this, a summary above the table shows the number of changes in each folder.
 */
const MAX_ROWS_WITHOUT_SUMMARY = 40;
const MAX_SUMMARY_LINES = 10;

/** Shows what changed between two snapshots. */
export async function run(context: CommandContext): Promise<Result> {
  const request: WalkRequest = { purpose: 'inspect', isSpoolOptional: true };
  const oldRequest = { ...request, ...parseSelector(context.args[0]) };
  const newRequest = { ...request, ...parseSelector(context.args[1]) };
  const loaded = await loadConfigurationFor(context);
  const compare = async (recovery: Recovery, oldSnapshot: Snapshot, newSnapshot: Snapshot) => {
    const withKeys = await getKeysToDecrypt(recovery, oldSnapshot, newSnapshot);
    const read = (snapshot: Snapshot) =>
      withTemporaryKit(withKeys, snapshot, (withKit) => readSnapshotContents(withKit, snapshot));
    const before = await read(oldSnapshot);
    const after = await read(newSnapshot);
    const comparesWithLatest = context.args[1] === undefined;
    return describeDiff(before, after, listCanaryPaths(loaded.values.canary), comparesWithLatest);
  };
  return await withRecovery(loaded, context, 'continue', (recovery) =>
    withSnapshot(recovery, oldRequest, (oldSnapshot) =>
      withSnapshot(recovery, newRequest, (newSnapshot) => compare(recovery, oldSnapshot, newSnapshot)),
    ),
  );
}

/**
 * Loads the configuration, which is optional if both arguments are paths of files. The loader decides that by
 * `flags.snapshot`: it needs no configuration file if that flag is a path, which means that it contains a
 * slash. So this sets the flag to a path only if both arguments are paths.
 */
async function loadConfigurationFor(context: CommandContext) {
  const { args, flags } = context;
  if (args.length !== 2) return await loadSingleCluster(context);
  const snapshot = args.find((arg) => !arg.includes('/')) ?? args[0]!;
  return await loadSingleCluster({ ...context, flags: { ...flags, snapshot } });
}

/**
 * Builds the result. `comparesWithLatest` says that the operator has named only one snapshot, so `after` is
 * the latest snapshot.
 */
function describeDiff(
  before: SnapshotContents,
  after: SnapshotContents,
  ignoredPaths: readonly string[],
  comparesWithLatest: boolean,
): Result {
  const changes = compareItems(before, after).filter(({ path }) => !ignoredPaths.includes(path));
  const rows = [...changes.map((change) => ({ ...change })), ...compareRecordCounts(before, after)];
  const [from, to] = [before, after].map(
    ({ snapshot }) => `${snapshot.name} (${formatTime(snapshot.takenAt)})`,
  );

  if (comparesWithLatest && from === to && rows.length === 0) {
    // The named snapshot is the latest, so it was compared with itself. Do not say "nothing has changed",
    // because the operator could take that as a statement about the running cluster.
    const advice = advise`To see what has changed since then, run ${cli('snapshot')} first`;
    return {
      summary: [advise`nothing to compare: ${from!} is the latest snapshot. ${advice}`],
      rows,
      problems: [],
    };
  }

  const sealed = [...new Set([...before.sealedNamespaces, ...after.sealedNamespaces])].sort();
  const scope = sealed.length > 0 ? ` outside of ${sealed.join(', ')}` : '';
  const summary = `${from} to ${to}${rows.length === 0 ? `: nothing has changed${scope}` : ''}`;
  return { summary: [summary, ...countByFolder(changes)], rows, problems: sealed.map(describeUncompared) };
}

/** Returns a row for each engine whose number of records has changed. */
function compareRecordCounts(before: SnapshotContents, after: SnapshotContents): readonly Row[] {
  const rows: Row[] = [];
  for (const path of new Set([...before.records.keys(), ...after.records.keys()])) {
    const countBefore = before.records.get(path) ?? 0;
    const countAfter = after.records.get(path) ?? 0;
    if (countBefore !== countAfter)
      rows.push({ path, records_before: countBefore, records_after: countAfter });
  }
  return rows;
}

/** Returns lines such as `secret/team/: 55 removed`. */
function countByFolder(changes: readonly Change[]): readonly string[] {
  if (changes.length <= MAX_ROWS_WITHOUT_SUMMARY) return [];
  const folders = groupByFolder(changes, MAX_SUMMARY_LINES).filter(({ count }) => count !== undefined);
  return folders.slice(0, MAX_SUMMARY_LINES).map(({ path, count, change }) => `${path}: ${count} ${change}`);
}

/** Returns the warning about a namespace with its own seal. */
function describeUncompared(namespace: string): Note {
  const open = advise`run ${cli('shell --snapshot NAME')} for each snapshot`;
  return {
    subject: namespace,
    message: 'secrets not compared: this namespace has its own seal',
    fix: advise`to read them, ${open}, then ${quotedCommand(formatUnsealCommand(namespace))} there`,
  };
}

/**
 * Parses an argument, which is a time, a name or a file. Without an argument, it selects the latest snapshot.
 */
function parseSelector(text: string | undefined): SnapshotSelector {
  const withZone = text && addMissingZone(text);
  if (withZone) throw new SnapshotError('usage', `${text}: add the time zone, such as ${withZone} for UTC`);
  const before = text === undefined ? undefined : parsePastTime(text);
  return before ? { before } : { snapshot: text };
}
