import { execFile } from 'node:child_process';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { downloadEnv } from '../../environment.ts';
import { cacheDirectory, createOnce } from './cache.ts';

const run = promisify(execFile);

/** The oldest supported version of Node, the one that this repository pins, and the latest one. */
export const NODE_VERSIONS = ['22.18.0', '24.24.0', '26.10.0'] as const;

/** Resolves with the path of Node in exactly this version. Downloads it the first time. */
export async function nodeBinary(version: (typeof NODE_VERSIONS)[number]): Promise<string> {
  const binary = version === process.versions.node ? process.execPath : await download(version);
  const { stdout } = await run(binary, ['--version']);
  if (stdout !== `v${version}\n`) throw new Error(`${binary} is ${stdout}`);
  return binary;
}

async function download(version: string): Promise<string> {
  const directory = join(cacheDirectory(), `node-${version}-${process.arch}`);
  const platform = `node-linux-${process.arch}`;
  await createOnce(directory, async (partial) => {
    const flags = ['--ignore-scripts', '--no-save', '--no-audit', '--no-fund'];
    await run('npm', ['install', '--prefix', partial, ...flags, `${platform}@${version}`], {
      cwd: dirname(partial),
      env: downloadEnv(),
    });
  });
  return join(directory, 'node_modules', platform, 'bin/node');
}
