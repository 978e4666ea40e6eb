// Finds the facts that the plan of `recover` shows for a folder: when each secret was last changed, which ones were
// changed more than once, and which ones are new. They help the operator tell damage from an intended change, such as
// a rotated password. Nothing here decides what is written.

import { inParallel } from '../../../base/async/parallel.ts';
import { ignoreFailure } from '../../../errors.ts';
import type { Difference, LastChange, LaterChanges } from '../difference.ts';
import * as kv from '../kv.ts';
import { withNamespace } from '../live-cluster.ts';
import { listCanaryPaths } from './canary-paths.ts';
import { type ItemEvent, type PathChange, readChanges } from './changes.ts';
import { type DecryptedSnapshot, HistoryReader, type SearchContext } from './history-reader.ts';
import { wasWrittenBefore } from './versions.ts';

/**
 * Reads the changes of a folder since the snapshot before `earlier`, latest first. This is for a state that a flag has
 * named. The changes only inform the operator, so the recovery also continues without them.
 */
export async function readRecentChanges(context: SearchContext, earlier: DecryptedSnapshot, path: string) {
  const { recovery, live, sources } = context;
  const wanted = { paths: [withNamespace(live, path)], engines: [] };
  const history = await HistoryReader.open(recovery, live, sources.walk, wanted);
  const reading = readChanges({ ...context, history }, history.readAround(earlier), path);
  const steps = await ignoreFailure(Array.fromAsync(reading), recovery.signal);
  if (!steps) recovery.print(`${path}: cannot read its history, so the plan might not show every change`);
  return steps?.flatMap(({ changes }) => changes) ?? [];
}

/** `changes` must come latest first, and `differences` must have every item that the folder had at `time`. */
export async function findLaterChanges(
  context: SearchContext,
  folderPath: string,
  time: Date,
  changes: readonly PathChange[],
  differences: readonly Difference[],
): Promise<LaterChanges> {
  const namespace = withNamespace(context.live, '');
  const isLater = ({ latestMs }: ItemEvent) => latestMs >= time.getTime();
  const events = changes.flatMap((change) => change.events).filter(isLater);
  events.sort((a, b) => a.latestMs - b.latestMs);
  const eventsByPath = Map.groupBy(events, ({ path }) => path.slice(namespace.length));

  const lastChanges = new Map<string, LastChange>();
  const changedRepeatedly = new Set<string>();
  for (const difference of differences) {
    const ownEvents = eventsByPath.get(difference.path) ?? [];
    const lastChange = findLastChange(difference, ownEvents.at(-1));
    if (lastChange) lastChanges.set(difference.path, lastChange);
    if (wasChangedRepeatedly(difference, ownEvents)) changedRepeatedly.add(difference.path);
  }
  return {
    lastChanges,
    changedRepeatedly,
    ...(await findNewItems(context, folderPath, differences, new Set(eventsByPath.keys()))),
    olderChange: changes.find((change) => !change.events.every(isLater)),
  };
}

/** Vault's version counts first, because the events can be from before the operator has read the list. */
function findLastChange(
  { state, version, liveVersion }: Difference,
  event: ItemEvent | undefined,
): LastChange | undefined {
  if (state === 'deleted' && liveVersion?.deletedAt) return { time: liveVersion.deletedAt, isExact: true };
  if (state === 'changed' && liveVersion && wasWrittenBefore(version, liveVersion))
    return { time: liveVersion.createdAt, isExact: true };
  if (!event) return undefined;
  const recordedTime = event.next?.createdAt ?? event.time;
  return { time: recordedTime ?? new Date(event.afterMs), isExact: recordedTime !== undefined };
}

function wasChangedRepeatedly(
  { state, version, liveVersion }: Difference,
  events: readonly ItemEvent[],
): boolean {
  const wasCreatedAgain = state === 'changed' && events[0]?.kind === 'deleted';
  if (events.length > 1 || wasCreatedAgain) return true;
  // The numbers also show the versions that `max_versions` has removed.
  if (!version || !liveVersion || !wasWrittenBefore(version, liveVersion)) return false;
  return state !== 'changed' || liveVersion.number !== version.number + 1;
}

/** Finds the items that the chosen state lacks. Those that the token cannot read are left out. */
async function findNewItems(
  { recovery, live }: SearchContext,
  folderPath: string,
  differences: readonly Difference[],
  changedPaths: ReadonlySet<string>,
): Promise<Pick<LaterChanges, 'created' | 'goneAgain'>> {
  const { signal } = live.server;
  const store = await kv.requireEngine(live, folderPath);
  const listed = (await ignoreFailure(kv.listSecrets(store, folderPath), signal)) ?? [];
  const oldPaths = new Set([kv.ROOT_POLICY, ...differences.map(({ path }) => path)]);
  const canaryPaths = listCanaryPaths(recovery.loaded.values.canary);
  const paths = [...new Set([...listed, ...changedPaths])]
    .filter((path) => !oldPaths.has(path) && !canaryPaths.includes(withNamespace(live, path)))
    .sort();

  const created: string[] = [];
  const goneAgain: string[] = [];
  const read = (path: string) => ignoreFailure(kv.readWithVersion(store, path), signal);
  for (const [index, served] of (await inParallel(paths, read, signal)).entries()) {
    const path = paths[index]!;
    if (served?.value) created.push(path);
    else if (served && changedPaths.has(path)) goneAgain.push(path);
  }
  return { created, goneAgain };
}
