import type { Note } from '../../../base/note.ts';
import { formatTime } from '../../../base/units.ts';
import { advise, cli, quotedCommand, SnapshotError } from '../../../errors.ts';
import { formatUnsealCommand } from '../../../recovery/barrier/sealed-namespaces.ts';
import { withTemporaryKit } from '../../../recovery/make-kit.ts';
import type { Recovery } from '../../../recovery/recovery.ts';
import {
  type Change,
  compareEntries,
  compareItems,
  type EntryChanges,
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
import { type CommandContext, printsToTerminal } from '../../context.ts';
import { addMissingZone, parsePastTime } from '../../parse-past-time.ts';
import type { Result, Row } from '../../result.ts';
import { withRecovery } from '../recovery.ts';

/**
 * If there are more changes than this, a summary above the table shows the number of changes in each folder.
 */
const MAX_ROWS_WITHOUT_SUMMARY = 40;
const MAX_SUMMARY_LINES = 10;

const NOT_COMPARED_WITH_KEYS =
  'not compared: what always changes, such as tokens, leases, cubbyholes, issued certificates and the canary';
const NOT_COMPARED_WITHOUT_KEYS =
  'not compared without --keys: secrets, entities, identity groups, audit devices, mounts and all other settings. ' +
  'Tokens and leases are never compared';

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
    return describeDiff(before, after, listCanaryPaths(loaded.values.canary), context);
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

function describeDiff(
  before: SnapshotContents,
  after: SnapshotContents,
  ignoredPaths: readonly string[],
  context: CommandContext,
): Result {
  const changes = compareItems(before, after).filter(({ path }) => !ignoredPaths.includes(path));
  const entries = compareEntries(before, after);
  const records = compareRecordCounts(before, after, [...entries, ...changes]);
  // A terminal has no room for five columns of numbers.
  const counts = printsToTerminal(context)
    ? [...entries.map(describeEntries), ...records.map(describeRecords)]
    : [...entries.map(toEntryRow), ...records];
  const rows = [...changes.map((change) => ({ ...change })), ...counts];
  const [from, to] = [before, after].map(
    ({ snapshot }) => `${snapshot.name} (${formatTime(snapshot.takenAt)})`,
  );

  const comparesWithLatest = context.args[1] === undefined;
  if (comparesWithLatest && from === to && rows.length === 0) {
    // The named snapshot is the latest, so it was compared with itself. Do not say "no changes found",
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
  const summary = `${from} to ${to}${rows.length === 0 ? `: no changes found${scope}` : ''}`;
  const notCompared = after.hasKeys ? NOT_COMPARED_WITH_KEYS : NOT_COMPARED_WITHOUT_KEYS;
  return {
    summary: [summary, notCompared, ...countByFolder(changes)],
    rows,
    problems: sealed.map(describeUncompared),
  };
}

type RecordCounts = Readonly<{ path: string; records_before: number; records_after: number }>;

/**
 * Returns a row for each engine whose number of records has changed. It leaves out an engine that was compared
 * and has no changes, such as one that only has more versions of the canary.
 */
function compareRecordCounts(
  before: SnapshotContents,
  after: SnapshotContents,
  changes: readonly { readonly path: string }[],
): readonly RecordCounts[] {
  const isUnchanged = (mount: string) =>
    [before, after].every(({ comparedMounts }) => comparedMounts.includes(mount)) &&
    !changes.some(({ path }) => path.startsWith(mount));
  const rows: RecordCounts[] = [];
  for (const path of new Set([...before.records.keys(), ...after.records.keys()])) {
    const countBefore = before.records.get(path) ?? 0;
    const countAfter = after.records.get(path) ?? 0;
    if (countBefore !== countAfter && !isUnchanged(path))
      rows.push({ path, records_before: countBefore, records_after: countAfter });
  }
  return rows;
}

function describeEntries({ path, ...counts }: EntryChanges): Row {
  const parts = Object.entries(counts).flatMap(([change, count]) => (count > 0 ? `${count} ${change}` : []));
  return { path, change: `other entries: ${parts.join(', ')}` };
}

function describeRecords({ path, records_before, records_after }: RecordCounts): Row {
  return { path, change: `records: ${records_before} before, ${records_after} after` };
}

function toEntryRow({ path, added, changed, removed }: EntryChanges): Row {
  return { path, entries_added: added, entries_changed: changed, entries_removed: removed };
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
    message: 'secrets and settings not compared: this namespace has its own seal',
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
