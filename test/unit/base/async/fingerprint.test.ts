import { randomBytes } from 'node:crypto';
import { expect, it } from 'vitest';
import { Fingerprint } from '../../../../src/base/async/fingerprint.ts';

const CONTENT = randomBytes(100);

function fingerprintOf(content: Buffer, chunkBytes = 7): Fingerprint {
  const fingerprint = new Fingerprint();
  for (let offset = 0; offset < content.length; offset += chunkBytes) {
    fingerprint.update(content.subarray(offset, offset + chunkBytes));
    fingerprint.update(new Uint8Array());
  }
  return fingerprint;
}

it.each([1, 16, 33, 100])('recognizes the same bytes in chunks of %i', (chunkBytes) => {
  expect(fingerprintOf(CONTENT, chunkBytes).equals(fingerprintOf(CONTENT))).toBe(true);
});

it('notices a changed bit in any byte, and an appended zero', () => {
  const original = fingerprintOf(CONTENT);
  for (const [index, byte] of CONTENT.entries()) {
    const changed = Buffer.from(CONTENT).fill(byte ^ 1, index, index + 1);
    expect(fingerprintOf(changed).equals(original)).toBe(false);
  }
  expect(fingerprintOf(Buffer.concat([CONTENT, Buffer.alloc(1)])).equals(original)).toBe(false);
});
