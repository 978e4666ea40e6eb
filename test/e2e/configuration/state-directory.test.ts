// Tests the real program with a state directory that is deleted or has unexpected contents.

import { once } from 'node:events';
import { mkdir, readFile, rename, rm, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import {
  createProgramFixture,
  listTree,
  sharedVault,
  snapshotsIn,
  startIdleDaemon,
} from '../../support/fixtures/program-fixture.ts';
import { runInProcess } from '../../support/program/in-process.ts';
import { runProgram, startProgram } from '../../support/program/program.ts';
import { FaultProxy } from '../../support/proxies/fault-proxy.ts';

const { vault, role } = await sharedVault();

/** Deletes a directory. It retries, because the daemon might be saving its state there at the same time. */
const removeDirectory = (path: string) => rm(path, { recursive: true, maxRetries: 10 });

it('saves its state and its alerts, and exits so that it is restarted', async () => {
  const { fixture, program } = await startIdleDaemon(vault.address, role);
  await removeDirectory(fixture.state);
  await program.line(/event=state_directory_lost/);
  // Nothing restarts this process, so it sends an alert.
  await program.line(/ error no more snapshots: the daemon exits, .* event=problem /);
  expect((await program.ended).code).toBe(74);
  const files = await listTree(fixture.state);
  expect(files).toEqual(['daemon-alerts.json', expect.stringMatching(/^state-\w+\.json$/)]);
  expect(await readFile(join(fixture.state, files[1]!), 'utf8')).toContain(
    (await snapshotsIn(fixture.destination))[0],
  );

  const next = await runProgram(['--once', '--config', fixture.config]);
  expect(next).toMatchObject({ code: 0, stderr: expect.stringMatching(/resolved: .* the daemon exits/) });
});

it('sends an alert and exits if the directory is deleted during a check of Vault', async () => {
  const proxy = await FaultProxy.start('vault', vault.address);
  onTestFinished(() => proxy.stop());
  const { fixture, program } = await startIdleDaemon(proxy.address, role);
  const asked = Promise.withResolvers<void>();
  proxy.interfere = () => {
    asked.resolve();
    return 'silence';
  };
  program.signal('SIGUSR1');
  await asked.promise;

  await removeDirectory(fixture.state);

  await program.line(/ error no more snapshots: the daemon exits, .* event=problem /);
  expect((await program.ended).code).toBe(74);
});

it('exits without an alert in Kubernetes, even if only its socket is deleted', async () => {
  const fixture = await createProgramFixture(vault.address, role);
  const program = startProgram(['--config', fixture.config], { KUBERNETES_SERVICE_HOST: '127.0.0.1' });
  await program.line(/run done/);
  await rm(join(fixture.state, 'status.sock'));
  expect(await program.ended).toMatchObject({
    code: 74,
    stderr: expect.not.stringContaining('event=problem'),
  });
  expect((await listTree(fixture.state)).filter((name) => name.endsWith('.lock'))).toEqual([]);
});

it('stops if a second daemon has taken the directory in the meantime', async () => {
  const { fixture, program } = await startIdleDaemon(vault.address, role);
  program.signal('SIGSTOP');
  await removeDirectory(fixture.state);
  const secondDaemon = startProgram(['--config', fixture.config]);
  await secondDaemon.line(/event=started/);
  program.signal('SIGCONT');
  await program.line(/another daemon uses .* \(already_running\)/);
  expect((await program.ended).code).toBe(75);
  await secondDaemon.until(
    'a response',
    async () => (await runProgram(['status', '--config', fixture.config])).code === 0,
  );
});

it('keeps running while a restart could not create the directory either', async () => {
  const fixture = await createProgramFixture(vault.address, role);
  const parent = join(fixture.directory, 'parent');
  await mkdir(parent);
  await fixture.configure({ spool_path: join(parent, 'state') });
  const program = startProgram(['--config', fixture.config]);
  await program.line(/run done/);
  program.signal('SIGSTOP');
  await rename(parent, `${parent}.old`);
  await writeFile(parent, '');
  program.signal('SIGCONT');
  await program.line(/cannot create the deleted state directory, retrying/);
  program.signal('SIGUSR1');
  await program.line(/event=run_failed code=spool_failed/);
  await rm(parent);
  expect((await program.ended).code).toBe(74);
  expect(await listTree(join(parent, 'state'))).toContain('daemon-alerts.json');
});

it('starts although its saved alerts have the wrong shape', async () => {
  const fixture = await createProgramFixture(vault.address, role);
  await mkdir(fixture.state, { recursive: true, mode: 0o700 });
  const damageAlerts = () =>
    writeFile(join(fixture.state, 'daemon-alerts.json'), '{"log":[{"alert":"hvs.secret"}]}');
  await damageAlerts();
  const { code, stderr } = await runProgram(['--once', '--config', fixture.config]);
  expect(code, stderr).toBe(0);
  await damageAlerts();
  const program = startProgram(['--config', fixture.config]);
  const warning = await program.line(/event=state_not_loaded/);
  expect(warning).toContain('daemon-alerts.json: is damaged');
  expect(warning).not.toContain('hvs.secret');
  expect((await runProgram(['snapshot', '--config', fixture.config])).code).toBe(0);
});

it.each([
  'status',
  'snapshot',
])('reports an invalid response to "%s" in one line, without quoting it', async (command) => {
  const fixture = await createProgramFixture(vault.address, role);
  await mkdir(fixture.state, { recursive: true, mode: 0o700 });
  const impostor = createServer((_, response) => response.end('{"now":"hvs.secret","clusters":7}'));
  await once(impostor.listen(join(fixture.state, 'status.sock')), 'listening');
  onTestFinished(() => void impostor.close());
  const { code, stdout, stderr } = await runProgram([command, '--config', fixture.config]);
  expect(code).toBe(1);
  expect(stdout + stderr).toContain('status.sock: invalid response from the daemon');
  expect(stdout + stderr).not.toContain('hvs.secret');
});

it.each([
  { suffix: '/snapshots', noteCount: 1 },
  { suffix: '', noteCount: 1 },
  { suffix: '-snapshots', noteCount: 0 },
])('has $noteCount notes in "check" about a destination at STATE$suffix', async ({ suffix, noteCount }) => {
  const fixture = await createProgramFixture(vault.address, role, { canary: 'secret/data/canary' });
  await fixture.configure({ local_storage: { path: `${fixture.state}${suffix}` } });

  const { code, stdout } = await runInProcess(['check', '--offline', '--config', fixture.config]);

  expect(code).toBe(0);
  expect(stdout.match(/is inside the state directory/g) ?? []).toHaveLength(noteCount);
});
