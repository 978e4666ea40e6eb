import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import { ROOT } from '../../support/repository/root.ts';
import { ACTIONLINT } from '../../support/servers/install/binaries.ts';
import { installServer } from '../../support/servers/install/install.ts';

it('reports no errors in the GitHub workflows with actionlint', async ({ signal }) => {
  const actionlint = await installServer(ACTIONLINT, console.error, signal);
  // If actionlint fails, the error has its findings in `stdout`.
  const { stdout } = await promisify(execFile)(actionlint, ['-no-color'], { cwd: ROOT }).catch(
    (error) => error,
  );
  expect(stdout).toBe('');
});
