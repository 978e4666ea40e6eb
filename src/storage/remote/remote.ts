// This folder lets root use a destination that another user controls, without lending root's permissions to
// that user. A *helper* process runs as that user and opens the destination. Root sends it each operation as
// an HTTP request over a Unix socket, so root can only do at the destination what that user is allowed to do.
//
// This file has both ends of the connection: `openRemote()` is root's driver, and `serveStorage()` is the
// helper's server. `open-as-other-user.ts` starts the helper, and `remote-protection.ts` forwards the
// requests about locks and keys.

import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { Readable } from 'node:stream';
import { json } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';
import * as v from 'valibot';
import { readText, sendRequest } from '../../base/http/client.ts';
import { keyPrefix, objectKey } from '../../base/object-key.ts';
import { Count, DateString, FaultSchema, parse, parseJson, tryParse } from '../../base/schema.ts';
import { SnapshotError, toSnapshotError } from '../../errors.ts';
import { copyChunks } from '../../snapshot/spool.ts';
import type { Driver } from '../contract.ts';
import { batchesOf } from '../drivers/directory-driver.ts';
import { ProbeVariantSchema, SafeguardSchema } from '../protection.ts';
import type { Storage } from '../storage.ts';
import { startTransfer } from '../store.ts';
import { callProtection, remoteProtection } from './remote-protection.ts';

type Body = AsyncIterable<Buffer> | string;

/**
 * The other user controls the helper, so root limits and validates its responses. In a listing, the limit
 * applies to each line.
 */
const MAX_RESPONSE_BYTES = 16 * 1024 * 1024;

const DateSchema = v.pipe(
  DateString,
  v.transform((time) => new Date(time)),
);
const FILE_STATS_FIELDS = { size: Count, modifiedAt: DateSchema };
const HISTORY_FIELDS = { replacedAt: v.optional(DateSchema), deletedAt: v.optional(DateSchema) };
const OpenResponse = v.object({ location: v.string(), safeguards: v.optional(v.array(SafeguardSchema)) });
const ListResponse = v.array(v.object({ key: v.string(), ...FILE_STATS_FIELDS, ...HISTORY_FIELDS }));
const StatResponse = v.nullable(
  v.object({ ...FILE_STATS_FIELDS, checksum: v.optional(v.string()), tag: v.optional(v.string()) }),
);
const PutResponse = v.nullable(v.union([v.literal('same'), v.object({ tag: v.optional(v.string()) })]));
const LimitationsResponse = v.array(
  v.object({ subject: v.string(), message: v.string(), advice: v.string() }),
);
const RoleSchema = v.picklist(['snapshot', 'manifest', 'other']);

/**
 * Sends the settings of a destination to the helper that listens on this socket. Returns a driver that
 * forwards every call to it.
 */
export async function openRemote(socketPath: string, settings: object, close: () => void): Promise<Driver> {
  const call = async (
    operation: string,
    query: Readonly<Record<string, string>>,
    body: Body = '',
    signal = new AbortController().signal,
  ) => {
    const url = new URL(`http://localhost/${operation}?${new URLSearchParams(query)}`);
    const response = await sendRequest({ method: 'POST', url, body }, { socketPath }, signal);
    if (response.status === 200) return response.body;
    const { code, message, advice, trace } = await readResponse(FaultSchema, response.body);
    throw new SnapshotError(code, message, { advice, trace });
  };
  const { location, safeguards } = await readResponse(
    OpenResponse,
    await call('open', {}, JSON.stringify(settings)),
  );
  const protection =
    safeguards &&
    remoteProtection(safeguards, async (query, schema, signal) =>
      readResponse(schema, await call('protection', query, '', signal)),
    );
  return {
    ...(protection && { protection }),
    // `location` is the path or URL that an object with the name `KEY` would have. Put in the real key.
    locate: (key) => location.replace('KEY', () => key),
    async *list(key, signal) {
      const decoder = new TextDecoder();
      let partialLine = '';
      for await (const chunk of await call('list', { key }, '', signal)) {
        // Split only the new text, because searching a long line again for each chunk would take seconds.
        const lines = decoder.decode(chunk, { stream: true }).split('\n');
        lines[0] = partialLine + lines[0];
        partialLine = lines.pop() ?? '';
        if (partialLine.length > MAX_RESPONSE_BYTES) throw invalidHelperResponseError('is too large');
        const objects = lines.flatMap((line) =>
          parse(ListResponse, parseJson(line), invalidHelperResponseError),
        );
        for (const { key: name, ...stats } of objects) yield { name, ...stats };
      }
    },
    async *read(key, signal) {
      yield* await call('read', { key }, '', signal);
    },
    async stat(key, signal) {
      return (await readResponse(StatResponse, await call('stat', { key }, '', signal))) ?? undefined;
    },
    async put(key, source, { role, replaces, skipsExistenceCheck, probe, expectedSize = 0 }, signal) {
      const flags = {
        ...(replaces && { replaces: 'yes' }),
        ...(skipsExistenceCheck && { skipsExistenceCheck: 'yes' }),
        ...(probe && { probe: JSON.stringify(probe) }),
      };
      const result = await readResponse(
        PutResponse,
        await call(
          'put',
          { key, role, expectedSize: `${expectedSize}`, ...flags },
          copyChunks(source),
          signal,
        ),
      );
      return result ?? undefined;
    },
    async lockedUntil(key, signal) {
      const response = await call('lockedUntil', { key }, '', signal);
      return (await readResponse(v.nullable(DateSchema), response)) ?? undefined;
    },
    async delete(key, signal) {
      await readResponse(v.null(), await call('delete', { key }, '', signal));
    },
    async findLimitations(key, signal) {
      return await readResponse(LimitationsResponse, await call('limitations', { key }, '', signal));
    },
    close,
  };
}

