// A break is a snapshot that does not continue the history of the previous one, as after a bootstrap. For two
// days after a break, retention must also keep what it kept before.

import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { pause } from '../../../../src/base/time/clock.ts';
import { DAY_MS, HOUR_MS } from '../../../../src/base/units.ts';
import type { Manifest } from '../../../../src/snapshot/manifest.ts';
import type { Objects } from '../model/destinations.ts';
import type { SimulatedHost } from '../model/host.ts';
import { keptBy } from '../model/retain.ts';
import {
  manifestIn,
  type SimulatedCluster,
  type SimulationSettings,
  simulatedSnapshotsIn,
} from '../model/simulated-cluster.ts';

const BREAK_MS = 2 * DAY_MS;
/** The documentation says: "One cluster can look like two if you roll it back twice within 20 hours." */
export const ROLLBACK_WINDOW_MS = 20 * HOUR_MS;

interface Break {
  readonly name: string;
  readonly takenMs: number;
  /** Whether the raft index shows the break. Other breaks can go unnoticed, or turn out to be harmless. */
  readonly isCertain: boolean;
  /** Whether the cause is a restore that the host could not know of. */
  readonly isUnknownRestore: boolean;
}

export class Breaks {
  readonly #cluster: SimulatedCluster;
  /** The recent breaks, by the identity of their destination. */
  readonly #breaks = new Map<string | Objects, readonly Break[]>();
  /** The name of the last snapshot that a machine has stored, by the machine's disk and the destination. */
  readonly #lastUploads = new Map<Objects, Readonly<Record<string, string>>>();

  constructor(cluster: SimulatedCluster) {
    this.#cluster = cluster;
  }

  onSnapshot(
    host: SimulatedHost,
    destination: string,
    { name, taken_at, raft_index, raft_servers, sequence }: Manifest,
  ): void {
    const disk = host.objectsAt('disk');
    this.#lastUploads.set(disk, { ...this.#lastUploads.get(disk), [destination]: name });
    const objects = host.objectsAt(destination);
    const previous = simulatedSnapshotsIn(objects).find((snapshot) => snapshot.name < name);
    if (!previous) return;
    const earlier = manifestIn(objects, previous.name);
    const sharesNode = raft_servers.some(({ id }) => earlier.raft_servers.some((server) => server.id === id));
    // With faults, the clock of a host can be a few minutes ahead.
    const skewMs = this.#cluster.shape.isOrdinary ? 0 : HOUR_MS / 4;
    const isReplaced = this.#cluster.contents.replacedMs.some((ms) => ms >= previous.takenMs - skewMs);

    const isFromOneCluster = !host.cloned && (previous.isOurs || earlier.reason === 'before a restore');
    const { restoredAt } = this.#cluster.contents;
    const isRestored = earlier.raft_index < restoredAt && restoredAt <= raft_index;
    const isUnknownRestore = isRestored && !host.knowsRestoreAt(destination);
    if (sharesNode && !isReplaced && isFromOneCluster) return;
    const isArchived = this.#cluster.archived.has(destination) && Date.now() - previous.storedMs > DAY_MS;
    const isCertain = raft_index < earlier.raft_index && this.#cluster.shape.isOrdinary && !isArchived;
    const lacksSequence = !sequence || sequence.is_first;
    if (this.#cluster.shape.isOrdinary && lacksSequence && sharesNode && raft_index >= earlier.raft_index)
      void this.#acceptHiddenBreak(host, destination);

    const rollbacks = this.#breaksWithin(host, destination, ROLLBACK_WINDOW_MS + skewMs);
    if (isUnknownRestore && rollbacks.some((earlierBreak) => earlierBreak.isUnknownRestore))
      this.#cluster.break(`clone ${host.subjectOf(destination)}`, 'possible', Number.POSITIVE_INFINITY);

    const historyBreak = { name, takenMs: Date.parse(taken_at), isCertain, isUnknownRestore };
    const recent = this.#breaksWithin(host, destination, BREAK_MS + DAY_MS);
    this.#breaks.set(host.identityOf(destination), [...recent, historyBreak]);
  }

  /** Whether another host might have caused a break since this host has last stored a snapshot there. */
  hasBreakSinceUpload(host: SimulatedHost, destination: string): boolean {
    const lastUpload = this.#lastUploads.get(host.objectsAt('disk'))?.[destination];
    const breaks = this.#breaksWithin(host, destination, BREAK_MS + DAY_MS);
    const foreign = simulatedSnapshotsIn(host.objectsAt(destination)).filter(({ isOurs }) => !isOurs);
    return lastUpload !== undefined && [...breaks, ...foreign].some(({ name }) => name > lastUpload);
  }

  /** Whether a break forbids deleting this snapshot now. */
  mustKeep(host: SimulatedHost, destination: string, name: string): boolean {
    const acceptedMs = this.#cluster.acceptedClones.get(host.subjectOf(destination))?.atMs ?? 0;
    const breaks = this.#breaksWithin(host, destination, BREAK_MS - HOUR_MS).filter(
      ({ isCertain, takenMs }) => isCertain && takenMs > acceptedMs,
    );
    return host.possibleSettings.every((settings) =>
      breaks.some((historyBreak) => keptBefore(historyBreak, host, destination, settings).includes(name)),
    );
  }

  /** Returns the snapshots that breaks have kept during the last day. */
  mayKeep(host: SimulatedHost, destination: string, settings: SimulationSettings): readonly string[] {
    const breaks = this.#breaksWithin(host, destination, BREAK_MS + DAY_MS);
    return breaks.flatMap((historyBreak) => keptBefore(historyBreak, host, destination, settings));
  }

  /** Whether there was a recent break at this snapshot or after it. */
  isAfter(host: SimulatedHost, destination: string, name: string): boolean {
    return this.#breaksWithin(host, destination, BREAK_MS + DAY_MS).some(
      (historyBreak) => historyBreak.name >= name,
    );
  }

  /**
   * Without a canary, nothing shows a bootstrap onto the same raft IDs once the raft index has caught up.
   * That happens on the disk of a node that is only re-elected much later. The data that is gone then counts
   * as a mass deletion, so it is accepted.
   *
   * A canary doesn't help if the cluster is refreshed from an image that has a higher raft index and no
   * sequence numbers. A mass deletion that includes the canary looks exactly the same.
   */
  async #acceptHiddenBreak(host: SimulatedHost, destination: string): Promise<void> {
    await pause(1_000, NEVER_ABORTED);
    await host.call(`accept?what=mass-deletion&destination=${destination}&confirm=all`);
  }

  #breaksWithin(host: SimulatedHost, destination: string, ms: number): readonly Break[] {
    const breaks = this.#breaks.get(host.identityOf(destination)) ?? [];
    return breaks.filter(({ takenMs }) => takenMs > Date.now() - ms);
  }
}

/** Returns the first snapshot after the break, and those that `retain` kept at that time. */
function keptBefore(
  historyBreak: Break,
  host: SimulatedHost,
  destination: string,
  settings: SimulationSettings,
): readonly string[] {
  const earlier = host.snapshotsAt(destination).filter(({ name }) => name < historyBreak.name);
  return [historyBreak.name, ...keptBy(settings, destination, earlier, historyBreak.takenMs)];
}
