import { expect, it } from 'vitest';
import { createRecoveryFixture, mountSecret } from '../../../support/fixtures/recovery-fixture.ts';
import { OPENBAO, serverBinary, VAULT } from '../../../support/servers/install/binaries.ts';
import { emptyVaultForTest, vaultForTest } from '../../../support/servers/vault/vault-for-test.ts';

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
