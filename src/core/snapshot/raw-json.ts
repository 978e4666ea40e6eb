// Works on the bytes of a JSON file without parsing it. `JSON.parse` needs about 30 times the size of a file
// such as `[{},{},…]`, so a file that an attacker might have written is examined here first.
//
// These functions only find where each value begins and ends. They do not check that it is valid JSON.

import { parseJson } from '../../base/schema.ts';
import { SnapshotError } from '../../errors.ts';

/** The undecoded values of a JSON object, by name. */
export type RawFields = ReadonlyMap<string, Buffer>;

/** A record has at most this many levels of objects and lists. */
export const MAX_RECORD_DEPTH = 10;
/** The largest objects in a record have one field for each of up to 1,000 secrets engines. */
const MAX_FIELDS = 2_000;
const MAX_STRING_BYTES = 1_000;

const SPACE = 0x20;
const QUOTE = 0x22;
const COMMA = 0x2c;
const COLON = 0x3a;
const OPEN_BRACKET = 0x5b;
const BACKSLASH = 0x5c;
const CLOSE_BRACKET = 0x5d;
const OPEN_BRACE = 0x7b;
const CLOSE_BRACE = 0x7d;

/** Whether the JSON might have more than this many values. Commas and brackets in strings count, too. */
export function hasMoreValuesThan(json: Buffer, maxValues: number): boolean {
  let values = 1;
  for (const byte of [COMMA, OPEN_BRACKET, OPEN_BRACE])
    for (let index = json.indexOf(byte); index >= 0; index = json.indexOf(byte, index + 1))
      if (++values > maxValues) return true;
  return false;
}

/**
 * Splits a JSON object into its fields. If a name is repeated, the last value counts, as with `JSON.parse`.
 * Throws `storage_mismatch` if the JSON is not an object.
 */
export function splitFields(json: Buffer): RawFields {
  const object = trim(json);
  if (object[0] !== OPEN_BRACE || object.at(-1) !== CLOSE_BRACE) throw notARecordError();
  const fields = new Map<string, Buffer>();
  for (const field of splitItems(object)) {
    const nameEnd = findClosingQuote(field, 0) + 1;
    const name = readString(field.subarray(0, nameEnd));
    const rest = trim(field.subarray(nameEnd));
    if (name === undefined || rest[0] !== COLON || fields.size === MAX_FIELDS) throw notARecordError();
    fields.set(name, trim(rest.subarray(1)));
  }
  return fields;
}

/** Decodes a value if it is a short string. Returns undefined for any other value. */
export function readString(value: Buffer | undefined): string | undefined {
  if (value?.[0] !== QUOTE || value.length > MAX_STRING_BYTES) return undefined;
  const text = parseJson(value.toString());
  return typeof text === 'string' ? text : undefined;
}

/**
 * Returns the JSON of these fields without whitespace, and with the fields of every object sorted by name.
 * Strings and numbers are copied as they are. Throws `storage_mismatch` if they are nested too deeply.
 */
export function toCanonicalJson(fields: RawFields): Buffer {
  // Valid JSON does not get longer. Other input might be cut off, and then has no valid signature. Each field
  // also needs a colon and a comma.
  let maxBytes = '{}'.length;
  for (const [name, value] of fields) maxBytes += Buffer.byteLength(JSON.stringify(name)) + value.length + 2;
  const writer = new CanonicalWriter(maxBytes);
  writer.writeObject(fields, 1);
  return writer.json;
}

/** Writes into a single buffer, because a buffer for each value would need as much memory as parsing. */
class CanonicalWriter {
  readonly #buffer: Buffer;
  #length = 0;

  constructor(maxBytes: number) {
    this.#buffer = Buffer.allocUnsafe(maxBytes);
  }

  get json(): Buffer {
    return this.#buffer.subarray(0, this.#length);
  }

  writeObject(fields: RawFields, depth: number): void {
    this.#writeText('{');
    let separator = '';
    for (const name of sortNames(fields)) {
      this.#writeText(`${separator}${JSON.stringify(name)}:`);
      this.#writeValue(fields.get(name)!, depth + 1);
      separator = ',';
    }
    this.#writeText('}');
  }

  #writeValue(value: Buffer, depth: number): void {
    const isObject = value[0] === OPEN_BRACE;
    const isList = value[0] === OPEN_BRACKET;
    if ((isObject || isList) && depth > MAX_RECORD_DEPTH) throw notARecordError();
    if (isObject) this.writeObject(splitFields(value), depth);
    else if (isList) this.#writeList(value, depth);
    else this.#length += value.copy(this.#buffer, this.#length);
  }

  #writeList(list: Buffer, depth: number): void {
    if (list.at(-1) !== CLOSE_BRACKET) throw notARecordError();
    this.#writeText('[');
    let separator = '';
    for (const item of splitItems(list)) {
      this.#writeText(separator);
      this.#writeValue(item, depth + 1);
      separator = ',';
    }
    this.#writeText(']');
  }

  #writeText(text: string): void {
    this.#length += this.#buffer.write(text, this.#length);
  }
}

/**
 * Sorts names as `JSON.stringify` does for an object with sorted fields, because existing signatures depend
 * on that: array indexes come first, in numeric order.
 */
function sortNames(fields: RawFields): readonly string[] {
  const ranked = [...fields.keys()].map((name) => ({ name, rank: rankOf(name) }));
  return ranked.sort((a, b) => a.rank - b.rank || (a.name < b.name ? -1 : 1)).map(({ name }) => name);
}

const MAX_ARRAY_LENGTH = 2 ** 32 - 1;

/** Returns the number if the name is an array index, and otherwise a higher number than any index. */
function rankOf(name: string): number {
  return /^(0|[1-9]\d{0,9})$/.test(name) ? Math.min(Number(name), MAX_ARRAY_LENGTH) : MAX_ARRAY_LENGTH;
}

/** Yields the items of a list, or the fields of an object, without the whitespace around them. */
function* splitItems(container: Buffer): Generator<Buffer> {
  const items = trim(container.subarray(1, -1));
  for (let start = 0; start < items.length; ) {
    const end = findEndOfItem(items, start);
    yield trim(items.subarray(start, end));
    start = end + 1;
  }
}

/** Returns the index of the next comma that is neither nested nor in a string, or else the length. */
function findEndOfItem(items: Buffer, start: number): number {
  let depth = 0;
  for (let index = start; index < items.length; index++) {
    const byte = items[index];
    if (byte === QUOTE) index = findClosingQuote(items, index);
    else if (byte === OPEN_BRACE || byte === OPEN_BRACKET) depth++;
    else if (byte === CLOSE_BRACE || byte === CLOSE_BRACKET) depth--;
    else if (byte === COMMA && depth === 0) return index;
  }
  return items.length;
}

function findClosingQuote(json: Buffer, openingQuote: number): number {
  for (let index = openingQuote + 1; index < json.length; index++) {
    if (json[index] === QUOTE) return index;
    if (json[index] === BACKSLASH) index++;
  }
  throw notARecordError();
}

function trim(json: Buffer): Buffer {
  let start = 0;
  let end = json.length;
  while (start < end && json[start]! <= SPACE) start++;
  while (start < end && json[end - 1]! <= SPACE) end--;
  return end - start === json.length ? json : json.subarray(start, end);
}

export function notARecordError(): SnapshotError {
  return new SnapshotError('storage_mismatch', 'is not a JSON object, or is nested too deeply');
}
