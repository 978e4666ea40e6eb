import type { Client, SFTPWrapper } from 'ssh2';
import { fieldOf } from '../../base/fields.ts';
import { SnapshotError } from '../../errors.ts';

/**
 * Every server accepts writes of this size. ssh2 would split larger writes, and some servers then get the
 * pieces in the wrong order.
 */
const WRITE_BYTES = 31 * 1024;
/** Many writes are sent without waiting for their responses, so that latency hardly matters. */
const MAX_PENDING_WRITES = 64;
const READ_BYTES = 128 * 1024;
const MAX_PENDING_READS = 16;

/** The server sends this SFTP status if it has no more specific status for an error. */
const STATUS_FAILURE = 4;

type Callback<Result> = (error?: Error | null, result?: Result) => void;
export type SftpRequest<Result> = (sftp: SFTPWrapper, done: Callback<Result>) => void;

export class SftpSession {
  closed = false;
  readonly #client: Client;
  readonly #sftp: SFTPWrapper;

  constructor(client: Client, sftp: SFTPWrapper) {
    this.#client = client;
    this.#sftp = sftp;
    client.on('close', () => {
      this.closed = true;
    });
  }

  /**
   * ssh2 throws if the server lacks an extension, and never calls back if the connection is closed. In both
   * cases, this rejects.
   */
  call<Result = void>(request: SftpRequest<Result>): Promise<Result> {
    return new Promise((resolve, reject) => {
      if (this.closed) throw Object.assign(new Error('connection lost'), { code: 'ECONNRESET' });
      request(this.#sftp, (error, result) => (error ? reject(error) : resolve(result as Result)));
    });
  }

  close(): void {
    this.closed = true;
    this.#client.destroy();
  }
}

export async function writeOpenFile(
  session: SftpSession,
  handle: Buffer,
  source: AsyncIterable<Buffer>,
): Promise<void> {
  const pendingWrites: Promise<void>[] = [];
  let position = 0;
  for await (const chunk of source)
    for (let start = 0; start < chunk.length; start += WRITE_BYTES) {
      if (pendingWrites.length >= MAX_PENDING_WRITES) await pendingWrites.shift();
      const bytes = Math.min(WRITE_BYTES, chunk.length - start);
      const writePosition = position;
      position += bytes;
      // ssh2 copies the bytes immediately, so the source can reuse the chunk.
      const writing = session
        .call((sftp, done) => sftp.write(handle, chunk, start, bytes, writePosition, done))
        .catch(explainWriteFailure);
      // A failure is thrown when this write is awaited. Until then, it must not be an unhandled rejection.
      writing.catch(() => undefined);
      pendingWrites.push(writing);
    }
  await Promise.all(pendingWrites);
}

/**
 * Yields the contents of an open file, and reads ahead. Each chunk is only valid until the next chunk is
 * requested.
 */
export async function* readOpenFile(
  session: SftpSession,
  handle: Buffer,
  size: number,
): AsyncGenerator<Buffer> {
  /** Reads one chunk. That can take several requests, because some servers return less than requested. */
  const readChunk = async (buffer: Buffer, position: number) => {
    const wantedBytes = Math.min(READ_BYTES, size - position);
    let filledBytes = 0;
    while (filledBytes < wantedBytes) {
      const bytesRead = await session.call<number>((sftp, done) =>
        sftp.read(handle, buffer, filledBytes, wantedBytes - filledBytes, position + filledBytes, done),
      );
      if (bytesRead === 0) return buffer.subarray(0, filledBytes);
      filledBytes += bytesRead;
    }
    return buffer.subarray(0, wantedBytes);
  };

  const pendingReads: { readonly buffer: Buffer; readonly chunk: Promise<Buffer> }[] = [];
  const spareBuffers: Buffer[] = [];
  let position = 0;
  while (position < size || pendingReads.length > 0) {
    if (position < size && pendingReads.length < MAX_PENDING_READS) {
      const buffer = spareBuffers.pop() ?? Buffer.allocUnsafeSlow(READ_BYTES);
      const chunk = readChunk(buffer, position);
      // If an earlier read fails, nobody awaits this read. Its own failure must then not be an unhandled
      // rejection.
      chunk.catch(() => undefined);
      pendingReads.push({ buffer, chunk });
      position += READ_BYTES;
    } else {
      const { buffer, chunk } = pendingReads.shift()!;
      yield await chunk;
      spareBuffers.push(buffer);
    }
  }
}

/** Reports a general failure as a full disk, because servers give no reason for a failed write. */
function explainWriteFailure(error: unknown): never {
  if (fieldOf(error, 'code') !== STATUS_FAILURE) throw error;
  throw new SnapshotError('storage_no_space', 'cannot write: disk or quota probably full', { cause: error });
}
