import { createHash } from 'node:crypto';

export interface Content {
  readonly bytes: number;
  readonly sha256: string;
}

export class StreamHash {
  readonly #hash = createHash('sha256');
  #bytes = 0;

  update(chunk: Uint8Array): void {
    this.#hash.update(chunk);
    this.#bytes += chunk.length;
  }

  /** Yields the chunks of the stream while hashing them. At the end, it calls `check`, which can throw. */
  async *passThrough(stream: AsyncIterable<Uint8Array>, check?: (content: Content) => Promise<void> | void) {
    for await (const chunk of stream) {
      this.update(chunk);
      yield chunk;
    }
    await check?.(this.end());
  }

  /** Returns the size and checksum. Call it only once, after the last byte. */
  end(): Content {
    return { bytes: this.#bytes, sha256: this.#hash.digest('hex') };
  }
}

/** Yields the chunks of a stream. After each one, it reports how many bytes the reader has taken so far. */
export async function* countBytes(stream: AsyncIterable<Uint8Array>, onBytes: (bytes: number) => void) {
  let bytes = 0;
  for await (const chunk of stream) {
    // Count the chunk before yielding it, because its memory can be freed afterwards.
    bytes += chunk.length;
    yield chunk;
    onBytes(bytes);
  }
}

/**
 * Reads a stream into a buffer, and stops after the first chunk that exceeds `maxBytes`. So if the result is
 * longer than `maxBytes`, the stream is too long.
 */
export async function readUpTo(maxBytes: number, stream: AsyncIterable<Uint8Array>): Promise<Buffer> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  for await (const chunk of stream) {
    // Copy the chunk, because the stream can reuse its memory for the next one.
    chunks.push(Buffer.from(chunk));
    bytes += chunk.length;
    if (bytes > maxBytes) break;
  }
  return Buffer.concat(chunks);
}

/**
 * Frees the memory of a large buffer immediately. Otherwise about 60 MB accumulate before the garbage
 * collector runs. Only call this if the buffer is no longer used, because it becomes empty. Does nothing if
 * the buffer is only a part of a larger block of memory, which other buffers might use.
 */
export function releaseBuffer({ buffer, byteLength }: Uint8Array): void {
  if (buffer instanceof ArrayBuffer && byteLength === buffer.byteLength) buffer.transfer(0);
}
