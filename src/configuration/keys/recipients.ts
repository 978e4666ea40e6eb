import { bech32 } from '@scure/base';
import * as v from 'valibot';
import { isRecord } from '../../base/fields.ts';
import type { SecretSource } from '../../base/secret.ts';
import { type Advice, advise, cli, SnapshotError } from '../../errors.ts';
import type { OpenSecret } from '../secret-reference.ts';
import { fieldWithRule, LineSchema, parseObject } from './objects.ts';

/** The age public keys with which snapshots are encrypted. age calls them recipients. */
export interface Recipients {
  /** Returns all keys. It reads the key files on each call, so that new keys take effect immediately. */
  read(): Promise<readonly string[]>;
  /**
   * Whether `encrypt` lists both post-quantum and classic public keys, which cancels the post-quantum
   * protection. This only considers the public keys that are written inline, not those in a separate file.
   */
  readonly isMixed?: boolean;
}

const POST_QUANTUM_PREFIXES = ['age1pq', 'age1tagpq'];
const CLASSIC_PREFIXES = ['age', 'age1tag'];

const KeyFileSchema = v.strictObject({
  file: fieldWithRule(LineSchema, 'the path of a file with public keys'),
});

/**
 * Parses the value of `encrypt`, which can have keys, files with keys, or both. Returns undefined for
 * anything else, and throws if a key is invalid.
 */
export function parseRecipients(written: unknown, open: OpenSecret): Recipients | undefined {
  const items = [written].flat();
  const keys = items.filter((item) => typeof item === 'string');
  const paths = items
    .filter(isRecord)
    .map((item) => parseObject(KeyFileSchema, item, { hasSecrets: true }).file);
  if (items.length === 0 || keys.length + paths.length < items.length) return undefined;
  const prefixes = validateKeys(keys);
  return {
    isMixed: [POST_QUANTUM_PREFIXES, CLASSIC_PREFIXES].every((group) =>
      prefixes.some((prefix) => group.includes(prefix)),
    ),
    async read() {
      const keysByFile = await Promise.all(paths.map((path) => readKeys(path, open({ kind: 'file', path }))));
      const allKeys = new Set([...keys, ...keysByFile.flat()]);
      validateKeys([...allKeys]);
      return [...allKeys];
    },
  };
}

async function readKeys(path: string, source: SecretSource): Promise<readonly string[]> {
  const keys = parseKeyFile((await source.read()).reveal());
  if (keys.length > 0) return keys;
  const advice = 'write one public key per line, such as "age1…"';
  throw new SnapshotError('config_invalid', `encrypt: ${path}: no public keys found`, { advice });
}

export function parseKeyFile(text: string): readonly string[] {
  const lines = text.split('\n').map((line) => line.trim());
  return lines.filter((line) => line !== '' && !line.startsWith('#'));
}

/**
 * Returns the prefix of each key, which tells its type. Throws if a key is invalid. The message does not
 * contain the key, because the operator might have pasted a secret key by mistake.
 */
function validateKeys(keys: readonly string[]): readonly string[] {
  const makeError = (message: string, advice: Advice) =>
    new SnapshotError('config_invalid', `${message}: ${advice}`, { advice });
  if (keys.some((key) => /^age-secret-key-/i.test(key)))
    throw makeError('contains a secret key', 'use the public key, which begins with "age1"');
  // `decodeUnsafe` returns undefined if a character is wrong or missing.
  const prefixes = keys.map((key) => bech32.decodeUnsafe(key, false)?.prefix ?? '');
  const invalidIndex = prefixes.findIndex(
    (prefix) => ![...POST_QUANTUM_PREFIXES, ...CLASSIC_PREFIXES].includes(prefix),
  );
  if (invalidIndex < 0) return prefixes;
  throw makeError(
    `key ${invalidIndex + 1} is invalid`,
    advise`copy the complete key from the output of ${cli('keygen')}`,
  );
}
