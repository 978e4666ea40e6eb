// Lets a parser read a stream as if it were one buffer, without the cost of a promise for each read.
//
// The parser is a generator that calls `yield* bytes.take(512)` where async code would use `await`. If the
// current chunk has enough bytes, the call returns immediately. Otherwise, the generator is suspended until
// `push` supplies the next chunk.

import { createHash } from 'node:crypto';

/** Feeds the chunks of a stream to a parser, and hashes the bytes that the parser reads. */
export class ByteReader {
  /** How many bytes of the stream the parser has read. */
  position = 0;
  isDone = false;
  readonly #parser: Iterator<void, void>;
  #chunk: Buffer = Buffer.alloc(0);
  #offset = 0;
  /** A value that spans several chunks is copied into this buffer, which is reused. */
  #joinBuffer = Buffer.alloc(0);
  #hash = createHash('sha256');
  /** The bytes of the current chunk before this position are already hashed. */
  #hashedOffset = 0;

  constructor(parse: (bytes: ByteReader) => Iterator<void, void>) {
    this.#parser = parse(this);
  }

  /**
   * Runs the parser until it needs the next chunk or has finished. Returns how many bytes of the chunk it has
   * left unread. Afterwards, the caller can reuse the chunk's memory.
   */
  push(chunk: Buffer): number {
    this.#chunk = chunk;
    this.#offset = 0;
    this.#hashedOffset = 0;
    this.isDone = this.#parser.next().done === true;
    this.#hash.update(chunk.subarray(this.#hashedOffset));
    return chunk.length - this.#offset;
  }

  /** Returns the SHA-256 of the bytes that were read since the previous call, and starts a new hash. */
  digest(): string {
    const sha256 = this.#hash.update(this.#chunk.subarray(this.#hashedOffset, this.#offset)).digest('hex');
    this.#hash = createHash('sha256');
    this.#hashedOffset = this.#offset;
    return sha256;
  }

  /**
   * Reads exactly `length` bytes. The result is only valid until the next read, because its memory is reused.
   */
  *take(length: number): Generator<void, Buffer> {
    if (length <= this.#chunk.length - this.#offset) return this.#advance(length);
    if (length > this.#joinBuffer.length) this.#joinBuffer = Buffer.allocUnsafeSlow(length);
    for (let filled = 0; filled < length; ) {
      const part = yield* this.takeSome(length - filled);
      this.#joinBuffer.set(part, filled);
      filled += part.length;
    }
    return this.#joinBuffer.subarray(0, length);
  }

  /**
   * Reads up to `maxLength` bytes from the current chunk, without copying. If the chunk is used up, waits for
   * the next chunk.
   */
  *takeSome(maxLength: number): Generator<void, Buffer> {
    while (this.#offset === this.#chunk.length) yield;
    return this.#advance(maxLength);
  }

  /**
   * Reads a protobuf varint. Each byte has 7 bits of the number, lowest first. Its top bit is set if more
   * bytes follow. Returns infinity if the varint does not end before the position `end`.
   */
  *takeVarint(end: number): Generator<void, number> {
    let value = 0;
    for (let scale = 1; this.position < end; scale *= 128) {
      while (this.#offset === this.#chunk.length) yield;
      const byte = this.#chunk[this.#offset]!;
      this.#offset += 1;
      this.position += 1;
      value += (byte & 127) * scale;
      if (byte < 128) return value;
    }
    return Number.POSITIVE_INFINITY;
  }

  /** Reads up to this position without keeping the bytes. They are still hashed. */
  *skipTo(position: number): Generator<void, void> {
    while (this.position < position) yield* this.takeSome(position - this.position);
  }

  #advance(maxLength: number): Buffer {
    const part = this.#chunk.subarray(this.#offset, this.#offset + maxLength);
    this.#offset += part.length;
    this.position += part.length;
    return part;
  }
}
