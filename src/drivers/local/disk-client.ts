// Root's side of the child process that accesses another user's directory.

import type { ChildProcess } from 'node:child_process';
import * as v from 'valibot';
import { unlessAborted } from '../../base/async/timeout.ts';
import { type Host, SERVE_DISK_FLAG } from '../../base/host.ts';
import { Count, tryParse } from '../../base/schema.ts';
import type { User } from '../../base/users/accounts.ts';
import { startAsUser } from '../../base/users/switch-user.ts';
import { SnapshotError } from '../../errors.ts';
import type { FileAccess } from '../directory-driver.ts';
import { type DiskOperation, DiskResponseSchema } from './disk-server.ts';

const StatsSchema = v.optional(v.object({ size: Count, modifiedAt: v.date() }));
const ListingSchema = v.array(v.object({ name: v.string(), isDirectory: v.boolean() }));
const DiskSchema = v.object({ id: v.string(), freeBytes: v.number(), reserveBytes: Count });
const ChunkSchema = v.instance(Uint8Array);

/** Returns file operations that a process of this user carries out. */
export function createDiskAccessAs(user: User, root: string, host: Host): FileAccess {
  let current: Promise<DiskProcess> | undefined;
  /** Returns the process, and starts a new one if it has ended, because its user can kill it at any time. */
  const connect = () => {
    current ??= startAsUser(user, host, { args: [SERVE_DISK_FLAG, root], env: {}, hasChannel: true }).then(
      (child) => new DiskProcess(child, user, host, () => (current = undefined)),
    );
    return current;
  };
  const call = async (operation: DiskOperation, signal: AbortSignal) =>
    (await connect()).call(operation, signal);

  return {
    origin: '',
    stat: async (path, signal) => v.parse(StatsSchema, await call({ name: 'stat', path }, signal)),
    rename: (from, to, replaces, signal) => call({ name: 'rename', from, to, replaces }, signal),
    remove: (path, signal) => call({ name: 'remove', path }, signal),
    makeDirectory: (path, signal) => call({ name: 'makeDirectory', path }, signal),
    measureDisk: async (path, signal) =>
      v.parse(DiskSchema, await call({ name: 'measureDisk', path }, signal)),
    close: () => void current?.then((disk) => disk.stop()),

    async *list(path, signal) {
      yield* v.parse(ListingSchema, await call({ name: 'list', path }, signal));
    },

    async write(path, source, signal) {
      const disk = await connect();
      const descriptor = v.parse(Count, await disk.call({ name: 'create', path }, signal));
      try {
        for await (const chunk of source) await disk.call({ name: 'write', descriptor, chunk }, signal);
        await disk.call({ name: 'sync', descriptor }, signal);
      } finally {
        await disk.call({ name: 'close', descriptor }, signal);
      }
    },

    async *read(path, _size, signal) {
      const disk = await connect();
      const descriptor = v.parse(Count, await disk.call({ name: 'open', path }, signal));
      try {
        for (;;) {
          const chunk = v.parse(ChunkSchema, await disk.call({ name: 'read', descriptor }, signal));
          if (chunk.length === 0) return;
          yield chunk;
        }
      } finally {
        await disk.call({ name: 'close', descriptor }, signal);
      }
    },
  };
}

/** A running `disk-server.ts`. */
class DiskProcess {
  readonly #child: ChildProcess;
  readonly #pending = new Map<number, PromiseWithResolvers<unknown>>();
  readonly #endedError: SnapshotError;
  #nextId = 0;

  constructor(child: ChildProcess, { uid }: User, host: Host, onEnd: () => void) {
    this.#child = child;
    this.#endedError = new SnapshotError('storage_unavailable', `the process of user ${uid} has ended`);
    child.stderr?.setEncoding('utf8').on('data', host.err);
    child.on('message', (message) => this.#receive(message));
    // Node emits "close" after an error, too.
    child.on('error', () => undefined);
    child.once('close', () => {
      onEnd();
      for (const { reject } of this.#pending.values()) reject(this.#endedError);
    });
  }

  /** Sends the request even if `signal` has been aborted, so that a file is still closed. */
  async call(operation: DiskOperation, signal: AbortSignal): Promise<unknown> {
    const id = this.#nextId++;
    const response = Promise.withResolvers<unknown>();
    this.#pending.set(id, response);
    this.#child.send({ id, operation }, (error) => error && response.reject(this.#endedError));
    try {
      return await unlessAborted(response.promise, signal);
    } finally {
      this.#pending.delete(id);
    }
  }

  stop(): void {
    this.#child.kill('SIGKILL');
  }

  #receive(message: unknown): void {
    const parsed = tryParse(DiskResponseSchema, message);
    if (!parsed) {
      this.stop();
      return;
    }
    const { id, result, systemError, fault } = parsed;
    const response = this.#pending.get(id);
    if (systemError) response?.reject(Object.assign(new Error(), systemError));
    else if (fault) response?.reject(SnapshotError.from(fault));
    else response?.resolve(result);
  }
}
