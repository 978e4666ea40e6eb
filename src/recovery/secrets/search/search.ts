// This folder finds lost items in snapshots. The operator rarely knows when a secret was deleted, so the
// search begins with the selected snapshot, usually the latest. For each path that this snapshot lacks, the
// search goes back through older snapshots until it finds the path.
//
// - `source-check.ts` decides whether a snapshot that the search has found can be used.
// - `key-history.ts` notices a transit key that was deleted and created again.
// - `canary-paths.ts` names the daemon's own secrets, whose changes are not reported.
// - `list-versions.ts` lists every version in every snapshot, for `recover --versions`.

import { formatTime } from '../../../base/units.ts';
import type { SnapshotError } from '../../../errors.ts';
import { matchesWantedPath } from '../../../snapshot/barrier/secret-reader.ts';
import type { Recovery } from '../../recovery.ts';
import { type ChoiceRules, type Snapshot, withSnapshot } from '../../select/choose.ts';
import { findUnseenLeader } from '../../select/unseen-leader.ts';
import { compareWithLive } from '../compare-with-live.ts';
import type { Caveat, Difference, RecoveryRequest } from '../difference.ts';
import { type LiveCluster, withNamespace } from '../live-cluster.ts';
import { readHistory, readSecrets, type SnapshotSecrets } from '../read-secrets.ts';
import { listCanaryPaths } from './canary-paths.ts';
import { describeReplacedKey, findKeyRequests, KeyHistory } from './key-history.ts';
import type { SourceCheck } from './source-check.ts';

export async function searchSnapshots(
  recovery: Recovery,
  live: LiveCluster,
  snapshot: Snapshot,
  requests: readonly RecoveryRequest[],
  rules: ChoiceRules,
  sources: SourceCheck,
): Promise<readonly Difference[]> {
  const keys = new KeyHistory(live, await findKeyRequests(live, requests));
  const search = new Search(recovery, live, sources, keys);
  const { contents, unresolved } = await search.compareSnapshot(snapshot, requests);
  keys.add(contents);
  if (unresolved.length > 0 && rules.snapshot === undefined)
    await search.searchOlder(unresolved, contents.takenAt, rules);

  // The daemon rewrites the canary for each snapshot, so it always looks changed. Hide that change, unless
  // the operator has named such a secret.
  const canaryPaths = listCanaryPaths(recovery.loaded.values.canary);
  const isCanaryNoise = ({ path, state }: Difference) =>
    state === 'changed' &&
    canaryPaths.includes(withNamespace(live, path)) &&
    !requests.some(({ targetPath }) => targetPath === path);
  return [...search.differences.values()].filter((difference) => !isCanaryNoise(difference));
}

/**
 * Compares one snapshot after the other with the running cluster, latest first, and collects the differences.
 * The result for a path comes from the latest snapshot that contains the path.
 */
class Search {
  /** The results so far, by target path. */
  readonly differences = new Map<string, Difference>();
  readonly #recovery: Recovery;
  readonly #live: LiveCluster;
  readonly #sources: SourceCheck;
  readonly #keys: KeyHistory;

  constructor(recovery: Recovery, live: LiveCluster, sources: SourceCheck, keys: KeyHistory) {
    this.#recovery = recovery;
    this.#live = live;
    this.#sources = sources;
    this.#keys = keys;
  }

