// Runs the steps of `.ci/run` whose tests are listed in groups.ts. `.ci/run` installs the tools first.

import { join } from 'node:path';
import { changedGroups } from './fingerprints.ts';
import { GROUPS, ROOT_TESTS, VAULT_TESTS } from './groups.ts';
import { Runner } from './runner.ts';

const ROOT = join(import.meta.dirname, '../..');
const runner = new Runner(ROOT, ['scripts/test.ts', '--debian']);

/** Takes one option, or the names of groups. Resolves with true if all tests pass. */
async function main(args: readonly string[]): Promise<boolean> {
  switch (args.join(' ')) {
    case '--root':
      return await runner.runTests(ROOT_TESTS);
    case '--vault':
      return await runner.runTests(VAULT_TESTS, { VAULT_SNAPSHOTD_TEST_SERVER: 'vault' });
    case '--changed':
      return await runGroups(changedGroups(ROOT, GROUPS));
    case '--all':
      return await runGroups(Object.keys(GROUPS));
    case '--list':
      listGroups();
      return true;
    default:
      return await runGroups(args);
  }
}

async function runGroups(names: readonly string[]): Promise<boolean> {
  const unknownName = names.find((name) => !Object.hasOwn(GROUPS, name));
  if (unknownName !== undefined) {
    console.error(`${unknownName}: no such group\nfix: run ".ci/run --list" to see the groups`);
    return false;
  }
  if (names.length === 0) {
    console.log('No group has changed since it last passed.');
    return true;
  }
  console.log(`Running the groups: ${names.join(' ')}`);
  const selected = Object.entries(GROUPS).filter(([name]) => names.includes(name));
  return await runner.runGroups(Object.fromEntries(selected));
}

function listGroups(): void {
  const changed = changedGroups(ROOT, GROUPS);
  for (const name of Object.keys(GROUPS))
    console.log(`${name}: ${changed.includes(name) ? 'changed' : 'passed'}`);
}

process.exitCode = (await main(process.argv.slice(2))) ? 0 : 1;
