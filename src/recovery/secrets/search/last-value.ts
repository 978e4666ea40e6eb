// An item that Vault no longer serves gets its last value back. The operator rarely knows when it was lost, so the
// search goes back through the snapshots until it has that value.

import { type Advice, SnapshotError } from '../../../errors.ts';
import type { TimelineGap } from '../../../selection/decide.ts';
import { compareWithLive } from '../compare-with-live.ts';
import type { Difference, ItemPaths } from '../difference.ts';
import type { VersionStamp } from '../kv.ts';
import { withNamespace } from '../live-cluster.ts';
import type { DecryptedSnapshot, SearchContext } from './history-reader.ts';
import { describeVersion, isSameVersion, wasWrittenBefore } from './versions.ts';

interface LastValue {
  /** The snapshot with the last version, or failing that, with the most recent one. */
  readonly source: DecryptedSnapshot | undefined;
  /** The last version that a snapshot or Vault knows of. It is undefined unless the item has versions. */
  readonly lastVersion: VersionStamp | undefined;
  /** Whether older snapshots cannot change the result. */
  readonly isFinal: boolean;
}

/** Finds the last value of an item in the snapshots that were read so far, which must come latest first. */
export function findLastValue(
  snapshots: readonly DecryptedSnapshot[],
  fullPath: string,
  lastInVault: VersionStamp | undefined,
): LastValue {
  const secretIn = (contents: DecryptedSnapshot | undefined) => contents?.secrets.get(fullPath);
  const lastStored = secretIn(snapshots.find(secretIn))?.versions.at(-1);
  const lastVersion = wasWrittenBefore(lastInVault, lastStored) ? lastStored : (lastInVault ?? lastStored);

  let source: DecryptedSnapshot | undefined;
  for (const contents of snapshots) {
    const { value, version } = secretIn(contents) ?? {};
    if (!value) continue;
    if (!lastVersion || isSameVersion(version, lastVersion))
      return { source: contents, lastVersion, isFinal: true };
    if (!source || wasWrittenBefore(secretIn(source)?.version, version)) source = contents;
  }
  const oldest = snapshots.at(-1)!;
  const isFinal = lastVersion
    ? source !== undefined && oldest.takenAt < lastVersion.createdAt
    : oldest.reader.folders.has(fullPath);
  return { source, lastVersion, isFinal };
}

/** Compares the value of a single item in this snapshot with the cluster. It asks unless that is `wanted`. */
export async function planFromSnapshot(
  { recovery, live, sources }: SearchContext,
  request: ItemPaths,
  source: DecryptedSnapshot,
  wanted: VersionStamp | undefined,
  otherGaps: (difference: Difference) => readonly TimelineGap[] = () => [],
): Promise<Difference> {
  const { path } = request;
  const fullPath = withNamespace(live, path);
  const [compared] = await compareWithLive(request, source, live);
  const difference = { ...compared!, takenAt: source.takenAt, source: source.snapshot };
  if (!difference.write) return difference;

  const gaps = [...describeLostVersion(fullPath, difference.version, wanted), ...otherGaps(difference)];
  const refusal = await sources.findRefusal(recovery, live, source.snapshot, { path, gaps });
  return refusal ? { ...difference, write: undefined, refusal } : difference;
}

/** Returns a gap unless the stored version is the wanted one. */
export function describeLostVersion(
  fullPath: string,
  stored: VersionStamp | undefined,
  wanted: VersionStamp | undefined,
): readonly TimelineGap[] {
  if (!wanted || isSameVersion(stored, wanted)) return [];
  const has = stored ? describeVersion(stored) : 'no version';
  const fact = `it has ${has} of ${fullPath}, but the last one was ${describeVersion(wanted)}`;
  const advice = 'check that the older value still works. --versions lists what the snapshots have';
  return [{ kind: 'newer state', error: new SnapshotError('refused', fact, { advice }) }];
}

/**
 * Returns the result for a path that was not found in `snapshot`, or without one, in any snapshot. If a snapshot
 * that the search has not seen could have the path, the result says so instead of `message`.
 */
export async function explainNotFound(
  { recovery, sources }: SearchContext,
  path: string,
  snapshot?: DecryptedSnapshot,
  message?: string,
): Promise<Difference> {
  const [gap] = await sources.walk.findGaps(recovery, snapshot?.snapshot);
  const explain = (fact: string, fix: Advice): Difference => ({
    path,
    state: 'gone',
    caveats: [{ subject: path, message: fact, fix }],
  });
  if (gap?.kind === 'damaged' || gap?.kind === 'unreadable')
    return {
      path,
      state: gap.error.reworded({ message: `cannot read all snapshots: ${gap.error.message}` }),
    };
  if (gap)
    return explain(`not found, but the search is incomplete: ${gap.error.message}`, gap.error.parts.advice);
  if (message)
    return explain(message, 'check the path. To search all snapshots, leave out --before and --snapshot');
  return { path, state: 'gone' };
}
