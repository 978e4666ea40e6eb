// What the simulated cluster contains. A restore or a bootstrap rolls all of it back.

import type { Manifest } from '../../../../src/core/snapshot/manifest.ts';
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

/** A restore that Vault has applied. */
interface Restore {
  readonly source: Manifest;
  /** The snapshot that the command has taken afterwards, if there is one yet. */
  recordName?: string;
}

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
  /** The DNS domain in the raft addresses of the nodes. */
  domain = 'production';
  /** The raft index of the last restore. Only later snapshots have the present state. */
  restoredAt = 0;
  lastRestore: Restore | undefined;
  #indexOffset = 40 - START_MS;
  /** The data in each snapshot, by its raft index. */
  readonly #taken = new Map<number, SnapshotData>();

  /** The raft index. It grows with the time, even during a restore. Only a bootstrap sets it back. */
  get index(): number {
    return Date.now() + this.#indexOffset;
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
    const servers = this.nodes.map((id) => ({ id, suffrage: 0, address: `${id}.${this.domain}:8201` }));
    return buildArchive({ index, entries, servers });
  }

  dataAt(index: number): SnapshotData {
    return this.#taken.get(index)!;
  }

  recordsAt(index: number): Records {
    return this.dataAt(index).records;
  }

  /** Restores a snapshot. The raft log continues. */
  restore(source: Manifest): void {
    this.replace(this.dataAt(source.raft_index), this.index);
    this.restoredAt = this.index;
    this.lastRestore = { source };
  }

  /** Replaces all data, and continues the raft log at `index`. */
  replace(data: SnapshotData, index: number): void {
    Object.assign(this, data);
    this.#indexOffset = index - Date.now();
  }
}
