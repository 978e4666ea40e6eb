// A lifecycle rule or a script that deletes old files in the first bucket. The loss of a pinned snapshot
// would cause an alert, so the operator has excluded those.

import { DAY_MS, MINUTE_MS } from '../../../../src/base/units.ts';
import type { SeededRandom } from '../../../support/helpers/seeded-random.ts';
import type { Objects } from '../model/destinations.ts';
import { type SimulatedCluster, simulatedSnapshotsIn } from '../model/simulated-cluster.ts';
import { repeatEvery } from '../model/time.ts';

export class Cleanup {
  readonly #cluster: SimulatedCluster;
  readonly #random: SeededRandom;
  #run: ((objects: Objects) => void) | undefined;

  constructor(cluster: SimulatedCluster, random: SeededRandom) {
    this.#cluster = cluster;
    this.#random = random;
    repeatEvery(50 * MINUTE_MS, () => this.#run?.(cluster.bucketAt(cluster.settings.buckets[0]!.location)));
  }

  /** Starts a lifecycle rule, which deletes each file at some time after it has expired, in any order. */
  expireAfter(ms: number): void {
    this.#run = (objects) => {
      for (const [key, { modifiedAt }] of objects)
        if (Date.now() - modifiedAt.getTime() >= ms && this.#random.chance(0.2)) this.#delete(objects, key);
    };
  }

  /** Deletes the manifest of the latest expired snapshot, as a lifecycle rule can before it deletes the rest. */
  expireOneManifest(objects: Objects, ms: number): void {
    const expired = simulatedSnapshotsIn(objects).find(({ storedMs }) => Date.now() - storedMs >= ms);
    objects.delete(`manifests/${expired!.name}.json`);
  }

  /**
   * Starts a script from the days of the old agent, which keeps the latest snapshots and knows nothing about
   * manifests. It honors the age that the operator has declared, because an earlier deletion must cause an alert.
   */
  keepLatest(count: number, expiresAfterMs: number): void {
    this.#run = (objects) => {
      for (const { name, storedMs } of simulatedSnapshotsIn(objects, false).slice(count))
        if (Date.now() - storedMs >= expiresAfterMs) this.#delete(objects, name);
    };
  }

  /** Stops the rule or script, and returns whether one was active. */
  stop(): boolean {
    const wasActive = this.#run !== undefined;
    this.#run = undefined;
    return wasActive;
  }

  #delete(objects: Objects, key: string): void {
    const name = key.replace(/^manifests\/|\.json$/g, '');
    // The catalog only forgets a pin at the next snapshot.
    const untilMs = (this.#cluster.pinnedUntilMs.get(name) ?? 0) + this.#cluster.intervalMs(DAY_MS);
    if (untilMs < Date.now()) objects.delete(key);
  }
}
