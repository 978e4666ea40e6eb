// A folder has lost secrets at many times, mostly on purpose. A recovery only undoes the latest loss: it uses the
// latest snapshot that has a secret that Vault lacks.
//
// A second run must not go on to the loss before that one. In KV version 2, it recognizes what the first run has
// done, because Vault shows that a secret was created again. Other items have no such trace. So for them,
// passing a snapshot that an earlier run might have used is the operator's choice.

import { formatTime } from '../../../base/units.ts';
import { ignoreCodes, SnapshotError } from '../../../errors.ts';
import { listNames } from '../../../monitoring/problems/problem.ts';
import type { StoredSecret } from '../../../snapshot/barrier/secret-reader.ts';
import * as kv from '../../../vault/kv.ts';
import type { TimelineGap } from '../../select/decide.ts';
import type { Snapshot } from '../../select/read-snapshot.ts';
import { compareWithLive, existedAt } from '../compare-with-live.ts';
import type { Caveat, Difference, RecoveryRequest } from '../difference.ts';
import { withNamespace } from '../live-cluster.ts';
import { listCanaryPaths } from './canary-paths.ts';
import {
  explainIncompleteSearch,
  type Finder,
  findNewerVersion,
  type SearchContext,
  wasWrittenBefore,
} from './finder.ts';
import type { DecryptedSnapshot } from './history-reader.ts';

type EarlierRun = 'none' | 'possible' | 'evident';

/** Finds the missing secrets, transit keys or policies in a folder, and those that have changed. */
export class FolderFinder implements Finder {
  readonly #context: SearchContext;
  readonly #request: RecoveryRequest;
  readonly #fullPath: string;
  /** Each item compared with the latest snapshot that has it, by its path in the snapshot. */
  readonly #differences = new Map<string, Difference>();
  /** The latest snapshot with an item that Vault lacks. */
  #source: DecryptedSnapshot | undefined;
  #latest: Snapshot | undefined;
  /** Whether an earlier run has recovered the folder from a snapshot after `#source`. */
  #earlierRun: EarlierRun = 'none';
  /** When each changed secret was created in Vault, by its path there. */
  readonly #creationTimes = new Map<string, Date | undefined>();

  constructor(context: SearchContext, request: RecoveryRequest) {
    this.#context = context;
    this.#request = request;
    this.#fullPath = withNamespace(context.live, request.path);
  }

