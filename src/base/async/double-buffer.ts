import { finished, type Readable } from 'node:stream';
import { releaseBuffer } from './chunks.ts';

/** Chunks have at least this size, because smaller chunks would slow down the verification of a snapshot. */
const CHUNK_BYTES = 512 * 1024;
/** Node reads 64 KiB from a socket at once, and the connection for Vault's snapshots reads this much. */
export const SOCKET_READ_BYTES = 256 * 1024;
/** A buffer that is almost full has room for one more read from the socket. */
const BUFFER_BYTES = CHUNK_BYTES + SOCKET_READ_BYTES;

/**
 * Yields the body of a response in large chunks, and destroys it at the end. Each chunk is only valid until
 * the next chunk is requested.
 */
export async function* readBody(body: Readable): AsyncGenerator<Buffer, void, undefined> {
  const buffer = new DoubleBuffer(body);
  try {
    for (;;) {
      await buffer.waitForChunk();
      const chunk = buffer.takeChunk();
      if (chunk === undefined) break;
      yield chunk;
    }
    buffer.release();
  } finally {
    body.destroy();
  }
}

/**
 * Collects a stream in two buffers: one buffer is filled while the consumer uses the other buffer. Node's own
 * iterator would copy every byte into new memory, and 70 MB would accumulate before the garbage collector
 * runs. The stream's chunks are freed once they are copied, so nothing else may use them.
 */
export class DoubleBuffer {
  readonly #stream: Readable;
  #filling = Buffer.allocUnsafeSlow(BUFFER_BYTES);
  #spare = Buffer.allocUnsafeSlow(BUFFER_BYTES);
  #filledBytes = 0;
  #hasEnded = false;
  #error: unknown;
  #wakeConsumer = (): void => undefined;

  constructor(stream: Readable, onData = (): void => undefined) {
    this.#stream = stream;
    stream.on('data', (part: Uint8Array) => {
      const neededBytes = this.#filledBytes + part.length;
      if (neededBytes > this.#filling.length) this.#filling = Buffer.concat([this.#filling], neededBytes);
      this.#filling.set(part, this.#filledBytes);
      this.#filledBytes += part.length;
      releaseBuffer(part);
      onData();
      if (this.#filledBytes < CHUNK_BYTES) return;
      stream.pause();
      this.#wakeConsumer();
    });
    finished(stream, (error) => {
      this.#hasEnded = true;
      this.#error = error;
      this.#wakeConsumer();
    });
  }

  waitForChunk(): Promise<void> {
    return new Promise((resolve) => {
      this.#wakeConsumer = resolve;
      if (this.#filledBytes >= CHUNK_BYTES || this.#hasEnded) resolve();
    });
  }

  /**
   * Returns the collected bytes, and continues with the other buffer. Call this after `waitForChunk`. Returns
   * undefined at the end of the stream, and throws if the stream has failed.
   */
  takeChunk(): Buffer | undefined {
    if (this.#error) throw this.#error;
    if (this.#filledBytes === 0) return undefined;
    const chunk = this.#filling.subarray(0, this.#filledBytes);
    [this.#filling, this.#spare] = [this.#spare, this.#filling];
    this.#filledBytes = 0;
    this.#stream.resume();
    return chunk;
  }

  /** Frees both buffers. Only call this after the stream has ended and its last chunk was used. */
  release(): void {
    releaseBuffer(this.#filling);
    releaseBuffer(this.#spare);
  }
}