async function readResponse<Schema extends v.GenericSchema>(
  schema: Schema,
  body: AsyncIterable<Buffer>,
): Promise<v.InferOutput<Schema>> {
  const { text, isComplete } = await readText({ body }, MAX_RESPONSE_BYTES);
  if (!isComplete) throw invalidHelperResponseError('is too large');
  return parse(schema, parseJson(text), invalidHelperResponseError);
}

function invalidHelperResponseError(reason: string): SnapshotError {
  return new SnapshotError('storage_failed', `invalid response from the process of another user: ${reason}`);
}

/**
 * Returns the helper's server for one destination. The first request has the settings, and opens the
 * destination.
 */
export function serveStorage(open: (settings: unknown) => Promise<Storage>): Server {
  let storage: Storage | undefined;
  const handleRequest = async function* (request: IncomingMessage, signal: AbortSignal) {
    const { pathname, searchParams } = new URL(request.url ?? '', 'http://localhost');
    if (storage) {
      yield* performOperation(storage, pathname.slice(1), searchParams, request, signal);
      return;
    }
    storage = await open(await json(request));
    // This call also opens the driver. Before that, `locate()` could not return the real path or URL.
    const protection = await storage.protection(signal);
    yield JSON.stringify({
      location: storage.locate(objectKey('KEY')),
      safeguards: protection?.safeguards,
    });
  };
  // By default, Node would end an upload after five minutes.
  return createServer({ requestTimeout: 0 }, (request, response) => {
    const disconnected = new AbortController();
    response.once('close', () => disconnected.abort(new SnapshotError('stopped', 'the command has ended')));
    void respond(handleRequest(request, disconnected.signal), response);
  });
}

/** Performs one of root's requests in the helper, and yields the body of the response. */
async function* performOperation(
  storage: Storage,
  operation: string,
  query: URLSearchParams,
  body: AsyncIterable<Uint8Array>,
  signal: AbortSignal,
): AsyncGenerator<Uint8Array | string> {
  const name = query.get('key') ?? '';
  if (operation === 'read') return yield* copyChunks(storage.read(objectKey(name), signal));
  if (operation === 'list') {
    // The listing is sent as one line of JSON per batch, because a bucket can have millions of objects.
    for await (const listed of batchesOf(storage.list(keyPrefix(name), signal)))
      yield `${JSON.stringify(listed)}\n`;
    return;
  }
  const operations: Readonly<Record<string, () => Promise<unknown>>> = {
    stat: () => storage.stat(objectKey(name), signal),
    lockedUntil: () => storage.lockedUntil(objectKey(name), signal),
    // `hide()` deletes without checking the lock. Root makes that check itself, with `lockedUntil`, if it
    // wants a locked object to stay visible.
    delete: () => storage.hide(objectKey(name), signal),
    protection: async () => callProtection(await storage.protection(signal), query, signal),
    limitations: () => storage.findLimitations(keyPrefix(name), signal),
    async put() {
      const sent = await startTransfer(storage, signal);
      const role = parse(
        RoleSchema,
        query.get('role'),
        (reason) => new SnapshotError('usage', `role: ${reason}`),
      );
      const flags = {
        replaces: query.has('replaces'),
        skipsExistenceCheck: query.has('skipsExistenceCheck'),
        probe: tryParse(ProbeVariantSchema, parseJson(query.get('probe') ?? 'null')),
      };
      const expectedSize = tryParse(Count, Number(query.get('expectedSize')));
      const options = { role, ...flags, expectedSize, checksum: sent.checksum, sent };
      return await storage.put(objectKey(name), sent.measure(body), options, signal);
    },
  };
  yield JSON.stringify((await operations[operation]?.()) ?? null);
}

/**
 * Sends a response. An error before the first byte is sent as JSON. A later error closes the connection, so
 * that root sees an incomplete response.
 */
async function respond(
  responseBody: AsyncGenerator<Uint8Array | string>,
  response: ServerResponse,
): Promise<void> {
  try {
    const first = await responseBody.next();
    if (!first.done) response.write(first.value);
    await pipeline(Readable.from(responseBody), response);
  } catch (thrown) {
    if (response.headersSent) response.destroy();
    else response.writeHead(500).end(JSON.stringify(toSnapshotError(thrown)));
  }
}
