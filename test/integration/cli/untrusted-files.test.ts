// Tests the rule for trusted files as an ordinary user, who can only make files that others can write to.
// test/system/permissions/ has the cases that need a second user.

import { execFile } from 'node:child_process';
import { chmod, mkdir, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { expect, it } from 'vitest';
import { createCliFixture, runCommand, startFakeLeader } from '../../support/fixtures/cli-fixture.ts';

const WORLD_WRITABLE = 0o666;

it.each([
  'recover secret/db',
  'restore',
  'restore --dry-run',
  'bootstrap',
  'drill',
  'shell',
  'diff 1d',
  'emergency-kit kit.json',
  'verify --keys -',
  'download vault.snap',
])('refuses "%s" before any question or request if others can write to the configuration', async (command) => {
  const vault = await startFakeLeader();
  const { config } = await createCliFixture({ settings: { addr: vault.address } });
  await chmod(config, WORLD_WRITABLE);

  const args = [...command.split(' '), '--config', config];
  expect(await runCommand(args, { isStdinTerminal: true, env: { VAULT_TOKEN: 'operator' } })).toEqual({
    code: 5,
    stdout: '',
    stderr: expect.stringContaining(
      `vault-snapshotd: ${config}: not trusted, because all users can write to it (refused)\nfix: replace the file`,
    ),
  });
  expect(vault.requests).toEqual([]);
});

it.each([
  ['its base', { base: 'DIR/base.json' }, 'base.json', '{"retain": 1}'],
  ['its environment file', {}, 'snapshot.env', 'NAME=value'],
  ['its env_file', { env_file: 'DIR/other.env' }, 'other.env', 'NAME=value'],
  ['one file in its clusters_dir', { clusters_dir: 'DIR/clusters' }, 'clusters/team/shop.json', '{}'],
  ['the environment file of one cluster', { clusters: [{ cluster: { name: 'shop' } }] }, 'shop.env', 'A=b'],
])('applies the rule to %s, and "check" says so in advance', async (_, settings, name, content) => {
  const { home, config, configure } = await createCliFixture();
  await configure(JSON.parse(JSON.stringify(settings).replaceAll('DIR', home)));
  const file = join(home, name);
  await mkdir(dirname(file), { recursive: true });
  await writeFile(file, content);
  await chmod(file, 0o602);
  const run = (...args: readonly string[]) => runCommand([...args, '--json', '--config', config]);
  const checkNotes = async () => {
    const { code, stdout } = await run('check', '--offline');
    expect(code).toBe(0);
    return JSON.parse(stdout).problems.filter(({ message }: { message: string }) => message.startsWith(file));
  };

  expect((await run('drill')).stderr).toContain(`${file}: not trusted, because all users can write to it`);
  const [note] = await checkNotes();
  expect(note.message).toBe(`${file}: recoveries will refuse this file, because all users can write to it`);

  await promisify(execFile)('sh', ['-c', note.fix.replace(/.*run this( as root)?: /, '')]);
  expect(await checkNotes()).toEqual([]);
  expect((await run('drill')).stderr).not.toContain('not trusted');
});

it("lets an ordinary user's commands without keys use any file", async () => {
  const { config, put } = await createCliFixture();
  await put(0);
  await chmod(config, WORLD_WRITABLE);
  expect(await runCommand(['list', '--config', config])).toMatchObject({ code: 0, stderr: '' });
});
