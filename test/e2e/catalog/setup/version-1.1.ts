// Writes the files that version 1.1 leaves at a destination.

import { createPrivateKey, sign } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { isRecord } from '../../../../src/base/fields.ts';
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

  /** Writes a hold file, which pins one snapshot, and returns its name. */
  async writeHold(name: string, until: string): Promise<string> {
    const file = `${name}.hold.json`;
    await this.#write(file, { name, until, losses: [], found_at: null, accepted_at: null });
    return file;
  }

  async #write(file: string, fields: Fields): Promise<void> {
    if (this.#keyFile === undefined) return await this.#directory.writeRecord(file, fields);
    const key = createPrivateKey(await readFile(this.#keyFile));
    const signature = sign(null, Buffer.from(JSON.stringify(fields, sortKeys)), key).toString('base64');
    await this.#directory.writeRecord(file, { ...fields, signature });
  }
}

/** A replacer for `JSON.stringify` that sorts the keys of each object, as the signature requires. */
function sortKeys(_key: string, value: unknown): unknown {
  if (!isRecord(value)) return value;
  return Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)));
}
