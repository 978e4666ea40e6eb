// Looks up a secrets engine, and reads from it. The daemon only does that for its canary.

import * as v from 'valibot';
import type { Fields } from '../../base/fields.ts';
import { JsonObject } from '../../base/schema.ts';
import { hasCode } from '../../errors.ts';
import { parseResponse } from './errors.ts';
import { requestPath } from './http/request-path.ts';
import type { VaultRequest } from './http/server.ts';

export interface KvAccess {
  readonly ask: VaultRequest;
  readonly namespace: string | undefined;
}

const MountResponse = v.object({
  type: v.string(),
  path: v.string(),
  options: v.nullish(v.object({ version: v.nullish(v.string()) })),
});

export type MountInfo = v.InferOutput<typeof MountResponse>;

/** Returns the mount that contains this path. Vault only responds if the token has some permission on the path. */
export async function readMount(access: KvAccess, path: string): Promise<MountInfo | undefined> {
  const request = requestPath('sys/internal/ui/mounts/', path.replace(/\/$/, ''));
  return await getParsed(access, path.endsWith('/') ? `${request}/` : request, MountResponse);
}

/** Returns the version of a KV secrets engine, or undefined for any other mount. */
export function kvVersionOf({ type, options }: MountInfo): 1 | 2 | undefined {
  // "generic" is the old name of KV.
  if (type !== 'kv' && type !== 'generic') return undefined;
  return options?.version === '2' ? 2 : 1;
}

/**
 * Sends a GET request, and returns the `data` of the response. Returns undefined if nothing exists at the
 * path.
 */
export async function getData(access: KvAccess, path: string): Promise<Fields | undefined> {
  return await getParsed(access, path, JsonObject);
}

export async function getParsed<Schema extends v.GenericSchema>(
  { ask, namespace }: KvAccess,
  path: string,
  schema: Schema,
): Promise<v.InferOutput<Schema> | undefined> {
  try {
    return parseResponse(schema, (await ask({ path, namespace })).data, path);
  } catch (error) {
    if (!hasCode(error, 'vault_error') || error.httpStatus !== 404) throw error;
    return undefined;
  }
}
