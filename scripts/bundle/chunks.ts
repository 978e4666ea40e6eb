// Node keeps the source of a bundle in memory, whether or not its code runs. So each large library is in a
// separate bundle, called a chunk, which the program only loads if its configuration needs that library.

import type { Plugin } from 'esbuild';

/** The packages in each chunk. `src/` must import them with `import()`. */
const CHUNKS: Readonly<Record<string, RegExp>> = {
  'age.cjs': /^age-encryption$/,
  'aws.cjs': /^@(aws-sdk|smithy)\//,
  'azure.cjs': /^@azure\//,
  'email.cjs': /^nodemailer$/,
  'ftp.cjs': /^basic-ftp$/,
  'google.cjs': /^(@google-cloud\/|google-auth-library$)/,
  'ssh.cjs': /^ssh2$/,
};

export const CHUNK_FILES = Object.keys(CHUNKS);

/**
 * Leaves the packages of the chunks out of a bundle, which gets them from `loadPackage` instead. Their names
 * are added to `imported`.
 */
export function importFromChunks(imported: Set<string>): Plugin {
  return {
    name: 'chunks',
    setup(build) {
      for (const [file, filter] of Object.entries(CHUNKS)) {
        build.onResolve({ filter }, ({ path }) => ({ path, namespace: 'chunk' }));
        build.onLoad({ filter, namespace: 'chunk' }, ({ path }) => {
          imported.add(path);
          const contents = `module.exports = require('./load-package.ts').loadPackage('${file}', '${path}');`;
          return { contents, resolveDir: import.meta.dirname };
        });
      }
    },
  };
}

/** Returns the entry point of a chunk. For each of its packages, it exports a function that loads it. */
export function chunkEntry(file: string, imported: ReadonlySet<string>): string {
  const packages = [...imported].filter((name) => CHUNKS[file]!.test(name)).sort();
  return packages.map((name) => `exports['${name}'] = () => require('${name}');`).join('\n');
}
