// Everything that comes from a file, a socket, a child process or a server passes a valibot schema before the
// program uses it. Always parse with the functions in this file. Valibot's own errors quote the input, which
// can be a secret.

import * as v from 'valibot';
import { isErrorCode, TEXT_PART_TYPES, tryOrUndefined } from '../errors.ts';
import { type Fields, isRecord } from './fields.ts';

/**
 * A schema that accepts any JSON object and passes it on unchanged. Use it for the data of a secret, because
 * `v.record()` and `v.looseObject()` drop fields with names such as `constructor`.
 */
export const JsonObject = v.custom<Fields>(isRecord);

export const Count = v.pipe(v.number(), v.safeInteger(), v.minValue(0));

/**
 * Any time that `Date` can parse. Unlike `Timestamp`, it allows any year, because the modification time of a
 * file can be set to anything.
 */
export const DateString = v.pipe(
  v.string(),
  v.check((time) => !Number.isNaN(Date.parse(time))),
);

/** A time in UTC with a four-digit year, such as `2026-01-02T03:04:05.678Z`. */
export const Timestamp = v.pipe(DateString, v.regex(/^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,9})?Z$/));

/** An error code. An unknown code, such as one from a later version, becomes `failed`. */
export const ErrorCodeSchema = v.pipe(
  v.string(),
  v.transform((code) => (isErrorCode(code) ? code : 'failed')),
);

/** The parts of a fix. A part of an unknown type, such as one from a later version, counts as words. */
export const TextPartsSchema = v.array(
  v.object({
    type: v.fallback(v.picklist(TEXT_PART_TYPES), 'text'),
    text: v.string(),
    is_bare: v.exactOptional(v.boolean()),
  }),
);

/** An error that another process has sent or saved. */
export const FaultSchema = v.object({
  code: ErrorCodeSchema,
  message: v.string(),
  advice: v.string(),
  parts: v.optional(
    v.object({
      subject: v.optional(v.string()),
      path: v.optional(v.string()),
      fact: v.string(),
      advice: v.union([v.string(), v.array(v.union([v.string(), v.object({ command: v.string() })]))]),
    }),
  ),
  advice_parts: v.optional(TextPartsSchema),
  trace: v.optional(v.array(v.string())),
});

/** The type of the values that a schema returns, with all fields and lists read-only. */
export type Parsed<Schema extends v.GenericSchema> = DeepReadonly<v.InferOutput<Schema>>;
type DeepReadonly<Value> = { readonly [Key in keyof Value]: DeepReadonly<Value[Key]> };

/**
 * Returns the validated input. If the input is invalid, throws the error that `toError` creates from a
 * description such as `"keep.until" is missing or invalid`. The description never contains any part of the
 * input.
 */
export function parse<Schema extends v.GenericSchema>(
  schema: Schema,
  input: unknown,
  toError: (description: string) => Error,
): v.InferOutput<Schema> {
  const result = v.safeParse(schema, input, { abortEarly: true });
  if (result.success) return result.output;
  const field = describeFieldPath(schema, result.issues[0]);
  throw toError(field ? `"${field}" is missing or invalid` : 'has an unexpected format');
}

export function tryParse<Schema extends v.GenericSchema>(
  schema: Schema,
  input: unknown,
): v.InferOutput<Schema> | undefined {
  const result = v.safeParse(schema, input, { abortEarly: true });
  return result.success ? result.output : undefined;
}

/** Parses JSON, or returns undefined if it is invalid. The error is dropped, because it quotes the text. */
export function parseJson(text: string): unknown {
  return tryOrUndefined(() => JSON.parse(text));
}

/** The properties through which a valibot schema contains other schemas. */
interface NestedSchemas {
  readonly type: string;
  readonly entries?: Readonly<Record<string, NestedSchemas>>;
  readonly item?: NestedSchemas;
  /** The schema inside `optional`, `nullable` and `nullish`. */
  readonly wrapped?: NestedSchemas;
  /** The steps of a pipe, which are schemas, checks and transformations. */
  readonly pipe?: readonly NestedSchemas[];
}

/**
 * Returns the path of the invalid field, such as `keep.until`. The path only contains names that the schema
 * declares. It ends at a `v.record()`, whose keys come from the input and could be secret.
 */
function describeFieldPath(root: NestedSchemas, issue: v.GenericIssue): string {
  const names: string[] = [];
  let schema: NestedSchemas | undefined = root;
  for (const { key } of issue.path ?? []) {
    while (schema?.wrapped) schema = schema.wrapped;
    schema = schema?.pipe?.findLast((step) => step.item ?? step.entries) ?? schema;
    if (schema?.item) {
      schema = schema.item;
    } else if (typeof key === 'string' && schema?.entries && Object.hasOwn(schema.entries, key)) {
      names.push(key);
      schema = schema.entries[key];
    } else {
      break;
    }
  }
  return names.join('.');
}
