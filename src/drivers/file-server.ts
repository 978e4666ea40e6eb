// SFTP and FTPS destinations share this file. It has the configuration keys that name a server, and a pool of
// connections to that server.

import { Semaphore } from '../base/async/parallel.ts';
import { unlessAborted, withTimeout } from '../base/async/timeout.ts';
import { defineKey, type KeyDefinitions } from '../configuration/keys/key-definition.ts';
import { SnapshotError } from '../errors.ts';

export const SERVER_KEYS = {
  host: defineKey('text', 'Host name, with the port if it is not the default.', {
    required: true,
    example: '<host>',
  }),
  user: defineKey('text', 'User name.', { required: true, example: '<user>' }),
  path: defineKey('text', "Directory for the snapshots. A relative path is in the user's home directory.", {
    required: true,
    example: '<directory>',
  }),
} as const satisfies KeyDefinitions;

/** Parses an address such as `example.com`, `example.com:2222`, `::1` or `[::1]:2222`. */
export function parseHostPort(address: string, defaultPort: number) {
  const [, ipv6Address, name, port = defaultPort] = /^(?:\[(.+)\]|([^:]+))(?::(\d+))?$/.exec(address) ?? [];
  return { host: ipv6Address ?? name ?? address, port: Number(port) };
}

/** The pool is small, because servers often limit the connections per user. */
const MAX_CONNECTIONS = 4;
const CLOSE_IDLE_AFTER_MS = 30_000;
/** This timeout includes the login, which some servers delay for seconds. */
const CONNECT_TIMEOUT_MS = 30_000;

interface Connection {
  readonly closed: boolean;
  close(): void;
}

/**
 * Reuses the connections to a server. Each connection runs one operation at a time, and is closed if that
 * operation is aborted.
 */
export class ConnectionPool<Session extends Connection> {
  readonly #connect: (signal: AbortSignal) => Promise<Session>;
  readonly #semaphore = new Semaphore(MAX_CONNECTIONS);
  readonly #idleSessions = new Map<Session, NodeJS.Timeout>();

  /** `connect` opens a connection and logs in. Its signal aborts if the connection is no longer wanted. */
  constructor(connect: (signal: AbortSignal) => Promise<Session>) {
    this.#connect = connect;
  }

  async use<Result>(signal: AbortSignal, work: (session: Session) => Promise<Result>): Promise<Result> {
    const yieldResult = async function* (session: Session) {
      yield await work(session);
    };
    const [result] = await Array.fromAsync(this.stream(signal, yieldResult));
    return result as Result;
  }

  /** The connection stays busy until the stream ends. */
  async *stream<Part>(
    signal: AbortSignal,
    work: (session: Session) => AsyncIterable<Part>,
  ): AsyncGenerator<Part, void, undefined> {
    const release = await this.#semaphore.take(signal);
    try {
      const session = this.#takeIdle() ?? (await this.#open(signal));
      const close = () => session.close();
      signal.addEventListener('abort', close, { once: true });
      try {
        yield* work(session);
      } finally {
        signal.removeEventListener('abort', close);
        this.#idleSessions.set(session, setTimeout(close, CLOSE_IDLE_AFTER_MS).unref());
      }
    } finally {
      release();
    }
  }

  close(): void {
    for (const session of this.#idleSessions.keys()) session.close();
  }

  #takeIdle(): Session | undefined {
    for (const [session, timer] of this.#idleSessions) {
      clearTimeout(timer);
      this.#idleSessions.delete(session);
      if (!session.closed) return session;
    }
    return undefined;
  }

  async #open(signal: AbortSignal): Promise<Session> {
    const timeoutError = () => new SnapshotError('storage_unavailable', 'connection timed out');
    return await withTimeout(signal, CONNECT_TIMEOUT_MS, timeoutError, async (connectSignal) => {
      const connecting = this.#connect(connectSignal);
      try {
        return await unlessAborted(connecting, connectSignal);
      } catch (error) {
        // The connection might still succeed after we have stopped waiting. If it does, close it here,
        // because it never gets into the pool.
        connecting.then((session) => session.close()).catch(() => undefined);
        throw error;
      }
    });
  }
}
