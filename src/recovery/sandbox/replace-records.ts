// Replaces records, the entries of Vault's storage, in a snapshot while it is streamed. This is how an
// emergency kit gets into a snapshot. A snapshot is a gzipped tar archive, whose file state.bin has all
// records. If several records have the same key, a server restores the last one. So it is enough to append
// the new records to state.bin, and to correct its size in meta.json and the checksums in SHA256SUMS.

import { createHash, hash } from 'node:crypto';
import { pipeline } from 'node:stream';
import { createGunzip, createGzip } from 'node:zlib';
import { ByteReader } from '../../snapshot/archive/byte-reader.ts';
import { paddingOf, readTarFile, readTarHeader, TAR_BLOCK_BYTES } from '../../snapshot/archive/tar.ts';
import { copyChunks } from '../../snapshot/spool.ts';

/** With smaller chunks, rewriting an archive takes several times as long. */
const CHUNK_BYTES = 256 * 1024;

type Records = ReadonlyMap<string, Buffer>;

/**
 * Returns a copy of the snapshot archive in which `records` replace the storage entries with the same keys. A
 * server only accepts that copy through `snapshot-force`, the endpoint that a bootstrap uses.
 */
export function replaceRecords(
  archive: AsyncIterable<Uint8Array>,
  records: Records,
): AsyncIterable<Uint8Array> {
  // Compression is off, because encrypted records cannot be compressed.
  const replaced = createGzip({ level: 0, chunkSize: CHUNK_BYTES });
  const rewriteTar = (tar: AsyncIterable<Buffer>) => rewrite(tar, records);
  // The callback ignores errors, because they also destroy `replaced`, whose reader then gets them.
  pipeline(
    copyChunks(archive),
    createGunzip({ chunkSize: CHUNK_BYTES }),
    rewriteTar,
    replaced,
    () => undefined,
  );
  return replaced;
}

async function* rewrite(tar: AsyncIterable<Buffer>, records: Records): AsyncGenerator<Buffer> {
  const output: Buffer[] = [];
  const reader = new ByteReader((bytes) => rewriteFiles(bytes, records, output));
  for await (const chunk of tar) {
    reader.push(chunk);
    yield* output.splice(0);
  }
}

/** Reads meta.json and state.bin from `bytes`, and appends the pieces of the new tar archive to `output`. */
function* rewriteFiles(bytes: ByteReader, records: Records, output: Buffer[]) {
  const { content } = yield* readTarFile(bytes, 'meta.json');
  const { size: originalSize } = yield* readTarHeader(bytes, 'state.bin');
  const addedRecords = Buffer.concat([...records].map(encodeRecord));
  const size = originalSize + addedRecords.length;
  const meta = Buffer.from(content.toString().replace(/(?<="Size":\s*)\d+/, String(size)));
  output.push(...encodeTarFile('meta.json', meta), encodeTarHeader('state.bin', size));

  const stateHash = createHash('sha256');
  for (let remainingBytes = originalSize; remainingBytes > 0; ) {
    const part = yield* bytes.takeSome(remainingBytes);
    remainingBytes -= part.length;
    stateHash.update(part);
    output.push(part);
  }

  const stateSha256 = stateHash.update(addedRecords).digest('hex');
  const sums = Buffer.from(`${hash('sha256', meta)}  meta.json\n${stateSha256}  state.bin\n`);
  output.push(addedRecords, Buffer.alloc(paddingOf(size)), ...encodeTarFile('SHA256SUMS', sums));
  // SHA256SUMS.sealed normally has the encrypted checksums, but only the KMS could encrypt them. They are
  // written as plain text, which `snapshot-force` accepts. The two empty blocks after that file end the tar
  // archive.
  output.push(...encodeTarFile('SHA256SUMS.sealed', sums), Buffer.alloc(2 * TAR_BLOCK_BYTES));
}

/** Encodes a record for state.bin: its length, followed by a protobuf message with its key and value. */
function encodeRecord([key, value]: readonly [string, Buffer]): Buffer {
  const record = Buffer.concat([encodeProtobufField(1, Buffer.from(key)), encodeProtobufField(2, value)]);
  return Buffer.concat([encodeVarint(record.length), record]);
}

/** Encodes a protobuf field that contains bytes. Its tag consists of the field number and the wire type 2. */
export function encodeProtobufField(fieldNumber: number, value: Buffer): Buffer {
  return Buffer.concat([Buffer.of(fieldNumber * 8 + 2), encodeVarint(value.length), value]);
}

/**
 * Encodes a protobuf varint: seven bits per byte, lowest first. The high bit means that more bytes follow.
 */
function encodeVarint(value: number): Buffer {
  if (value < 128) return Buffer.of(value);
  return Buffer.concat([Buffer.of((value % 128) + 128), encodeVarint(Math.trunc(value / 128))]);
}

function encodeTarFile(name: string, contents: Buffer): readonly Buffer[] {
  return [encodeTarHeader(name, contents.length), contents, Buffer.alloc(paddingOf(contents.length))];
}

const TAR_SIZE_OFFSET = 124;
const TAR_CHECKSUM_OFFSET = 148;

/** Encodes the tar header of a file. The file can have up to 64 GiB, because its size has 12 octal digits. */
function encodeTarHeader(name: string, size: number): Buffer {
  const header = Buffer.alloc(TAR_BLOCK_BYTES);
  header.write(name);
  header.write(size.toString(8).padStart(12, '0'), TAR_SIZE_OFFSET);
  // While the checksum is calculated, its own field counts as eight spaces. The `0` after it means a regular
  // file.
  header.write('        0', TAR_CHECKSUM_OFFSET);
  let sum = 0;
  for (const byte of header) sum += byte;
  header.write(`${sum.toString(8).padStart(6, '0')}\0`, TAR_CHECKSUM_OFFSET);
  return header;
}
