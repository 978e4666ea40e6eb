import { setTimeout as sleep } from 'node:timers/promises';
import type { RetryOptions } from '../../../src/base/async/retry.ts';
import { NEVER_ABORTED } from '../../../src/base/async/timeout.ts';
import { baseName, keyPrefix, objectKey } from '../../../src/base/object-key.ts';
import type { GrowingFile } from '../../../src/core/snapshot/receive.ts';
import { storeAlias } from '../../../src/core/storage/snapshots/alias.ts';
import type { Storage } from '../../../src/core/storage/storage.ts';
import { type NewObject, type StoreResult, store } from '../../../src/core/storage/store.ts';

export const PREFIX = keyPrefix('snapshots');
export const KEY = objectKey('snapshots/raft_snapshot-1700000000000000000.snap');

/**
 * Retries after 10 ms instead of with backoff. It stops after seven attempts, so that a new driver that
 * always fails shows its error.
 */
export const RETRY: RetryOptions = {
  wait: () => sleep(10),
  remainingMs: () => 20_000,
};
export const NO_RETRY: RetryOptions = { ...RETRY, remainingMs: () => -1 };

/**
 * Yields the content in chunks. Like the spool, it reuses one buffer, which exposes a driver that keeps a
 * chunk.
 */
export async function* chunksOf(content: Uint8Array): AsyncGenerator<Uint8Array, void, undefined> {
  const buffer = Buffer.alloc(262_144);
  for (let offset = 0; offset < content.length; offset += buffer.length) {
    const part = content.subarray(offset, offset + buffer.length);
    buffer.set(part);
    yield buffer.subarray(0, part.length);
    buffer.fill('wrong');
  }
}

/** Returns a local file with this content, as a new snapshot has one. It cannot be linked or opened. */
export function fileOf(content: Uint8Array): GrowingFile {
  return {
    range: (start, end) => chunksOf(content.subarray(start, end)),
    link: async () => false,
    open: () => Promise.reject(new Error('this file only exists in memory')),
    complete: async () => undefined,
  };
}

type Change = Partial<NewObject> & { readonly retries?: RetryOptions; readonly signal?: AbortSignal };

/** Stores an object. By default, it is a snapshot under `KEY`, and a failure is not retried. */
export function put(storage: Storage, content: string | Buffer, change: Change = {}): Promise<StoreResult> {
  const { retries = NO_RETRY, signal = NEVER_ABORTED, ...object } = change;
  const read = () => chunksOf(Buffer.from(content));
  return store(storage, { key: KEY, role: 'snapshot', read, ...object }, retries, signal);
}

/** Stores an object with the requests of a large one, whatever its size. */
export function putInParts(
  storage: Storage,
  content: string | Buffer,
  change: Change = {},
): Promise<StoreResult> {
  return put(storage, content, { ...change, forcesMultipart: true });
}

/**
 * Stores a snapshot and its alias, and returns the content of the alias. Rejects if a server-side copy fails.
 */
export async function putWithAlias(storage: Storage, content: Buffer): Promise<Buffer> {
  const original = await put(storage, content);
  const snapshot = { name: baseName(KEY), file: undefined, read: () => chunksOf(content) };
  const onCopyFailed = (error: unknown) => {
    throw error;
  };
  const update = { alias: 'latest.snap', snapshot, original, retries: NO_RETRY, onCopyFailed };
  await storeAlias({ storage, prefix: PREFIX }, update, NEVER_ABORTED);
  return await contentOf(storage, objectKey('snapshots/latest.snap'));
}

export async function keysOf(storage: Storage, prefix = 'snapshots'): Promise<string[]> {
  return (await Array.fromAsync(storage.list(keyPrefix(prefix), NEVER_ABORTED)))
    .map(({ key }) => key as string)
    .sort();
}

export async function contentOf(storage: Storage, key = KEY): Promise<Buffer> {
  const chunks: Buffer[] = [];
  for await (const chunk of storage.read(key, NEVER_ABORTED)) chunks.push(Buffer.from(chunk));
  return Buffer.concat(chunks);
}

/**
 * Starts an upload that waits before its last byte, and resolves `reached` there. The test resolves `verdict`
 * to complete the upload, or rejects it as if the snapshot had failed its verification.
 */
export function startHeldUpload(storage: Storage, content: Buffer, change: Change = {}) {
  const verdict = Promise.withResolvers<void>();
  const reached = Promise.withResolvers<void>();
  const read = async function* () {
    yield* chunksOf(content.subarray(0, -1));
    reached.resolve();
    await verdict.promise;
    yield content.subarray(-1);
  };
  const stored = put(storage, '', { read, ...change });
  stored.catch(() => reached.resolve());
  return { stored, verdict, reached: reached.promise };
}
