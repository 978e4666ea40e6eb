import { parseCLI } from 'vitest/node';
import { runNode } from './run.ts';
import { FULL_VAULT_2_TESTS, FULL_VAULT_TESTS, NPM_TEST_FOLDERS } from './test-levels.ts';

const VITEST = ['node_modules/vitest/vitest.mjs', 'run'];

/**
 * Builds the program, installs the servers and runs vitest. There is one mode for each level of tests:
 *
 * - Without a flag, it is `npm test`, and only runs tests that need neither root nor large servers.
 * - `--debian` is for `.ci/run`, and also runs the slow and system tests.
 * - `--full` is `npm run test:full`. It also runs the nightly tests, and repeats the server tests on Vault.
 *
 * All other arguments, such as paths, are passed to vitest.
 */
async function main(args: readonly string[]): Promise<number> {
  const isFull = args.includes('--full');
  const isOnDebian = args.includes('--debian');
  const vitestArgs = args.filter((arg) => arg !== '--full' && arg !== '--debian');
  const paths = parseCLI(['vitest', 'run', ...vitestArgs]).filter;
  const withDefaultPaths = (defaults: readonly string[]) => [
    ...(paths.length > 0 ? [] : defaults),
    ...vitestArgs,
  ];

  // Vitest would silently ignore a path whose tests belong to a higher level.
  const nightlyPath = paths.find((path) => path.includes('.nightly'));
  if (nightlyPath && !isFull) return refusePath(nightlyPath, 'npm run test:full --');
  const slowPath = paths.find((path) => /\.slow|test\/system\b/.test(path));
  if (slowPath && !isFull && !isOnDebian) return refusePath(slowPath, '.ci/run');

  const servers = ['scripts/servers.ts', '--quiet'];
  if (isFull) servers.push('--all');
  if (isOnDebian) servers.push('--debian');
  const setupCodes = await Promise.all([runNode(['scripts/build.ts']), runNode(servers)]);
  const setupFailure = setupCodes.find((code) => code !== 0);
  if (setupFailure) {
    console.log('no test was run\n0 passed, 1 failed');
    return setupFailure;
  }

  if (isFull) {
    const codes = [
      await runFullOn('openbao', vitestArgs),
      await runFullOn('vault', withDefaultPaths(FULL_VAULT_TESTS)),
      paths.length > 0 ? 0 : await runFullOn('vault-2', withDefaultPaths(FULL_VAULT_2_TESTS)),
    ];
    return codes.find((code) => code !== 0) ?? 0;
  }
  if (isOnDebian) return await runNode([...VITEST, '--project=!nightly', ...vitestArgs]);
  return await runNode([...VITEST, '--project=quick*', ...withDefaultPaths(NPM_TEST_FOLDERS)]);
}

function refusePath(path: string, command: string): number {
  console.error(`${path}: needs tools that this command does not install`);
  console.error(`fix: run "${command} ${path}" as root on Debian`);
  return 2;
}

async function runFullOn(server: string, args: readonly string[]): Promise<number> {
  // Some tests only run a sample of their cases. The first variable makes that sample larger.
  const env = { VAULT_SNAPSHOTD_TEST_FULL: '1', VAULT_SNAPSHOTD_TEST_SERVER: server };
  return await runNode([...VITEST, ...args], env);
}

process.exitCode = await main(process.argv.slice(2));
