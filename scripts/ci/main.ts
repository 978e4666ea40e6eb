// Runs one of the two steps of `.ci/run` that need root. `.ci/run` installs the tools first.

import { join } from 'node:path';
import { CI_ROOT_TESTS, CI_VAULT_TESTS } from '../test-levels.ts';
import { Runner } from './runner.ts';

const runner = new Runner(join(import.meta.dirname, '../..'), ['scripts/test.ts', '--debian']);
const hasPassed = process.argv.includes('--vault')
  ? await runner.runTests(CI_VAULT_TESTS, { VAULT_SNAPSHOTD_TEST_SERVER: 'vault' })
  : await runner.runTests(CI_ROOT_TESTS);
process.exitCode = hasPassed ? 0 : 1;
