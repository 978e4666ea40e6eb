import { hash } from 'node:crypto';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { createRecoveryFixture, mountSecret, secretOf } from '../../../support/fixtures/recovery-fixture.ts';
import { scratchDirectory } from '../../../support/helpers/scratch.ts';
import { itConcurrent, onTestFinished } from '../../../support/helpers/test-end.ts';
import { OPENBAO, serverBinary, VAULT, VAULT_2 } from '../../../support/servers/install/binaries.ts';
import { PLUGIN, PluginServer, Repository } from '../../../support/servers/vault/plugin-server.ts';
import { emptyVaultForTest, vaultForTest } from '../../../support/servers/vault/vault-for-test.ts';
import { loseCluster } from '../bootstrap/lost-cluster.ts';

it('migrates a cluster from Vault to OpenBao after a rehearsal, but only with --product', async () => {
  const vault = await serverBinary(VAULT);
  const openbao = await serverBinary(OPENBAO);
  const source = await vaultForTest({ binary: vault });
  await mountSecret(source);
  await source.write('app/secret', { value: 'kept' });
  const sourceHost = await createRecoveryFixture(source, { drill: { server: vault } });
  await sourceHost.take();
  const rehearsal = ['drill', '--json', '--config', sourceHost.config, '--rehearse', openbao];
  const rehearsed = await sourceHost.call(rehearsal);
  expect(rehearsed, rehearsed.stderr).toMatchObject({ code: 0, problems: [] });

  // As the guide says, the new node declares no audit device, because the snapshot brings Vault's.
  const server = await emptyVaultForTest({ binary: openbao, isBare: true });
  const local_storage = { path: sourceHost.destination };
  const host = await createRecoveryFixture(Object.assign(server, { keys: source.keys }), { local_storage });
  const bootstrap = ['bootstrap', '--json', '--config', host.config];
  const refused = await host.call(bootstrap);
  expect(refused.code, refused.stderr).toBe(5);
  expect(refused.stderr).toContain('add --product openbao');
  const moved = await host.call([...bootstrap, '--product', 'openbao']);
  expect(moved, moved.stderr).toMatchObject({ code: 0, rows: [{ result: 'restored' }] });
  const { json } = await server.request('GET', 'app/secret', undefined, source.rootToken);
  expect(json.data).toEqual({ value: 'kept' });
});

itConcurrent('moves a cluster with an external plugin, by the advice of the rehearsal', async () => {
  const openbao = await serverBinary(OPENBAO);
  const source = await PluginServer.start({ binary: await serverBinary(VAULT) });
  onTestFinished(() => source.end());
  const { path } = await source.repository('backups');
  const extraConfig = `plugin_directory = "${source.directory}"\nplugin_auto_register = false`;
  const server = await emptyVaultForTest({ binary: openbao, extraConfig, isBare: true });
  const seal_file = join(await scratchDirectory(), 'seal.hcl');
  await writeFile(seal_file, '', { mode: 0o600 });
  const { fixture, bootstrap } = await loseCluster(source.vault, server, { drill: { seal_file } });
  const rehearse = () => fixture.call(['drill', '--json', '--config', fixture.config, '--rehearse', openbao]);

  expect(await rehearse()).toMatchObject({
    code: 1,
    problems: [{ fix: expect.stringContaining('plugin_auto_register = false') }],
  });
  await writeFile(seal_file, 'plugin_auto_register = false');
  expect(await rehearse()).toMatchObject({ code: 0, problems: [] });

  expect(await bootstrap('--product', 'openbao')).toMatchObject({ code: 0 });
  const sha256 = hash('sha256', await readFile(join(source.directory, PLUGIN)));
  await server.write(`sys/plugins/catalog/database/${PLUGIN}`, { sha256, command: PLUGIN });
  Object.assign(server.settings, { extraConfig: `plugin_directory = "${source.directory}"` });
  await server.restart();
  const repository = new Repository(server, 'backups', path);
  await repository.restic((await repository.issue()).password, 'snapshots');
});

itConcurrent('passes the rehearsal from Vault 2.0, and warns about its agent registry', async () => {
  const openbao = await serverBinary(OPENBAO);
  const source = await vaultForTest({ binary: await serverBinary(VAULT_2) });
  const server = await emptyVaultForTest({ binary: openbao, isBare: true });
  const { fixture, bootstrap } = await loseCluster(source, server);

  expect(
    await fixture.call(['drill', '--json', '--config', fixture.config, '--rehearse', openbao]),
  ).toMatchObject({
    code: 0,
    problems: [
      { subject: 'agent-registry/', fix: expect.stringContaining('bao secrets disable agent-registry') },
    ],
  });

  expect(await bootstrap('--product', 'openbao')).toMatchObject({ code: 0 });
  await server.cli(['secrets', 'disable', 'agent-registry']);
  expect((await server.cli(['secrets', 'list'])).stdout).not.toContain('agent-registry');
  expect(await secretOf(server)).toBe('kept');
});
