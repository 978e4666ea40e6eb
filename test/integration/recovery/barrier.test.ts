// The *barrier* is Vault's encryption of its storage. These tests open it with unseal keys and without a
// server, to read the cluster ID from a snapshot.

import { createCipheriv, randomBytes } from 'node:crypto';
import { expect, it } from 'vitest';
import { Secret } from '../../../src/base/secret.ts';
import type { ArchiveSummary } from '../../../src/core/snapshot/archive/archive.ts';
import { type Barrier, openBarrier, type SealedArchive } from '../../../src/recovery/barrier/barrier.ts';
import { verifyArchiveBuffer } from '../../support/fixtures/verify-archive-buffer.ts';
import { OPENBAO, TESTED_SERVER } from '../../support/servers/install/binaries.ts';
import { rekey } from '../../support/servers/vault/vault-data.ts';
import { vaultForTest } from '../../support/servers/vault/vault-for-test.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';

const CLUSTER_INFO = 'core/cluster/local/info';

function openWithKeys(archive: SealedArchive, keys: readonly string[]): Barrier {
  return openBarrier(
    archive,
    keys.map((key) => new Secret(key)),
  );
}

function readClusterId(archive: SealedArchive, ...keys: readonly string[]): string | undefined {
  return openWithKeys(archive, keys).readClusterId(archive);
}

/** Returns the code and the message of the error that occurs when the cluster ID is read with these keys. */
function describeFailure(archive: SealedArchive, ...keys: readonly string[]): string {
  try {
    return `no failure: ${readClusterId(archive, ...keys)}`;
  } catch (error) {
    const { code, message } = error as { readonly code: string; readonly message: string };
    return `${code}: ${message}`;
  }
}

async function takeSnapshot(node: VaultNode): Promise<ArchiveSummary> {
  return await verifyArchiveBuffer(await node.snapshot());
}

it('reads the cluster ID with the matching unseal keys, even after a rotation and a rekey', async () => {
  const node = await vaultForTest({ shares: 3, threshold: 2 });
  const { cluster_id: id } = (await node.request('GET', 'sys/health')).json;
  const [keyA = '', keyB = '', keyC = ''] = node.keys;

  const first = await takeSnapshot(node);
  expect(first.product).toBe(TESTED_SERVER === OPENBAO ? 'openbao' : 'vault');
  const keyCInHex = Buffer.from(keyC, 'base64').toString('hex');
  const sufficientKeySets = [
    [keyA, keyB],
    [keyC, keyA],
    [keyB, keyB, keyCInHex],
    [keyA, keyB, keyC],
  ];
  for (const keys of sufficientKeySets) expect(readClusterId(first, ...keys)).toBe(id);

  await node.write('sys/rotate');
  const rotated = await takeSnapshot(node);
  expect(rotated.sealFingerprint).toBe(first.sealFingerprint);
  expect(readClusterId(rotated, keyA, keyB)).toBe(id);

  await rekey(node);
  const rekeyed = await takeSnapshot(node);
  const [newKey = ''] = node.keys;
  expect(rekeyed.sealFingerprint).not.toBe(first.sealFingerprint);
  expect(readClusterId(rekeyed, newKey)).toBe(id);

  const hasSealed = (archive: ArchiveSummary, ...keys: readonly string[]) =>
    openWithKeys(archive, keys).hasSealed(archive);
  expect([hasSealed(first, keyA, keyB), hasSealed(rotated, keyC, keyB), hasSealed(rekeyed, newKey)]).toEqual([
    true,
    true,
    true,
  ]);
  // The check fails if the sealed or the plain checksums come from another archive.
  expect(hasSealed({ ...rotated, sealedSums: first.sealedSums }, keyA, keyB)).toBe(false);
  expect(hasSealed({ ...rotated, sums: first.sums }, keyA, keyB)).toBe(false);

  // Operators can pass all keys that they have ever had.
  expect([
    readClusterId(first, newKey, keyC, keyA),
    readClusterId(rekeyed, keyA, keyB, keyC, newKey),
  ]).toEqual([id, id]);
  expect(hasSealed(first, newKey, keyC, keyA)).toBe(true);

  const changed = Buffer.from(first.sealedRecords.get(CLUSTER_INFO)!);
  changed[20]! ^= 1;
  const forged = { ...first, sealedRecords: new Map(first.sealedRecords).set(CLUSTER_INFO, changed) };
  expect([
    describeFailure(rekeyed, keyA, keyB),
    describeFailure(first, newKey, keyA),
    describeFailure(first, keyA, keyA),
    describeFailure(first),
    describeFailure(first, keyA, 'b'),
    describeFailure(forged, keyA, keyB),
    describeFailure({ ...first, seal: { type: 'awskms', shares: 1, threshold: 1 } }, keyA, keyB),
  ]).toEqual([
    'wrong_unseal_keys: archive: these unseal keys cannot decrypt it',
    'wrong_unseal_keys: archive: these unseal keys cannot decrypt it',
    'wrong_unseal_keys: archive: needs 2 unseal keys, got 1',
    'wrong_unseal_keys: archive: needs 2 unseal keys, got 0',
    'wrong_unseal_keys: archive: needs 2 unseal keys, got 1',
    `archive_corrupt: archive: ${CLUSTER_INFO} cannot be decrypted`,
    'not_opened: needs its KMS (awskms) or an emergency kit',
  ]);
});

it('reads the cluster ID of a Vault that was initialized before version 1.3', () => {
  const [unsealKey, recordKey] = [randomBytes(32), randomBytes(32)];
  const encrypt = (key: Buffer, term: number, text: object) => {
    const nonce = randomBytes(12);
    const cipher = createCipheriv('aes-256-gcm', key, nonce);
    const encrypted = Buffer.concat([cipher.update(JSON.stringify(text)), cipher.final()]);
    return Buffer.concat([Buffer.from([0, 0, 0, term, 1]), nonce, encrypted, cipher.getAuthTag()]);
  };
  const keyring = { Keys: [{ Term: 7, Value: recordKey.toString('base64') }] };
  const sealedRecords = new Map([['core/keyring', encrypt(unsealKey, 0, keyring)]]);
  const archive = { seal: { type: 'shamir', shares: 1, threshold: 1 }, sealedRecords };
  expect(readClusterId(archive, unsealKey.toString('base64'))).toBeUndefined();
  sealedRecords.set(CLUSTER_INFO, encrypt(recordKey, 7, { name: 'old', id: 'id-1' }));
  expect(readClusterId(archive, unsealKey.toString('base64'))).toBe('id-1');
});
