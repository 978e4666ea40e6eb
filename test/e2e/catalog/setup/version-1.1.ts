// Writes the files that version 1.1 leaves at a destination and in a state directory.

import { createPrivateKey, hash, sign } from 'node:crypto';
import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { isRecord } from '../../../../src/base/fields.ts';
import { takenAt } from '../../../../src/snapshot/name.ts';
import type { SnapshotDirectory } from '../../../support/catalog/snapshot-directory.ts';

type Fields = Readonly<Record<string, unknown>>;

/** The fields that a manifest has in version 1.1. */
const MANIFEST_FIELDS = [
  'format',
  'name',
  'reason',
  'taken_at',
  'gaps',
  'node',
  'cluster_id',
  'cluster_name',
  'product',
  'server_version',
  'seal_type',
  'seal_shares',
  'seal_threshold',
  'seal_fingerprint',
  'kms_fingerprint',
  'raft_index',
  'raft_term',
  'raft_servers',
  'archive_bytes',
  'archive_sha256',
  'stored_bytes',
  'stored_sha256',
  'recipients',
  'canary',
  'records',
  'mounts',
  'suspicious',
  'notes',
];

/** A destination as version 1.1 writes it. Without `keyFile`, nothing is signed. */
export class Version11Destination {
  readonly #directory: SnapshotDirectory;
  readonly #keyFile: string | undefined;

  constructor(directory: SnapshotDirectory, keyFile: string | undefined) {
    this.#directory = directory;
    this.#keyFile = keyFile;
  }

  /** Removes the catalogs, and the fields of the manifests that were added later. */
  async downgrade(): Promise<void> {
    await this.#directory.deleteRecords(/^catalog-/);
    for (const file of await this.#directory.records(/\.snap\.json$/)) {
      const manifest = await this.#directory.readRecord(file);
      await this.#write(file, Object.fromEntries(MANIFEST_FIELDS.map((field) => [field, manifest[field]])));
    }
  }

  /** Writes a hold, which is a file that protects one snapshot from retention. */
  async writeHold(name: string, fields: Fields): Promise<void> {
    await this.#write(`${name}.hold.json`, describeHold(name, fields));
  }

  /**
   * Writes the file in which version 1.1 records that a snapshot is missing. That version deletes the hold of
   * such a snapshot, and keeps a copy of it here.
   */
  async writeFindings(missing: string, holdFields?: Fields): Promise<void> {
    const hold = holdFields ? describeHold(missing, holdFields) : null;
    await this.#write('findings.json', {
      destination: 'local',
      missing: [{ ...describeSnapshot(missing), hold }],
      unexpected: [],
      missing_drills: [],
      accepted_at: null,
    });
  }

  /**
   * Writes the state of a node that has stored these snapshots, and has found that one of them is missing.
   */
  async writeState(stateDirectory: string, address: string, missing: string): Promise<void> {
    const { path } = this.#directory;
    const names = await this.#directory.snapshots();
    const snapshots = names.map((name) => ({ ...describeSnapshot(name), state: 'verified' })).reverse();
    const latest = snapshots[0]!;
    const destination = {
      name: 'local',
      location: path,
      is_own: true,
      since: snapshots.at(-1)!.taken_at,
      due_at: latest.taken_at,
      overdue_at: latest.taken_at,
      has_more: false,
      snapshots,
      last: { ...latest, from: latest.taken_at, is_ours: true },
      missing: [{ ...describeSnapshot(missing), state: 'verified' }],
      missing_since: latest.taken_at,
      unexpected: [],
      unexplained: [],
      unshared: [],
      drills: [],
      missing_drills: [],
    };
    const state = {
      cluster: 'vault',
      leads_since: latest.taken_at,
      jobs: {},
      vault: { address },
      destinations: [destination],
    };
    const saved = {
      format: 1,
      fingerprint: hash('sha256', ''),
      at: { local: JSON.stringify([path]) },
      state,
    };
    const file = join(stateDirectory, `state-${hash('sha256', address).slice(0, 16)}.json`);
    await mkdir(stateDirectory, { mode: 0o700 });
    await writeFile(file, JSON.stringify({ ...saved, sum: hash('sha256', JSON.stringify(saved)) }));
  }

  async #write(file: string, fields: Fields): Promise<void> {
    if (this.#keyFile === undefined) return await this.#directory.writeRecord(file, fields);
    const key = createPrivateKey(await readFile(this.#keyFile));
    const signature = sign(null, Buffer.from(JSON.stringify(fields, sortKeys)), key).toString('base64');
    await this.#directory.writeRecord(file, { ...fields, signature });
  }
}

function describeHold(name: string, fields: Fields) {
  return { name, until: null, losses: [], found_at: null, accepted_at: null, ...fields };
}

function describeSnapshot(name: string) {
  const time = takenAt(name)!.toISOString();
  return { name, taken_at: time, stored_at: time, size: 20_000 };
}

/** A replacer for `JSON.stringify` that sorts the keys of each object, as the signature requires. */
function sortKeys(_key: string, value: unknown): unknown {
  if (!isRecord(value)) return value;
  return Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)));
}
