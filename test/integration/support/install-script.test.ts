// Tests scripts/install.sh, with which every npm script begins, in a small checkout with a stand-in for npm.

import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { copyFile, mkdir, readFile, stat, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it } from 'vitest';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { untilTrue } from '../../support/helpers/wait.ts';
import { ROOT } from '../../support/repository/root.ts';

/** Like npm, this leaves out the development packages in production. It only finishes when its input ends. */
const NPM = `echo "$1" >> npm.log
cat
mkdir -p node_modules/.bin
case "$NODE_ENV $*" in
  *--include=dev*) mkdir -p node_modules/@esbuild/linux-x64 ;;
  production*) ;;
  *) mkdir -p node_modules/@esbuild/linux-x64 ;;
esac
install /dev/null node_modules/.bin/node
touch node_modules/.package-lock.json`;

/** Creates a checkout with a space in its path, and with these stand-ins for the host's programs. */
async function createCheckout(programs: Readonly<Record<string, string>> = {}) {
  const bin = await scratchDirectory();
  for (const [program, body] of Object.entries({ npm: NPM, ...programs }))
    await writeFile(join(bin, program), `#!/bin/sh\n${body}`, { mode: 0o755 });
  const cwd = join(await scratchDirectory(), 'my project');
  const pathOf = (file: string) => join(cwd, file);
  await mkdir(pathOf('scripts'), { recursive: true });
  await copyFile(join(ROOT, 'scripts/install.sh'), pathOf('scripts/install.sh'));
  await writeFile(pathOf('package-lock.json'), '{}');

  /** Starts the script. If it runs npm, that only finishes after a call of `finish`. */
  const start = (variables: NodeJS.ProcessEnv = {}) => {
    const env = { PATH: `${bin}:/usr/bin:/bin`, ...variables };
    const running = promisify(execFile)('sh', ['scripts/install.sh'], { cwd, env });
    onTestFinished(() => void running.child.stdin!.destroy());
    return {
      async finish(): Promise<void> {
        running.child.stdin!.end();
        await running;
      },
    };
  };
  const readLines = async (file: string) =>
    existsSync(pathOf(file)) ? (await readFile(pathOf(file), 'utf8')).split('\n').slice(0, -1) : [];
  return { pathOf, start, readLines };
}

describe('the installation of the packages', () => {
  it('includes the development packages with NODE_ENV=production', async () => {
    const { pathOf, start } = await createCheckout();
    await start({ NODE_ENV: 'production' }).finish();
    expect(existsSync(pathOf('node_modules/@esbuild'))).toBe(true);
  });

  it('only runs npm once if a second command starts meanwhile', async () => {
    const flock = 'echo "$*" >> flock.log; PATH=/usr/bin:/bin exec flock "$@"';
    const { start, readLines } = await createCheckout({ flock });
    const hasRun = async (program: string, times: number) =>
      (await readLines(`${program}.log`)).length === times;
    const first = start();
    await untilTrue(() => hasRun('npm', 1));
    const second = start();
    await untilTrue(async () => (await hasRun('flock', 2)) || (await hasRun('npm', 2)));

    await Promise.all([first.finish(), second.finish()]);

    expect(await readLines('npm.log')).toEqual(['ci']);
  });

  it('works without flock, as on macOS', async () => {
    const { start, readLines } = await createCheckout({ flock: 'exit 127' });
    await start().finish();
    expect(await readLines('npm.log')).toEqual(['ci']);
  });

  it.each(['bin/vault-snapshotd', 'packaging/install.sh'])('makes %s executable again', async (script) => {
    const { pathOf, start } = await createCheckout();
    await mkdir(dirname(pathOf(script)));
    await writeFile(pathOf(script), '', { mode: 0o644 });
    await start().finish();
    expect((await stat(pathOf(script))).mode & 0o100).toBe(0o100);
  });
});
