// Parses an object inside a value, such as `canary` or the `options` of a destination. convict cannot
// describe such objects, because most of these values can also be written as a string or a list. So each
// object has a strict valibot schema instead.

import * as v from 'valibot';
import { type Fields, fieldOf } from '../../base/fields.ts';
import { Count, parse } from '../../base/schema.ts';
import { findNearestWord } from '../../base/text/nearest.ts';
import { toOneLine } from '../../base/text/one-line.ts';

export type ObjectSchema = v.StrictObjectSchema<v.ObjectEntries, undefined>;

/**
 * Attaches a rule to the schema of a field. If the field is invalid, the error is "must be" followed by
 * `rule`, such as "a string". The field is required, unless it comes from `optionalField`.
 */
export function fieldWithRule<const Schema extends v.GenericSchema>(schema: Schema, rule: string) {
  return v.pipe(schema, v.description<v.InferOutput<Schema>, string>(rule));
}

export function optionalField<const Schema extends v.GenericSchema>(schema: Schema, rule: string) {
  return fieldWithRule(v.exactOptional(schema), rule);
}

/**
 * Describes a field that users might try, but that cannot work. Its error is "must be" followed by `rule`,
 * which should name the alternative.
 */
export function refusedField(rule: string) {
  return optionalField(v.never(), rule);
}

/** Returns the keys of an object's schema, except for those from `refusedField`. */
export function acceptedKeys({ entries }: ObjectSchema): readonly string[] {
  const isRefused = (schema: unknown) => fieldOf(fieldOf(schema, 'wrapped'), 'type') === 'never';
  return Object.keys(entries).filter((key) => !isRefused(entries[key]));
}

/** Adds the description for operators, in Markdown. The reference cannot be generated if a field has none. */
export function defineField<Schema extends v.GenericSchema>(schema: Schema, doc: string): Schema {
  return { ...schema, doc };
}

/** What the reference says about a key or a field: what it does, and which values it accepts. */
export interface KeyDescription {
  readonly doc: string;
  readonly rule: string;
}

/** Describes each accepted field, for the reference. A field inside a field has a dotted name. */
export function describeFields(schema: ObjectSchema, prefix = ''): Readonly<Record<string, KeyDescription>> {
  const descriptions: Record<string, KeyDescription> = {};
  for (const key of acceptedKeys(schema)) {
    const field = schema.entries[key]!;
    const name = `${prefix}${key}`;
    descriptions[name] = { doc: String(fieldOf(field, 'doc') ?? ''), rule: v.getDescription(field) ?? '' };
    const inner = fieldOf(field, 'wrapped');
    if (isObjectSchema(inner)) Object.assign(descriptions, describeFields(inner, `${name}.`));
  }
  return descriptions;
}

function isObjectSchema(schema: unknown): schema is ObjectSchema {
  return fieldOf(schema, 'type') === 'strict_object';
}

/** A string without line breaks or other control characters. */
export const LineSchema = v.pipe(
  v.string(),
  v.check((text) => !/\p{Cc}/u.test(text)),
);

export const OPTIONAL_TEXT = optionalField(LineSchema, 'a string');
export const OPTIONAL_FLAG = optionalField(
  v.pipe(v.unknown(), v.transform(toFlag), v.boolean()),
  'true or false',
);
export const OPTIONAL_COUNT = optionalField(Count, 'a whole number');
/**
 * `OPTIONAL_OBJECT` and `OPTIONAL_LIST` accept any contents. The library or service that receives the value
 * has to validate them.
 */
export const OPTIONAL_OBJECT = optionalField(v.record(v.string(), v.unknown()), 'an object');
export const OPTIONAL_LIST = optionalField(v.array(v.unknown()), 'a list');

/**
 * Converts the spellings of a boolean that Go programs such as Vault accept, such as "false" or 1. Returns
 * any other value unchanged.
 */
export function toFlag(written: unknown): unknown {
  if (typeof written !== 'string' && typeof written !== 'number') return written;
  if (/^(true|t|1)$/i.test(`${written}`)) return true;
  return /^(false|f|0)$/i.test(`${written}`) ? false : written;
}

/**
 * Returns the validated object, or throws an error that contains none of its values. As everywhere in the
 * configuration, null and an empty string mean that a key is not set. With `hasSecrets`, the error only
 * quotes an unknown key if it resembles a known key. Any other unknown key could be a secret, which a missing
 * colon has turned into a key.
 */
export function parseObject<Schema extends ObjectSchema>(
  schema: Schema,
  written: Fields,
  { hasSecrets = false } = {},
): v.InferOutput<Schema> {
  const knownKeys = Object.keys(schema.entries);
  const problems: string[] = [];
  for (const key of Object.keys(written))
    if (!knownKeys.includes(key)) problems.push(describeUnknownKey(key, acceptedKeys(schema), hasSecrets));
  // If there are unknown keys, missing keys are not reported, because an unknown key is probably a
  // misspelling of the missing key.
  const hasTypos = problems.length > 0;

  const fields = Object.fromEntries(
    Object.entries(written).filter(([, value]) => value !== null && value !== ''),
  );
  for (const [key, fieldSchema] of Object.entries(schema.entries)) {
    if (!Object.hasOwn(fields, key)) {
      if (fieldSchema.type !== 'exact_optional' && !hasTypos) problems.push(`"${key}" is missing`);
    } else if (!v.is(fieldSchema, fields[key])) {
      problems.push(`"${key}" must be ${v.getDescription(fieldSchema)}`);
    }
  }
  if (problems.length > 0) throw new Error(problems.join('; '));
  return parse(schema, fields, (description) => new Error(description));
}

export function describeUnknownKey(key: string, knownKeys: readonly string[], hasSecrets = false): string {
  const suggestion = suggestKey(key, knownKeys);
  const fact = hasSecrets && !suggestion ? 'unknown key' : `unknown key "${toOneLine(key, 40)}"`;
  if (suggestion) return `${fact}: did you mean "${suggestion}"?`;
  return `${fact}: use ${knownKeys.join(', ').replace(/, (?=[^,]*$)/, ' or ')}`;
}

/** Returns the known key that a typo probably stands for. The wrong case is a typo, too. */
export function suggestKey(key: string, knownKeys: readonly string[]): string | undefined {
  const lowerCase = knownKeys.map((knownKey) => knownKey.toLowerCase());
  return knownKeys[lowerCase.indexOf(findNearestWord(key, lowerCase) ?? '')];
}
