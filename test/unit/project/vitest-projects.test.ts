import { execFile } from 'node:child_process';
import { globSync } from 'node:fs';
import { join, relative } from 'node:path';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import { ROOT } from '../../support/repository/root.ts';

it('has each test file in exactly one vitest project', async () => {
  const vitest = join(ROOT, 'node_modules/vitest/vitest.mjs');
  const args = [vitest, 'list', '--filesOnly', '--json'];
  const { stdout } = await promisify(execFile)(process.execPath, args, { cwd: ROOT });
  const listed: readonly { readonly file: string }[] = JSON.parse(stdout);
  expect(listed.map(({ file }) => relative(ROOT, file)).sort()).toEqual(
    globSync('test/**/*.test.ts', { cwd: ROOT }).sort(),
  );
});
