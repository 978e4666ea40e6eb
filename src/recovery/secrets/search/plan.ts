// This folder finds what a recovery writes. It never guesses which state the operator means:
//
// - A time or a snapshot names one state: `chosen-state.ts`.
// - Without one, a lost item gets its last value: `last-value.ts`. So does a disabled engine: `disabled-engine.ts`.
// - For a folder or an item that Vault still serves, the operator chooses a time from a list: `changes.ts`.
//
// This file decides which of these applies to each path, and asks Vault first: `vault-versions.ts`. `search.ts`
// then reads the snapshots with `history-reader.ts`, and `source-check.ts` decides whether they can be used.
// `versions.ts` compares versions, `canary-paths.ts` names the daemon's own secrets, and `list-versions.ts` is
// for `recover --versions`.

import { formatTime } from '../../../base/units.ts';
import { advise, bareCommand, ignoreFailure } from '../../../errors.ts';
import type { SnapshotSelector } from '../../../selection/candidates.ts';
import { withLatestIntact } from '../../../selection/choose.ts';
import { OtherNodes } from '../../../selection/other-nodes.ts';
import type { Snapshot } from '../../../selection/read-snapshot.ts';
import { readTimelineSince } from '../../../selection/read-timeline.ts';
import { TimelineWalk, type WalkRequest } from '../../../selection/timeline-walk.ts';
import type { Recovery } from '../../recovery.ts';
import { forgottenSlashError } from '../check-request.ts';
import type { Caveat, Difference, RecoveryRequest } from '../difference.ts';
import * as kv from '../kv.ts';
import { existsForOperator, type LiveCluster } from '../live-cluster.ts';
import { listVersionChanges, type PathChange, readChanges } from './changes.ts';
import type { SearchContext } from './history-reader.ts';
import { explainNotFound } from './last-value.ts';
import { openSearch, searchSnapshots } from './search.ts';
import type { SourceCheck } from './source-check.ts';
import { planFromVault, readVersionsOfSecret } from './vault-versions.ts';

/** Lets the operator choose a change, and returns the time before it. They can only answer `older` if allowed. */
export type ChooseChange = (
  path: string,
  changes: readonly PathChange[],
  mightHaveOlder: boolean,
) => Promise<Date | 'older'>;

export interface Planner {
  readonly recovery: Recovery;
  readonly live: LiveCluster;
  readonly selector: SnapshotSelector;
  /** This is undefined without a terminal, and with `--yes`. */
  readonly chooseChange: ChooseChange | undefined;
}

/** A request for which Vault is not enough. */
export type SnapshotTask =
  /** The flags name the state, or else the item is lost. */
  | { readonly kind: 'search'; readonly request: RecoveryRequest }
  | { readonly kind: 'chosen time'; readonly request: RecoveryRequest; readonly before: Date }
  /** The operator has already seen the changes in `known`. */
  | {
      readonly kind: 'needs a choice';
      readonly request: RecoveryRequest;
      readonly known: readonly PathChange[];
    };

/** Plans a request without any snapshot, or says what is left to do with snapshots. */
export async function planWithVault(
  planner: Planner,
  request: RecoveryRequest,
): Promise<Difference | SnapshotTask> {
  const { recovery, live, selector, chooseChange } = planner;
  const { path } = request;
  const search = { kind: 'search', request } as const;
  if (selector.snapshot) return search;
  if (selector.before) return (await planVersionAt(planner, request, selector.before)) ?? search;

  const versions = await readVersionsOfSecret(live, path);
  const isLost = !path.endsWith('/') && !(await existsForOperator(await kv.requireEngine(live, path), path));
  if (isLost)
    return (versions.length > 0 && (await planFromVault(live, request, versions.at(-1)!))) || search;

  const known = listVersionChanges(path, versions, recovery.host.clock.now());
  if (known.length > 0 && !chooseChange) return describeChoices(recovery, request, known);
  const before = known.length > 0 ? await chooseChange!(path, known, true) : 'older';
  if (before === 'older') return { kind: 'needs a choice', request, known };
  return (await planVersionAt(planner, request, before)) ?? { kind: 'chosen time', request, before };
}

