// This folder tests recoveries against an attacker who holds the unseal keys. This file forges archives that
// pass every check. forged-names.ts uses it to put dangerous names into a snapshot, and
// large-clusters.ts to fill a server quickly.

import {
  createCipheriv,
  createDecipheriv,
  createSecretKey,
  hash,
  type KeyObject,
  randomBytes,
} from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { Readable } from 'node:stream';
import { Secret } from '../../../src/base/secret.ts';
import { verifyArchive } from '../../../src/core/snapshot/archive/archive.ts';
import {
  KEYRING_KEY,
  type OnRecord,
  readValue,
  SEAL_CONFIG_KEY,
  WRAPPED_ROOT_KEY,
} from '../../../src/core/snapshot/archive/archive-contents.ts';
import { readField } from '../../../src/core/snapshot/archive/protobuf.ts';
import { combineKeys } from '../../../src/recovery/barrier/barrier.ts';
import { encodeProtobufField } from '../../../src/recovery/sandbox/replace-records.ts';
import { archiveMembers, buildArchive, stateRecords } from '../fixtures/archive.ts';
import type { VaultNode } from '../servers/vault/vault-node.ts';

/** The records of a real snapshot, which a test can change. */
export class ForgedArchive {
  readonly #node: VaultNode;
  readonly #records: Map<string, Buffer>;
  readonly #rootKeys: Buffer;
  readonly #term: { readonly Term: number; readonly Value: string };
  readonly #termKey: KeyObject;
  #unsealKey: Buffer;

  static async from(file: string, node: VaultNode): Promise<ForgedArchive> {
    const records = new Map<string, Buffer>();
    const onRecord: OnRecord = (key, record) => records.set(key, Buffer.from(readValue(record)));
    await verifyArchive(Readable.from([await readFile(file)]), { onRecord });
    return new ForgedArchive(node, records);
  }

