import { accessSync } from 'node:fs';
import { CORE_TESTS } from './ci/groups.ts';
import { runNode } from './run.ts';

const VITEST = ['node_modules/vitest/vitest.mjs', 'run'];

/** `--full` repeats these folders and files with HashiCorp Vault. */
const SERVER_TESTS = [
  'test/e2e/',
  'test/system/docs/',
  'test/system/disks/',
  'test/system/systemd/',
  'test/system/configuration/',
  'test/system/fixes/',
  'test/system/plugins/',
  'test/system/protection/',
  'test/system/recovery/',
  'test/system/second-site/',
  'test/system/packaging/completion',
  'test/system/permissions/attempts',
  'test/system/permissions/nameless-user',
  'test/system/restic/restic-commands',
  'test/system/storage/ftps-commands',
  'test/endurance/kill-points/',
  'test/endurance/memory',
];

/**
 * Builds the program, installs the servers and runs vitest. Without a flag, it runs the quick projects.
 *
 * - `--core` only runs the core tests.
 * - `--slow` runs the project `slow`, which does not need root.
 * - `--debian` runs the projects `slow` and `root`. If you name files, it also finds them in `quick`.
 * - `--full` runs all projects, and repeats the server tests with Vault.
 *
 * All other arguments are passed to vitest.
 */
async function main(args: readonly string[]): Promise<number> {
  const isFull = args.includes('--full');
  const isOnDebian = args.includes('--debian');
  const isSlow = args.includes('--slow');
  const filters = args.filter((arg) => !['--full', '--debian', '--slow', '--core'].includes(arg));
  if (args.includes('--core')) {
    // Vitest would ignore the name of a file that was renamed.
    for (const file of CORE_TESTS) accessSync(file);
    filters.push(...CORE_TESTS);
  }

  const servers = ['scripts/servers.ts', '--quiet'];
  if (isFull) servers.push('--all');
  if (isOnDebian || isSlow) servers.push('--debian');
  const setupCodes = await Promise.all([runNode(['scripts/build.ts']), runNode(servers)]);
  const setupFailure = setupCodes.find((code) => code !== 0);
  if (setupFailure) {
    console.log('no test was run\n0 passed, 1 failed');
    return setupFailure;
  }

  if (isFull) return await runEverything(filters);
  if (isSlow) return await runProjects(['slow'], filters);
  if (!isOnDebian) return await runProjects(['quick*'], filters);
  return await runProjects(filters.length > 0 ? ['quick*', 'slow', 'root'] : ['slow', 'root'], filters);
}

async function runProjects(projects: readonly string[], filters: readonly string[]): Promise<number> {
  return await runNode([...VITEST, ...projects.map((name) => `--project=${name}`), ...filters]);
}

async function runEverything(filters: readonly string[]): Promise<number> {
  // Some tests only run a sample of their cases. This variable makes that sample larger.
  const env = { VAULT_SNAPSHOTD_TEST_FULL: '1' };
  const firstCode = await runNode([...VITEST, ...filters], env);
  const repeated = filters.length > 0 ? filters : SERVER_TESTS;
  const secondCode = await runNode([...VITEST, ...repeated], {
    ...env,
    VAULT_SNAPSHOTD_TEST_SERVER: 'vault',
  });
  return secondCode || firstCode;
}

process.exitCode = await main(process.argv.slice(2));
