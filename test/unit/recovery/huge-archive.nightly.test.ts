// Above 4 GiB, the size in a gzip trailer wraps around. From 8 GiB on, a size no longer fits into a tar header.

import { createHash } from 'node:crypto';
import { Readable } from 'node:stream';
import { createGzip } from 'node:zlib';
import { expect, it } from 'vitest';
import { verifyArchive } from '../../../src/core/snapshot/archive/archive.ts';
import { paddingOf } from '../../../src/core/snapshot/archive/tar.ts';
import { replaceRecords } from '../../../src/recovery/sandbox/replace-records.ts';
import {
  initializedVaultEntries,
  metaText,
  stateRecords,
  tarMember,
} from '../../support/fixtures/archive.ts';
import { sha256Hex } from '../../support/helpers/sha256.ts';

const RECORDS = 8200;
const FIRST_RECORDS = stateRecords(initializedVaultEntries());
const LARGE_RECORD = stateRecords([{ key: 'sys/large', value: Buffer.alloc(2 ** 20) }]);
const STATE_BYTES = FIRST_RECORDS.length + RECORDS * LARGE_RECORD.length;

function* generateTar(): Generator<Buffer> {
  const meta = Buffer.from(metaText({}, STATE_BYTES));
  yield tarMember({ name: 'meta.json', body: meta });
  yield tarMember({ name: 'state.bin', body: Buffer.alloc(0), size: STATE_BYTES, isPax: true });
  const stateHash = createHash('sha256');
  for (const part of [FIRST_RECORDS, ...Array<Buffer>(RECORDS).fill(LARGE_RECORD)]) {
    stateHash.update(part);
    yield part;
  }
  yield Buffer.alloc(paddingOf(STATE_BYTES));
  const sums = `${stateHash.digest('hex')}  state.bin\n${sha256Hex(meta)}  meta.json\n`;
  yield tarMember({ name: 'SHA256SUMS', body: Buffer.from(sums) });
  yield tarMember({ name: 'SHA256SUMS.sealed', body: Buffer.alloc(180, 1) });
  yield Buffer.alloc(1024);
}

it('adds an emergency kit to an archive of more than 8 GiB, and verifies it', {
  // This keeps a slow core busy for five minutes, and the other tests compete for that core.
  timeout: 3_600_000,
}, async () => {
  const archive = Readable.from(generateTar()).pipe(createGzip({ level: 0, chunkSize: 2 ** 20 }));
  const kit = new Map([['core/keyring', Buffer.from('from the kit')]]);

  const { bytes, entries, sealedRecords } = await verifyArchive(
    replaceRecords(archive, { replaced: kit, hiddenKeys: [] }),
  );

  expect(bytes).toBeGreaterThan(2 ** 33);
  expect(entries).toBe(initializedVaultEntries().length + RECORDS + 1);
  expect(String(sealedRecords.get('core/keyring'))).toBe('from the kit');
});
