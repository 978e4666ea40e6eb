import type { TimelineWalk } from '../../../selection/timeline-walk.ts';
import type { SecretVersion } from '../../barrier/kv-records.ts';
import { matchesWantedPath, type StoredSecret } from '../../barrier/secret-reader.ts';
import type { Recovery } from '../../recovery.ts';
import type { LiveCluster } from '../live-cluster.ts';
import { HistoryReader } from './history-reader.ts';

/**
 * One version of an item, and the snapshots that have it. The field names appear in the output of
 * `recover --versions`.
 */
export interface VersionHistory {
  /** The path of the item, with its namespace. */
  readonly path: string;
  /** The number of the version. It is undefined for a policy, and for a secret in KV version 1. */
  readonly version: number | undefined;
  readonly written: string | undefined;
  /**
   * The time of the latest snapshot in which this is the current version. It is undefined if the version was
   * replaced before any snapshot was taken.
   */
  last_seen: string | undefined;
  /** The time of the oldest snapshot in which this is the current version. */
  first_seen: string | undefined;
  /** The number of snapshots in which this is the current version. */
  snapshots: number;
  /** The name of the snapshot from `last_seen`. With it, `--snapshot` recovers this version. */
  name?: string;
}

/**
 * Lists the versions of the items at these paths in all snapshots, latest first. If the latest snapshots lack
 * a path, `missingSince` has the time of the snapshot in which that path went missing. `gaps` says why there
 * might be more versions.
 */
export async function listVersions(
  recovery: Recovery,
  live: LiveCluster,
  walk: TimelineWalk,
  paths: readonly string[],
) {
  const versions = new Map<string, VersionHistory>();
  const missingSince = new Map<string, Date>();
  const seenPaths = new Set<string>();
  const history = await HistoryReader.open(recovery, live, walk, { paths, engines: [] });
  for await (const { name: snapshotName, takenAt, secrets } of history.skim()) {
    for (const path of paths) {
      if ([...secrets.keys()].some((name) => matchesWantedPath(name, path))) seenPaths.add(path);
      else if (!seenPaths.has(path)) missingSince.set(path, takenAt);
    }
    for (const [path, secret] of secrets)
      recordVersions(versions, path, secret, { name: snapshotName, takenAt });
  }
  return { versions: [...versions.values()], missingSince, gaps: await walk.findGaps(recovery) };
}

/** Adds the versions of one item in one snapshot to `histories`. The snapshots must come latest first. */
function recordVersions(
  histories: Map<string, VersionHistory>,
  path: string,
  secret: StoredSecret,
  { name, takenAt }: { readonly name: string; readonly takenAt: Date },
): void {
  // A policy or a secret in KV version 1 has no versions. Treat it as a single version, which is identified
  // by the hash of its value (`fingerprint`).
  const versions: readonly Partial<SecretVersion>[] = secret.versions.length > 0 ? secret.versions : [{}];
  const latestFirst = versions.filter(({ isDestroyed }) => !isDestroyed).reverse();
  for (const { number: version, createdAt } of latestFirst) {
    const written = createdAt?.toISOString();
    // The version number alone is not unique, because a secret that was deleted and written again begins with
    // version 1. So the ID also includes the time at which the version was written.
    const id = JSON.stringify([path, version ?? secret.fingerprint, written]);
    const history = histories.get(id) ?? {
      path,
      version,
      written,
      last_seen: undefined,
      first_seen: undefined,
      snapshots: 0,
    };
    histories.set(id, history);

    const isCurrentVersion = version === versions.at(-1)?.number;
    if (!isCurrentVersion) continue;
    history.first_seen = takenAt.toISOString();
    history.last_seen ??= history.first_seen;
    history.name ??= name;
    history.snapshots += 1;
  }
}
