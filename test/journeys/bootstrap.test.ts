import { expect, it } from 'vitest';
import { createRecoveryFixture, mountSecret, secretOf } from '../support/fixtures/recovery-fixture.ts';
import { emptyVaultForTest, vaultForTest } from '../support/servers/vault/vault-for-test.ts';

it('bootstraps an empty server from the latest snapshot of a lost cluster', async () => {
  const [lostServer, newServer] = await Promise.all([
    vaultForTest({ shares: 3, threshold: 2 }),
    emptyVaultForTest({ nodeId: 'new' }),
  ]);
  const lostHost = await createRecoveryFixture(lostServer);
  await mountSecret(lostServer);
  for (const value of ['first', 'second']) {
    await lostServer.write('app/secret', { value });
    await lostHost.take();
  }
  await lostServer.kill();
  newServer.adopt(lostServer);
  const newHost = await createRecoveryFixture(newServer, { local_storage: { path: lostHost.destination } });

  const { code, stderr } = await newHost.call(['bootstrap', '--config', newHost.config]);

  expect(code, stderr).toBe(0);
  expect(await secretOf(newServer)).toBe('second');
});
