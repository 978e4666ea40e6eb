// Signs the JSON files at a destination, such as manifests, damage markers and catalogs, with Ed25519. Anyone
// with write access to the destination can forge such a file, but not its signature. The signature is a field
// in the file, and covers the canonical JSON of all other fields, which depends neither on their order nor on
// the whitespace in the file.

import { createPrivateKey, createPublicKey, type KeyObject, sign, verify } from 'node:crypto';
import type { Fields } from '../../base/fields.ts';
import type { SecretSource } from '../../base/secret.ts';
import { advise, quotedCommand, SnapshotError, toSnapshotError, tryOrUndefined } from '../../errors.ts';
import { type Manifest, renderManifest } from './manifest.ts';
import { readString, splitFields, toCanonicalJson } from './raw-json.ts';
import type { ManifestFile } from './receive.ts';
import { parseFields } from './record-fields.ts';

/**
 * The type of a signed file. The signature covers the type, in the field `record`, so that an attacker cannot
 * pass off a signed file as another type.
 */
export type RecordType = 'manifest' | 'marker' | 'drill' | 'catalog';

interface SignatureKeys {
  /**
   * The setting `cluster.name`. The signature covers the name, too. Several clusters can share a key, and a
   * file from one cluster must not be valid for another.
   */
  readonly cluster: string | undefined;
  /** An Ed25519 key in PEM format. It is undefined on a host that only verifies signatures. */
  readonly signingKey?: SecretSource | undefined;
  /** The keys whose signatures are trusted. The default is the public half of `signingKey`. */
  readonly publicKeys?: readonly KeyObject[] | undefined;
}

export class Signatures {
  readonly #keys: SignatureKeys;
  /** The public half of the signing key, from the last time that it was read. */
  #ownPublicKey: KeyObject | undefined;

  constructor(keys: SignatureKeys) {
    this.#keys = keys;
  }

  get canSign(): boolean {
    return this.#keys.signingKey !== undefined;
  }

  /** Changes when this host has read a new signing key. */
  get keyId(): string | undefined {
    return this.#ownPublicKey?.export({ format: 'jwk' }).x;
  }

  /**
   * Checks that this host can sign. Rejects with `secret_unavailable` if the signing key cannot be read, and
   * with `config_invalid` if no signing key is configured or `public_key` does not include it.
   */
  async checkKey(): Promise<void> {
    await this.#readSigningKey();
  }

  /**
   * Returns the fields with `record`, `signature` and, if the cluster has a name, `cluster`. Rejects like
   * `checkKey`. Never pass fields from a destination that have not been through a schema: an attacker could
   * have added fields, which would then be signed.
   */
  async sign(record: RecordType, { signature: _, ...fields }: Fields): Promise<Fields> {
    const { cluster } = this.#keys;
    const key = await this.#readSigningKey();
    const signed = { ...fields, record, ...(cluster !== undefined && { cluster }) };
    const signedJson = toCanonicalJson(splitFields(Buffer.from(JSON.stringify(signed))));
    return { ...signed, signature: sign(null, signedJson, key).toString('base64') };
  }

  /**
   * Returns the fields of a file if a trusted key has signed them as this type of record, for this cluster.
   * Otherwise, rejects with `unsigned`, or with `storage_mismatch` if the file is not a JSON object. Only the
   * signed text is parsed, and only after its signature was checked.
   */
  async verify(record: RecordType, json: Buffer): Promise<Fields> {
    const rawFields = new Map(splitFields(json));
    const signature = readString(rawFields.get('signature'));
    if (signature === undefined) throw new SnapshotError('unsigned', 'is not signed');
    rawFields.delete('signature');
    const signedJson = toCanonicalJson(rawFields);
    const signatureBytes = Buffer.from(signature, 'base64');
    const trustedKeys = await this.#getTrustedKeys();
    if (!trustedKeys.some((key) => verify(null, signedJson, key, signatureBytes)))
      throw new SnapshotError('unsigned', 'is signed with an untrusted key, or was changed');

    const signed = parseFields(signedJson);
    if (signed.record !== record) throw new SnapshotError('unsigned', 'is signed as another kind of file');
    // The cluster names are only compared if `cluster.name` is set both on this host and on the signer.
    const ownCluster = this.#keys.cluster;
    if (ownCluster === undefined || signed.cluster === undefined || signed.cluster === ownCluster)
      return signed;
    throw new SnapshotError(
      'unsigned',
      `is signed for another cluster.name: ${JSON.stringify(signed.cluster)}`,
    );
  }

  async #getTrustedKeys(): Promise<readonly KeyObject[]> {
    return this.#keys.publicKeys ?? [this.#ownPublicKey ?? createPublicKey(await this.#readSigningKey())];
  }

  /** Reads and checks the signing key. It is not cached, because it can be replaced at any time. */
  async #readSigningKey(): Promise<KeyObject> {
    const { signingKey, publicKeys } = this.#keys;
    if (signingKey === undefined)
      throw new SnapshotError('config_invalid', 'signing_key: not set, but needed to sign', {
        advice: `set "signing_key" to the daemon's key`,
      });

    const pem = (await signingKey.read()).reveal();
    const key = tryOrUndefined(() => createPrivateKey(pem));
    if (key?.asymmetricKeyType !== 'ed25519') {
      const message = `signing_key: ${signingKey.origin}: is not an Ed25519 key in PEM format`;
      const advice = advise`create one with ${quotedCommand('openssl genpkey -algorithm ed25519')}`;
      throw new SnapshotError('secret_unavailable', message, { advice });
    }

    const publicKey = createPublicKey(key);
    this.#ownPublicKey = publicKey;
    if (!publicKeys || publicKeys.some((trusted) => trusted.equals(publicKey))) return key;
    throw new SnapshotError('config_invalid', 'signing_key: "public_key" does not contain its public key', {
      advice: `add ${formatPublicKey(publicKey)} to "public_key", here and on all other hosts`,
    });
  }
}

/** Formats a key as the setting `public_key` takes it. */
export function formatPublicKey(key: KeyObject): string {
  return key.export({ type: 'spki', format: 'der' }).toString('base64');
}

/**
 * Signs a manifest if signing is configured. If signing fails, returns the manifest unsigned, because an
 * unsigned snapshot is better than no snapshot.
 */
export async function signManifest(
  manifest: Manifest,
  signatures: Signatures | undefined,
): Promise<ManifestFile> {
  try {
    const fields = signatures ? await signatures.sign('manifest', manifest) : manifest;
    return { manifest, bytes: renderManifest(fields) };
  } catch (error) {
    return { manifest, bytes: renderManifest(manifest), unsigned: toSnapshotError(error) };
  }
}
