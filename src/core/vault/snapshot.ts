import type { Readable } from 'node:stream';
import { DoubleBuffer } from '../../base/async/double-buffer.ts';
import { IdleTimeout, withTimeout } from '../../base/async/timeout.ts';
import type { Secret } from '../../base/secret.ts';
import { SnapshotError, throwIfAborted } from '../../errors.ts';
import { SNAPSHOT_API_PATH, unreachableError, vaultError } from './errors.ts';
import type { Server } from './http/server.ts';

/** This timeout is long, because Vault reads all of its data once before it sends the first byte. */
const FIRST_BYTE_TIMEOUT_MS = 10 * 60_000;

export interface SnapshotRequest {
  readonly token: Secret | undefined;
  /** The download fails if Vault sends no new data for this long. */
  readonly stallTimeoutMs: number;
}

/**
 * Requests a snapshot, and resolves when Vault starts to send it. Each chunk is only valid until the next one
 * is requested. The connection closes when the iteration ends or the signal aborts. The request has no
 * namespace, because a snapshot always contains all namespaces.
 *
 * This closes `server` after the download, so pass a client of its own, from `withSingleConnection`.
 */
export async function readSnapshot(
  server: Server,
  { token, stallTimeoutMs }: SnapshotRequest,
  signal: AbortSignal,
): Promise<AsyncIterable<Uint8Array>> {
  const timeoutError = () => stallError(`no data within ${FIRST_BYTE_TIMEOUT_MS / 60_000} minutes`);
  // Without `Accept-Encoding: identity`, a proxy might compress the archive again.
  const request = {
    path: SNAPSHOT_API_PATH,
    token,
    headers: { 'Accept-Encoding': 'identity' },
  };
  const { headers, body } = await withTimeout(signal, FIRST_BYTE_TIMEOUT_MS, timeoutError, (timeoutSignal) =>
    server.transfer(request, timeoutSignal),
  );
  // Vault is not asked to close the connection, because that can end `kubectl port-forward`.
  body.once('close', () => server.close());

  const { 'content-type': contentType = '' } = headers;
  if (!/html|json/.test(contentType)) return readInLargeChunks(body, stallTimeoutMs, signal);
  body.destroy();
  throw unreachableError(SNAPSHOT_API_PATH, `the response is ${contentType}, not a snapshot`);
}

/**
 * Yields the body of the response in large chunks. Reading starts right away, before the first chunk is
 * requested.
 */
function readInLargeChunks(
  body: Readable,
  stallTimeoutMs: number,
  signal: AbortSignal,
): AsyncIterable<Uint8Array> {
  const stallTimeout = new IdleTimeout(signal, stallTimeoutMs, () =>
    stallError(`no data for ${stallTimeoutMs / 1000} s`),
  );
  const buffer = new DoubleBuffer(body, () => stallTimeout.progress());

  async function* yieldChunks() {
    try {
      for (;;) {
        await stallTimeout.step(() => buffer.waitForChunk());
        const chunk = buffer.takeChunk();
        if (chunk === undefined) return;
        yield chunk;
      }
    } catch (cause) {
      throwIfAborted(signal);
      if (cause instanceof SnapshotError) throw cause;
      const fact = 'connection closed before the end of the snapshot';
      throw vaultError('vault_error', fact, { path: SNAPSHOT_API_PATH, cause });
    } finally {
      body.destroy();
    }
  }
  return yieldChunks();
}

function stallError(reason: string): SnapshotError {
  return vaultError('vault_error', reason, {
    path: SNAPSHOT_API_PATH,
    advice: 'check Vault\'s log. If Vault is just slow, raise "stall_timeout"',
  });
}
