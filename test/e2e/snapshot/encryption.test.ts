// Tests how snapshots are encrypted and decrypted as streams, also with age's official test vectors.

import { inflateSync } from 'node:zlib';
import {
  Decrypter,
  generateHybridIdentity,
  generateX25519Identity,
  identityToRecipient,
} from 'age-encryption';
import * as vectors from 'cctv-age';
import { describe, expect, it } from 'vitest';
import { literalSecret } from '../../../src/base/secret.ts';
import { encrypt, openArchive } from '../../../src/core/snapshot/encryption.ts';
import type { SnapshotError } from '../../../src/errors.ts';
import { sha256Hex } from '../../support/helpers/sha256.ts';

/** Our error codes for the outcomes in the official test vectors. */
const OUTCOMES: Readonly<Record<string, string>> = {
  success: 'success',
  'no match': 'no_identity',
  'header failure': 'archive_corrupt',
  'HMAC failure': 'archive_corrupt',
  'payload failure': 'archive_corrupt',
};

/**
 * These vectors have an invalid stanza for another kind of key, which we skip. We still reject them, because
 * no key matches.
 */
const REJECTED_WITHOUT_MATCH = ['hybrid_x25519_arg', 'scrypt_and_x25519'];

describe('decryption', () => {
  const allVectors = Object.entries(vectors).map(([name, bytes]) => ({
    name,
    ...parseVector(Buffer.from(bytes)),
  }));
  const supportedVectors = allVectors.filter(
    ({ fields }) => fields.identity && !fields.armored && fields.expect in OUTCOMES,
  );

  it.each(supportedVectors)('has the expected result for the official test vector $name', async ({
    name,
    fields,
    file,
  }) => {
    const outcome = REJECTED_WITHOUT_MATCH.includes(name) ? 'no_identity' : OUTCOMES[fields.expect];
    // The first size is the whole file. With the second, chunks do not end where age's blocks end.
    for (const size of [file.length || 1, 60_001]) {
      const actual = await readAll(
        openArchive(inChunks(file, size), literalSecret(fields.identity ?? '')),
      ).then(
        (payload) => ({ outcome: 'success', payload: sha256Hex(payload) }),
        (error: SnapshotError) => ({ outcome: error.code, payload: undefined }),
      );
      expect(actual).toEqual({ outcome, payload: fields.expect === 'success' ? fields.payload : undefined });
    }
  });

  it('covers most of the official test vectors', () => {
    expect(supportedVectors.length).toBeGreaterThan(80);
  });
});

describe('encryption', () => {
  it.each([
    0, 1, 65_535, 65_536, 65_537, 131_072, 300_000,
  ])('writes %i bytes that other age programs can decrypt, with post-quantum and classic keys', async (size) => {
    for (const identity of [await generateHybridIdentity(), await generateX25519Identity()]) {
      const archive = Buffer.alloc(size, 'snapshot');
      const recipients = [await identityToRecipient(identity)];
      const written = await readAll(encrypt(inChunks(archive, 50_000), recipients));
      const decrypter = new Decrypter();
      decrypter.addIdentity(identity);
      expect(archive.equals(await decrypter.decrypt(written))).toBe(true);
    }
  });

  it('reads only a few chunks ahead of its reader, so that memory does not grow with the snapshot', async () => {
    const chunk = Buffer.alloc(100_000);
    let readBytes = 0;
    async function* archive() {
      for (; readBytes < 100 * chunk.length; readBytes += chunk.length) yield chunk;
    }
    let writtenBytes = 0;
    const recipients = [await identityToRecipient(await generateX25519Identity())];
    for await (const { length } of encrypt(archive(), recipients)) {
      writtenBytes += length;
      await new Promise(setImmediate);
      expect(readBytes - writtenBytes).toBeLessThan(10 * chunk.length);
    }
    expect(writtenBytes).toBeGreaterThan(100 * chunk.length);
  });
});

describe('reading a stored archive', () => {
  it('needs no identity if it is not encrypted', async () => {
    const archive = Buffer.from('not encrypted');
    const stored = openArchive(inChunks(archive, 5), undefined);
    expect((await readAll(stored)).toString()).toBe('not encrypted');
  });

  it('closes the stream if the identity does not match', async () => {
    const recipients = [await identityToRecipient(await generateX25519Identity())];
    const written = await readAll(encrypt(inChunks(Buffer.alloc(100_000), 9_000), recipients));
    let isClosed = false;
    async function* stream() {
      try {
        yield* inChunks(written, 9_000);
      } finally {
        isClosed = true;
      }
    }
    const stored = openArchive(stream(), literalSecret(await generateX25519Identity()));
    await expect(readAll(stored)).rejects.toThrow('the snapshot is not encrypted to identity (literal)');
    expect(isClosed).toBe(true);
  });

  it('never includes an invalid identity in errors', async () => {
    const recipients = [await identityToRecipient(await generateX25519Identity())];
    const written = await readAll(encrypt(inChunks(Buffer.alloc(10), 10), recipients));
    const stored = openArchive(inChunks(written, 1_000), literalSecret('AGE-SECRET-KEY-1TYPO'));
    await expect(readAll(stored)).rejects.toThrow(/^identity: literal: is not an age secret key$/);
  });
});

/** Splits a test vector into its header fields and the age file, which follows an empty line. */
function parseVector(vector: Buffer): {
  readonly fields: Record<string, string> & { readonly expect: string };
  readonly file: Buffer;
} {
  const end = vector.indexOf('\n\n');
  const lines = vector.subarray(0, end).toString().split('\n');
  const fields = { expect: '', ...Object.fromEntries(lines.map((line) => line.split(': '))) };
  const file = vector.subarray(end + 2);
  return { fields, file: fields.compressed === 'zlib' ? inflateSync(file) : file };
}

async function* inChunks(bytes: Uint8Array, size: number): AsyncGenerator<Uint8Array, void, undefined> {
  for (let start = 0; start < bytes.length; start += size)
    yield Uint8Array.from(bytes.subarray(start, start + size));
}

async function readAll(stream: AsyncIterable<Uint8Array>): Promise<Buffer> {
  const chunks: Uint8Array[] = [];
  for await (const chunk of stream) chunks.push(Buffer.from(chunk));
  return Buffer.concat(chunks);
}
