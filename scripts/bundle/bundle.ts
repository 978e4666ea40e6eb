// Bundles the program and the Vault plugin.

import { execFileSync } from 'node:child_process';
import { chmod } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { type BuildOptions, build, type Metafile, type Plugin } from 'esbuild';
import PACKAGE from '../../package.json' with { type: 'json' };
import { CHUNK_FILES, chunkEntry, importFromChunks } from './chunks.ts';

const ROOT = join(import.meta.dirname, '../..');
const COMMON_OPTIONS = {
  absWorkingDir: ROOT,
  bundle: true,
  platform: 'node',
  target: 'node22.18',
  format: 'cjs',
  metafile: true,
  logLevel: 'warning',
} as const satisfies BuildOptions;
const PROGRAM_OPTIONS = {
  ...COMMON_OPTIONS,
  // The bundle is minified, because Node keeps the whole source in memory. Identifiers stay, because stack
  // traces show them.
  minifyWhitespace: true,
  minifySyntax: true,
  // A single character that is not ASCII, such as in an author's name, doubles the memory for the source. The
  // licenses are in THIRD-PARTY-LICENSES.
  legalComments: 'none',
  // This turns `import('node:http')` into `require`. An import evaluates every export, which loads undici.
  supported: { 'dynamic-import': false },
  sourcemap: true,
  sourcesContent: false,
  // "module" comes first, because a dynamic import of the CommonJS version of some SDKs has no named exports.
  mainFields: ['module', 'main'],
  // ssh2 works without native add-ons, which would tie the program to one architecture.
  external: ['cpu-features', '*.node'],
} satisfies BuildOptions;

/** Replaces the only file that imports the recoveries, so that none of their code gets into the bundle. */
const LEAVE_OUT_RECOVERY: Plugin = {
  name: 'without-recovery',
  setup({ onLoad }) {
    const contents = 'export const RECOVERY_PART = undefined;';
    onLoad({ filter: /\/src\/cli\/recovery-part\.ts$/ }, () => ({ contents }));
  },
};

/**
 * Returns the ID of the current commit. In a source archive or a container build, it is unknown unless
 * SOURCE_COMMIT is set.
 */
function readCommit(): string {
  if (process.env.SOURCE_COMMIT) return process.env.SOURCE_COMMIT.slice(0, 12);
  try {
    return execFileSync('git', ['rev-parse', '--short=12', 'HEAD'], {
      cwd: ROOT,
      encoding: 'utf8',
      stdio: ['ignore', 'pipe', 'ignore'],
    }).trim();
  } catch {
    return 'unknown';
  }
}

/**
 * Writes the program to `file`, and its chunks to the same directory. Each file gets a source map.
 */
export async function bundle(file: string, { withoutRecovery = false } = {}): Promise<readonly Metafile[]> {
  const imported = new Set<string>();
  const main = await build({
    ...PROGRAM_OPTIONS,
    entryPoints: ['src/main.ts'],
    outfile: file,
    plugins: [importFromChunks(imported), ...(withoutRecovery ? [LEAVE_OUT_RECOVERY] : [])],
    define: {
      __CHUNK_FILES__: JSON.stringify(CHUNK_FILES),
      __VERSION__: JSON.stringify(PACKAGE.version),
      __COMMIT__: JSON.stringify(readCommit()),
      __SOURCE_URL__: JSON.stringify(process.env.SOURCE_URL ?? ''),
    },
  });
  const chunks = CHUNK_FILES.map((chunk) =>
    build({
      ...PROGRAM_OPTIONS,
      stdin: { contents: chunkEntry(chunk, imported), resolveDir: ROOT },
      outfile: join(dirname(file), chunk),
      // A chunk is a single function, which `loadPackage` calls.
      banner: { js: '(function (exports, require, __dirname) {' },
      footer: { js: '})' },
    }),
  );
  return [main, ...(await Promise.all(chunks))].map(({ metafile }) => metafile);
}

/**
 * Writes the Vault plugin to a single executable file, because Vault checks the SHA-256 of that file.
 * `interpreter` goes into its `#!` line.
 */
export async function bundlePlugin(file: string, interpreter = '/usr/bin/env node'): Promise<Metafile> {
  const { metafile } = await build({
    ...COMMON_OPTIONS,
    entryPoints: ['plugins/restic/main.ts'],
    outfile: file,
    banner: { js: `#!${interpreter}` },
  });
  await chmod(file, 0o755);
  return metafile;
}
