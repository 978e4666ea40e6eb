// A secret in the configuration is parsed into a *reference*: plain data that only says where the secret is.

import * as v from 'valibot';
import { isRecord } from '../base/fields.ts';
import { type Environment, literalSecret, type SecretSource } from '../base/secret.ts';
import { reasonOf } from '../errors.ts';
import {
  describeUnknownKey,
  fieldWithRule,
  LineSchema,
  OPTIONAL_TEXT,
  parseObject,
  suggestKey,
} from './keys/objects.ts';
import { credentialSecret, environmentSecret, fileSecret } from './local-secrets.ts';
import type { SecretStore } from './stores/contract.ts';
import { SECRET_STORES } from './stores/secret-stores.ts';

export type SecretReference = LocalReference | StoreReference;

type LocalReference =
  | { readonly kind: 'literal'; readonly text: string }
  | { readonly kind: 'file'; readonly path: string }
  | { readonly kind: 'env' | 'credential'; readonly name: string };

export interface StoreReference {
  readonly kind: 'store';
  readonly store: SecretStore;
  readonly fields: Readonly<Record<string, string>>;
}

/** Turns a reference into a source. The secret itself is only read later. */
export type OpenSecret = (reference: SecretReference) => SecretSource;

/** The keys with which a reference can begin. */
const REFERENCE_KINDS = ['file', 'env', 'credential', ...SECRET_STORES.map(({ name }) => name)];

/**
 * Parses a reference such as `{"file": "/path"}`. Returns undefined if the value is not a valid reference.
 * Throws instead if it can say what exactly is wrong, such as a misspelled key.
 */
export function parseReference(written: unknown): SecretReference | undefined {
  const [firstField, ...furtherFields] = isRecord(written) ? Object.entries(written) : [];
  if (!firstField || furtherFields.length > 0) return undefined;
  const [kind, target] = firstField;
  const store = SECRET_STORES.find(({ name }) => name === kind);
  if (store) return { kind: 'store', store, fields: parseStoreFields(store, target) };
  if (!REFERENCE_KINDS.includes(kind) && suggestKey(kind, REFERENCE_KINDS))
    throw new Error(describeUnknownKey(kind, REFERENCE_KINDS));

  if (typeof target !== 'string') return undefined;
  if (kind === 'file' && target.startsWith('/')) return { kind, path: target };
  if (kind === 'credential' && /^[^/]+$/.test(target)) return { kind, name: target };
  if (kind === 'env' && /^\w+$/.test(target)) return { kind, name: target };
  return undefined;
}

function parseStoreFields(
  { name, required, optional }: SecretStore,
  written: unknown,
): StoreReference['fields'] {
  if (!isRecord(written))
    throw new Error(`${name}: must be an object with ${required.map((key) => `"${key}"`).join(', ')}`);
  const schema = v.strictObject(
    Object.fromEntries([
      ...required.map((key) => [key, fieldWithRule(LineSchema, 'a string')] as const),
      ...optional.map((key) => [key, OPTIONAL_TEXT] as const),
    ]),
  );
  try {
    return parseObject(schema, written, { hasSecrets: true });
  } catch (error) {
    throw new Error(`${name}: ${reasonOf(error)}`);
  }
}

export function openLocalSecret(reference: LocalReference, env: Environment): SecretSource {
  switch (reference.kind) {
    case 'literal':
      return literalSecret(reference.text);
    case 'file':
      return fileSecret(reference.path);
    case 'credential':
      return credentialSecret(reference.name, env);
    case 'env':
      return environmentSecret(reference.name, env);
  }
}
