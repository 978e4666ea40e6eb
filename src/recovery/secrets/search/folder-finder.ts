// A folder has lost secrets at many times, mostly on purpose. A recovery only undoes the latest loss: it uses the
// latest snapshot that has a secret that Vault lacks.
//
// A second run must not go on to the loss before that one. In KV version 2, it recognizes what the first run has
// done, because a recovered secret begins again with version 1. Other items have no such trace. So for them,
// passing a snapshot that an earlier run might have used is the operator's choice.

import { formatTime } from '../../../base/units.ts';
import { SnapshotError } from '../../../errors.ts';
import type { StoredSecret } from '../../../snapshot/barrier/secret-reader.ts';
import type { Gap } from '../../select/decide.ts';
import { compareWithLive, existedAt } from '../compare-with-live.ts';
import type { Caveat, Difference, RecoveryRequest } from '../difference.ts';
import { withNamespace } from '../live-cluster.ts';
import { listCanaryPaths } from './canary-paths.ts';
import {
  explainIncompleteSearch,
  type Finder,
  findNewerVersion,
  isOlderVersion,
  type SearchContext,
} from './finder.ts';
import type { DecryptedSnapshot } from './history-reader.ts';

/** Finds the missing secrets, transit keys or policies in a folder, and those that have changed. */
export class FolderFinder implements Finder {
  readonly #context: SearchContext;
  readonly #request: RecoveryRequest;
  readonly #fullPath: string;
  /** Each item compared with the latest snapshot that has it, by its path in the snapshot. */
  readonly #differences = new Map<string, Difference>();
  /** The latest snapshot with an item that Vault lacks. */
  #source: DecryptedSnapshot | undefined;
  /** Whether the folder had a loss after `#source` that was already undone. */
  #laterLoss: 'none' | 'possible' | 'undone' = 'none';

  constructor(context: SearchContext, request: RecoveryRequest) {
    this.#context = context;
    this.#request = request;
    this.#fullPath = withNamespace(context.live, request.path);
  }

  async inspect(contents: DecryptedSnapshot) {
    const { recovery, live } = this.#context;
    const { takenAt } = contents;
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

    for (const [path, { version }] of items) {
      const { liveVersion, state } = this.#differences.get(path) ?? {};
      if (version && liveVersion) {
        if (liveVersion.number <= version.number && isOlderVersion(version, liveVersion))
          this.#laterLoss = 'undone';
      } else if ((state === 'same' || state === 'changed') && this.#laterLoss === 'none') {
        this.#laterLoss = 'possible';
      }
    }
    return 'needs older';
  }

  async finish(): Promise<readonly Difference[]> {
    const { recovery, live, sources } = this.#context;
    const { path, targetPath } = this.#request;
    // In a folder, only missing items are written. To replace any other, the operator has to name its path.
    const differences = [...this.#differences.values()].map((item) =>
      isMissing(item) ? item : { ...item, write: undefined },
    );
    const source = this.#source;
    if (!source) {
      const incomplete =
        this.#laterLoss === 'undone' ? undefined : await explainIncompleteSearch(this.#context, targetPath);
      return incomplete ? [...differences, incomplete] : differences;
    }

    const missing = [...this.#differences].filter(([, item]) => isMissing(item));
    const gaps = missing.flatMap(([fullPath, item]) => findNewerVersion(this.#context, fullPath, item));
    if (this.#laterLoss !== 'none') gaps.push(describeEarlierLoss(targetPath, missing.length));
    const refusal = await sources.confirmSource(recovery, live, source.snapshot, { path, gaps });

    const caveat = refusal ? this.#describeRefusal(refusal) : describeOlderLosses(targetPath, source.takenAt);
    const firstMissing = differences.find(isMissing);
    return differences.map((item) => ({
      ...item,
      ...(refusal && { write: undefined }),
      ...(item === firstMissing && { caveats: [caveat] }),
    }));
  }

  /** If the latest loss is known to be undone, leaving the earlier one alone is no failure. */
  #describeRefusal({ message, advice }: SnapshotError): Caveat {
    const caveat = { subject: this.#request.targetPath, message, fix: advice };
    return this.#laterLoss === 'undone' ? caveat : { ...caveat, code: 'refused' };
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

function describeEarlierLoss(folder: string, count: number): Gap {
  const fact = `later snapshots have ${folder} without ${count} of its items, which someone might have deleted on purpose`;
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
