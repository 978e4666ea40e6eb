import { createPrivateKey, generateKeyPairSync, sign } from 'node:crypto';
import { describe, expect, it } from 'vitest';
import { literalSecret } from '../../../src/base/secret.ts';
import { formatPublicKey, Signatures } from '../../../src/snapshot/signature.ts';
import { EXAMPLE_MANIFEST } from '../../support/fixtures/manifest.ts';
import { createKeyPair } from '../../support/fixtures/signing-keys.ts';

const [OUR_KEYS, OTHER_KEYS] = [createKeyPair(), createKeyPair()];
const FIELDS = { ...EXAMPLE_MANIFEST, of_a_later_version: { b: 1, a: [{ d: 2, c: 3 }] } };
const verifier = new Signatures({ cluster: 'shop', publicKeys: [OUR_KEYS.publicKey] });

async function signManifest(changes: Partial<ConstructorParameters<typeof Signatures>[0]> = {}) {
  const signer = new Signatures({ cluster: 'shop', signingKey: OUR_KEYS.signingKey, ...changes });
  return await signer.sign('manifest', FIELDS);
}

/** Signs like version 1.1, which did not name the type of a record. */
async function signWithoutType(fields: Record<string, string>) {
  const key = createPrivateKey((await OUR_KEYS.signingKey.read()).reveal());
  const text = JSON.stringify(fields, Object.keys(fields).sort());
  return { ...fields, signature: sign(null, Buffer.from(text), key).toString('base64') };
}

describe('a signature', () => {
  it('is only valid for the kind of record that was signed', async () => {
    const signer = new Signatures({ cluster: 'shop', signingKey: OUR_KEYS.signingKey });
    const marker = await signer.sign('marker', { name: EXAMPLE_MANIFEST.name, record: 'drill' });
    expect(await verifier.findFault('marker', marker)).toBeUndefined();
    expect(await verifier.findFault('drill', marker)).toBe(
      'is signed as another kind of file, or in an old format',
    );
  });

  it('is not valid if it does not name the kind of record', async () => {
    expect(await verifier.findFault('marker', await signWithoutType({ name: 'a.snap' }))).toBe(
      'is signed as another kind of file, or in an old format',
    );
  });

  it('is valid for any formatting and order of the fields', async () => {
    const text = JSON.stringify(Object.fromEntries(Object.entries(await signManifest()).reverse()), null, 7);
    expect(await verifier.findFault('manifest', JSON.parse(text))).toBeUndefined();
  });

  it('covers every field, even of later versions', async () => {
    const fields = await signManifest();
    for (const name of Object.keys(fields)) {
      expect(await verifier.findFault('manifest', { ...fields, [name]: 'forged' }), name).toBeDefined();
      const { [name]: _, ...withoutField } = fields;
      expect(await verifier.findFault('manifest', withoutField), name).toBeDefined();
    }
    expect(await verifier.findFault('manifest', { ...fields, more: null })).toBeDefined();
    const withNestedChange = { ...fields, of_a_later_version: { b: 1, a: [{ d: 2, c: 4 }] } };
    expect(await verifier.findFault('manifest', withNestedChange)).toBe(
      'is signed with an untrusted key, or was changed',
    );
  });

  it('is only valid with a trusted key and for its cluster', async () => {
    expect(await verifier.findFault('manifest', FIELDS)).toBe('is not signed');
    expect(
      await verifier.findFault('manifest', await signManifest({ signingKey: OTHER_KEYS.signingKey })),
    ).toBe('is signed with an untrusted key, or was changed');
    expect(await verifier.findFault('manifest', await signManifest({ cluster: 'bank' }))).toBe(
      'is signed for another cluster.name: "bank"',
    );
    const trustsBoth = new Signatures({
      cluster: 'shop',
      publicKeys: [OTHER_KEYS.publicKey, OUR_KEYS.publicKey],
    });
    expect(await trustsBoth.findFault('manifest', await signManifest())).toBeUndefined();
  });

  it('needs no cluster name if only one cluster has the key', async () => {
    const nameless = new Signatures({ cluster: undefined, publicKeys: [OUR_KEYS.publicKey] });
    expect(await nameless.findFault('manifest', await signManifest())).toBeUndefined();
    expect(await verifier.findFault('manifest', await signManifest({ cluster: undefined }))).toBeUndefined();
  });

  it('is valid with the signing key alone', async () => {
    const withoutPublicKeys = new Signatures({ cluster: 'shop', signingKey: OUR_KEYS.signingKey });
    expect(await withoutPublicKeys.findFault('manifest', await signManifest())).toBeUndefined();
    expect(
      await withoutPublicKeys.findFault(
        'manifest',
        await signManifest({ signingKey: OTHER_KEYS.signingKey }),
      ),
    ).toBeDefined();
  });
});

describe('a signing key', () => {
  it('must be an Ed25519 key, and is never printed', async () => {
    const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
    const invalidKeys = [privateKey.export({ type: 'pkcs8', format: 'pem' }) as string, 'hunter2'];
    for (const text of invalidKeys)
      await expect(signManifest({ signingKey: literalSecret(text) })).rejects.toMatchObject({
        code: 'secret_unavailable',
        message: 'signing_key: literal: is not an Ed25519 key in PEM format',
      });
  });

  it('must belong to a trusted public key', async () => {
    await expect(signManifest({ publicKeys: [OTHER_KEYS.publicKey] })).rejects.toMatchObject({
      code: 'config_invalid',
      message: 'signing_key: "public_key" does not contain its public key',
      advice: expect.stringContaining(formatPublicKey(OUR_KEYS.publicKey)),
    });
  });

  it('is not needed on a host that only verifies', async () => {
    expect(verifier.canSign).toBe(false);
    await expect(verifier.checkKey()).rejects.toMatchObject({ code: 'config_invalid' });
  });
});
