// Encrypts snapshots to public keys, as standard age files, so that the host that takes a snapshot cannot
// decrypt it. In age's terms, a public key is a *recipient* and a secret key is an *identity*. A file
// consists of a header, which has a random *file key* encrypted to each recipient, and the payload, which is
// encrypted in chunks of 64 KiB.
//
// An encrypted archive only becomes visible at a destination after the archive itself is verified, and
// decryption fails unless every part of the file is intact.

import { createCipheriv, createSecretKey, hkdfSync, type KeyObject, randomBytes } from 'node:crypto';
import { releaseBuffer } from '../base/async/chunks.ts';
import type { SecretSource } from '../base/secret.ts';
import { parseKeyFile, type Recipients } from '../configuration/keys/recipients.ts';
import { SnapshotError, tryOrUndefined } from '../errors.ts';

const CHUNK_BYTES = 65_536;
const TAG_BYTES = 16;
/** The payload starts with a random value of this size, which age's specification calls its nonce. */
const SALT_BYTES = 16;

/**
 * Yields the encrypted file. Each chunk is only valid until the next chunk is requested. The package
 * `age-encryption` creates the header, but the payload is encrypted here: the package would need three times
 * as much processor time, on the leader's host. Decryption is left to the package. Its speed matters less,
 * because taking a snapshot never decrypts anything.
 */
export async function* encrypt(
  archive: AsyncIterable<Uint8Array>,
  recipients: readonly string[],
): AsyncGenerator<Uint8Array, void, undefined> {
  const { header, fileKey } = await makeHeader(recipients);
  const salt = randomBytes(SALT_BYTES);
  yield Buffer.concat([header, salt]);

  const key = createSecretKey(new Uint8Array(hkdfSync('sha256', fileKey, salt, 'payload', 32)));
  const payload = new PayloadEncrypter(key);
  for await (const bytes of archive)
    for (let offset = 0; offset < bytes.length; ) {
      // A full chunk is only encrypted when more bytes follow, because the last chunk has to be marked as
      // such.
      if (payload.isChunkFull) yield payload.encryptChunk('more follow');
      offset += payload.fillChunk(bytes, offset);
    }
  yield payload.encryptChunk('last');
}

/** Collects plaintext in chunks, and encrypts them as age specifies. All chunks use the same memory. */
class PayloadEncrypter {
  readonly #key: KeyObject;
  readonly #plaintext = Buffer.allocUnsafeSlow(CHUNK_BYTES);
  readonly #encrypted = Buffer.allocUnsafeSlow(CHUNK_BYTES + TAG_BYTES);
  /** The nonce of a chunk has its number in 11 bytes, followed by one byte that marks the last chunk. */
  readonly #nonce = Buffer.alloc(12);
  #chunkNumber = 0;
  #filledBytes = 0;

  constructor(key: KeyObject) {
    this.#key = key;
  }

  get isChunkFull(): boolean {
    return this.#filledBytes === CHUNK_BYTES;
  }

