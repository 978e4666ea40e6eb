// The daemon reads each secret of its configuration from its secret store in the background, even if it does
// not need the secret yet. That has two reasons. A standby has a cached value if it becomes the leader during
// an outage of the store. And the outage causes an alert now, instead of staying hidden by the cache until a
// restart stops the snapshots.

import type { Log } from '../base/log.ts';
import type { Clock } from '../base/time/clock.ts';
import { MINUTE_MS } from '../base/units.ts';
import type { ClusterConfiguration } from '../configuration/load.ts';
import type { SecretFailure } from '../configuration/stores/cached-secret.ts';
import { type Failure, toFailure } from '../core/cluster/state/cluster-state.ts';
import { advise, type Fault } from '../errors.ts';

const REFRESH_INTERVAL_MS = 5 * MINUTE_MS;
const RETRY_INTERVAL_MS = MINUTE_MS;
const USING_CACHED_VALUE = 'secret store unreachable, using cached value';

export class SecretStoreMonitor {
  readonly #log: Log;
  readonly #clock: Clock;
  /** Why a secret of a cluster cannot be read from its store, by the key of the cluster. */
  readonly #failures = new Map<string, Failure>();
  /** The keys of the clusters whose secrets were read at least once, successfully or not. */
  readonly #checked = new Set<string>();

  constructor(log: Log, clock: Clock) {
    this.#log = log;
    this.#clock = clock;
  }

  /** Starts to read all secrets, because an operator expects a reload to use the current values. */
  refreshAll(clusters: readonly ClusterConfiguration[]): void {
    for (const cluster of clusters) void this.#refresh(cluster, 0);
  }

  /** Starts to read the secrets that have not been read for a while. */
  refreshDue(clusters: readonly ClusterConfiguration[]): void {
    for (const cluster of clusters)
      void this.#refresh(cluster, this.#failures.has(cluster.key) ? RETRY_INTERVAL_MS : REFRESH_INTERVAL_MS);
  }

  isWaiting(clusterKey: string): boolean {
    return !this.#checked.has(clusterKey);
  }

  failureOf(clusterKey: string): Failure | undefined {
    return this.#failures.get(clusterKey);
  }

  async #refresh({ key, name, cachedSecrets }: ClusterConfiguration, maxAgeMs: number): Promise<void> {
    await Promise.all(cachedSecrets.map((secret) => secret.refresh(maxAgeMs)));
    this.#checked.add(key);
    const failures = cachedSecrets.flatMap((secret) => secret.failure ?? []);
    const worst = failures.find(({ isUsingCachedValue }) => !isUsingCachedValue) ?? failures[0];
    if (!worst) {
      this.#failures.delete(key);
      return;
    }
    const previous = this.#failures.get(key);
    this.#failures.set(key, toFailure(describeFailure(worst), this.#clock.now(), previous));
    // Without a cached value, there is no need to log here: the work that needs the secret fails and logs the
    // error itself.
    if (!previous && worst.isUsingCachedValue) {
      const fields = { event: 'secret_store_unreachable', cluster: name, err: worst.error };
      this.#log.warn(fields, USING_CACHED_VALUE);
    }
  }
}

function describeFailure({ error, isUsingCachedValue }: SecretFailure): Fault {
  if (!isUsingCachedValue) return error.reworded({ message: `cannot read a secret: ${error.message}` });
  return error.reworded({
    message: `${USING_CACHED_VALUE}: ${error.message}`,
    advice: advise`${error.parts.advice}. Do not restart the daemon until then, because that clears the cache`,
  });
}
