// A standby stands in while the leader's daemon stores nothing, and at no other time. It only adds snapshots, and
// never without an alert.

import { DAY_MS, HOUR_MS } from '../../../../src/base/units.ts';
import type { Manifest } from '../../../../src/core/snapshot/manifest.ts';
import type { SimulatedHost } from '../model/host.ts';
import type { SimulatedCluster } from '../model/simulated-cluster.ts';
import { hoursAt } from '../model/time.ts';

export class StandIns {
  readonly #cluster: SimulatedCluster;
  /** When each host last stored a snapshot as a stand-in. */
  readonly #stoodInMs = new Map<SimulatedHost, number>();
  /** When a leader last stored a snapshot in a bucket. */
  #leaderInBucketMs = 0;
  /** When a leader last stored a snapshot anywhere. */
  #leaderAnywhereMs = 0;

  constructor(cluster: SimulatedCluster) {
    this.#cluster = cluster;
  }

  onSnapshot(
    host: SimulatedHost,
    destination: string,
    { name, reason, stands_in_for, canary }: Manifest,
  ): void {
    host.hasStoredAsStandby = stands_in_for !== undefined;
    if (!host.hasStoredAsStandby) {
      if (reason === 'before a restore') return;
      this.#leaderAnywhereMs = Date.now();
      if (destination !== 'disk') this.#leaderInBucketMs = Date.now();
      return;
    }
    if (destination === 'disk' || canary)
      this.#cluster.violate(`${host.name} does the leader's work for ${name}`);
    if (reason !== 'schedule') return;
    this.#stoodInMs.set(host, Date.now());
    this.#cluster.standInNames.add(name);
    this.#cluster.note(`  ${host.name} stands in at ${destination}`);

    const calmMs = 2 * this.#cluster.intervalMs(DAY_MS);
    // If the leader's latest snapshot here was deleted, only another bucket can show that its daemon works.
    const lost = this.#cluster.lost.get(destination) ?? [];
    const hasLostLatest = lost.some(({ wasLatest, lostMs }) => wasLatest && lostMs > Date.now() - calmMs);
    const buckets = hasLostLatest ? host.destinations : [destination];
    const isCalm = [host, this.#cluster.leaderHost].every((node) =>
      node.hasRunUndisturbed(calmMs, ...buckets),
    );
    if (isCalm || this.#cluster.shape.isOrdinary)
      this.#cluster.violate(`${host.name} stands in for a healthy leader`);
  }

  onDelete(host: SimulatedHost, destination: string, name: string): void {
    if (host.hasStoredAsStandby && !host.pruning.has(destination))
      this.#cluster.violate(`${host.name} deletes ${name} as a standby`);
  }

  /** Whether a standby, or this one, might have stood in at any time during the last `ms`. */
  mightBeActive(ms: number, host?: SimulatedHost): boolean {
    const stoodInMs = host ? (this.#stoodInMs.get(host) ?? 0) : this.#latestMs;
    return stoodInMs > 0 && (this.#leaderInBucketMs <= stoodInMs || this.#leaderInBucketMs > Date.now() - ms);
  }

  get hasAnyStoodIn(): boolean {
    return this.#stoodInMs.size > 0;
  }

  /** Whether no leader has stored anything since well before the latest snapshot of a stand-in. */
  get isCertainlyActive(): boolean {
    return this.#leaderAnywhereMs < this.#latestMs - 2 * this.#cluster.intervalMs(DAY_MS);
  }

  /** Checks that the buckets get snapshots while the leader's daemon is stopped or crashes, with an alert. */
  check(hasAlert: boolean): void {
    const { leaderHost, hosts, settings } = this.#cluster;
    const intervalMs = this.#cluster.intervalMs(DAY_MS);
    const calmMs = 3 * intervalMs;
    const buckets = settings.buckets.map(({ name }) => name);
    const isStopped = !leaderHost.isRunning && Date.now() - leaderHost.stoppedMs >= calmMs;
    const isCrashing = this.#cluster.faultsWithin(-calmMs, `daemon${leaderHost.hostIndex}`).length > 0;
    if (!isStopped && !isCrashing) return;
    const canStandIn = (host: SimulatedHost) =>
      host.hasRunUndisturbed(calmMs, ...buckets) &&
      this.#cluster.faultsWithin(calmMs, `vault${leaderHost.hostIndex}`, `route${host.hostIndex}`).length ===
        0;
    if (!hosts.some((host) => !host.isWatcher && canStandIn(host))) return;

    const isLate = (bucket: string) => Date.now() - this.#arrivedMs(bucket) > 2 * intervalMs + HOUR_MS / 2;
    const latestStandIns = hosts.filter((host) => this.#stoodInMs.get(host) === this.#latestMs);
    for (const bucket of buckets.filter(isLate)) {
      // Nobody replaces a stand-in that still reaches another bucket: see docs/limits.md. `Rules` checks the alert.
      const connections = latestStandIns.map(({ hostIndex }) => `${bucket}${hostIndex}`);
      const isCutOff = this.#cluster.faultsWithin(calmMs, ...connections).length > 0;
      if (!isCutOff || buckets.every(isLate))
        this.#cluster.violate(`${bucket}: no standby has stood in since ${hoursAt(this.#arrivedMs(bucket))}`);
    }
    // A host that has lost its state no longer stands in. The wait starts again, and the next stand-in alerts.
    const hasKeptState = latestStandIns.every(({ stateLostMs }) => stateLostMs < this.#latestMs);
    if (this.isCertainlyActive && hasKeptState && Date.now() - this.#latestMs > HOUR_MS / 2 && !hasAlert)
      this.#cluster.violate(`a standby has stood in at ${hoursAt(this.#latestMs)} without an alert`);
  }

  /** Returns when the last snapshot arrived in a bucket, even if it is gone. */
  #arrivedMs(bucket: string): number {
    const { leaderHost, lost } = this.#cluster;
    const arrived = [...leaderHost.snapshotsAt(bucket), ...(lost.get(bucket) ?? [])];
    return Math.max(0, ...arrived.map(({ storedMs }) => storedMs));
  }

  get #latestMs(): number {
    return Math.max(0, ...this.#stoodInMs.values());
  }
}