  constructor(node: VaultNode, records: Map<string, Buffer>) {
    this.#node = node;
    this.#records = records;
    this.#unsealKey = this.#combine(node.threshold);
    this.#rootKeys = decrypt(this.#unsealKey, readField(records.get(WRAPPED_ROOT_KEY)!, 1)!);
    const rootKey = Buffer.from(JSON.parse(String(this.#rootKeys))[0], 'base64');
    this.#term = JSON.parse(
      String(decrypt(rootKey, records.get(KEYRING_KEY)!.subarray(5), KEYRING_KEY)),
    ).Keys.at(-1);
    this.#termKey = createSecretKey(this.#term.Value, 'base64');
  }

  /** Returns the decrypted record. */
  get(key: string): Buffer {
    return decrypt(this.#termKey, this.#records.get(key)!.subarray(5), key);
  }

  set(key: string, text: Buffer | string): void {
    const encrypted = encrypt(this.#termKey, text, key);
    this.#records.set(key, Buffer.concat([Buffer.of(0, 0, 0, this.#term.Term, 2), encrypted]));
  }

  /**
   * Adds a secret to the KV version 2 engine whose records begin with `prefix`. Without `data`, it only has
   * metadata.
   */
  setVersioned(prefix: string, name: string, data?: object): void {
    const saltKey = [...this.#records.keys()].find((key) => key.startsWith(prefix) && key.endsWith('/salt'))!;
    const base = saltKey.slice(0, -'salt'.length);
    const firstVersion = Buffer.concat([Buffer.of(8, 1), encodeProtobufField(2, Buffer.alloc(0))]);
    const metadata = Buffer.concat([
      encodeProtobufField(1, Buffer.from(name)),
      encodeProtobufField(2, firstVersion),
    ]);
    this.set(`${base}metadata/${hash('sha256', name)}`, metadata);
    if (data === undefined) return;
    const id = hash('sha256', `${this.get(saltKey)}${name}|1`);
    this.set(
      `${base}versions/${id.slice(0, 3)}/${id.slice(3)}`,
      encodeProtobufField(1, Buffer.from(JSON.stringify(data))),
    );
  }

  /** Makes the archive open with only the first `threshold` unseal keys of the cluster. */
  setThreshold(threshold: number): void {
    this.setUnsealKey(this.#combine(threshold));
    this.changeSeal({ secret_threshold: threshold });
  }

  /** Makes the archive open if the unseal keys combine to this key. */
  setUnsealKey(key: Buffer): void {
    this.#unsealKey = key;
    this.#records.set(WRAPPED_ROOT_KEY, encodeProtobufField(1, encrypt(key, this.#rootKeys)));
  }

  /** Stores the keys as Vault did before 1.3, when the unseal keys combined into the root key itself. */
  useLegacyShamir(): void {
    const rootKey = Buffer.from(JSON.parse(String(this.#rootKeys))[0], 'base64');
    const record = this.#records.get(KEYRING_KEY)!;
    const keyring = JSON.parse(String(decrypt(rootKey, record.subarray(5), KEYRING_KEY)));
    const Value = this.#unsealKey.toString('base64');
    const encrypted = encrypt(this.#unsealKey, JSON.stringify({ ...keyring, MasterKey: Value }), KEYRING_KEY);
    this.#records.set(KEYRING_KEY, Buffer.concat([record.subarray(0, 5), encrypted]));
    for (const key of ['core/master', 'core/root-key'])
      if (this.#records.has(key))
        this.set(key, JSON.stringify({ ...JSON.parse(String(this.get(key))), Value }));
    this.#records.delete(WRAPPED_ROOT_KEY);
    this.#records.delete('core/shamir-kek');
    this.changeSeal({ stored_shares: 0 });
  }

  changeSeal(fields: object): void {
    const config = JSON.parse(String(this.#records.get(SEAL_CONFIG_KEY)));
    this.#records.set(SEAL_CONFIG_KEY, Buffer.from(JSON.stringify({ ...config, ...fields })));
  }

  /** Replaces the seal configuration with random bytes, so that the archive says nothing about its seal. */
  hideSeal(): void {
    this.#records.set(SEAL_CONFIG_KEY, randomBytes(100));
  }

  /** Returns the key of the first record that ends with `suffix`. */
  findKey(suffix: string): string {
    return [...this.#records.keys()].find((key) => key.endsWith(suffix))!;
  }

  build(): Buffer {
    const entries = [...this.#records].map(([key, value]) => ({ key, value, keyBytes: Buffer.from(key) }));
    entries.sort((a, b) => Buffer.compare(a.keyBytes, b.keyBytes));
    const options = {
      state: stateRecords(entries),
      // Compression is off, because encrypted records cannot be compressed.
      level: 0,
      servers: [{ id: this.#node.settings.nodeId, suffrage: 0 }],
      index: 1,
      writtenAt: new Date(),
    };
    const sums = archiveMembers(options).find(({ name }) => name === 'SHA256SUMS')!.body;
    return buildArchive({ ...options, sealed: encodeProtobufField(1, encrypt(this.#unsealKey, sums)) });
  }

  #combine(threshold: number): Buffer {
    const keys = this.#node.keys.map((key) => new Secret(key));
    return combineKeys(keys, threshold)[0]!;
  }
}

/** Returns the SHA256SUMS.sealed that this node would write. */
export function sealChecksums(sums: Buffer, { keys, threshold }: VaultNode): Buffer {
  const [unsealKey] = combineKeys(
    keys.map((key) => new Secret(key)),
    threshold,
  );
  return encodeProtobufField(1, encrypt(unsealKey!, sums));
}

function encrypt(key: Buffer | KeyObject, text: Buffer | string, name = ''): Buffer {
  const nonce = randomBytes(12);
  const cipher = createCipheriv('aes-256-gcm', key, nonce).setAAD(Buffer.from(name));
  return Buffer.concat([nonce, cipher.update(text), cipher.final(), cipher.getAuthTag()]);
}

function decrypt(key: Buffer | KeyObject, encrypted: Buffer, name = ''): Buffer {
  const decipher = createDecipheriv('aes-256-gcm', key, encrypted.subarray(0, 12));
  decipher.setAAD(Buffer.from(name)).setAuthTag(encrypted.subarray(-16));
  return Buffer.concat([decipher.update(encrypted.subarray(12, -16)), decipher.final()]);
}
