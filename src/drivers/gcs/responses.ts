import * as v from 'valibot';
import { Count, DateString, JsonObject, type Parsed, parseJson, tryParse } from '../../base/schema.ts';
import type { ObjectHistory } from '../../core/storage/contract.ts';
import { GenerationSchema } from './protection.ts';

/**
 * Whether Google has rejected an upload because of its MD5. An invalid option has the same status and reason,
 * so only the message tells them apart.
 */
export function isWrongHash(status: number, text: string): boolean {
  return status === 400 && /\b(hash|md5)\b/i.test(text);
}

const ErrorBodySchema = v.object({
  error: v.object({ code: v.number(), message: v.string(), errors: v.optional(v.array(v.unknown())) }),
});

/**
 * Gives the error of a download the same fields as the SDK's other errors. For downloads, the SDK only puts
 * the whole response into the message.
 */
export function parseDownloadError(error: unknown): unknown {
  if (!(error instanceof Error)) return error;
  const body = tryParse(ErrorBodySchema, parseJson(error.message));
  return body ? Object.assign(error, body.error) : error;
}

export const GcsObjectSchema = v.object({
  /** Google sends large numbers as strings. */
  size: v.pipe(v.union([v.string(), v.number()]), v.transform(Number), Count),
  timeCreated: DateString,
  md5Hash: v.optional(v.string()),
  generation: GenerationSchema,
});

export const UploadedObjectSchema = v.object({ generation: GenerationSchema });

const ListedObjectSchema = v.object({
  name: v.string(),
  ...GcsObjectSchema.entries,
  /** This is when the generation was replaced or deleted. */
  timeDeleted: v.optional(DateString),
});
export type Generation = Parsed<typeof ListedObjectSchema>;

/** The SDK returns the objects, the query for the next page, and the HTTP response. */
export const GcsPageSchema = v.tuple([
  v.array(ListedObjectSchema),
  v.nullish(JsonObject, null),
  v.object({ data: JsonObject }),
]);

export function toFileStats({ size, timeCreated }: Parsed<typeof GcsObjectSchema>) {
  return { size, modifiedAt: new Date(timeCreated) };
}

export function findOriginal(
  generations: readonly Generation[],
): Generation & { readonly history: ObjectHistory } {
  const oldestFirst = generations.toSorted((a, b) => Date.parse(a.timeCreated) - Date.parse(b.timeCreated));
  const [original, second] = oldestFirst;
  const timeDeleted = oldestFirst.at(-1)?.timeDeleted;
  const replacedAt = second && new Date(second.timeCreated);
  return {
    ...original!,
    history: { replacedAt, deletedAt: timeDeleted ? new Date(timeDeleted) : undefined },
  };
}
