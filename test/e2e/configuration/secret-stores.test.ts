// Tests the daemon and `check` with secrets in a secret store, which is a fake Infisical.

import { writeFile } from 'node:fs/promises';
import type { ServerResponse } from 'node:http';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { run as runInThisProcess } from '../../../src/cli/run.ts';
import { FakeHost } from '../../support/fakes/fake-host.ts';
import { FakeInfisical, infisicalReference, PROJECT, toEnvFile } from '../../support/fakes/fake-infisical.ts';
import { closeConnection } from '../../support/fakes/web-receiver.ts';
import {
  createProgramFixture,
  type Settings,
  sharedVault,
  snapshotsIn,
} from '../../support/fixtures/program-fixture.ts';
import { runInProcess } from '../../support/program/in-process.ts';
import { filesBelow, leaksIn } from '../../support/program/leaks.ts';
import { runProgram, startProgram } from '../../support/program/program.ts';

const { vault, role } = await sharedVault();

/** Creates a host whose secret_id is in Infisical. The credentials for Infisical are in `snapshot.env`. */
async function createFixture(settings: Settings = {}) {
  const infisical = await FakeInfisical.start({ 'prod/SECRET_ID': role.secretId });
  const fixture = await createProgramFixture(vault.address, role, {
    secret_id: infisicalReference('SECRET_ID'),
    ...settings,
  });
  await writeFile(join(fixture.directory, 'snapshot.env'), toEnvFile(infisical.env), { mode: 0o600 });
  return { infisical, ...fixture };
}

it('takes snapshots with the last value while the secret store is down, even after a reload', async () => {
  const { infisical, config, configure, state, destination } = await createFixture({
    log: { level: 'debug' },
  });
  const daemon = startProgram(['--config', config]);
  await daemon.line(/run done/);

  infisical.fault = closeConnection;
  // With a changed configuration, the daemon logs in to Vault again.
  await configure({ retain: 5 });
  daemon.signal('SIGHUP');
  await daemon.line(/secret store unreachable, using cached value/);
  expect(await runInProcess(['snapshot', '--config', config])).toMatchObject({ code: 0 });
  expect(await snapshotsIn(destination)).toHaveLength(2);
  const status = await runInProcess(['status', '--config', config]);
  expect(status.stdout).toContain(
    `secret store unreachable, using cached value: infisical ${PROJECT}/prod/SECRET_ID: connection lost (ECONNRESET)`,
  );

  daemon.signal('SIGTERM');
  const { stdout, stderr } = await daemon.ended;
  const outputs = { stdout, stderr, status: status.stdout, files: await filesBelow(state, destination) };
  expect(leaksIn(outputs, [role.secretId, infisical.clientSecret, ...infisical.tokens])).toEqual([]);
});

it('reports a wrong name and a missing permission once each in check', async () => {
  const { infisical, config } = await createFixture({
    notify: { heartbeat: infisicalReference('HEARTBAET') },
  });
  infisical.forbidden.add('prod/SECRET_ID');

  const { code, stdout } = await runProgram(['check', '--json', '--config', config]);

  const { rows, problems } = JSON.parse(stdout);
  expect(code).toBe(78);
  expect(problems).toMatchObject([
    { subject: 'secret_id', message: `infisical ${PROJECT}/prod/SECRET_ID: access denied` },
    { subject: 'notify.heartbeat', message: `infisical ${PROJECT}/prod/HEARTBAET: not found` },
  ]);
  expect(rows).toContainEqual({ check: 'auth method', result: 'skipped', detail: 'see secret_id' });
});

it('stops waiting for a secret store on Ctrl-C', async () => {
  const { infisical, config } = await createFixture();
  const request = Promise.withResolvers<ServerResponse>();
  infisical.fault = request.resolve;
  const host = new FakeHost({ argv: ['check', '--config', config] });
  const checking = runInThisProcess(host);
  const unanswered = await request.promise;

  host.send('SIGINT');
  await checking;

  expect(host.stderr).toContain('stopped by SIGINT');
  // A timeout would have closed the connection, so the command has stopped without waiting for it.
  expect(unanswered.closed).toBe(false);
});
