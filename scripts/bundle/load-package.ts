// This file becomes a part of the main bundle, where it loads the chunks that chunks.ts describes.

import { openSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { getAsset, getRawAsset, isSea } from 'node:sea';
import { Script } from 'node:vm';

declare const __CHUNK_FILES__: readonly string[];

type Chunk = Record<string, () => unknown>;

// The executable contains its chunks. In a clone, they are files, which are opened at the start. Later, the
// process might have given up root, or someone might have built another version.
const descriptors = new Map(
  isSea() ? [] : __CHUNK_FILES__.map((file) => [file, openSync(join(__dirname, file), 'r')]),
);
const chunks = new Map<string, Chunk>();

export function loadPackage(file: string, name: string): unknown {
  const chunk = chunks.get(file) ?? runChunk(file);
  chunks.set(file, chunk);
  return chunk[name]!();
}

function runChunk(file: string): Chunk {
  const script = isSea()
    ? new Script(getAsset(file, 'utf8'), { filename: file, cachedData: readCodeCache(file) })
    : new Script(readFileSync(descriptors.get(file)!, 'utf8'), { filename: join(__dirname, file) });
  const chunk: Chunk = {};
  script.runInThisContext()(chunk, require, __dirname);
  return chunk;
}

/** Returns V8's code cache for a chunk. It is empty if the executable was built on another architecture. */
function readCodeCache(file: string): Uint8Array | undefined {
  const cache = new Uint8Array(getRawAsset(`${file}.cache`) as ArrayBuffer);
  return cache.length > 0 ? cache : undefined;
}
