import type { Recovery } from '../../recovery.ts';
import { describeOtherCluster } from '../../restore/target.ts';
import type { ChoiceRules, Snapshot } from '../../select/choose.ts';
import { confirmNoUnseenLeader } from '../../select/unseen-leader.ts';
import type { LiveCluster } from '../live-cluster.ts';
import { confirmThreshold, type ThresholdRules } from '../threshold.ts';

/**
 * Decides whether data from a snapshot may be written to the cluster, and asks the operator in case of doubt.
 * A recovery reads the same snapshot several times, so this class remembers the answers, and asks each
 * question only once.
 */
export class SourceCheck {
  readonly #rules: ChoiceRules & ThresholdRules;
  readonly #acceptedClusters = new Set<string | undefined>();
  /** The checksums of the archives whose threshold has passed the check. */
  readonly #acceptedThresholds = new Set<string>();
  readonly #acceptedAges = new Set<string>();

  constructor(rules: ChoiceRules & ThresholdRules) {
    this.#rules = rules;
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

  async confirmRecent(recovery: Recovery, snapshot: Snapshot): Promise<void> {
    if (this.#acceptedAges.has(snapshot.summary.sha256)) return;
    await confirmNoUnseenLeader(recovery, snapshot, this.#rules);
    this.#acceptedAges.add(snapshot.summary.sha256);
  }
}
