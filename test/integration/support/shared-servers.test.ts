// Tests the servers, the variables and the temporary directory of a whole run. Each test starts a run of its own,
// which consists of the global setup and a script.

import { spawn } from 'node:child_process';
import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { commandsWith, dyingWithParent } from '../../support/helpers/child.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { until } from '../../support/helpers/wait.ts';
import { RunningProgram } from '../../support/program/program.ts';

const SUPPORT = join(import.meta.dirname, '../../support');

async function startRun(script: string, env: NodeJS.ProcessEnv = {}) {
  const directory = await scratchDirectory();
  const source = `import { readdirSync } from 'node:fs';
import { setup } from '${SUPPORT}/global-setup.ts';
import { sharedEndpoint } from '${SUPPORT}/servers/shared-servers.ts';
const tearDown = await setup();
${script}`;
  const child = spawn(...dyingWithParent(process.execPath, ['--input-type=module', '--eval', source]), {
    env: { ...process.env, ...env, TMPDIR: directory },
  });
  onTestFinished(() => void child.kill('SIGKILL'));
  return { directory, run: new RunningProgram(child) };
}

async function isRunningAt(endpoint: string): Promise<boolean> {
  return (await commandsWith(`\0-port\0${new URL(endpoint).port}\0`)).length > 0;
}

it('starts a server once, on demand, and leaves nothing after the run', async () => {
  const { directory, run } = await startRun(`const before = readdirSync(process.env.TMPDIR);
const endpoints = await Promise.all([sharedEndpoint('fake-gcs'), sharedEndpoint('fake-gcs')]);
console.log(JSON.stringify({ before, endpoints, after: readdirSync(process.env.TMPDIR) }));
await tearDown();`);

  const { code, stdout, stderr } = await run.ended;

  expect(code, stderr).toBe(0);
  const { before, endpoints, after } = JSON.parse(stdout);
  expect(before).toEqual([]);
  expect(after).toEqual([expect.stringMatching(/^fake-gcs-/)]);
  expect(endpoints[1]).toBe(endpoints[0]);
  expect(await isRunningAt(endpoints[0])).toBe(false);
  expect(await readdir(directory)).toEqual([]);
});

it('stops a shared server when the run is killed', async () => {
  const { run } = await startRun("console.error(await sharedEndpoint('fake-gcs'));");
  const endpoint = await run.line(/^http:/);
  expect(await isRunningAt(endpoint)).toBe(true);

  run.signal('SIGKILL');

  await until('the server to end', async () => !(await isRunningAt(endpoint)));
});

it('tells a test why a server did not start', async () => {
  const { run } = await startRun("await sharedEndpoint('fake-gcs');", {
    XDG_CACHE_HOME: await scratchDirectory(),
  });

  expect((await run.ended).stderr).toMatch(/fake-gcs did not start: .*fake-gcs-server/);
});

it("hides the caller's Vault, cloud and proxy variables, but gives the proxy to package managers", async () => {
  const hidden = {
    VAULT_ADDR: 'https://vault.example.com',
    VAULT_SNAPSHOTD_RETAIN: '1',
    BAO_TOKEN: 'real',
    AWS_PROFILE: 'production',
    GCE_METADATA_HOST: 'metadata.example.com',
    METADATA_SERVER_DETECTION: 'none',
    https_proxy: 'http://proxy.example.com',
  };
  const { run } = await startRun(
    `const { downloadEnv } = await import('${SUPPORT}/environment.ts');
console.log(JSON.stringify({ tests: process.env, downloads: downloadEnv() }));
await tearDown();`,
    { ...hidden, VAULT_SNAPSHOTD_TEST_SEED: '7' },
  );

  const { tests, downloads } = JSON.parse((await run.ended).stdout);

  expect(Object.keys(hidden).filter((name) => name in tests)).toEqual([]);
  expect(tests.VAULT_SNAPSHOTD_TEST_SEED).toBe('7');
  expect(downloads.https_proxy).toBe('http://proxy.example.com');
});
