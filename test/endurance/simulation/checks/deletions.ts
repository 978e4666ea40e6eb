// Mass deletions in Vault: which snapshots must lead to an alert, and which ones must stay.

import { DAY_MS } from '../../../../src/base/units.ts';
import type { Manifest } from '../../../../src/core/snapshot/manifest.ts';
import type { SimulatedHost } from '../model/host.ts';
import type { SimulatedCluster } from '../model/simulated-cluster.ts';

/** Smaller secrets engines are ignored. */
const MIN_RECORDS = 20;

export class Deletions {
  readonly #cluster: SimulatedCluster;
  /**
   * The snapshots to compare the next one with, latest first, by subject (see model/simulated-cluster.ts).
   */
  readonly #recentSnapshots = new Map<string, readonly Manifest[]>();
  /** The names of the snapshots that have recorded a restore, oldest first. */
  readonly #restoreRecords = new Set<string>();

  constructor(cluster: SimulatedCluster) {
    this.#cluster = cluster;
  }

  /**
   * Compares a new snapshot with the last one at the same destination, and with those from the past day that
   * are still stored. After a restore, its source takes the place of the discarded state.
   */
  onSnapshot(host: SimulatedHost, destination: string, snapshot: Manifest): void {
    const subject = host.subjectOf(destination);
    const objects = host.objectsAt(destination);
    const { contents } = this.#cluster;
    const { restoredAt, lastRestore } = contents;
    const isHidden = !host.knowsRestoreAt(destination);
    if (snapshot.reason === 'before a restore' || snapshot.raft_index < restoredAt) return;
    if (snapshot.reason === 'after a restore') this.#restoreRecords.add(snapshot.name);

    const acceptedMs = this.#cluster.acceptedMs.get(subject) ?? 0;
    const isLater = (manifest: Manifest, ms: number) => Date.parse(manifest.taken_at) > ms;
    const recent = (this.#recentSnapshots.get(subject) ?? []).filter(
      (manifest, index) => index === 0 || isLater(manifest, Math.max(acceptedMs, Date.now() - DAY_MS)),
    );
    const sinceRestore = recent.filter((manifest) => manifest.raft_index > restoredAt);
    const isRecord = snapshot.name === lastRestore?.recordName;
    const source = lastRestore && (isRecord || sinceRestore.length === 0) ? [lastRestore.source] : [];
    const comparable = [...sinceRestore, ...source];
    this.#recentSnapshots.set(subject, [snapshot, ...source, ...recent]);

    // After `accept clone`, nothing shows which of the earlier snapshots are from the clone. So of those, a
    // daemon only has to compare the predecessor.
    const cloneAcceptedMs = this.#cluster.acceptedClones.get(subject)?.atMs ?? 0;
    const sinceRecord = sinceRestore.filter(({ name }) => name >= (lastRestore?.recordName ?? ''));
    const mustCompare = isRecord
      ? source
      : sinceRecord
          // Nobody can know whether a deletion was before or after `accept`.
          .filter((manifest) => isLater(manifest, acceptedMs))
          .filter((manifest) => manifest === recent[0] || isLater(manifest, cloneAcceptedMs));

    for (const [engine, count] of Object.entries(contents.recordsAt(snapshot.raft_index))) {
      const countIn = (manifest: Manifest) => contents.recordsAt(manifest.raft_index)[engine]!;
      const isLost = (before: number) => before >= MIN_RECORDS && before > 2 * count;
      const hasMore = (manifest: Manifest) => isLost(countIn(manifest));
      const beforeDeletion = (isHidden ? recent : sinceRestore).find(hasMore);
      if (beforeDeletion) this.#noteIfAfterRestore(beforeDeletion);

      // Without the record of a restore, the data that it has removed looks like a mass deletion.
      if (isHidden && recent.some(hasMore))
        this.#cluster.break(`mass_deletion ${subject}`, 'possible', Number.POSITIVE_INFINITY);

      if (!comparable.some(hasMore)) continue;

      // Retention can have deleted some of the earlier snapshots.
      const certain = mustCompare.filter((manifest) => hasMore(manifest) && objects.has(manifest.name));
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

  /** Records a mass deletion of data that was still there after a restore, because that can update an alert. */
  #noteIfAfterRestore(beforeDeletion: Manifest): void {
    const record = [...this.#restoreRecords].findLast((name) => name <= beforeDeletion.name);
    if (record) this.#cluster.deletedAfterRestoreMs.set(record, Date.now());
  }
}
