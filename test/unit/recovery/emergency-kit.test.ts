// An emergency kit has the root key of an auto-unsealed cluster, encrypted with the recovery key. It opens
// snapshots if the KMS is lost. These tests build kits and keyrings by hand.

import { createCipheriv, randomBytes } from 'node:crypto';
import { expect, it } from 'vitest';
import { Secret } from '../../../src/base/secret.ts';
import type { SealedArchive } from '../../../src/recovery/barrier/barrier.ts';
import { formatKit, parseKit, replaceKms } from '../../../src/recovery/barrier/emergency-kit.ts';

const KEYRING = 'core/keyring';
const ROOT_KEY = 'core/hsm/barrier-unseal-keys';

function encrypt(key: Buffer, text: object): Buffer {
  const nonce = randomBytes(12);
  const cipher = createCipheriv('aes-256-gcm', key, nonce);
  return Buffer.concat([nonce, cipher.update(JSON.stringify(text)), cipher.final(), cipher.getAuthTag()]);
}

function snapshotWith(rootKey: Buffer): SealedArchive {
  const keyring = { Keys: [{ Term: 1, Value: randomBytes(32).toString('base64') }] };
  // An encrypted record begins with the term of its key (four bytes) and a format version (one byte).
  const record = Buffer.concat([Buffer.from([0, 0, 0, 0, 1]), encrypt(rootKey, keyring)]);
  const sealedRecords = new Map([
    [KEYRING, record],
    [ROOT_KEY, Buffer.from('wrapped by the KMS')],
  ]);
  return { seal: { type: 'awskms', shares: 1, threshold: 1 }, sealedRecords };
}

function makeKit(cluster: string, rootKey: Buffer, recoveryKey: Buffer) {
  const wrapped = encrypt(recoveryKey, [rootKey.toString('base64')]);
  // This is a protobuf message whose first field has the encrypted key.
  const root_key = Buffer.concat([Buffer.from([10, wrapped.length]), wrapped]);
  const seal_config = Buffer.from('{"type":"shamir","secret_shares":1,"secret_threshold":1}');
  return { cluster, made_at: '2026-01-02T03:04:05.678Z', root_key, seal_config };
}

it('finds the kit that opens a snapshot, and explains why the others do not', () => {
  const [rootKey, otherRootKey, recoveryKey] = [randomBytes(32), randomBytes(32), randomBytes(32)];
  const matchingKit = makeKit('shop', rootKey, recoveryKey);
  const otherKit = makeKit('bank', otherRootKey, recoveryKey);
  const archive = snapshotWith(rootKey);
  const keys = [new Secret(recoveryKey.toString('base64'))];
  expect(replaceKms(archive, { keys, kits: [otherKit, matchingKit] }).kit).toBe(matchingKit);

  const wrongKeys = [new Secret(randomBytes(32).toString('base64'))];
  expect(() => replaceKms(archive, { keys, kits: [otherKit] })).toThrow(
    'cannot replace the KMS: the emergency kit of "bank" from 2026-01-02: its keyring has another root key',
  );
  expect(() => replaceKms(archive, { keys: wrongKeys, kits: [matchingKit] })).toThrow(
    'the emergency kit of "shop" from 2026-01-02: these unseal keys cannot decrypt it',
  );
});

it('does not mention a kit that the command has made by itself, if a snapshot has another root key', () => {
  const recoveryKey = randomBytes(32);
  const kits = [{ ...makeKit('shop', randomBytes(32), recoveryKey), isTemporary: true }];
  const keys = [new Secret(recoveryKey.toString('base64'))];
  expect(() => replaceKms(snapshotWith(randomBytes(32)), { keys, kits })).toThrow(
    /^does not open with the root key of the first snapshot: its keyring has another root key$/,
  );
});

it('uses the kit even if the server has encrypted its seal configuration', () => {
  const [rootKey, recoveryKey] = [randomBytes(32), randomBytes(32)];
  const archive = { ...snapshotWith(rootKey), seal: undefined };
  const kit = makeKit('shop', rootKey, recoveryKey);
  const keys = [new Secret(recoveryKey.toString('base64'))];
  expect(replaceKms(archive, { keys, kits: [kit] }).kit).toBe(kit);
});

it('reads a kit file and rejects a modified one', () => {
  const kit = makeKit('shop', randomBytes(32), randomBytes(32));
  const file = formatKit(kit);
  expect(file).toMatch(/^\{\n {2}"vault_emergency_kit": 1,/);
  expect(parseKit(randomBytes(33).toString('base64'), 'file keys')).toBeUndefined();
  expect(parseKit(file, 'file kit')).toEqual(kit);
  const expectDamaged = (text: string) =>
    expect(() => parseKit(text, 'file kit')).toThrow(/^file kit: damaged emergency kit: /);
  expectDamaged(file.slice(0, -20));
  expectDamaged(file.replace(/("seal_config": ")./, '$1A'));
  expectDamaged(file.replace('"vault_emergency_kit": 1', '"vault_emergency_kit": 2'));
});