/** Plans the version that a secret had right before this time, if Vault still has it. */
async function planVersionAt({ recovery, live }: Planner, request: RecoveryRequest, before: Date) {
  const versions = await readVersionsOfSecret(live, request.path);
  const version = versions.findLast(({ createdAt }) => createdAt < before);
  if (!version || (version.deletedAt && version.deletedAt < before)) return undefined;
  const plan = await planFromVault(live, request, version);
  // A write or deletion at that very time, as in the list of changes, proves that Vault had these versions then.
  const isProven = versions.some(({ createdAt, deletedAt }) =>
    [createdAt, deletedAt].map(Number).includes(Number(before)),
  );
  return !plan || isProven || (await rulesOutRestore(recovery, before)) ? plan : undefined;
}

/** After a restore, Vault no longer knows the versions that it had before. In case of doubt, the operator decides. */
async function rulesOutRestore(recovery: Recovery, since: Date): Promise<boolean> {
  const timeline = await ignoreFailure(readTimelineSince(recovery, since), recovery.signal);
  if (!timeline) recovery.print('cannot list the snapshots, so a restore since that time would go unnoticed');
  const { entries = [], listed = [] } = timeline ?? {};
  const reasons = listed.map(({ manifest }) => manifest?.reason);
  if (reasons.includes('before a restore') || reasons.includes('after a restore')) return false;
  const isSingleNode = listed[0]?.manifest?.raft_nodes.length === 1;
  const gap =
    entries.find(({ candidates }) => candidates.length === 0)?.gaps[0] ??
    (isSingleNode ? undefined : await new OtherNodes().findGapSince(recovery, since));
  if (!gap) return true;
  recovery.print(
    `cannot tell whether the cluster was restored since ${formatTime(since)}: ${gap.error.message}`,
  );
  return (await recovery.confirm?.('If it was not, Vault still has the right version. Use that?')) ?? false;
}

/**
 * Starts the walk for a recovery. A single secret can also be found in a later snapshot, so if there is none before
 * the time, this starts at the latest one.
 */
export async function startWalk(recovery: Recovery, request: WalkRequest, paths: readonly string[]) {
  const walk = await TimelineWalk.start(recovery, request, 'items');
  const needsEarlier = !request.before || paths.some((path) => path.endsWith('/'));
  if (needsEarlier || walk.timeline.entries.length > 0) return walk;
  return await TimelineWalk.start(recovery, { ...request, before: undefined }, 'items');
}

/** Plans the tasks and the disabled engines. `snapshot` is the latest one that the flags allow. */
export async function planWithSnapshots(
  planner: Planner,
  snapshot: Snapshot,
  sources: SourceCheck,
  { tasks, engines }: { readonly tasks: readonly SnapshotTask[]; readonly engines: readonly string[] },
): Promise<readonly Difference[]> {
  const { recovery, live, selector, chooseChange } = planner;
  const items = tasks.filter(({ kind }) => kind === 'search').map(({ request }) => request);
  const wanted = { items, engines, before: selector.before };
  const found =
    items.length + engines.length > 0 ? await searchSnapshots(recovery, live, snapshot, wanted, sources) : [];

  const differences = found.filter(({ state }) => state !== 'folder');
  for (const task of tasks) {
    const { path, targetPath } = task.request;
    if (task.kind === 'chosen time')
      differences.push(...(await planTime(planner, sources, task.request, task.before)));
    if (task.kind === 'needs a choice')
      differences.push(...(await planChoice(planner, snapshot, sources, task)));
    if (!found.some((difference) => difference.state === 'folder' && difference.path === targetPath))
      continue;

    // The operator has forgotten the slash. They have already typed the keys, and still have to confirm the plan.
    if (!chooseChange) throw forgottenSlashError(path);
    recovery.print(`${path}: is a folder`);
    const request = { ...task.request, path: `${path}/`, targetPath: `${targetPath}/` };
    const folderTask: SnapshotTask = request.isStateChosen
      ? { kind: 'search', request }
      : { kind: 'needs a choice', request, known: [] };
    differences.push(
      ...(await planWithSnapshots(planner, snapshot, sources, { tasks: [folderTask], engines: [] })),
    );
  }
  return differences;
}

