import { randomBytes } from 'node:crypto';
import { Readable } from 'node:stream';
import { expect, it } from 'vitest';
import { readUpTo } from '../../../src/base/async/chunks.ts';
import { readBody } from '../../../src/base/async/double-buffer.ts';

it('collects a stream whose chunks are larger than its buffers', async () => {
  const chunks = [100, 2_000_000, 400_000, 900_000].map((size) => randomBytes(size));
  const expected = Buffer.concat(chunks);
  const collected = await readUpTo(expected.length, readBody(Readable.from(chunks)));
  expect(collected.equals(expected)).toBe(true);
});
