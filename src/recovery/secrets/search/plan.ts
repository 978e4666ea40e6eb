// This folder finds what a recovery writes. It never guesses which state the operator means:
//
// - A time or a snapshot names one state: `chosen-state.ts`.
// - Without one, a lost item gets its last value: `last-value.ts`. So does a disabled engine: `disabled-engine.ts`.
// - For a folder or an item that Vault still serves, the operator chooses a time from a list: `changes.ts`.
//   `split-by-time.ts` forms its entries, and `change-list.ts` reads it page by page. In a folder, they then
//   choose the secrets, with the facts from `later-changes.ts`.
//
// This file decides which of these applies to each path, and asks Vault first: `vault-versions.ts`. `search.ts`
// then reads the snapshots with `history-reader.ts`, and `source-check.ts` decides whether they can be used.
// `versions.ts` compares versions, `canary-paths.ts` names the daemon's own secrets, and `list-versions.ts` is
// for `recover --versions`.

import { formatCount, formatTime } from '../../../base/units.ts';
import { advise, bareCommand, ignoreFailure } from '../../../errors.ts';
import { listNames } from '../../../monitoring/problems/problem.ts';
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
import { adviseUndeletingExpired } from '../write/undelete.ts';
import { ChangeList } from './change-list.ts';
import { listVersionChanges, type PathChange } from './changes.ts';
import { explainNotFound } from './last-value.ts';
import { openSearch, searchSnapshots } from './search.ts';
import type { SourceCheck } from './source-check.ts';
import { planFromVault, readVersionsOfSecret } from './vault-versions.ts';

/** Lets the operator choose a change. They can only answer `older` if allowed. */
export type ChooseChange = (
  path: string,
  changes: readonly PathChange[],
  mightHaveOlder: boolean,
) => Promise<PathChange | 'older'>;

export interface Planner {
  readonly recovery: Recovery;
  readonly live: LiveCluster;
  readonly selector: SnapshotSelector;
  /** This is undefined without a terminal, and with `--yes`. */
  readonly chooseChange: ChooseChange | undefined;
  /** The lists that were read from snapshots so far, by their path. The caller has to close them. */
  readonly lists: Map<string, ChangeList>;
}

/** A request for which Vault is not enough. */
export type SnapshotTask =
  /** The flags name the state, or else the item is lost. */
  | { readonly kind: 'search'; readonly request: RecoveryRequest }
  | { readonly kind: 'chosen time'; readonly request: RecoveryRequest; readonly change: PathChange }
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

  const list = planner.lists.get(path);
  if (list) return { kind: 'needs a choice', request, known: list.known };

  const versions = await readVersionsOfSecret(live, path);
  const isLost = !path.endsWith('/') && !(await existsForOperator(await kv.requireEngine(live, path), path));
  if (isLost)
    return (versions.length > 0 && (await planFromVault(live, request, versions.at(-1)!))) || search;

  const known = listVersionChanges(path, versions, recovery.host.clock.now());
  if (known.length > 0 && !chooseChange) return describeChoices(recovery, request, known);
  const change = known.length > 0 ? await chooseChange!(path, known, true) : 'older';
  if (change === 'older') return { kind: 'needs a choice', request, known };
  return (await planVersionAt(planner, request, change.before)) ?? { kind: 'chosen time', request, change };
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
      differences.push(...(await planChange(planner, sources, task.request, task.change)));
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
  const { recovery, live, chooseChange, lists } = planner;
  const { path, targetPath } = request;
  let list = lists.get(path);
  const isNew = !list;
  if (!list) {
    const wanted = { items: [request], engines: [] };
    const { context, first } = await openSearch(recovery, live, snapshot, wanted, sources);
    list = new ChangeList(context, first, path, known);
  }

  // A list cannot continue after an error, so it is only kept if this function gets to its end.
  lists.delete(path);
  let choice: PathChange | 'older';
  try {
    const changes = isNew ? await list.findNext() : list.shown;
    if (isNew && changes.length > 0 && list.expired.length > 0)
      recovery.print(`${path}: ${describeExpiries(list)}, which the list does not show`);
    if (changes.length === 0 || !chooseChange) {
      await list.close();
      if (changes.length > 0) return [describeChoices(recovery, request, changes)];
      if (list.pathExists) return [await describeNoChange(list, request, snapshot)];
      return [await explainNotFound(list.context, targetPath)];
    }
    choice = isNew ? 'older' : await chooseChange(path, list.shown, list.mightHaveOlder);
    while (choice === 'older') {
      await list.showMore();
      choice = await chooseChange(path, list.shown, list.mightHaveOlder);
    }
  } catch (error) {
    await list.close();
    throw error;
  }
  lists.set(path, list);
  // Vault is only enough for a change that it shows itself. After a restore, it lacks the others.
  const fromVault = list.known.includes(choice) && (await planVersionAt(planner, request, choice.before));
  return fromVault ? [fromVault] : await planChange(planner, sources, request, choice);
}

/** Plans the time before a change from the list, just as if the operator had passed it with `--before`. */
async function planChange(
  { recovery, live, lists }: Planner,
  sources: SourceCheck,
  request: RecoveryRequest,
  change: PathChange,
) {
  const { before } = change;
  const walk = await startWalk(recovery, { ...sources.walk.request, before }, [request.path]);
  const wanted = { items: [request], engines: [], before, changes: lists.get(request.path)?.found };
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

function describeExpiries({ expired }: ChangeList): string {
  return `${formatCount(expired.length, 'secret')} expired (${listNames(expired.map(({ name }) => name))})`;
}

async function describeNoChange(
  list: ChangeList,
  { path, targetPath }: RecoveryRequest,
  latest: Snapshot,
): Promise<Difference> {
  const { recovery, live, sources } = list.context;
  const fact = 'no value was deleted or overwritten, compared with these snapshots';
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
  const store = await kv.requireEngine(live, path);
  if (store.kind !== 'versioned') return { path, state: 'same', caveats: [caveat] };

  const fix = 'to compare and recover it, add --snapshot with one from before its change';
  const caveats = [caveat, { subject: path, message: 'metadata was not compared', fix }];
  const [first] = list.expired;
  if (!first) return { path, state: 'same', caveats };
  const advice = adviseUndeletingExpired(live, store, `${path}${first.name}`, first.versionNumber);
  return {
    path,
    state: 'expired',
    caveats: [{ subject: path, message: describeExpiries(list), fix: advice }, ...caveats],
  };
}
