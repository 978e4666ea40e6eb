// The checksums that destinations report for an object, behind one interface.

import { createHash } from 'node:crypto';
import { crc32 } from 'node:zlib';

export interface Digest {
  update(bytes: Uint8Array): unknown;
  digest(): Buffer;
}

export const createMd5 = (): Digest => createHash('md5');
export const createSha256 = (): Digest => createHash('sha256');

export function createCrc32(): Digest {
  let sum = 0;
  return {
    update(bytes: Uint8Array) {
      sum = crc32(bytes, sum);
    },
    digest() {
      const bytes = Buffer.alloc(4);
      bytes.writeUInt32BE(sum);
      return bytes;
    },
  };
}
