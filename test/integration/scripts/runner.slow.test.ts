// Tests how `.ci/run` repeats tests and records groups. Each test creates a small repository, and runs its
// tests with the real vitest.

import { execFile } from 'node:child_process';
import { mkdir, readFile, rename, rm, symlink, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it } from 'vitest';
import { changedGroups, fingerprintOf, recordPassed } from '../../../scripts/ci/fingerprints.ts';
import type { TestGroup } from '../../../scripts/ci/groups.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { ROOT } from '../../support/repository/root.ts';

const run = promisify(execFile);

const VITEST_CONFIG = `
import { resultsReporter } from '${ROOT}/scripts/ci/results.ts';
import { summaryReporter } from '${ROOT}/scripts/summary.ts';
export default { test: { globals: true, reporters: [summaryReporter, resultsReporter] } };`;

const GROUPS = {
  unit: { tests: ['test/unit/*.test.js'], covers: ['src/unit'] },
  system: { tests: ['test/system/*.test.js'], covers: ['src/*.js'] },
} satisfies Record<string, TestGroup>;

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
    '.ci/passed.json': '{}',
    '.gitignore': '*.log',
    'vitest.config.mjs': VITEST_CONFIG,
    'src/main.js': 'main',
    'src/unit/rule.js': 'rule',
    'test/unit/a.test.js': failingTest(0),
    'test/system/b.test.js': failingTest(0),
    ...files,
  };
  for (const [path, text] of Object.entries(allFiles)) {
    await mkdir(dirname(join(root, path)), { recursive: true });
    await writeFile(join(root, path), text);
  }
  await run('git', ['init'], { cwd: root });
  await run('git', ['add', '.'], { cwd: root });
  await mkdir(join(root, 'node_modules'));
  await symlink(join(ROOT, 'node_modules/vitest'), join(root, 'node_modules/vitest'));
  return root;
}

/** Runs both groups in a child process, so that their failures do not appear in the output of this run. */
async function runGroups(root: string): Promise<{ code: number; lines: string[] }> {
  const command = ['node_modules/vitest/vitest.mjs', 'run', '--root', root];
  const script = `
import { Runner } from './scripts/ci/runner.ts';
const runner = new Runner('${root}', ${JSON.stringify(command)});
process.exitCode = (await runner.runGroups(${JSON.stringify(GROUPS)})) ? 0 : 1;`;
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
    const { code, lines } = await runGroups(root);
    expect(code).toBe(0);
    expect(lines).toContain('FLAKY test/system/b.test.js > works: attempt 1 failed');
    expect(lines.findLast((line) => /^\d+ passed/.test(line))).toBe('2 passed, 0 failed');
    expect([await attemptsIn(root, 'unit'), await attemptsIn(root, 'system')]).toEqual([1, 2]);
    expect(changedGroups(root, GROUPS)).toEqual([]);
  });

  it('is only repeated once', async () => {
    const root = await createRepository({ 'test/system/b.test.js': failingTest(2) });
    const { code, lines } = await runGroups(root);
    expect(code).toBe(1);
    expect(lines.filter((line) => line.startsWith('FLAKY'))).toEqual([]);
    expect(lines.findLast((line) => /^\d+ passed/.test(line))).toBe('1 passed, 1 failed');
    expect(await attemptsIn(root, 'system')).toBe(2);
    expect(changedGroups(root, GROUPS)).toEqual(['system']);
  });

  it('is not repeated if it is not a system test', async () => {
    const root = await createRepository({ 'test/unit/a.test.js': failingTest(1) });
    expect((await runGroups(root)).code).toBe(1);
    expect(await attemptsIn(root, 'unit')).toBe(1);
    expect(changedGroups(root, GROUPS)).toEqual(['unit']);
  });
});

describe('a group', () => {
  it.each([
    {
      when: 'its file cannot be loaded',
      files: { 'test/unit/a.test.js': 'throw new Error("broken")' },
      changed: ['unit'],
    },
    {
      when: 'vitest does not run one of its files',
      files: { 'test/unit/c.test.js': '', 'vitest.config.mjs': withOption("exclude: ['**/c.test.js']") },
      changed: ['unit'],
    },
    {
      when: 'there is an error outside the tests',
      files: { 'test/unit/a.test.js': 'it("leaks", () => void Promise.reject(new Error("late")))' },
      changed: ['unit', 'system'],
    },
    {
      when: 'vitest fails after the tests',
      files: {
        'setup.mjs': 'export function teardown() { process.exitCode = 1; }',
        'vitest.config.mjs': withOption("globalSetup: 'setup.mjs'"),
      },
      changed: ['unit', 'system'],
    },
    {
      when: 'vitest does not start',
      files: { 'vitest.config.mjs': 'throw new Error("no server")' },
      changed: ['unit', 'system'],
    },
  ])('is not recorded if $when', async ({ files, changed }) => {
    const root = await createRepository(files);
    expect((await runGroups(root)).code).toBe(1);
    expect(changedGroups(root, GROUPS)).toEqual(changed);
  });

  it('runs again after a failure, even if it has passed with the same files before', async () => {
    const root = await createRepository({ 'test/unit/a.test.js': 'it("fails", () => expect(1).toBe(2))' });
    for (const [name, group] of Object.entries(GROUPS)) recordPassed(root, name, fingerprintOf(root, group));
    expect((await runGroups(root)).code).toBe(1);
    expect(changedGroups(root, GROUPS)).toEqual(['unit']);
  });

  it('runs again if its code is edited while its tests run', async () => {
    const edit = "(await import('node:fs')).writeFileSync(import.meta.dirname + '/../../src/main.js', 'new')";
    const root = await createRepository({ 'test/unit/a.test.js': `it('edits', async () => ${edit})` });
    expect((await runGroups(root)).code).toBe(0);
    expect(changedGroups(root, GROUPS)).toEqual(['system']);
  });

  it.each<[string, (folder: string) => Promise<unknown>, string[]]>([
    ['an edit', (folder) => writeFile(`${folder}/rule.js`, 'new'), ['unit']],
    ['a new file', (folder) => writeFile(`${folder}/new.js`, ''), ['unit']],
    ['a deletion', (folder) => rm(`${folder}/rule.js`), ['unit']],
    ['a rename', (folder) => rename(`${folder}/rule.js`, `${folder}/new.js`), ['unit']],
    ['an edit of a test', (folder) => writeFile(`${folder}/../../test/unit/a.test.js`, ''), ['unit']],
    ['a file that git ignores', (folder) => writeFile(`${folder}/debug.log`, ''), []],
  ])('only runs again if one of its files has changed: %s', async (_, change, changed) => {
    const root = await createRepository();
    for (const [name, group] of Object.entries(GROUPS)) recordPassed(root, name, fingerprintOf(root, group));
    await change(join(root, 'src/unit'));
    expect(changedGroups(root, GROUPS)).toEqual(changed);
  });
});

/** Returns the configuration of vitest with another option. */
function withOption(option: string): string {
  return VITEST_CONFIG.replace('globals: true', `globals: true, ${option}`);
}
