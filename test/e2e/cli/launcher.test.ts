// Tests the shell script that finds a suitable Node and starts the program. A stand-in for the program prints
// its process ID and arguments, and exits with 7.

import { spawnSync } from 'node:child_process';
import {
  chmodSync,
  copyFileSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { ROOT } from '../../support/repository/root.ts';

/** The launcher finds only these tools in its PATH, besides `node`. */
const TOOLS = ['sh', 'readlink', 'dirname'];

describe('bin/vault-snapshotd', () => {
  let home: string;

  beforeEach(() => {
    home = mkdtempSync(join(tmpdir(), 'launcher-'));
    for (const folder of ['path', 'checkout/bin', 'checkout/dist'])
      mkdirSync(join(home, folder), { recursive: true });
    for (const tool of TOOLS) {
      const { stdout } = spawnSync('/bin/sh', ['-c', `command -v ${tool}`], { encoding: 'utf8' });
      symlinkSync(stdout.trim(), join(home, 'path', tool));
    }
    copyFileSync(join(ROOT, 'bin/vault-snapshotd'), join(home, 'checkout/bin/vault-snapshotd'));
    writeFileSync(join(home, 'checkout/package.json'), '{"type":"module"}');
    writeFileSync(
      join(home, 'checkout/dist/start.cjs'),
      'console.log(JSON.stringify({ pid: process.pid, argv: process.argv.slice(2) })); process.exitCode = 7;\n',
    );
  });

  afterEach(() => rmSync(home, { recursive: true }));

  /** Creates a `node` that reports this version, and otherwise runs the current Node. */
  function createFakeNode(path: string, version: string): void {
    mkdirSync(join(path, '..'), { recursive: true });
    writeFileSync(
      path,
      `#!/bin/sh\nif [ "$1" = --version ]; then echo ${version}; else exec "${process.execPath}" "$@"; fi\n`,
    );
    chmodSync(path, 0o755);
  }

  function launch(program = join(home, 'checkout/bin/vault-snapshotd')) {
    const result = spawnSync(program, ['--config', 'a file', '--once'], {
      env: { PATH: join(home, 'path') },
      encoding: 'utf8',
    });
    return { status: result.status, stdout: result.stdout, stderr: result.stderr, pid: result.pid };
  }

  it.each(['v22.18.0', 'v22.21.3', 'v23.0.0', 'v24.21.0', 'v30.0.0'])('uses %s from the PATH', (version) => {
    createFakeNode(join(home, 'path/node'), version);
    const { status, stdout } = launch();
    expect(status).toBe(7);
    expect(JSON.parse(stdout)).toMatchObject({ argv: ['--config', 'a file', '--once'] });
  });

  it('replaces itself with Node instead of starting another process', () => {
    createFakeNode(join(home, 'path/node'), 'v24.0.0');
    const { pid, stdout } = launch();
    expect(JSON.parse(stdout)).toMatchObject({ pid });
  });

  it.each([
    'v20.20.2',
    'v22.9.0',
    'v22.17.1',
    'v9.0.0',
  ])("uses the checkout's Node if the PATH has %s", (version) => {
    createFakeNode(join(home, 'path/node'), version);
    createFakeNode(join(home, 'checkout/node_modules/.bin/node'), 'v24.21.0');
    expect(launch().status).toBe(7);
  });

  it.each([
    { version: 'v20.20.2', found: 'v20.20.2' },
    { version: undefined, found: 'none' },
  ])('reports in one line that it needs a newer Node (found: $found)', ({ version, found }) => {
    if (version !== undefined) createFakeNode(join(home, 'path/node'), version);
    const { status, stdout, stderr } = launch();
    expect({ status, stdout, stderr }).toEqual({
      status: 69,
      stdout: '',
      stderr: `vault-snapshotd: needs Node 22.18 or newer; found ${found} on the PATH\n`,
    });
  });

  it('reports in one line how to build the program', () => {
    createFakeNode(join(home, 'path/node'), 'v24.0.0');
    rmSync(join(home, 'checkout/dist'), { recursive: true });
    const { status, stderr } = launch();
    expect(status).toBe(69);
    expect(stderr).toBe(`vault-snapshotd: not built yet: run "npm run build" in ${join(home, 'checkout')}\n`);
  });

  it('is built by the first "npm start", and only by the first', () => {
    const checkout = join(home, 'checkout');
    const { scripts } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8'));
    // This stand-in for the build fails if it runs twice.
    renameSync(join(checkout, 'dist'), join(checkout, 'built'));
    const manifest = { scripts: { ...scripts, build: 'mv built dist' } };
    writeFileSync(join(checkout, 'package.json'), JSON.stringify(manifest));
    copyFileSync(join(ROOT, '.npmrc'), join(checkout, '.npmrc'));

    for (const run of ['first', 'second']) {
      const args = ['start', '--silent', '--no-update-notifier', '--', '--config', 'a file'];
      const { status, stdout, stderr } = spawnSync('npm', args, { cwd: checkout, encoding: 'utf8' });
      expect(status, `${run} run: ${stderr}`).toBe(7);
      expect(JSON.parse(stdout)).toMatchObject({ argv: ['--config', 'a file'] });
    }
  });

  it('works through relative and absolute links', () => {
    createFakeNode(join(home, 'path/node'), 'v24.0.0');
    mkdirSync(join(home, 'links'));
    symlinkSync('../checkout/bin/vault-snapshotd', join(home, 'links/relative'));
    symlinkSync(join(home, 'links/relative'), join(home, 'links/absolute'));
    expect(launch(join(home, 'links/relative')).status).toBe(7);
    expect(launch(join(home, 'links/absolute')).status).toBe(7);
  });
});
