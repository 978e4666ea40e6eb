// The schemas for the fields of *records*. Here, a record is a JSON file at a destination, such as a
// manifest, a damage marker or a catalog. Anyone with write access to the destination can forge such a file,
// so every field has a limited length and a limited set of characters.

import * as v from 'valibot';
import type { Fields } from '../../base/fields.ts';
import { JsonObject, parse, parseJson, tryParse } from '../../base/schema.ts';
import { toOneLine } from '../../base/text/one-line.ts';
import { SnapshotError } from '../../errors.ts';
import { MAX_RECORD_DEPTH, notARecordError } from './raw-json.ts';

const MAX_ITEMS = 1_000;
const MAX_TEXT_LENGTH = 500;
const MAX_HOST_NAME_LENGTH = 100;

/** Parses a record without validating any field. Throws `storage_mismatch` if it is not a JSON object. */
export function parseFields(json: Buffer): Fields {
  const fields = tryParse(JsonObject, parseJson(json.toString()));
  if (fields && !isNestedDeeperThan(fields, MAX_RECORD_DEPTH)) return fields;
  throw notARecordError();
}

export function isNestedDeeperThan(value: unknown, levels: number): boolean {
  if (typeof value !== 'object' || value === null) return false;
  return levels === 0 || Object.values(value).some((inner) => isNestedDeeperThan(inner, levels - 1));
}

/**
 * Validates a record, and throws `storage_mismatch` if a field is invalid. Unknown fields are dropped, not
 * refused, because later versions can add fields.
 */
export function parseRecord<Schema extends v.GenericSchema>(
  schema: Schema,
  fields: unknown,
): v.InferOutput<Schema> {
  return parse(schema, fields, (description) => new SnapshotError('storage_mismatch', description));
}

/**
 * Validates a record that must describe the snapshot `name`. The name is checked because an attacker could
 * have copied the record of another snapshot.
 */
export function parseRecordAbout<Schema extends v.GenericSchema<unknown, { readonly name: string }>>(
  name: string,
  schema: Schema,
  fields: Fields,
): v.InferOutput<Schema> {
  const record = parseRecord(schema, fields);
  if (record.name === name) return record;
  throw new SnapshotError('storage_mismatch', 'belongs to another snapshot');
}

/** A list that is cut off after `maxItems`, because a forged list could have any length. */
export function truncatedList<Item extends v.GenericSchema>(item: Item, maxItems = MAX_ITEMS) {
  return v.pipe(
    v.array(v.unknown()),
    v.transform((items) => items.slice(0, maxItems)),
    v.array(item),
  );
}

/** A field that can be null. A missing field is also read as null. */
export function orNull<Schema extends v.GenericSchema>(schema: Schema) {
  return v.optional(v.nullable(schema), null);
}

/** Text for display. It is sanitized instead of refused, because error messages can contain any character. */
export const DisplayText = v.pipe(
  v.string(),
  v.transform((text) => toOneLine(text, MAX_TEXT_LENGTH)),
);

/**
 * A name in Vault, such as a path. A name that is not safe to display is refused, because sanitizing would
 * turn it into another name.
 */
export const ExactText = v.pipe(
  v.string(),
  v.check((text) => toOneLine(text, MAX_TEXT_LENGTH) === text),
);

/**
 * A host name. It is sanitized and loses its spaces, so that an attacker cannot put a whole sentence into it.
 */
export const HostName = v.pipe(
  DisplayText,
  v.transform((name) => name.slice(0, MAX_HOST_NAME_LENGTH).replace(/[^\w.:@-]/g, '?')),
);

/**
 * Text that the daemon bases decisions on or quotes in its advice. It cannot contain spaces, so that an
 * attacker cannot forge instructions.
 */
export const Word = v.pipe(v.string(), v.regex(/^[\w.+:@/~-]{0,200}$/));

export const Id = v.pipe(Word, v.nonEmpty());

/**
 * Turns any text into a valid `Word`, by replacing the characters that are not allowed, and cutting it off
 * after 200 characters.
 */
export function toWord(text: string): string {
  return text.replace(/[^\w.+:@/~-]+/g, '_').slice(0, 200);
}

export const Sha256 = v.pipe(v.string(), v.regex(/^[0-9a-f]{64}$/));
