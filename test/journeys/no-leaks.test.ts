// Tests that the daemon's Vault credentials appear nowhere, neither during a run nor after it. The same goes
// for the unseal keys and the secrets that a recovery decrypts.

import { readFile, rename } from 'node:fs/promises';
import { expect, it } from 'vitest';
import { SnapshotProxy } from '../support/fakes/vault/snapshot-proxy.ts';
import { createProgramFixture, sharedVault } from '../support/fixtures/program-fixture.ts';
import { createRecoveryFixture, mountSecret, secretOf } from '../support/fixtures/recovery-fixture.ts';
import { filesBelow, leaksIn } from '../support/program/leaks.ts';
import { runProgram, startProgram } from '../support/program/program.ts';

const { vault, role } = await sharedVault();

it('reveals no secret in logs, arguments, environment or files', async () => {
  const proxy = await SnapshotProxy.forTest(vault.address);
  const fixture = await createProgramFixture(proxy.address, role, { log: { level: 'debug' } });
  const { reached, release } = proxy.hold(8000);
  const daemon = startProgram(['--config', fixture.config]);
  await reached;
  const processFiles = ['cmdline', 'environ'].map((file) =>
    readFile(`/proc/${daemon.pid}/${file}`, 'latin1'),
  );
  const duringRun = {
    process: (await Promise.all(processFiles)).join('\n'),
    state: await filesBelow(fixture.state),
  };
  release();
  await daemon.line(/run done/);
  daemon.signal('SIGTERM');
  const { code, stdout, stderr } = await daemon.ended;
  expect(code).toBe(0);
  const files = await filesBelow(fixture.state, fixture.destination);
  expect(leaksIn({ ...duringRun, stdout, stderr, files }, [role.secretId, role.roleId])).toEqual([]);
  // Make sure that the search would find a Vault token.
  expect(leaksIn({ log: `token=${vault.rootToken}` }, [])).toHaveLength(1);
});

it('reveals neither a recovered secret nor an unseal key in output, logs or files', async () => {
  const value = 'the-password-of-the-database';
  await mountSecret(vault);
  await vault.write('app/secret', { value });
  const fixture = await createRecoveryFixture(vault, { log: { level: 'debug' } });
  const name = await fixture.take();
  await vault.write('app/secret', { value: 'wrong' });

  const flags = ['--snapshot', name, '--yes', '--json', '--config', fixture.config];
  const output = await fixture.call(['recover', 'app/secret', ...flags]);

  expect(await secretOf(vault), output.stderr).toBe(value);
  const files = await filesBelow(fixture.state, fixture.destination);
  const outputs = { output: JSON.stringify(output), systemLog: await fixture.logged(), files };
  expect(leaksIn(outputs, [value, ...vault.keys])).toEqual([]);
});

it.each([
  ['DEBUG', '*'],
  ['NODE_DEBUG', '*'],
  ['LOG_TOKENS', '1'],
  ['LOG_STREAM', '1'],
])('ignores %s, with which Node or a library would print what it handles', async (name, value) => {
  const fixture = await createProgramFixture(vault.address, role);
  // A JSON file is also valid YAML.
  const config = fixture.config.replace(/json$/, 'yaml');
  await rename(fixture.config, config);
  const { code, stdout, stderr } = await runProgram(['--once', '--config', config], { [name]: value });
  expect(code).toBe(0);
  expect(stderr).not.toContain('node-vault');
  expect(leaksIn({ stdout, stderr }, [role.secretId, role.roleId])).toEqual([]);
});