  /** Copies as many bytes as fit into the current chunk, starting at `offset`. Returns their number. */
  fillChunk(bytes: Uint8Array, offset: number): number {
    const part = bytes.subarray(offset, offset + CHUNK_BYTES - this.#filledBytes);
    this.#plaintext.set(part, this.#filledBytes);
    this.#filledBytes += part.length;
    return part.length;
  }

  /** Returns the current chunk, encrypted and followed by its tag, and starts the next chunk. */
  encryptChunk(position: 'more follow' | 'last'): Buffer {
    const length = this.#filledBytes;
    // The chunk number takes the first 11 bytes of the nonce, but Node can write at most 6 bytes of a number.
    // So write the lower 6 bytes, and leave the upper 5 at 0.
    this.#nonce.writeUIntBE(this.#chunkNumber, 5, 6);
    this.#nonce[11] = position === 'last' ? 1 : 0;

    const cipher = createCipheriv('chacha20-poly1305', this.#key, this.#nonce, { authTagLength: TAG_BYTES });
    const ciphertext = cipher.update(this.#plaintext.subarray(0, length));
    cipher.final();
    this.#encrypted.set(ciphertext);
    this.#encrypted.set(cipher.getAuthTag(), length);
    releaseBuffer(ciphertext);

    this.#chunkNumber += 1;
    this.#filledBytes = 0;
    return this.#encrypted.subarray(0, length + TAG_BYTES);
  }
}

/**
 * Returns an age header and its file key. The package has no function for that, so this lets it encrypt an
 * empty file, and cuts off the payload.
 */
async function makeHeader(recipients: readonly string[]) {
  const { Encrypter } = await import('age-encryption');
  const encrypter = new Encrypter();
  for (const recipient of recipients) encrypter.addRecipient(recipient);
  let fileKey = new Uint8Array();
  // The package passes the file key to each recipient. This extra, fake recipient captures the key, and adds
  // nothing to the header.
  const captureFileKey = (key: Uint8Array) => {
    fileKey = Uint8Array.from(key);
    return [];
  };
  encrypter.addRecipient({ wrapFileKey: captureFileKey });
  const emptyFile = await encrypter.encrypt(new Uint8Array());
  return { header: emptyFile.subarray(0, emptyFile.length - SALT_BYTES - TAG_BYTES), fileKey };
}

const AGE_MAGIC = 'age-encryption.org/';

/**
 * Yields the archive that a stored file contains. If the first bytes show that the file is encrypted with
 * age, it is decrypted. The secret key in `identity` is only needed in that case.
 */
export async function* openArchive(
  stored: AsyncIterable<Uint8Array>,
  identity: SecretSource | undefined,
): AsyncGenerator<Uint8Array, void, undefined> {
  const chunks = stored[Symbol.asyncIterator]();
  try {
    let start = Buffer.alloc(0);
    while (start.length < AGE_MAGIC.length) {
      const next = await chunks.next();
      if (next.done) break;
      start = Buffer.concat([start, next.value]);
    }
    const file = prependChunk(start, chunks);
    const isEncrypted = start.toString('latin1', 0, AGE_MAGIC.length) === AGE_MAGIC;
    yield* isEncrypted ? decrypt(file, identity) : file;
  } finally {
    await chunks.return?.();
  }
}

async function* prependChunk(start: Uint8Array, chunks: AsyncIterator<Uint8Array>) {
  if (start.length > 0) yield start;
  yield* { [Symbol.asyncIterator]: () => chunks };
}

/**
 * The size of the header is limited, because a forged header could be endless. A real header needs up to 2 KB
 * for each recipient.
 */
const MAX_HEADER_BYTES = 8 * 1024 * 1024;

/** Rejects with `no_identity` if the file is not encrypted to this identity. */
async function* decrypt(file: AsyncIterable<Uint8Array>, identity: SecretSource | undefined) {
  if (identity === undefined)
    throw new SnapshotError('no_identity', 'the snapshot is encrypted, but "identity" is not set');
  const decrypter = await createDecrypter(identity);
  let isHeaderRead = false;
  const readCopies = async function* () {
    let bytes = 0;
    for await (const chunk of file) {
      if (!isHeaderRead && bytes > MAX_HEADER_BYTES) throw new Error('the header is too long');
      bytes += chunk.length;
      // The chunk is copied, because the decrypter reads ahead, and the memory of a chunk is reused.
      yield Uint8Array.from(chunk);
    }
  };
  try {
    const archive = await decrypter.decrypt(ReadableStream.from(readCopies()));
    isHeaderRead = true;
    yield* archive;
  } catch (cause) {
    if (cause instanceof SnapshotError) throw cause;
    const { message } = cause as Error;
    const mismatch = `the snapshot is not encrypted to identity (${identity.origin})`;
    if (message.startsWith('no identity matched')) throw new SnapshotError('no_identity', mismatch);
    throw new SnapshotError('archive_corrupt', `changed or incomplete: ${message}`, {
      subject: 'encryption',
      cause,
    });
  }
}

async function createDecrypter(identity: SecretSource) {
  const { Decrypter } = await import('age-encryption');
  const decrypter = new Decrypter();
  const keys = parseKeyFile((await identity.read()).reveal());
  if (tryOrUndefined(() => keys.map((key) => decrypter.addIdentity(key)))) return decrypter;
  throw invalidIdentityError(identity);
}

/**
 * Returns the public key that belongs to the first secret key in `identity`. The key is only read on demand.
 */
export function recipientsOf(identity: SecretSource): Recipients {
  return {
    async read() {
      const { identityToRecipient } = await import('age-encryption');
      const [key = ''] = parseKeyFile((await identity.read()).reveal());
      return [await identityToRecipient(key).catch(() => Promise.reject(invalidIdentityError(identity)))];
    },
  };
}

/**
 * The error deliberately has no `cause`, because the message from the package `age-encryption` can contain
 * the secret key.
 */
function invalidIdentityError({ origin }: SecretSource): SnapshotError {
  return new SnapshotError('secret_unavailable', `identity: ${origin}: is not an age secret key`, {
    advice: 'use a file from "vault-snapshotd keygen" or "age-keygen"',
  });
}
