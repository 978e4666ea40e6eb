import { SnapshotError } from '../../../errors.ts';
import type { TimelineGap } from '../../select/decide.ts';
import { compareWithLive } from '../compare-with-live.ts';
import type { Difference, RecoveryRequest } from '../difference.ts';
import { withNamespace } from '../live-cluster.ts';
import {
  explainIncompleteSearch,
  type Finder,
  findNewerVersion,
  type SearchContext,
  wasWrittenBefore,
} from './finder.ts';
import type { DecryptedSnapshot } from './history-reader.ts';

/**
 * Finds the last value of one secret, transit key or policy. That is the value in the latest snapshot with the
 * item, unless its current version is destroyed there. Then an older snapshot might still have that version.
 */
export class ItemFinder implements Finder {
  readonly #context: SearchContext;
  readonly #request: RecoveryRequest;
  readonly #fullPath: string;
  /** The snapshot with the most recent value so far. */
  #source: DecryptedSnapshot | undefined;

  constructor(context: SearchContext, request: RecoveryRequest) {
    this.#context = context;
    this.#request = request;
    this.#fullPath = withNamespace(context.live, request.path);
  }

  async inspect(contents: DecryptedSnapshot) {
    const secret = contents.secrets.get(this.#fullPath);
    if (!secret?.value) return 'needs older';
    const { version, versions } = secret;
    if (!this.#source || wasWrittenBefore(this.#source.secrets.get(this.#fullPath)?.version, version))
      this.#source = contents;

    const latest = this.#context.latestVersions.get(this.#fullPath);
    if (!latest || !wasWrittenBefore(version, latest)) return 'done';
    // No older snapshot can have a version that was written after this one was taken.
    const isCurrentVersionIntact = version === versions.at(-1);
    return contents.takenAt < latest.createdAt && isCurrentVersionIntact ? 'done' : 'needs older';
  }

  async finish(): Promise<readonly Difference[]> {
    const { recovery, live, sources } = this.#context;
    const { path, targetPath, isSnapshotChosen, isUnattended } = this.#request;
    const source = this.#source;
    const emptySnapshot = { secrets: new Map(), takenAt: recovery.host.clock.now() };
    const [compared] = await compareWithLive(this.#request, source ?? emptySnapshot, live);
    if (compared?.state === 'newer') return [compared];
    if (!source) return [(await explainIncompleteSearch(this.#context, targetPath)) ?? compared!];
    const { write, ...difference } = { ...compared!, takenAt: source.takenAt };
    if (!write) return [difference];

    const gaps = [...findNewerVersion(this.#context, this.#fullPath, difference)];
    if (difference.state === 'changed' && isUnattended && !isSnapshotChosen)
      gaps.push(describeCurrentValue());
    const refusal = await sources.findRefusal(recovery, live, source.snapshot, { path, gaps });
    return [refusal ? { ...difference, refusal } : { ...difference, write }];
  }
}

function describeCurrentValue(): TimelineGap {
  const error = new SnapshotError('refused', 'Vault has another value now', {
    advice: 'check whether that value is wrong',
  });
  return { kind: 'newer state', error };
}
