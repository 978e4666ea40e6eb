// Writes V8's code cache for each of these chunks to CHUNK.cache. The packages are loaded first, because V8
// only compiles a function when it runs.
//
// Usage: node scripts/bundle/write-code-cache.ts CHUNK…

import { readFileSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { Script } from 'node:vm';

for (const filename of process.argv.slice(2)) {
  const script = new Script(readFileSync(filename, 'utf8'), { filename });
  const chunk: Record<string, () => unknown> = {};
  script.runInThisContext()(chunk, createRequire(import.meta.url), '/');
  for (const load of Object.values(chunk)) load();
  writeFileSync(`${filename}.cache`, script.createCachedData());
}
