// What the finders for an item, a folder and an engine have in common.

import { formatTime } from '../../../base/units.ts';
import { SnapshotError } from '../../../errors.ts';
import type { VersionStamp } from '../../../vault/kv.ts';
import type { Recovery } from '../../recovery.ts';
import type { TimelineGap } from '../../select/decide.ts';
import type { Caveat, Difference } from '../difference.ts';
import type { LiveCluster } from '../live-cluster.ts';
import type { DecryptedSnapshot } from './history-reader.ts';
import type { SourceCheck } from './source-check.ts';

/** Looks for one path of the command line. */
export interface Finder {
  /** Gets one snapshot after the other, latest first, until it is done or there are no more. */
  inspect(contents: DecryptedSnapshot): Promise<'done' | 'needs older'>;
  /** Returns what it has found. Nothing in the result can be written unless its snapshot was confirmed. */
  finish(): Promise<readonly Difference[]>;
}

export interface SearchContext {
  readonly recovery: Recovery;
  readonly live: LiveCluster;
  readonly sources: SourceCheck;
  /** The latest known path of each mount, by its UUID. */
  readonly laterPaths: ReadonlyMap<string, string>;
  /**
   * The current version of each KV secret in the latest snapshot that knows the secret, by its path with the
   * namespace. That snapshot might not have the value, because the version can be destroyed.
   */
  readonly latestVersions: ReadonlyMap<string, VersionStamp>;
}

/** Whether `version` was written before `other`. Items without versions are never older. */
export function wasWrittenBefore(
  version: VersionStamp | undefined,
  other: VersionStamp | undefined,
): boolean {
  if (!version || !other) return false;
  const differenceMs = version.createdAt.getTime() - other.createdAt.getTime();
  return differenceMs === 0 ? version.number < other.number : differenceMs < 0;
}

/** Returns a gap if a snapshot, or the metadata in Vault, shows that there was a version after this one. */
export function findNewerVersion(
  { latestVersions, sources }: SearchContext,
  fullPath: string,
  { version, lostVersion }: Pick<Difference, 'version' | 'lostVersion'>,
): readonly TimelineGap[] {
  // With `--before`, the operator has chosen to ignore what only Vault knows.
  const known = [sources.walk.request.before ? undefined : lostVersion, latestVersions.get(fullPath)];
  const newer = known.find((candidate) => wasWrittenBefore(version, candidate));
  if (!version || !newer) return [];
  const describe = ({ number, createdAt }: VersionStamp) => `version ${number} from ${formatTime(createdAt)}`;
  const fact = `it has ${describe(version)} of ${fullPath}, but the last one was ${describe(newer)}`;
  const advice = 'check that the older value still works. --versions lists what the snapshots have';
  return [{ kind: 'newer state', error: new SnapshotError('refused', fact, { advice }) }];
}

/** Returns the result for a path that was not found if it could be in a snapshot that the search has not seen. */
export async function explainIncompleteSearch(
  { recovery, sources }: SearchContext,
  path: string,
): Promise<Difference | undefined> {
  const [gap] = await sources.walk.findGaps(recovery);
  if (gap === undefined) return undefined;
  const { kind, error } = gap;
  if (kind === 'damaged' || kind === 'unreadable')
    return { path, state: error.reworded({ message: `cannot read all snapshots: ${error.message}` }) };
  const caveat: Caveat = {
    subject: path,
    message: `not found, but the search is incomplete: ${error.message}`,
    fix: error.advice,
  };
  return { path, state: 'gone', caveats: [caveat] };
}
