// What the simulated cluster contains. A restore or a bootstrap rolls all of it back.

import { MINUTE_MS } from '../../../../src/base/units.ts';
import { buildArchive, initializedVaultEntries } from '../../../support/fixtures/archive.ts';
import { START_MS } from './time.ts';

/** The number of records in each secrets engine, by its UUID. */
type Records = Readonly<Record<string, number>>;
type Secret = Readonly<Record<string, unknown>>;

/** A secrets engine that is in `sys/mounts`. */
export interface SimulatedEngine {
  readonly path: string;
  readonly type: string;
  /** The storage keys of its records. */
  readonly keys: readonly string[];
}

/** What a snapshot contains. */
export type SnapshotData = Pick<VaultContents, 'records' | 'engines' | 'secrets'>;

const ALL_RECORDS: Records = { 'kv-1': 100, 'pki-2': 40 };

export class VaultContents {
  /** The engines that incidents delete from. Only their number of records matters. */
  records = ALL_RECORDS;
  /** The engines that come and go in ordinary life, by UUID. */
  engines: ReadonlyMap<string, SimulatedEngine> = new Map();
  /** The secrets that the daemon reads and writes, such as the canary, by path. */
  secrets: ReadonlyMap<string, Secret> = new Map();
  /** The raft IDs of the nodes. */
  nodes: readonly string[] = ['raft-0', 'raft-1', 'raft-2'];
  /** The raft index of the last restore. Only later snapshots have the present state. */
  restoredAt = 0;
  /** The records right after the last restore. */
  restored = ALL_RECORDS;
  /** Where the safety snapshot is. Only nodes that see it know about the restore. */
  restoredFrom = '';
  /** When the data was replaced, by any means. */
  readonly replacedMs: number[] = [];
  #indexOffset = 40 - START_MS;
  /** The data in each snapshot, by its raft index. */
  readonly #taken = new Map<number, SnapshotData>();

  /** The raft index. It grows with the time, even during a restore. Only a bootstrap sets it back. */
  get index(): number {
    return Date.now() + this.#indexOffset;
  }

  /**
   * When the extra snapshot after the last restore is due. A daemon assumes that a restore takes 15 minutes.
   * Here, it ends after five.
   */
  get extraSnapshotDueMs(): number {
    return (this.replacedMs.at(-1) ?? 0) + 10 * MINUTE_MS;
  }

  get isComplete(): boolean {
    return this.records === ALL_RECORDS;
  }

  /** Brings back all records that incidents have deleted. */
  complete(): void {
    this.records = ALL_RECORDS;
  }

  write(path: string, secret: Secret): void {
    this.secrets = new Map([...this.secrets, [path, secret]]);
  }

  enable(uuid: string, engine: SimulatedEngine): void {
    this.engines = new Map([...this.engines, [uuid, engine]]);
  }

  disable(uuid: string): void {
    this.engines = new Map([...this.engines].filter(([otherUuid]) => otherUuid !== uuid));
  }

  takeSnapshot(): Buffer {
    const { index, records, engines, secrets } = this;
    this.#taken.set(index, { records, engines, secrets });
    const entries = [...initializedVaultEntries()];
    for (const [uuid, count] of Object.entries(records))
      for (let number = 0; number < count; number++)
        entries.push({ key: `logical/${uuid}/${number}`, value: 'x' });
    for (const [uuid, { keys }] of engines)
      for (const key of keys) entries.push({ key: `logical/${uuid}/${key}`, value: 'x' });
    return buildArchive({ index, entries, servers: this.nodes.map((id) => ({ id, suffrage: 0 })) });
  }

  dataAt(index: number): SnapshotData {
    return this.#taken.get(index)!;
  }

  recordsAt(index: number): Records {
    return this.dataAt(index).records;
  }

  /**
   * Restores a snapshot, like `vault-snapshotd restore`. `subject` is the destination with the safety
   * snapshot.
   */
  restore(index: number, subject: string): void {
    this.replace(this.dataAt(index), this.index);
    this.restoredFrom = subject;
    this.restoredAt = this.index;
    this.restored = this.records;
  }

  /** Replaces all data, and continues the raft log at `index`. */
  replace(data: SnapshotData, index: number): void {
    Object.assign(this, data);
    this.#indexOffset = index - Date.now();
    this.replacedMs.push(Date.now());
  }
}
