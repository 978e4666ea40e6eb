// Reads archives that the test encrypts itself, for contents that are hard to create on a real server.

import { createCipheriv, randomBytes } from 'node:crypto';
import { Readable } from 'node:stream';
import { expect, it } from 'vitest';
import { Secret } from '../../../src/base/secret.ts';
import { verifyArchive } from '../../../src/core/snapshot/archive/archive.ts';
import { SecretReader } from '../../../src/recovery/barrier/secret-reader.ts';
import { buildArchive, type StateEntry } from '../../support/fixtures/archive.ts';

/** To keep the test short, this is the unseal key, the root key and the only key in the keyring. */
const KEY = randomBytes(32);

/** Encrypts a record as the server does: term 1, format version 2, a nonce, the ciphertext and its tag. */
function encryptRecord(key: string, content: object): StateEntry {
  const nonce = randomBytes(12);
  const cipher = createCipheriv('aes-256-gcm', KEY, nonce).setAAD(Buffer.from(key));
  const ciphertext = Buffer.concat([cipher.update(JSON.stringify(content)), cipher.final()]);
  return { key, value: Buffer.concat([Buffer.of(0, 0, 0, 1, 2), nonce, ciphertext, cipher.getAuthTag()]) };
}

it('does not count the mount tables twice toward their limit of 16 MiB if it needs a second pass', async () => {
  const mount = { uuid: 'id-1', path: 'approle/', type: 'approle', description: 'x'.repeat(9 * 2 ** 20) };
  const entries = [
    encryptRecord('auth/id-1/role/app', { name: 'app' }),
    encryptRecord('core/auth', { entries: [mount] }),
    encryptRecord('core/keyring', { Keys: [{ Term: 1, Value: KEY.toString('base64') }] }),
  ];
  const archive = buildArchive({ entries, level: 0 });
  const unseal = { keys: [new Secret(KEY.toString('hex'))], kits: [] };
  const reader = new SecretReader({ unseal, paths: ['auth/approle/'], engines: ['auth/approle/'] });
  const readPass = async () => reader.finish(await verifyArchive(Readable.from([archive]), reader));

  // The records of an auth method come before its mount table, so the first pass asks for another.
  expect(await readPass()).toBe(true);
  expect(await readPass()).toBe(false);
  expect(String(reader.records.get('auth/approle/')?.get('role/app'))).toBe('{"name":"app"}');
});
