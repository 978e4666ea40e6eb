import { execFile } from 'node:child_process';
import { globSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { listen } from '../../support/helpers/ports.ts';
import { until } from '../../support/helpers/wait.ts';
import { ROOT } from '../../support/repository/root.ts';

const FOLDER = join(ROOT, 'packages');
const SOURCES = ['package*.json', 'CHANGELOG.md', '{src,plugins,packaging,scripts,docs,charts}/**/*.*'];

/** The names of each processor architecture in Node, Debian and rpm. */
export const PACKAGE_ARCHITECTURES = [
  { name: 'x64', debian: 'amd64', rpm: 'x86_64' },
  { name: 'arm64', debian: 'arm64', rpm: 'aarch64' },
];

/** The architecture of this machine. */
export const HOST_ARCHITECTURE = PACKAGE_ARCHITECTURES.find(({ name }) => name === process.arch)!;

/** Runs a program on the test host, not in a booted system. */
export const runHere = promisify(execFile);

const BUILD_TIMEOUT_MS = 1_200_000;

/** Builds the packages for both architectures if they are out of date. */
export async function makePackages(): Promise<void> {
  await buildIfStale(join(FOLDER, 'SHA256SUMS'), SOURCES, () => runScript('package.ts', 'x64', 'arm64'));
}

/** Builds what "npm run build:binary" builds, if it is out of date. */
export async function makeBinary(): Promise<void> {
  await buildIfStale(join(ROOT, 'dist/vault-snapshotd'), SOURCES, () => runScript('binary.ts'));
}

async function runScript(name: string, ...args: readonly string[]): Promise<void> {
  await runHere(process.execPath, [join(ROOT, 'scripts', name), ...args]);
}

/** Calls `build` unless `output` is newer than all files that match the patterns in `sources`. */
export async function buildIfStale(
  output: string,
  sources: readonly string[],
  build: () => Promise<void>,
): Promise<void> {
  // Another test file might be building it. The kernel releases this lock when the process exits.
  const lock = await until(output, () => listen({ path: `\0${output}`.slice(0, 100) }), BUILD_TIMEOUT_MS);
  try {
    const builtAt = statSync(output, { throwIfNoEntry: false })?.mtimeMs ?? 0;
    const changeTimes = globSync([...sources], { cwd: ROOT }).map(
      (path) => statSync(join(ROOT, path)).mtimeMs,
    );
    if (Math.max(...changeTimes) < builtAt) return;
    await build();
  } finally {
    lock.close();
  }
}

/** Finds the only package that matches the pattern. */
export function findPackage(pattern: string): string {
  const [path, ...more] = globSync(join(FOLDER, pattern));
  if (path === undefined || more.length > 0) throw new Error(`no single package matches ${pattern}`);
  return path;
}
