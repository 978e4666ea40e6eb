// Reads the subset of the tar format that Vault and OpenBao write. Each file is a header of one block,
// followed by its contents, which are padded with zeros to a whole number of blocks.
//
// The functions are generators for a `ByteReader`: read `yield*` like `await`.

import type { ByteReader } from './byte-reader.ts';
import { damagedArchiveError } from './damaged-archive-error.ts';

export const TAR_BLOCK_BYTES = 512;

/** The server refuses to restore an archive in which any file other than state.bin is larger than this. */
const MAX_SMALL_FILE_BYTES = 8191;

/** The position of a field in a header block. `end` is exclusive. */
interface HeaderField {
  readonly start: number;
  readonly end: number;
}

const HEADER_FIELDS = {
  name: { start: 0, end: 100 },
  size: { start: 124, end: 136 },
  modifiedAt: { start: 136, end: 148 },
  checksum: { start: 148, end: 156 },
  type: { start: 156, end: 157 },
  namePrefix: { start: 345, end: 500 },
} as const satisfies Record<string, HeaderField>;

const REGULAR_FILE_TYPE = '0';
/**
 * A PAX header comes before the real header of a file, and has the values that do not fit into the real
 * header.
 */
const PAX_HEADER_TYPE = 'x';

/** A header's checksum is the sum of its bytes, in which the 8 bytes of the checksum count as spaces. */
const EMPTY_HEADER_CHECKSUM = 8 * 0x20;

export interface TarHeader {
  readonly path: string;
  readonly isRegularFile: boolean;
  readonly size: number;
  readonly writtenAt: Date;
}

/** Reads the file that follows this header into memory, with its padding. */
export function* readSmallFile(bytes: ByteReader, { path, size, writtenAt }: TarHeader) {
  if (size === 0 || size > MAX_SMALL_FILE_BYTES) throw damagedArchiveError(`${path} has ${size} bytes`);
  const content = Buffer.from(yield* bytes.take(size));
  const sha256 = bytes.digest();
  yield* bytes.take(paddingOf(size));
  return { content, sha256, writtenAt };
}

/**
 * Reads the header of the next file, or returns undefined for the first empty block at the end of the archive.
 * Errors refer to that file as `name`. Once the caller has read the contents, `bytes.digest()` returns their
 * SHA-256.
 */
export function* readTarHeader(bytes: ByteReader, name: string): Generator<void, TarHeader | undefined> {
  let header = yield* readHeaderBlock(bytes, name);
  let paxSize: string | undefined;
  if (header?.type === PAX_HEADER_TYPE) {
    // For a file of 8 GiB or more, Go writes a line such as `20 size=12345678901`, where 20 is the length of
    // the line.
    const line = (yield* bytes.take(TAR_BLOCK_BYTES)).toString('latin1', 0, header.size);
    const [, lineLength, size] = /^(\d+) size=(\d+)\n$/.exec(line) ?? [];
    if (Number(lineLength) !== line.length) throw damagedArchiveError(`the size of ${name} cannot be read`);
    paxSize = size;
    header = yield* readHeaderBlock(bytes, name);
    if (!header) throw damagedArchiveError(`${name} is missing`);
  }
  if (!header) return undefined;

  const { type, path, writtenAt } = header;
  const size = Number(paxSize ?? header.size);
  if (!Number.isSafeInteger(size)) throw damagedArchiveError(`the size of ${name} cannot be read`);

  // Discard the hash of everything so far, so that the next hash only covers the contents of this file.
  bytes.digest();
  return { path, isRegularFile: type === REGULAR_FILE_TYPE, size, writtenAt };
}

function* readHeaderBlock(bytes: ByteReader, name: string) {
  const header = yield* bytes.take(TAR_BLOCK_BYTES);
  const readText = ({ start, end }: HeaderField) =>
    header.toString('latin1', start, end).replace(/\0.*/s, '');
  const readOctal = (field: HeaderField) => Number(`0o${readText(field)}`);

  if (header.every((byte) => byte === 0)) return undefined;
  if (computeChecksum(header) !== readOctal(HEADER_FIELDS.checksum))
    throw damagedArchiveError(`the header of ${name} is damaged`);

  const folder = readText(HEADER_FIELDS.namePrefix);
  return {
    path: (folder && `${folder}/`) + readText(HEADER_FIELDS.name),
    type: readText(HEADER_FIELDS.type),
    size: readOctal(HEADER_FIELDS.size),
    writtenAt: new Date(readOctal(HEADER_FIELDS.modifiedAt) * 1000),
  };
}

function computeChecksum(header: Buffer): number {
  const { start, end } = HEADER_FIELDS.checksum;
  let sum = EMPTY_HEADER_CHECKSUM;
  for (const [offset, byte] of header.entries()) if (offset < start || offset >= end) sum += byte;
  return sum;
}

export function paddingOf(size: number): number {
  return (TAR_BLOCK_BYTES - (size % TAR_BLOCK_BYTES)) % TAR_BLOCK_BYTES;
}