/** Reads back until there is a change, and further as long as the operator asks for older ones. */
async function planChoice(
  planner: Planner,
  snapshot: Snapshot,
  sources: SourceCheck,
  { request, known }: Extract<SnapshotTask, { kind: 'needs a choice' }>,
): Promise<readonly Difference[]> {
  const { recovery, live, chooseChange } = planner;
  const { path, targetPath } = request;
  const { context, first } = await openSearch(
    recovery,
    live,
    snapshot,
    { items: [request], engines: [] },
    sources,
  );
  const changes = [...known];
  const isNew = ({ before }: PathChange) =>
    !changes.some((other) => other.before.getTime() === before.getTime());
  const steps = readChanges(context, first, path);
  let choice: Date | 'older' = 'older';
  try {
    while (choice === 'older') {
      const step = await steps.next();
      if (step.done && changes.length === 0)
        return [
          step.value
            ? await describeNoChange(context, request, snapshot)
            : await explainNotFound(context, targetPath),
        ];
      const added = step.done ? [] : step.value.filter(isNew);
      if (!step.done && added.length === 0) continue;
      changes.push(...added);
      if (!chooseChange) return [describeChoices(recovery, request, changes)];
      choice = await chooseChange(path, changes, !step.done);
    }
  } finally {
    await steps.return(true);
  }
  const fromVault = await planVersionAt(planner, request, choice);
  return fromVault ? [fromVault] : await planTime(planner, sources, request, choice);
}

/** Plans a time that the operator has chosen from a list, just as if they had passed it with `--before`. */
async function planTime(
  { recovery, live }: Planner,
  sources: SourceCheck,
  request: RecoveryRequest,
  before: Date,
) {
  const walk = await startWalk(recovery, { ...sources.walk.request, before }, [request.path]);
  const wanted = { items: [request], engines: [], before };
  return await withLatestIntact(recovery, walk, (snapshot) =>
    searchSnapshots(recovery, live, snapshot, wanted, sources.withWalk(walk)),
  );
}

function describeChoices(
  { formatCommand }: Recovery,
  { path, targetPath }: RecoveryRequest,
  changes: readonly PathChange[],
): Difference {
  const choices = changes.map(({ what, when, before }) => ({
    subject: path,
    code: 'refused' as const,
    message: `${what}, ${when}`,
    fix: advise`to go back to before that, run: ${bareCommand(formatCommand(before, path))}`,
  }));
  const fix = 'run this in a terminal without --yes, or add --versions';
  const older = { subject: path, message: 'older changes are not listed', fix };
  return { path: targetPath, state: 'needs a choice', caveats: [...choices, older] };
}

async function describeNoChange(
  { recovery, sources }: SearchContext,
  { path, targetPath }: RecoveryRequest,
  latest: Snapshot,
): Promise<Difference> {
  const fact = 'nothing was deleted or overwritten, compared with these snapshots';
  if (path !== targetPath) {
    const fix = advise`to copy it from the latest snapshot, run:
      ${bareCommand(recovery.formatCommand(latest.name, path))}`;
    return {
      path: targetPath,
      state: 'needs a choice',
      caveats: [{ subject: path, code: 'refused', message: fact, fix }],
    };
  }
  const [gap] = await sources.walk.findGaps(recovery);
  const caveat: Caveat = gap
    ? {
        subject: path,
        code: 'refused',
        message: `${fact}, but the search is incomplete: ${gap.error.message}`,
        fix: gap.error.parts.advice,
      }
    : { subject: path, message: fact, fix: 'to see what they have, add --versions' };
  return { path, state: 'same', caveats: [caveat] };
}
