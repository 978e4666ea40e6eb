// A *fingerprint* shows whether this process has read the same bytes twice, for example from the spool.
//
// A fingerprint is the keyed checksum of AES-GCM (a GMAC). Processors compute that much faster than SHA-256 or
// even CRC-32. Without the random key, nobody can find two contents with the same fingerprint. All fingerprints
// share one nonce, so that they can be compared. That is only safe while they stay in this process: never store,
// send or log one.

import { createCipheriv, randomBytes } from 'node:crypto';

const KEY = randomBytes(32);
const NONCE = randomBytes(12);

export class Fingerprint {
  readonly #cipher = createCipheriv('aes-256-gcm', KEY, NONCE);
  #tag: Buffer | undefined;

  update(chunk: Uint8Array): void {
    // Despite its name, each call appends to the authenticated data.
    this.#cipher.setAAD(chunk);
  }

  /** Yields the chunks of a stream, and adds each of them to the fingerprint. */
  async *passThrough<Chunk extends Uint8Array>(
    chunks: AsyncIterable<Chunk>,
  ): AsyncGenerator<Chunk, void, undefined> {
    for await (const chunk of chunks) {
      this.update(chunk);
      yield chunk;
    }
  }

  /** Whether both have received the same bytes. After this, they can be compared again, but not updated. */
  equals(other: Fingerprint): boolean {
    return this.#end().equals(other.#end());
  }

  #end(): Buffer {
    if (!this.#tag) {
      this.#cipher.final();
      this.#tag = this.#cipher.getAuthTag();
    }
    return this.#tag;
  }
}
