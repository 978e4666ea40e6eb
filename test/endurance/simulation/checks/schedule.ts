// Each destination gets at most one scheduled snapshot per interval.

import { DAY_MS, HOUR_MS } from '../../../../src/base/units.ts';
import type { Manifest } from '../../../../src/core/snapshot/manifest.ts';
import type { Objects } from '../model/destinations.ts';
import type { SimulatedHost } from '../model/host.ts';
import { type SimulatedCluster, withConnections } from '../model/simulated-cluster.ts';
import { hoursAt, STEP_MS } from '../model/time.ts';

interface Scheduled {
  readonly takenMs: number;
  /** The interval at that time. */
  readonly everyMs: number;
  readonly storedMs: number;
  readonly host: SimulatedHost;
  readonly isStandIn: boolean;
}

export class Schedule {
  readonly #cluster: SimulatedCluster;
  /** The scheduled snapshots of the last day, including deleted ones, by the objects of their destination. */
  readonly #taken = new Map<Objects, readonly Scheduled[]>();
  /** When a handover last caused an extra snapshot, by its host and destination. */
  readonly #doubledMs = new Map<string, number>();

  constructor(cluster: SimulatedCluster) {
    this.#cluster = cluster;
  }

  onSnapshot(
    host: SimulatedHost,
    destination: string,
    { name, reason, taken_at, stands_in_for }: Manifest,
  ): void {
    const objects = host.objectsAt(destination);
    // While a destination moves, a snapshot in progress still goes to the former bucket.
    if (reason !== 'schedule' || !objects.has(name)) return;
    const takenMs = Date.parse(taken_at);
    const earlier = (this.#taken.get(objects) ?? []).filter(
      (scheduled) => scheduled.takenMs > takenMs - DAY_MS,
    );

    // An upload can outlast a reload, and the hosts reload one after the other.
    const settings = this.#cluster.settingsWithin(Date.now() - takenMs + HOUR_MS / 4);
    const intervals = [host.settings, ...settings].map(({ everyHours }) => everyHours * HOUR_MS);
    const everyMs = Math.min(...intervals);
    const isStandIn = stands_in_for !== undefined;
    this.#taken.set(objects, [...earlier, { takenMs, everyMs, storedMs: Date.now(), host, isStandIn }]);

    // The intervals of the simulated cluster begin on the hour.
    const beganMs = takenMs - (takenMs % everyMs);
    const isInInterval = (scheduled: Scheduled) =>
      scheduled.takenMs >= beganMs && scheduled.takenMs < beganMs + everyMs;
    // A new leader cannot see the unfinished upload of the former one. And no daemon delays a snapshot for a
    // slow listing. So a daemon without state can miss any snapshot, and a new leader can miss one that has
    // arrived since it last listed the destination as a standby.
    const isSlow = this.#cluster.faultOf(host.subjectOf(destination)) === 'slow';
    const electedMs = this.#cluster.leader.sinceMs;
    const isNewLeader = takenMs - electedMs < 2 * STEP_MS;
    const isUnknown = (scheduled: Scheduled) =>
      (scheduled.host !== host && scheduled.storedMs > takenMs) ||
      (isSlow && host.stateLostMs >= scheduled.takenMs) ||
      (isSlow && isNewLeader && scheduled.host !== host && scheduled.storedMs > electedMs - 2 * STEP_MS);
    const known = earlier.filter((scheduled) => isInInterval(scheduled) && !isUnknown(scheduled));

    // The host's clock can be ahead.
    const startedMs = Math.min(takenMs, Date.now());
    // A stand-in can start or hand back at the moment when another node takes a snapshot. Each such extra snapshot
    // needs a recent cause of its own, and does not count afterward.
    const isHandover = (scheduled: Scheduled) =>
      (isStandIn || scheduled.isStandIn) &&
      scheduled.host !== host &&
      // A leader's daemon that is back also retries the upload that had failed before it stopped.
      (!isStandIn || scheduled.storedMs > startedMs - STEP_MS);
    // When an outage ends, the retries of all three nodes can succeed, so each node can claim that cause once.
    const key = `${host.hostIndex} ${destination}`;
    const sinceMs = Math.max(this.#doubledMs.get(key) ?? 0, startedMs - 3 * this.#cluster.intervalMs(DAY_MS));
    const doubled = this.#hasChangedSince(sinceMs) ? known.find(isHandover) : undefined;
    const others = known.filter((scheduled) => scheduled !== doubled);
    if (doubled) {
      this.#doubledMs.set(key, Date.now());
      this.#taken.set(
        objects,
        this.#taken.get(objects)!.filter((scheduled) => scheduled !== doubled),
      );
    }
    // If the interval was shorter before a reload, all snapshots from then count as one.
    const shorter = others.filter((scheduled) => scheduled.everyMs < everyMs);
    const count = others.length - shorter.length + Math.min(1, shorter.length);

    // One extra snapshot can replace a latest snapshot that was deleted.
    const lost = this.#cluster.lost.get(host.subjectOf(destination)) ?? [];
    const isReplacement = lost.some(({ wasLatest, lostMs }) => wasLatest && lostMs >= beganMs);
    if (count <= Number(isReplacement)) return;
    const text = `${others.length + 1} scheduled snapshots in the interval from ${hoursAt(beganMs)}`;
    this.#cluster.violate(`${host.subjectOf(destination)}: ${text}`);
  }

  /** Whether a daemon has started or stopped, the leader has changed, or a fault has begun or ended. */
  #hasChangedSince(sinceMs: number): boolean {
    const { hosts, leader, settings } = this.#cluster;
    const nowMs = Date.now();
    const subjects = [
      ...settings.buckets.flatMap(({ name }) => withConnections(name)),
      ...hosts.flatMap(({ hostIndex }) => [`vault${hostIndex}`, `route${hostIndex}`, `daemon${hostIndex}`]),
    ];
    const faults = this.#cluster.timedFaultsWithin(nowMs - sinceMs, ...subjects);
    const changesMs = [
      leader.sinceMs,
      ...hosts.flatMap(({ startedMs, stoppedMs }) => [startedMs, stoppedMs]),
      ...faults.flatMap(({ fromMs, toMs }) => [fromMs, toMs]),
    ];
    return changesMs.some((ms) => ms > sinceMs && ms <= nowMs);
  }
}
