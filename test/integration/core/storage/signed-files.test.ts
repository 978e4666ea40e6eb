// Tests that a forged record is rejected before it is parsed, because parsing can take gigabytes.

import { describe, expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import type { Fields } from '../../../../src/base/fields.ts';
import { keyPrefix, objectKey } from '../../../../src/base/object-key.ts';
import { Signatures } from '../../../../src/core/snapshot/signature.ts';
import { readSigned } from '../../../../src/core/storage/snapshots/signed-files.ts';
import { MemoryStorage } from '../../../support/fakes/memory-storage.ts';
import { createKeyPair } from '../../../support/fixtures/signing-keys.ts';

const KEY = objectKey('manifests/a.snap.json');
const signatures = new Signatures({ cluster: 'prod', signingKey: createKeyPair().signingKey });

/** Reads a file with this text. Returns the fields that were parsed, or the error if none were. */
async function read(text: string, verifier: Signatures | undefined): Promise<unknown> {
  const storage = new MemoryStorage();
  storage.objects.set(KEY, { bytes: Buffer.from(text), modifiedAt: new Date(0) });
  const folder = { storage, prefix: keyPrefix(''), signatures: verifier };
  let parsed: Fields | undefined;
  const parse = (fields: Fields) => {
    parsed = fields;
  };
  const outcome = await readSigned(folder, 'manifest', KEY, parse, NEVER_ABORTED).catch((error) => error);
  return parsed ?? outcome;
}

describe('a record', () => {
  it.each([
    ['{"name": "a.snap"}', 'is not signed'],
    ['{"name": "a.snap", "signature": "AAAA"}', 'is signed with an untrusted key, or was changed'],
    ['{"name": [not, JSON], "signature": "AAAA"}', 'is signed with an untrusted key, or was changed'],
  ])('is not parsed without a trusted signature: %s', async (text, message) => {
    expect(await read(text, signatures)).toMatchObject({ code: 'unsigned', message });
  });

  it('is parsed without the text that an attacker has hidden in a repeated field', async () => {
    const signed = await signatures.sign('manifest', { name: 'a.snap' });
    const text = `{"name": [not, JSON], ${JSON.stringify(signed).slice(1)}`;
    expect(await read(text, signatures)).toMatchObject({ name: 'a.snap' });
  });

  it.each([
    { verifier: signatures, code: 'unsigned' },
    { verifier: undefined, code: 'storage_mismatch' },
  ])('with too many values is rejected as $code', async ({ verifier, code }) => {
    const text = `{"notes": [${'{},'.repeat(100_000)}{}]}`;
    expect(await read(text, verifier)).toHaveProperty('code', code);
    expect(await read(text, verifier)).toHaveProperty('message', 'is too large');
  });
});