  async inspect(contents: DecryptedSnapshot) {
    const { recovery, live } = this.#context;
    const { takenAt } = contents;
    this.#latest ??= contents.snapshot;
    const items = listItems(this.#context, contents, this.#fullPath);
    const secrets = new Map(items.filter(([path]) => !this.#differences.has(path)));
    const compare = () => compareWithLive(this.#request, { takenAt, secrets }, live);
    const differences =
      secrets.size > 0 ? await recovery.progress.track('comparing with the cluster', compare) : [];
    for (const difference of differences) {
      const name = difference.path.slice(this.#request.targetPath.length);
      this.#differences.set(`${this.#fullPath}${name}`, { ...difference, takenAt });
    }
    if (differences.some(isMissing)) {
      this.#source = contents;
      return 'done';
    }

    for (const [path, secret] of items) {
      if (this.#earlierRun === 'evident') break;
      const earlierRun = await this.#findEarlierRun(path, secret, takenAt);
      if (earlierRun !== 'none') this.#earlierRun = earlierRun;
    }
    return 'needs older';
  }

  /** Checks whether Vault only has this item of a snapshot because an earlier run has recovered it. */
  async #findEarlierRun(fullPath: string, secret: StoredSecret, takenAt: Date): Promise<EarlierRun> {
    const { live } = this.#context;
    const { version } = secret;
    const { path, state, liveVersion } = this.#differences.get(fullPath) ?? {};
    if (!path || state === 'deleted' || state === 'destroyed') return 'none';
    if (!version || !liveVersion) return 'possible';
    if (!wasWrittenBefore(version, liveVersion)) return 'none';

    if (!this.#creationTimes.has(path)) {
      const reading = kv.readCreationTime(await kv.requireEngine(live, path), path);
      this.#creationTimes.set(path, await ignoreCodes(reading, 'vault_denied'));
    }
    const createdAt = this.#creationTimes.get(path);
    if (createdAt && createdAt <= version.createdAt) return 'none';
    const [compared] = await compareWithLive(
      this.#request,
      { takenAt, secrets: new Map([[fullPath, secret]]) },
      live,
    );
    return createdAt && compared?.state === 'same' ? 'evident' : 'possible';
  }

  async finish(): Promise<readonly Difference[]> {
    const { recovery, live, sources } = this.#context;
    const { path, targetPath } = this.#request;
    // In a folder, only missing items are written. To replace any other, the operator has to name its path.
    const differences = [...this.#differences.values()].map((item) =>
      isMissing(item) ? item : { ...item, write: undefined },
    );
    const source = this.#source;
    if (!source) return [...differences, ...(await this.#explainNothingMissing())];

    const missing = [...this.#differences].filter(([, item]) => isMissing(item));
    const gaps = missing.flatMap(([fullPath, item]) => findNewerVersion(this.#context, fullPath, item));
    if (this.#earlierRun !== 'none') gaps.push(describeEarlierLoss(missing.map(([, item]) => item.path)));
    const refusal = await sources.findRefusal(recovery, live, source.snapshot, { path, gaps });

    const caveat = refusal ? this.#describeRefusal(refusal) : describeOlderLosses(targetPath, source.takenAt);
    const firstMissing = differences.find(isMissing);
    return differences.map((item) => ({
      ...item,
      ...(refusal && { write: undefined }),
      ...(item === firstMissing && { caveats: [caveat] }),
    }));
  }

  /** Reports a folder that has never existed, and any snapshots that the search could not see. */
  async #explainNothingMissing(): Promise<readonly Difference[]> {
    const { recovery, live, sources } = this.#context;
    const { path: sourcePath, targetPath: path } = this.#request;
    const isKnown =
      this.#differences.size > 0 || (await kv.isFolder(await kv.requireEngine(live, sourcePath), sourcePath));
    if (!isKnown) return [(await explainIncompleteSearch(this.#context, path)) ?? { path, state: 'gone' }];

    const [gap] = await sources.walk.findGaps(recovery);
    if (!gap) return [];
    // A complete folder is only in doubt if there might be a newer snapshot, not because of an unreadable old one.
    const [newer] = await sources.walk.findGaps(recovery, this.#latest);
    const { error } = newer ?? gap;
    const message = `nothing is missing compared with these snapshots, but the search is incomplete: ${error.message}`;
    return [
      {
        path,
        state: 'same',
        caveats: [{ subject: path, message, fix: error.advice, ...(newer && { code: 'refused' }) }],
      },
    ];
  }

  /** If the latest loss is known to be undone, leaving the earlier one alone is no failure. */
  #describeRefusal({ message, advice }: SnapshotError): Caveat {
    const caveat = { subject: this.#request.targetPath, message, fix: advice };
    return this.#earlierRun === 'evident' ? caveat : { ...caveat, code: 'refused' };
  }
}

/** Returns the items that Vault served in a folder. The canary is left out, because the daemon rewrites it. */
export function listItems(
  { recovery }: SearchContext,
  { secrets, takenAt }: DecryptedSnapshot,
  fullPath: string,
): readonly (readonly [string, StoredSecret])[] {
  const canaryPaths = listCanaryPaths(recovery.loaded.values.canary);
  return [...secrets].filter(
    ([path, secret]) =>
      path.startsWith(fullPath) && existedAt(secret, takenAt) && !canaryPaths.includes(path),
  );
}

function isMissing({ state }: Difference): boolean {
  return state === 'missing';
}

function describeEarlierLoss(paths: readonly string[]): TimelineGap {
  const fact = `someone has deleted ${listNames(paths)} since, perhaps on purpose`;
  const advice = 'to recover only some of them, name their paths';
  return { kind: 'newer state', error: new SnapshotError('refused', fact, { advice }) };
}

/** The folder might have been deleted in several steps, so older snapshots could have more. */
function describeOlderLosses(folder: string, takenAt: Date): Caveat {
  return {
    subject: folder,
    message: `does not include secrets that were deleted before ${formatTime(takenAt)}`,
    fix: `to look for these, add --before ${takenAt.toISOString()}`,
  };
}
