// Tests that `npm test` cannot be green without running what it was asked to run.

import { spawnSync } from 'node:child_process';
import { expect, it } from 'vitest';
import { ROOT } from '../../support/repository/root.ts';

const EXISTING_TEST = 'test/unit/base/units.test.ts';

function runNode(...args: readonly string[]) {
  return spawnSync(process.execPath, args, { cwd: ROOT, encoding: 'utf8' });
}

it.each([
  ['test/unit/base/untis.test.ts', 'matches no test'],
  ['test/system/disks', 'fix: run ".ci/run test/system/disks"'],
  ['test/endurance/simulation/many-days', 'fix: run "npm run test:full --'],
])('refuses %s, even beside a path that it can run', (path, message) => {
  const result = runNode('scripts/test.ts', EXISTING_TEST, path);
  expect(result).toMatchObject({ status: 2, stderr: expect.stringContaining(message) });
});

it('fails if no test has the name that it was given', () => {
  const result = runNode('node_modules/vitest/vitest.mjs', 'run', EXISTING_TEST, '-t', 'misspelled');
  expect(result).toMatchObject({ status: 1, stdout: expect.stringContaining('no test has run') });
});
