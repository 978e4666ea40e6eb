// Finds out whether two transit keys with the same name are the same key. Vault never shows the key itself.
// But it shows when each version was created, and it computes an HMAC with a secret that belongs to the
// version.

import { createHmac, randomBytes } from 'node:crypto';
import * as v from 'valibot';
import { Count, parseJson, tryParse } from '../../base/schema.ts';
import { parseResponse } from '../../core/vault/errors.ts';
import { ignoreCodes } from '../../errors.ts';
import * as kv from './kv.ts';

const StoredVersionSchema = v.object({
  /** When the version was created, in seconds since 1970. */
  creation_time: v.nullish(v.number()),
  key: v.nullish(v.string()),
  hmac_key: v.nullish(v.string()),
});

/** The oldest version that was not trimmed. Vault has 0 there until a key is trimmed for the first time. */
const OldestVersionSchema = v.pipe(v.nullish(Count, 0), v.toMinValue(1));

const BackupSchema = v.object({
  policy: v.object({
    latest_version: Count,
    min_available_version: OldestVersionSchema,
    keys: v.nullish(v.record(v.string(), StoredVersionSchema), {}),
  }),
});

/** A transit key in a snapshot. `keys` has the versions that can decrypt, by their number. */
export type StoredKey = v.InferOutput<typeof BackupSchema>['policy'];

/**
 * When a version was created, in seconds since 1970. Depending on the type of the key, the API returns this
 * number or an object with a date.
 */
const CreationTimeSchema = v.union([
  v.number(),
  v.pipe(
    v.object({ creation_time: v.string() }),
    v.transform(({ creation_time }) => Math.trunc(Date.parse(creation_time) / 1000)),
  ),
]);

/** A key as the API describes it. Keys of the type `hmac` have no list of versions. */
const KeyResponse = v.object({
  latest_version: Count,
  min_available_version: OldestVersionSchema,
  keys: v.nullish(v.record(v.string(), CreationTimeSchema), {}),
});

const HmacResponse = v.object({ data: v.object({ hmac: v.string() }) });

export function parseKeyBackup(backup: string): StoredKey | undefined {
  return tryParse(BackupSchema, parseJson(backup))?.policy;
}

/**
 * Returns `same` if Vault has this key, maybe with newer versions. Returns `other` if Vault's key differs, or
 * might differ, and `trimmed` if it has lost old versions.
 */
export async function compareTransitKey(
  store: kv.SecretsEngine,
  path: string,
  stored: StoredKey,
): Promise<'missing' | 'same' | 'trimmed' | 'other'> {
  const response = await kv.read(store, path);
  if (response === undefined) return 'missing';
  const live = parseResponse(KeyResponse, response, path);
  if (live.latest_version < stored.latest_version) return 'other';
  if (live.min_available_version > stored.min_available_version) return 'trimmed';
  const commonVersions = Object.entries(stored.keys).filter(([number]) => Object.hasOwn(live.keys, number));
  if (commonVersions.some(([number, version]) => live.keys[number] !== version.creation_time)) return 'other';

  const hmac = await compareHmac(store, path, stored);
  // The HMACs could not be compared. So treat the keys as the same if they share a version with the same
  // creation time.
  if (hmac === 'unknown') return commonVersions.length > 0 ? 'same' : 'other';
  return hmac;
}

/**
 * Has Vault compute an HMAC of random data with its transit key, and compares that with an HMAC computed from
 * the key in the snapshot. Returns `unknown` if the operator's token or the key's settings do not allow an
 * HMAC.
 */
async function compareHmac(store: kv.SecretsEngine, path: string, { latest_version, keys }: StoredKey) {
  const { hmac_key: hmacKey, key } = keys[latest_version] ?? {};
  if (!hmacKey) return 'unknown';

  const input = randomBytes(16);
  const body = { input: input.toString('base64'), key_version: latest_version, algorithm: 'sha2-256' };
  const { ask, namespace } = store;
  const request = ask({ method: 'POST', path: kv.keyOperationPath(store, path, 'hmac'), namespace, body });
  const response = tryParse(HmacResponse, await ignoreCodes(request, 'vault_denied', 'vault_error'));
  if (response === undefined) return 'unknown';

  const wasComputedWith = (secret: string) =>
    response.data.hmac.endsWith(
      createHmac('sha256', Buffer.from(secret, 'base64')).update(input).digest('base64'),
    );
  // Most transit keys compute an HMAC with a separate secret, `hmac_key`. A key of the type `hmac` uses the
  // key itself. So try both.
  return wasComputedWith(hmacKey) || (key && wasComputedWith(key)) ? 'same' : 'other';
}

/** Returns why the newer state of a key cannot decrypt everything that the older one could, if that is so. */
export function findKeyLoss(older: StoredKey, newer: StoredKey): 'created again' | 'trimmed' | undefined {
  if (wasReplaced(older, newer)) return 'created again';
  return newer.min_available_version > older.min_available_version ? 'trimmed' : undefined;
}

function wasReplaced(older: StoredKey, newer: StoredKey): boolean {
  if (newer.latest_version < older.latest_version) return true;
  return Object.entries(older.keys).some(([number, version]) => {
    const newerVersion = newer.keys[number];
    if (newerVersion === undefined) return false;
    // Only compare the HMAC keys if the older snapshot has an HMAC key for this version. Very old versions
    // lack it, and Vault adds it on first use, which does not make them a different key.
    const hasOtherSecret = Boolean(version.hmac_key) && newerVersion.hmac_key !== version.hmac_key;
    return hasOtherSecret || newerVersion.creation_time !== version.creation_time;
  });
}
