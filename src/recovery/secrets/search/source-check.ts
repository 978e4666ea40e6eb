import type { SnapshotError } from '../../../errors.ts';
import { confirmNotReplayed } from '../../../selection/choose.ts';
import { confirmNotFromClone } from '../../../selection/clone-check.ts';
import type { TimelineGap } from '../../../selection/decide.ts';
import type { Snapshot } from '../../../selection/read-snapshot.ts';
import type { TimelineWalk } from '../../../selection/timeline-walk.ts';
import type { Recovery } from '../../recovery.ts';
import { describeOtherCluster } from '../../restore/target.ts';
import type { LiveCluster } from '../live-cluster.ts';
import { authenticateSnapshot } from '../read-secrets.ts';
import { confirmThreshold, type ThresholdRules } from '../threshold.ts';

/**
 * Decides whether data from a snapshot may be written to the cluster, and asks the operator in case of doubt.
 * A recovery reads the same snapshot several times, so this class remembers the answers, and asks each
 * question only once.
 */
export class SourceCheck {
  readonly walk: TimelineWalk;
  readonly #rules: ThresholdRules;
  readonly #acceptedClusters: Set<string | undefined>;
  /** The checksums of the archives whose threshold has passed the check. */
  readonly #acceptedThresholds: Set<string>;
  /** The checksums of the archives that are known to be authentic, and from an accepted cluster. */
  readonly #authentic = new Set<string>();

  constructor(walk: TimelineWalk, rules: ThresholdRules, previous?: SourceCheck) {
    this.walk = walk;
    this.#rules = rules;
    this.#acceptedClusters = previous ? previous.#acceptedClusters : new Set();
    this.#acceptedThresholds = previous ? previous.#acceptedThresholds : new Set();
  }

  /** Returns a check for another walk, which knows the answers so far. */
  withWalk(walk: TimelineWalk): SourceCheck {
    return new SourceCheck(walk, this.#rules, this);
  }

  /**
   * Throws if the snapshot is from another cluster. Also throws if it needs fewer unseal keys than the
   * running cluster, because a few key holders could have forged it. The operator can accept either case, for
   * example because a rebuilt cluster needs secrets from the old cluster.
   */
  async confirmOrigin(
    recovery: Recovery,
    { server }: LiveCluster,
    snapshot: Snapshot,
    clusterId: string | undefined,
  ): Promise<void> {
    const cluster = await server.describe();
    if (clusterId !== cluster.cluster_id && !this.#acceptedClusters.has(clusterId)) {
      const error = describeOtherCluster(snapshot, clusterId, cluster);
      if (!(await recovery.confirm?.(`${error.message}. Use it?`))) throw error;
      this.#acceptedClusters.add(clusterId);
    }

    const { sha256, seal } = snapshot.summary;
    if (this.#acceptedThresholds.has(sha256)) return;
    await confirmThreshold(recovery, snapshot, cluster, this.#rules);
    // Only remember the result if the archive states how many unseal keys it needs. Otherwise, the check
    // depends on how many keys the operator provides, so it has to run again after the keys were typed.
    if (seal) this.#acceptedThresholds.add(sha256);
  }

  /** Checks the origin of a snapshot that the keys have proven to be authentic. */
  async confirmAuthentic(
    recovery: Recovery,
    live: LiveCluster,
    { snapshot, clusterId }: Awaited<ReturnType<typeof authenticateSnapshot>>,
  ): Promise<void> {
    await this.confirmOrigin(recovery, live, snapshot, clusterId);
    this.#authentic.add(snapshot.summary.sha256);
  }

  /**
   * Makes all checks before an item is recovered from this snapshot. Throws if the snapshot might be forged. If
   * there might be newer data, this returns the refusal instead, because other items can still be recovered.
   */
  async findRefusal(
    recovery: Recovery,
    live: LiveCluster,
    snapshot: Snapshot,
    item: { readonly path: string; readonly gaps: readonly TimelineGap[] },
  ): Promise<SnapshotError | undefined> {
    if (!this.#authentic.has(snapshot.summary.sha256)) {
      const checked = await confirmNotReplayed(recovery, this.walk, snapshot);
      await confirmNotFromClone(recovery, this.walk, checked);
      await this.confirmAuthentic(recovery, live, await authenticateSnapshot(recovery, checked));
    }
    if (snapshot.claim?.reason === 'before a restore')
      recovery.print(
        `${item.path}: found in ${snapshot.name}, which has the state from right before a restore`,
      );
    return await this.walk.findRefusal(recovery, snapshot, item);
  }
}
