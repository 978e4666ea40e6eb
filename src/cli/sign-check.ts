// A signature makes recoveries skip the check for a replay. So `verify --sign` makes that check first, on the
// destinations as a host without a key sees them.

import type { Clock } from '../base/time/clock.ts';
import { listSnapshots } from '../core/catalog/read/listing.ts';
import type { Destination } from '../core/cluster/cluster.ts';
import type { ArchiveSummary } from '../core/snapshot/archive/archive.ts';
import type { Manifest } from '../core/snapshot/manifest.ts';
import { takenAt as timeInName } from '../core/snapshot/name.ts';
import { classifySnapshot, isInFuture, summarizeManifest } from '../core/snapshot/stored-snapshot.ts';
import type { ListedSnapshot } from '../selection/timeline.ts';
import { findSignOfReplay } from '../selection/warning-signs.ts';

export class SignCheck {
  readonly #destinations: readonly Destination[];
  readonly #clusterId: string | undefined;
  readonly #clock: Clock;
  #listed: readonly ListedSnapshot[] | undefined;

  constructor(destinations: readonly Destination[], clusterId: string | undefined, clock: Clock) {
    this.#destinations = destinations;
    this.#clusterId = clusterId;
    this.#clock = clock;
  }

  /**
   * Returns why a recovery without a signing key would not select this intact snapshot, if there is a reason.
   * `summary` is undefined if this host cannot decrypt the snapshot.
   */
  async findDoubt(
    name: string,
    manifest: Manifest,
    summary: ArchiveSummary | undefined,
    signal: AbortSignal,
  ): Promise<string | undefined> {
    const findings = { manifest: summarizeManifest(manifest), damage: undefined };
    const { why } = classifySnapshot(manifest.stored_bytes, findings, this.#clusterId);
    if (why) return why;

    const takenAt = timeInName(name) ?? new Date(manifest.taken_at);
    if (isInFuture({ taken_at: takenAt.toISOString() }, this.#clock.now())) return 'is dated in the future';
    // The manifest cannot lie about the raft index, because a recovery compares it with the archive's.
    const meta = summary?.meta ?? { index: manifest.raft_index, writtenAt: takenAt };
    this.#listed ??= await this.#listWithoutKey(signal);
    return findSignOfReplay({ name, takenAt, summary: { meta } }, this.#listed)?.fact;
  }

  async #listWithoutKey(signal: AbortSignal): Promise<readonly ListedSnapshot[]> {
    const listed: ListedSnapshot[] = [];
    for (const destination of this.#destinations) {
      const folder = { ...destination, signatures: undefined, cache: new Map() };
      const { snapshots } = await listSnapshots(folder, { clusterId: this.#clusterId }, signal);
      for (const snapshot of snapshots)
        listed.push({ ...snapshot, destinationName: destination.storage.name });
    }
    return listed.sort((a, b) => (a.taken_at < b.taken_at ? 1 : -1));
  }
}
