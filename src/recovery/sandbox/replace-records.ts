// Replaces records, the entries of Vault's storage, in a snapshot while it is streamed. This is how an
// emergency kit gets into a snapshot. A snapshot is a gzipped tar archive, whose file state.bin has all
// records. If several records have the same key, a server restores the last one. So it is enough to add
// the new records to state.bin, and to correct its size in meta.json and the checksums in SHA256SUMS. Files and
// records from a newer server are copied as they are.
//
// To hide a record from the server, its key is changed. That keeps its size, which is not known in advance.

import { createHash, hash } from 'node:crypto';
import { pipeline } from 'node:stream';
import { createGunzip, createGzip } from 'node:zlib';
import { readKey, takeRecord } from '../../core/snapshot/archive/archive-contents.ts';
import { ByteReader } from '../../core/snapshot/archive/byte-reader.ts';
import { damagedArchiveError } from '../../core/snapshot/archive/damaged-archive-error.ts';
import { paddingOf, readSmallFile, readTarHeader, TAR_BLOCK_BYTES } from '../../core/snapshot/archive/tar.ts';
import { copyChunks } from '../../core/snapshot/spool.ts';

/** With smaller chunks, rewriting an archive takes several times as long. */
const CHUNK_BYTES = 256 * 1024;

/** This replaces the `core/` at the beginning of a hidden record's key. No server reads below it. */
const HIDDEN_PREFIX = 'hide/';

interface RecordChanges {
  /** The new values, by key. */
  readonly replaced: ReadonlyMap<string, Buffer>;
  /** The keys below `core/` that the server must not find. */
  readonly hiddenKeys: readonly string[];
}

/** Returns a changed copy of the snapshot archive. A server only accepts it through `snapshot-force`. */
export function replaceRecords(
  archive: AsyncIterable<Uint8Array>,
  changes: RecordChanges,
): AsyncIterable<Uint8Array> {
  // Compression is off, because encrypted records cannot be compressed.
  const replaced = createGzip({ level: 0, chunkSize: CHUNK_BYTES });
  const rewriteTar = (tar: AsyncIterable<Buffer>) => rewrite(tar, changes);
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

async function* rewrite(tar: AsyncIterable<Buffer>, changes: RecordChanges): AsyncGenerator<Buffer> {
  const output: Buffer[] = [];
  const reader = new ByteReader((bytes) => rewriteFiles(bytes, changes, output));
  for await (const chunk of tar) {
    reader.push(chunk);
    if (output.length > 0) yield Buffer.concat(output.splice(0));
  }
}

/** Reads the files of a verified archive from `bytes`, and appends the pieces of the new archive to `output`. */
function* rewriteFiles(bytes: ByteReader, changes: RecordChanges, output: Buffer[]) {
  const addedBytes = Buffer.concat([...changes.replaced].map(encodeRecord)).length;
  const changedSums = new Map<string, string>();
  let sums = Buffer.alloc(0);
  while (true) {
    const header = yield* readTarHeader(bytes, 'a file');
    if (!header) break;
    const { path, size } = header;
    if (path === 'meta.json') {
      const text = String((yield* readSmallFile(bytes, header)).content);
      const meta = Buffer.from(text.replace(/(?<="Size":\s*)\d+/, (old) => String(Number(old) + addedBytes)));
      changedSums.set(path, hash('sha256', meta));
      output.push(...encodeTarFile(path, meta));
    } else if (path === 'state.bin') {
      output.push(encodeTarHeader(path, size + addedBytes));
      changedSums.set(path, yield* rewriteState(bytes, bytes.position + size, changes, output));
      yield* bytes.take(paddingOf(size));
      output.push(Buffer.alloc(paddingOf(size + addedBytes)));
    } else if (path === 'SHA256SUMS') {
      const text = String((yield* readSmallFile(bytes, header)).content);
      const updateLine = (_line: string, old: string, name: string) =>
        `${changedSums.get(name) ?? old}  ${name}`;
      sums = Buffer.from(text.replace(/^(\w+) {2}(.+)$/gm, updateLine));
      output.push(...encodeTarFile(path, sums));
    } else if (path === 'SHA256SUMS.sealed') {
      // This file normally has the encrypted checksums, but only the KMS could encrypt them. They are written
      // as plain text, which `snapshot-force` accepts.
      yield* readSmallFile(bytes, header);
      output.push(...encodeTarFile(path, sums));
    } else {
      output.push(encodeTarHeader(path, size));
      const end = bytes.position + size + paddingOf(size);
      while (bytes.position < end) output.push(yield* bytes.takeSome(end - bytes.position));
    }
  }
  output.push(Buffer.alloc(2 * TAR_BLOCK_BYTES));
}

/**
 * Copies state.bin up to the position `end`, and returns the new checksum. Each new record comes right after
 * the record that it replaces, because the end of the file might belong to another database.
 */
function* rewriteState(bytes: ByteReader, end: number, changes: RecordChanges, output: Buffer[]) {
  const stateHash = createHash('sha256');
  const write = (part: Buffer) => {
    stateHash.update(part);
    output.push(part);
  };
  const pending = new Map(changes.replaced);
  const keysToHide = new Set(changes.hiddenKeys);
  while (pending.size + keysToHide.size > 0 && bytes.position < end) {
    const record = yield* takeRecord(bytes, end);
    if (!record) throw damagedArchiveError('the records in its state.bin cannot be changed');
    const key = readKey(record);
    const copy = Buffer.concat([encodeVarint(record.length), record]);
    if (keysToHide.delete(key)) copy.write(HIDDEN_PREFIX, copy.indexOf(key));
    write(copy);
    const value = pending.get(key);
    if (value) write(encodeRecord([key, value]));
    pending.delete(key);
  }
  while (bytes.position < end) write(yield* bytes.takeSome(end - bytes.position));
  for (const record of pending) write(encodeRecord(record));
  return stateHash.digest('hex');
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

const TAR_NAME_BYTES = 100;
const TAR_SIZE_OFFSET = 124;
const TAR_TIME_OFFSET = 136;
const TAR_CHECKSUM_OFFSET = 148;

/** Encodes the tar header of a file. The file can have up to 64 GiB, because its size has 12 octal digits. */
function encodeTarHeader(name: string, size: number): Buffer {
  const header = Buffer.alloc(TAR_BLOCK_BYTES);
  if (name.length > TAR_NAME_BYTES) throw damagedArchiveError('has a file name that is too long to copy');
  header.write(name, 'latin1');
  header.write(size.toString(8).padStart(12, '0'), TAR_SIZE_OFFSET);
  header.write('0', TAR_TIME_OFFSET);
  // While the checksum is calculated, its own field counts as eight spaces. The `0` after it means a regular
  // file.
  header.write('        0', TAR_CHECKSUM_OFFSET);
  let sum = 0;
  for (const byte of header) sum += byte;
  header.write(`${sum.toString(8).padStart(6, '0')}\0`, TAR_CHECKSUM_OFFSET);
  return header;
}
