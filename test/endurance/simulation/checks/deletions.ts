// Mass deletions in Vault: which snapshots must lead to an alert, and which ones must stay.

import { DAY_MS } from '../../../../src/base/units.ts';
import type { Manifest } from '../../../../src/snapshot/manifest.ts';
import type { Objects } from '../model/destinations.ts';
import type { SimulatedCluster } from '../model/simulated-cluster.ts';

/** Smaller secrets engines are ignored. */
const MIN_RECORDS = 20;

export class Deletions {
  readonly #cluster: SimulatedCluster;
  /**
   * The snapshots to compare the next one with, latest first, by subject (see model/simulated-cluster.ts).
   */
  readonly #recentSnapshots = new Map<string, readonly Manifest[]>();

  constructor(cluster: SimulatedCluster) {
    this.#cluster = cluster;
  }

  /**
   * Compares a new snapshot with the last one at the same destination, and with those from the past day that
   * are still stored. After a restore, nothing is compared with the discarded state.
   */
  onSnapshot(subject: string, objects: Objects, snapshot: Manifest): void {
    const { contents } = this.#cluster;
    const { restoredAt, restoredFrom } = contents;
    const isHidden = restoredFrom.startsWith('disk') && restoredFrom !== subject;
    if (snapshot.reason === 'before a restore' || snapshot.raft_index < restoredAt) return;

    const acceptedMs = this.#cluster.acceptedMs.get(subject) ?? 0;
    const certainFromMs = Math.max(acceptedMs, contents.extraSnapshotDueMs);
    const isLater = (manifest: Manifest, ms: number) => Date.parse(manifest.taken_at) > ms;
    const recent = (this.#recentSnapshots.get(subject) ?? []).filter(
      (manifest, index) => index === 0 || isLater(manifest, Math.max(acceptedMs, Date.now() - DAY_MS)),
    );
    const comparable = recent.filter((manifest) => manifest.raft_index > restoredAt);
    this.#recentSnapshots.set(subject, [snapshot, ...recent]);
    // After `accept clone`, nothing shows which of the earlier snapshots are from the clone. So of those, a
    // daemon only has to compare the predecessor.
    const cloneAcceptedMs = this.#cluster.acceptedClones.get(subject)?.atMs ?? 0;
    const mustCompare = comparable.filter(
      (manifest) => manifest === recent[0] || isLater(manifest, cloneAcceptedMs),
    );

    for (const [engine, count] of Object.entries(contents.recordsAt(snapshot.raft_index))) {
      const countIn = (manifest: Manifest) => contents.recordsAt(manifest.raft_index)[engine]!;
      const isLost = (before: number) => before >= MIN_RECORDS && before > 2 * count;
      const hasMore = (manifest: Manifest) => isLost(countIn(manifest));
      // A new leader cannot see on its own disk that another node has restored the cluster.
      if (isHidden && recent.some(hasMore))
        this.#cluster.break(`mass_deletion ${subject}`, 'possible', Number.POSITIVE_INFINITY);

      // The first snapshot after a restore can only be compared with the restored state.
      if (comparable.length > 0 ? !comparable.some(hasMore) : !isLost(contents.restored[engine]!)) continue;

      // Retention can have deleted some of the earlier snapshots, and nobody can know whether a deletion was
      // before or after `accept`.
      const certain = mustCompare.filter(
        (manifest) => hasMore(manifest) && objects.has(manifest.name) && isLater(manifest, certainFromMs),
      );
      const maxRecords = Math.max(...certain.map(countIn));
      const names = certain.filter((manifest) => countIn(manifest) === maxRecords).map(({ name }) => name);
      const isAlreadyHeld = this.#cluster
        .heldAt(subject)
        .some((kept) => names.some((name) => kept.includes(name)));
      if (isAlreadyHeld) continue;

      const how = names.length > 0 ? 'certain' : 'possible';
      this.#cluster.break(`mass_deletion ${subject}`, how, Number.POSITIVE_INFINITY);
      if (names.length === 0) continue;

      // For a node that cannot see the restore, the fullest snapshot can be from before it. That snapshot lacks
      // the later changes, so the node must still keep one from between the restore and the deletion.
      const hasFuller = isHidden && recent.some((manifest) => countIn(manifest) > maxRecords);
      const heldNames = hasFuller ? certain.map(({ name }) => name) : names;
      this.#cluster.keep(subject, heldNames, Number.POSITIVE_INFINITY);
    }
  }
}
