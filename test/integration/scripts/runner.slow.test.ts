// Tests how `.ci/run` repeats tests. Each test creates a small repository, and runs its tests with the real
// vitest.

import { execFile } from 'node:child_process';
import { mkdir, readFile, symlink, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it } from 'vitest';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { ROOT } from '../../support/repository/root.ts';

const run = promisify(execFile);

const VITEST_CONFIG = `
import { resultsReporter } from '${ROOT}/scripts/ci/results.ts';
import { summaryReporter } from '${ROOT}/scripts/summary.ts';
export default { test: { globals: true, reporters: [summaryReporter, resultsReporter] } };`;

/** Returns a test file that fails in its first attempts. It adds a character to the file `attempts` in each. */
function failingTest(failureCount: number): string {
  return `
import { appendFileSync, readFileSync } from 'node:fs';
const attempts = import.meta.dirname + '/attempts';
it('works', () => {
  appendFileSync(attempts, 'x');
  const attempt = readFileSync(attempts).length;
  if (attempt <= ${failureCount}) throw new Error('attempt ' + attempt + ' failed');
});`;
}

/** Creates a repository whose tests pass, unless `files` replaces them. Resolves with its root. */
async function createRepository(files: Readonly<Record<string, string>> = {}): Promise<string> {
  const root = await scratchDirectory();
  const allFiles = {
    'vitest.config.mjs': VITEST_CONFIG,
    'test/unit/a.test.js': failingTest(0),
    'test/system/b.test.js': failingTest(0),
    ...files,
  };
  for (const [path, text] of Object.entries(allFiles)) {
    await mkdir(dirname(join(root, path)), { recursive: true });
    await writeFile(join(root, path), text);
  }
  await mkdir(join(root, 'node_modules'));
  await symlink(join(ROOT, 'node_modules/vitest'), join(root, 'node_modules/vitest'));
  return root;
}

/** Runs the tests in a child process, so that their failures do not appear in the output of this run. */
async function runTests(root: string): Promise<{ code: number; lines: string[] }> {
  const command = ['node_modules/vitest/vitest.mjs', 'run', '--root', root];
  const script = `
import { Runner } from './scripts/ci/runner.ts';
const runner = new Runner('${root}', ${JSON.stringify(command)});
process.exitCode = (await runner.runTests(['test/*/*.test.js'])) ? 0 : 1;`;
  const running = run(process.execPath, ['--input-type=module', '--eval', script], { cwd: ROOT });
  const { code = 0, stdout } = await running.catch((error) => error);
  return { code, lines: stdout.split('\n') };
}

async function attemptsIn(root: string, folder: string): Promise<number> {
  return (await readFile(join(root, 'test', folder, 'attempts'))).length;
}

describe('a failed test', () => {
  it('is repeated if it is a system test, and reported as flaky if it passes then', async () => {
    const root = await createRepository({ 'test/system/b.test.js': failingTest(1) });
    const { code, lines } = await runTests(root);
    expect(code).toBe(0);
    expect(lines).toContain('FLAKY test/system/b.test.js > works: attempt 1 failed');
    expect(lines.findLast((line) => /^\d+ passed/.test(line))).toBe('2 passed, 0 failed');
    expect([await attemptsIn(root, 'unit'), await attemptsIn(root, 'system')]).toEqual([1, 2]);
  });

  it('is only repeated once', async () => {
    const root = await createRepository({ 'test/system/b.test.js': failingTest(2) });
    const { code, lines } = await runTests(root);
    expect(code).toBe(1);
    expect(lines.filter((line) => line.startsWith('FLAKY'))).toEqual([]);
    expect(lines.findLast((line) => /^\d+ passed/.test(line))).toBe('1 passed, 1 failed');
    expect(await attemptsIn(root, 'system')).toBe(2);
  });

  it('is not repeated if it is not a system test', async () => {
    const root = await createRepository({ 'test/unit/a.test.js': failingTest(1) });
    expect((await runTests(root)).code).toBe(1);
    expect(await attemptsIn(root, 'unit')).toBe(1);
  });
});

describe('a run', () => {
  it.each([
    {
      when: 'its file cannot be loaded',
      files: { 'test/unit/a.test.js': 'throw new Error("broken")' },
    },
    {
      when: 'vitest does not run one of its files',
      files: { 'test/unit/c.test.js': '', 'vitest.config.mjs': withOption("exclude: ['**/c.test.js']") },
    },
    {
      when: 'there is an error outside the tests',
      files: { 'test/unit/a.test.js': 'it("leaks", () => void Promise.reject(new Error("late")))' },
    },
    {
      when: 'vitest fails after the tests',
      files: {
        'setup.mjs': 'export function teardown() { process.exitCode = 1; }',
        'vitest.config.mjs': withOption("globalSetup: 'setup.mjs'"),
      },
    },
    {
      when: 'vitest does not start',
      files: { 'vitest.config.mjs': 'throw new Error("no server")' },
    },
  ])('fails if $when', async ({ files }) => {
    const root = await createRepository(files);
    expect((await runTests(root)).code).toBe(1);
  });
});

/** Returns the configuration of vitest with another option. */
function withOption(option: string): string {
  return VITEST_CONFIG.replace('globals: true', `globals: true, ${option}`);
}
