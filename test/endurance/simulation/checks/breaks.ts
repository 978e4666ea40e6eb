// A break is a snapshot that does not continue the history of the previous one, as after a bootstrap. For two
// days after a break, retention must also keep what it kept before.

import { DAY_MS, HOUR_MS } from '../../../../src/base/units.ts';
import type { Manifest } from '../../../../src/core/snapshot/manifest.ts';
import type { Objects } from '../model/destinations.ts';
import type { SimulatedHost } from '../model/host.ts';
import { keptBy } from '../model/retain.ts';
import {
  manifestIn,
  type SimulatedCluster,
  type SimulationSettings,
  type StoredSnapshot,
  simulatedSnapshotsIn,
} from '../model/simulated-cluster.ts';

const BREAK_MS = 2 * DAY_MS;
const BREAKS_FOR_ALERT = 4;

interface Break {
  readonly name: string;
  readonly takenMs: number;
  /** Whether the daemons must notice the break. A fault or an archive tier can hide the previous manifest. */
  readonly isCertain: boolean;
}

export class Breaks {
  readonly #cluster: SimulatedCluster;
  /** The recent breaks, by the identity of their destination. */
  readonly #breaks = new Map<string | Objects, readonly Break[]>();

  constructor(cluster: SimulatedCluster) {
    this.#cluster = cluster;
  }

  onSnapshot(host: SimulatedHost, destination: string, manifest: Manifest): void {
    const { name, taken_at } = manifest;
    const objects = host.objectsAt(destination);
    const previous = simulatedSnapshotsIn(objects).find((snapshot) => snapshot.name < name);
    if (!previous || !isBreak(manifestIn(objects, previous.name), manifest)) return;

    const isArchived =
      this.#cluster.archived.has(host.locationOf(destination)) && Date.now() - previous.storedMs > DAY_MS;
    const isCertain = this.#cluster.shape.isOrdinary && !isArchived;
    const historyBreak = { name, takenMs: Date.parse(taken_at), isCertain };
    const recent = this.#breaksWithin(host, destination, BREAK_MS + DAY_MS);
    // Two simulated snapshots can share a millisecond. Their names are then in any order, and show the same break.
    if (recent.at(-1)?.takenMs === historyBreak.takenMs && name < recent.at(-1)!.name) return;
    this.#breaks.set(host.identityOf(destination), [...recent, historyBreak]);
  }

  /** Whether this snapshot is a break, and at least the fourth within two days. */
  isFrequentBreak(host: SimulatedHost, destination: string, name: string): boolean {
    const breaks = this.#breaksWithin(host, destination, BREAK_MS);
    return breaks.length >= BREAKS_FOR_ALERT && breaks.at(-1)?.name === name;
  }

  /** Whether a break forbids deleting this snapshot now. */
  mustKeep(host: SimulatedHost, destination: string, name: string): boolean {
    const acceptedMs = this.#cluster.acceptedClones.get(host.subjectOf(destination))?.atMs ?? 0;
    const breaks = this.#breaksWithin(host, destination, BREAK_MS - HOUR_MS).filter(
      ({ isCertain, takenMs }) => isCertain && takenMs > acceptedMs,
    );
    const views = [host.snapshotsAt(destination)];
    // That view leaves out safety snapshots. But only the manifest marks one, so in an archive tier it can count.
    if (this.#cluster.archived.has(host.locationOf(destination))) {
      const all = simulatedSnapshotsIn(host.objectsAt(destination));
      views.push(all.filter(({ isOurs, storedMs }) => isOurs || Date.now() - storedMs > DAY_MS));
    }
    return host.possibleSettings.every((settings) =>
      breaks.some((historyBreak) =>
        views.every((view) => keptBefore(historyBreak, view, destination, settings).includes(name)),
      ),
    );
  }

  /** Returns the snapshots that breaks have kept during the last day. */
  mayKeep(host: SimulatedHost, destination: string, settings: SimulationSettings): readonly string[] {
    const breaks = this.#breaksWithin(host, destination, BREAK_MS + DAY_MS);
    const snapshots = host.snapshotsAt(destination);
    return breaks.flatMap((historyBreak) => keptBefore(historyBreak, snapshots, destination, settings));
  }

  /** Whether there was a recent break at this snapshot or after it. */
  isAfter(host: SimulatedHost, destination: string, name: string): boolean {
    return this.#breaksWithin(host, destination, BREAK_MS + DAY_MS).some(
      (historyBreak) => historyBreak.name >= name,
    );
  }

  #breaksWithin(host: SimulatedHost, destination: string, ms: number): readonly Break[] {
    const breaks = this.#breaks.get(host.identityOf(destination)) ?? [];
    return breaks.filter(({ takenMs }) => takenMs > Date.now() - ms);
  }
}

function isBreak(earlier: Manifest, later: Manifest): boolean {
  const sharesNode = later.raft_servers.some(({ id, address }) =>
    earlier.raft_servers.some((server) => server.id === id && server.address === address),
  );
  return !sharesNode || later.raft_index < earlier.raft_index;
}

/** Returns the first snapshot after the break, and those that `retain` kept at that time. */
function keptBefore(
  historyBreak: Break,
  snapshots: readonly StoredSnapshot[],
  destination: string,
  settings: SimulationSettings,
): readonly string[] {
  const earlier = snapshots.filter(({ takenMs }) => takenMs < historyBreak.takenMs);
  return [historyBreak.name, ...keptBy(settings, destination, earlier, historyBreak.takenMs)];
}
