// Encrypts snapshots to public keys, as standard age files, so that the host that takes a snapshot cannot
// decrypt it. In age's terms, a public key is a *recipient* and a secret key is an *identity*. The package
// `age-encryption` does all the cryptography.
//
// An encrypted archive only becomes visible at a destination after the archive itself is verified, and
// decryption fails unless every part of the file is intact.

import { releaseBuffer } from '../../base/async/chunks.ts';
import type { SecretSource } from '../../base/secret.ts';
import { parseKeyFile, type Recipients } from '../../configuration/keys/recipients.ts';
import { advise, cli, SnapshotError, tryOrUndefined } from '../../errors.ts';
import { copyChunks } from './spool.ts';

/**
 * Yields the encrypted file, which the secret key of any one recipient opens. Each chunk is only valid until
 * the next chunk is requested.
 */
export async function* encrypt(
  archive: AsyncIterable<Uint8Array>,
  recipients: readonly string[],
): AsyncGenerator<Uint8Array, void, undefined> {
  const { Encrypter } = await import('age-encryption');
  const encrypter = new Encrypter();
  for (const recipient of recipients) encrypter.addRecipient(recipient);
  const encrypted = await encrypter.encrypt(ReadableStream.from(copyChunks(archive)));
  for await (const chunk of encrypted) {
    yield chunk;
    releaseBuffer(chunk);
  }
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
    advice: advise`use a file from ${cli('keygen')} or "age-keygen"`,
  });
}
