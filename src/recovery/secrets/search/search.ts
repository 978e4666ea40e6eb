// This folder finds lost items in snapshots. The operator rarely knows when a secret was deleted, so the search
// goes back through the timeline, and shows each snapshot to one *finder* for each path, until all are done.
//
// - `history-reader.ts` decrypts the snapshots, and follows engines that were moved.
// - `item-finder.ts`, `folder-finder.ts` and `engine-finder.ts` are the finders, and share `finder.ts`.
// - `source-check.ts` decides whether the snapshot that a finder has picked can be used.
// - `key-history.ts` notices a transit key that was trimmed, or deleted and created again.
// - `canary-paths.ts` names the daemon's own secrets, which are not recovered with their folder.
// - `list-versions.ts` lists every version in every snapshot, for `recover --versions`.

import { toShellWord } from '../../../base/text/shell-word.ts';
import { SnapshotError } from '../../../errors.ts';
import type { VersionStamp } from '../../../vault/kv.ts';
import type { Recovery } from '../../recovery.ts';
import type { Snapshot } from '../../select/read-snapshot.ts';
import { TimelineWalk } from '../../select/timeline-walk.ts';
import type { Difference, RecoveryRequest } from '../difference.ts';
import { checkEngines } from '../engines/engines.ts';
import { type LiveCluster, withNamespace } from '../live-cluster.ts';
import { EngineFinder } from './engine-finder.ts';
import type { Finder } from './finder.ts';
import { FolderFinder } from './folder-finder.ts';
import { type DecryptedSnapshot, HistoryReader, type WantedPaths } from './history-reader.ts';
import { ItemFinder } from './item-finder.ts';
import { findLostKeyVersions } from './key-history.ts';
import type { SourceCheck } from './source-check.ts';

interface Wanted {
  readonly items: readonly RecoveryRequest[];
  readonly engines: readonly string[];
}

/** Finds the items in this snapshot or an older one, and compares them with the cluster. Writes nothing. */
export async function searchSnapshots(
  recovery: Recovery,
  live: LiveCluster,
  snapshot: Snapshot,
  { items, engines }: Wanted,
  sources: SourceCheck,
): Promise<readonly Difference[]> {
  const itemPaths = items.map(({ path }) => withNamespace(live, path));
  const enginePaths = engines.map((path) => withNamespace(live, path));
  const wanted = { paths: [...itemPaths, ...enginePaths], engines: enginePaths };
  const { history, first } = await openHistory(recovery, live, snapshot, sources.walk, wanted);
  refuseWrongPaths(first, itemPaths, live.program);
  await sources.confirmAuthentic(recovery, live, first);

  const context = {
    recovery,
    live,
    sources,
    laterPaths: history.laterPaths,
    latestVersions: new Map<string, VersionStamp>(),
  };
  const itemFinders = items.map((request) =>
    request.path.endsWith('/') ? new FolderFinder(context, request) : new ItemFinder(context, request),
  );
  const engineFinders = engines.map((path) => new EngineFinder(context, path));
  const finders = [...itemFinders, ...engineFinders];

  const searching = new Set<Finder>(finders);
  const inspect = async (contents: DecryptedSnapshot) => {
    for (const [path, { versions }] of contents.secrets)
      if (versions.length > 0 && !context.latestVersions.has(path))
        context.latestVersions.set(path, versions.at(-1)!);
    for (const finder of searching) if ((await finder.inspect(contents)) === 'done') searching.delete(finder);
  };
  await inspect(first);
  if (searching.size > 0 && !sources.walk.request.snapshot)
    for await (const contents of history.readOlder(first.takenAt)) {
      await inspect(contents);
      if (searching.size === 0) break;
    }

  const differences = await collectDifferences(finders);
  await checkEngines(
    recovery,
    live,
    engineFinders.flatMap(({ engine }) => engine ?? []),
  );
  for (const lostKey of await findLostKeyVersions(context, first, items, [...differences.values()]))
    differences.set(lostKey.path, lostKey);
  return [...differences.values()].map((difference) => explainMove(difference, history, live));
}

/**
 * Reads the first snapshot. A snapshot that the operator has named is their last hope, so if a move of an engine
 * might hide the paths there, this reads it again in another way.
 */
async function openHistory(
  recovery: Recovery,
  live: LiveCluster,
  snapshot: Snapshot,
  walk: TimelineWalk,
  wanted: WantedPaths,
) {
  const history = await HistoryReader.open(recovery, live, walk, wanted);
  const first = await history.readFirst(snapshot);
  if (!walk.request.snapshot) return { history, first };

  // Another engine was moved to this path. Try the one that had the path when the snapshot was taken.
  if (first.secrets.size === 0 && history.replacedMounts.size > 0) {
    history.forgetMoves();
    return { history, first: await history.readFirst(snapshot) };
  }

  const mountPaths = [...first.reader.mounts].map(([uuid, path]) => history.laterPaths.get(uuid) ?? path);
  const hasAllEngines = wanted.paths.every((path) =>
    mountPaths.some((mountPath) => path.startsWith(mountPath)),
  );
  if (hasAllEngines || !snapshot.destination) return { history, first };

  // The engine might have been moved and then disabled. Only the later snapshots can show that.
  const walkFromLatest = await TimelineWalk.start(recovery, { purpose: 'inspect' }, 'items');
  const wholeHistory = await HistoryReader.open(recovery, live, walkFromLatest, wanted);
  for await (const { takenAt } of wholeHistory.skim()) if (takenAt <= snapshot.takenAt) break;
  return { history: wholeHistory, first: await wholeHistory.readFirst(snapshot) };
}

/** Throws if the snapshot shows that a path is not what the operator takes it for. */
function refuseWrongPaths({ reader }: DecryptedSnapshot, paths: readonly string[], program: string): void {
  for (const path of reader.folders) {
    const advice = `write ${path}/. If there was also a secret with this name, add --before TIME`;
    if (!reader.found.has(path)) throw new SnapshotError('usage', 'is a folder', { subject: path, advice });
  }
  for (const path of paths) {
    const { type = 'kv' } = reader.findEngine(path) ?? {};
    const advice = `to recover it, first rename the new engine with "${program} secrets move"`;
    if (type !== 'kv')
      throw new SnapshotError('refused', `is in use, but was a ${type} engine`, { subject: path, advice });
  }
}

/** Returns the results by path. If the operator has named both an item and its folder, the item's result wins. */
async function collectDifferences(finders: readonly Finder[]): Promise<Map<string, Difference>> {
  const differences = new Map<string, Difference>();
  for (const finder of finders)
    for (const difference of await finder.finish())
      if (finder instanceof ItemFinder || !differences.has(difference.path))
        differences.set(difference.path, difference);
  return differences;
}

/** If nothing was found because the path's engine was moved, this adds the new path to the result. */
function explainMove(difference: Difference, { moves }: HistoryReader, live: LiveCluster): Difference {
  const { path, state } = difference;
  const fullPath = withNamespace(live, path);
  const [from, to] = [...moves].find(([oldPath]) => fullPath.startsWith(oldPath)) ?? [];
  if (state !== 'gone' || !from || !to) return difference;
  const newPath = `${to}${fullPath.slice(from.length)}`.slice(withNamespace(live, '').length);
  const caveat = {
    subject: path,
    message: `not found, because ${from} was moved to ${to}`,
    fix: `write ${toShellWord(newPath)}`,
  };
  return { ...difference, caveats: [caveat] };
}
