// Turns variables such as VAULT_SNAPSHOTD_AWS_STORAGE_S3_BUCKET into entries. All later steps treat these like
// the entries of a file, so a variable gets the same validation and the same messages as its key.

import { isRecord } from '../../base/fields.ts';
import { parseJson } from '../../base/schema.ts';
import type { Environment } from '../../base/secret.ts';
import { tryOrUndefined } from '../../errors.ts';
import { formatOf } from '../keys/formats.ts';
import type { DestinationKind } from '../keys/key-definition.ts';
import { type KeyVariable, listKeyVariables, selectSettingVariables, variableOf } from '../keys/variables.ts';
import { parseReference } from '../secret-reference.ts';
import { type Entry, invalidConfiguration, positionOf } from './entries.ts';
import { isUnset } from './resolve-keys.ts';

export interface VariableSource {
  /** The path of an environment file, or `PROCESS_ENVIRONMENT`. */
  readonly file: string;
  readonly variables: Environment;
}

type Position = Pick<Entry, 'file' | 'line' | 'variable'>;

/** Matches text that is meant as JSON, but not a string such as `[::1]:9217` or `{cluster}`. */
const LOOKS_LIKE_JSON = /^(?!\{cluster\})(\[.*\]|\{.*\}|[[{]\s*["{].*)$/s;

/**
 * Returns the entries with each variable's key replaced. The other keys of the same group or destination stay.
 * A variable that the entries refer to with `{"env": "NAME"}` is only that secret, and sets no key.
 */
export function applyVariables(
  entries: readonly Entry[],
  { file, variables }: VariableSource,
  kinds: readonly DestinationKind[],
): readonly Entry[] {
  const texts = selectSettingVariables(variables);
  if (texts.size === 0) return entries;
  const written = JSON.stringify(entries);

  let result = entries;
  for (const variable of listKeyVariables(kinds)) {
    const text = texts.get(variable.name);
    if (text === undefined || written.includes(`"env":"${variable.name}"`)) continue;
    const position = { file, line: 0, variable: variable.name };
    const value = parseValue(text, variable);
    if (value === undefined) {
      const fix = 'put double quotes around its keys and strings, and single quotes around the whole value';
      throw invalidConfiguration([`${positionOf(position)}: invalid JSON: ${fix}`]);
    }
    result = setEntry(result, variable.path, value, position);
  }
  return result;
}

/** Whether the value of a variable can contain a secret, and not just a reference to one. */
export function mightContainSecret(text: string, variable: KeyVariable): boolean {
  const value = parseValue(text, variable);
  const { definition } = variable;
  if (value === undefined || /:\/\/[^/]*@/.test(text)) return true;
  // Without a definition, only a plain name is safe. Other text might be a whole group, even if it is not JSON.
  if (!definition) return !/^[\w./-]+$/.test(text.trim()) || variable.path.includes('file_encryption_pass');
  if ([value].flat().every((item) => tryOrUndefined(() => parseReference(item)))) return false;
  // These formats do not accept the secret itself, but it is an easy mistake to put it there.
  if (definition.format === 'keyFile' || definition.format === 'references') return !text.startsWith('/');
  return formatOf(definition.format).isSecret === true;
}

/** Returns undefined for invalid JSON. */
function parseValue(text: string, { definition }: KeyVariable): unknown {
  const trimmed = text.trim();
  if (LOOKS_LIKE_JSON.test(trimmed)) return parseJson(trimmed);
  // Only `retain` takes a number. For any other key, digits are a string, such as a bucket or a password.
  if (definition?.format === 'retain' && /^-?\d+$/.test(trimmed)) return Number(trimmed);
  // A Kubernetes Secret that was created from a file usually ends with a line break.
  return text.replace(/\r?\n$/, '');
}

function setEntry(
  entries: readonly Entry[],
  [key = '', ...innerPath]: readonly string[],
  value: unknown,
  position: Position,
): readonly Entry[] {
  const previous = entries.find((entry) => entry.key === key && !isUnset(entry.value));
  const others = entries.filter((entry) => entry.key !== key || entry === previous);
  const put = (entry: Entry) =>
    previous ? others.map((other) => (other === previous ? entry : other)) : [...others, entry];
  if (innerPath.length === 0) return put(toEntry(key, value, position));

  if (Array.isArray(previous?.value)) {
    const fix = `set the key in the list, or set the whole list with ${variableOf([key])}`;
    throw invalidConfiguration([`${positionOf(position)}: ${key} is a list: ${fix}`]);
  }
  const inner = setEntry(previous?.entries ?? [], innerPath, value, position);
  const object = Object.fromEntries(inner.map((entry) => [entry.key, entry.value]));
  return put({ ...(previous ?? position), key, value: object, entries: inner });
}

function toEntry(key: string, value: unknown, position: Position): Entry {
  const items = isRecord(value) || Array.isArray(value) ? Object.entries(value) : [];
  const entries = items.map(([itemKey, item]) => toEntry(itemKey.toLowerCase(), item, position));
  return { ...position, key, value, entries };
}