  /**
   * Reads one snapshot, and records its differences. Returns its contents, and the requests for
   * which an older snapshot might help.
   */
  async compareSnapshot(verified: Snapshot, requests: readonly RecoveryRequest[]) {
    const contents = await readSecrets(this.#recovery, verified, this.#pathsOf(requests));
    const { snapshot, clusterId, takenAt } = contents;
    await this.#sources.confirmOrigin(this.#recovery, this.#live, snapshot, clusterId);

    const byRequest = await this.#recovery.progress.track('comparing with the cluster', () =>
      Promise.all(requests.map((request) => compareWithLive(request, contents, this.#live))),
    );
    const differences = byRequest.flat();
    const providesValue = differences.some(({ path, write }) => write && this.#isStillWanted(path));
    if (providesValue) await this.#sources.confirmRecent(this.#recovery, snapshot);
    for (const difference of differences)
      if (this.#isStillWanted(difference.path))
        this.differences.set(difference.path, { ...difference, takenAt });

    const unresolved: RecoveryRequest[] = [];
    for (const [index, request] of requests.entries()) {
      const ofRequest = byRequest[index]!;
      if (request.targetPath.endsWith('/')) this.#addFolderCaveat(request.targetPath, ofRequest, takenAt);
      if (needsOlderSnapshot(request, ofRequest, this.#keys.follows(request))) unresolved.push(request);
    }
    return { contents, unresolved };
  }

  /**
   * Goes back through the snapshots before this time until all requests are resolved. Each snapshot is first
   * skimmed: it is only read as far as needed, and is not verified. A snapshot that has a wanted item is then
   * read again in full, and verified.
   */
  async searchOlder(requests: readonly RecoveryRequest[], before: Date, rules: ChoiceRules): Promise<void> {
    const unresolved = new Set(requests);
    const readErrors: SnapshotError[] = [];
    const history = readHistory(this.#recovery, this.#pathsOf(requests), before, (error) =>
      readErrors.push(error),
    );
    for await (const skimmed of history) {
      const { takenAt } = skimmed;
      for (const path of this.#keys.add(skimmed))
        if (this.differences.get(path)?.state === 'same')
          this.differences.set(path, describeReplacedKey(path, takenAt));

      const promising = [...unresolved].filter((request) => this.#hasWantedItem(skimmed, request));
      if (promising.length === 0) continue;
      // Read the skimmed snapshot again in full. To select it, ask for the latest snapshot before its own
      // time plus one millisecond.
      const again = { before: new Date(takenAt.getTime() + 1), isSpoolOptional: true };
      const result = await withSnapshot(this.#recovery, again, (snapshot) =>
        this.compareSnapshot(snapshot, promising),
      );
      for (const request of promising) if (!result.unresolved.includes(request)) unresolved.delete(request);
      if (unresolved.size === 0) break;
    }

    // An item that was not found could be in a snapshot that cannot be read. So report the read error for
    // that item, instead of "not found".
    const [readError] = readErrors;
    if (readError) this.#updateNotFound(() => ({ state: readError }));

    // An item that was not found could also be in a snapshot on the disk of another node. Warn if another
    // node might have been the leader for a while.
    const unseen =
      unresolved.size > 0 ? await findUnseenLeader(this.#recovery, new Date(0), rules) : undefined;
    if (unseen) {
      this.#recovery.print(`the search is incomplete: ${unseen.message}: ${unseen.advice}`);
      this.#updateNotFound((path) => ({ caveats: [toUnseenLeaderCaveat(path, unseen)] }));
    }
  }

  #pathsOf(requests: readonly RecoveryRequest[]): readonly string[] {
    return requests.map(({ path }) => withNamespace(this.#live, path));
  }

  #isStillWanted(targetPath: string): boolean {
    const state = this.differences.get(targetPath)?.state;
    return state === undefined || state === 'gone' || state === 'newer';
  }

  /** Whether the snapshot has a value for this request that no newer snapshot had. */
  #hasWantedItem({ secrets }: SnapshotSecrets, { path, targetPath }: RecoveryRequest): boolean {
    const fullPath = withNamespace(this.#live, path);
    for (const [name, { value }] of secrets)
      if (
        value &&
        matchesWantedPath(name, fullPath) &&
        this.#isStillWanted(`${targetPath}${name.slice(fullPath.length)}`)
      )
        return true;
    return false;
  }

  /**
   * Adds a warning that older snapshots are not searched for more secrets in this folder. The warning is
   * attached to the folder's first missing secret. The folder might have been deleted in several steps, so
   * older snapshots could have more secrets. But searching them would also recover secrets that were deleted
   * on purpose.
   */
  #addFolderCaveat(folder: string, differences: readonly Difference[], takenAt: Date): void {
    const firstMissing = differences.find(({ state }) => state === 'missing');
    const recorded = firstMissing && this.differences.get(firstMissing.path);
    if (!recorded) return;
    const caveat: Caveat = {
      subject: folder,
      message: `does not include secrets that were deleted before ${formatTime(takenAt)}`,
      fix: `to look for these, add --before ${takenAt.toISOString()}`,
    };
    this.differences.set(recorded.path, { ...recorded, caveats: [caveat] });
  }

  #updateNotFound(changesFor: (path: string) => Partial<Difference>): void {
    for (const [path, difference] of this.differences)
      if (difference.state === 'gone') this.differences.set(path, { ...difference, ...changesFor(path) });
  }
}

function needsOlderSnapshot(
  { path }: RecoveryRequest,
  differences: readonly Difference[],
  isTransitKey: boolean,
): boolean {
  const hasState = (...states: readonly Difference['state'][]) =>
    differences.some(({ state }) => states.includes(state));
  if (hasState('missing', 'deleted')) return false;
  // An older snapshot might have more secrets in the folder, or an earlier key with the same name.
  if (path.endsWith('/') || isTransitKey) return true;
  return !hasState('destroyed', 'changed', 'same');
}

export function toUnseenLeaderCaveat(subject: string, { message, advice }: SnapshotError): Caveat {
  return { subject, message: `not found on this node, but ${message}`, fix: advice };
}
