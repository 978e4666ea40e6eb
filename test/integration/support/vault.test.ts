// Tests that the suite's Vault servers are set up like production, and that none is left behind.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { expect, it } from 'vitest';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { until } from '../../support/helpers/wait.ts';
import { RATE_LIMIT_QUOTA } from '../../support/servers/vault/production.ts';
import { vaultForTest } from '../../support/servers/vault/vault-for-test.ts';

it('starts a server with an audit device, a quota, and tokens that are not root', async () => {
  const vault = await vaultForTest();
  const read = (path: string, token = vault.rootToken) => vault.request('GET', path, undefined, token);

  expect((await read('sys/audit')).json.data).toMatchObject({ 'file/': { type: 'file' } });
  expect((await read(RATE_LIMIT_QUOTA.path)).json.data).toMatchObject({ path: '', rate: 10_000 });
  expect((await read('sys/auth', vault.adminToken)).status).toBe(200);
  expect((await read('sys/key-status', vault.adminToken)).status).toBe(403);
  expect((await read('sys/mounts', vault.daemonToken)).status).toBe(200);
  expect((await read('sys/auth', vault.daemonToken)).status).toBe(403);
});

it('stops a server when the process that started it is killed', async () => {
  const script = `const { startVault } = await import('${join(import.meta.dirname, '../../support/servers/vault/vault.ts')}');
console.log((await startVault()).pid);`;
  const env = { ...process.env, TMPDIR: await scratchDirectory() };
  const args = ['--input-type=module', '--eval', script];
  const starter = spawn(process.execPath, args, { env, stdio: ['ignore', 'pipe', 'inherit'] });
  const [pid] = (await once(createInterface({ input: starter.stdout }), 'line')) as [string];

  // A zombie counts as stopped, because some containers have no init process that reaps zombies.
  const isRunning = async () => {
    const status = await readFile(`/proc/${pid}/status`, 'utf8').catch(() => 'State:\tX');
    return !/^State:\s+[ZX]/m.test(status);
  };

  expect(await isRunning()).toBe(true);
  starter.kill('SIGKILL');
  await until('the server to end', async () => !(await isRunning()));
});
