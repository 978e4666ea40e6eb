import { expect, it } from 'vitest';
import { createRecoveryFixture } from '../support/fixtures/recovery-fixture.ts';
import { vaultForTest } from '../support/servers/vault/vault-for-test.ts';

it('recovers the last value of a deleted secret, and keeps what was written since', async () => {
  const vault = await vaultForTest({ shares: 3, threshold: 2 });
  const fixture = await createRecoveryFixture(vault);
  const send = (method: string, path: string) => vault.request(method, path, undefined, vault.rootToken);
  await vault.write('sys/mounts/secret', { type: 'kv', options: { version: '2' } });
  for (const password of ['first', 'second']) {
    for (const name of ['db', 'api']) await vault.write(`secret/data/team/${name}`, { data: { password } });
    await fixture.take();
  }
  await send('DELETE', 'secret/metadata/team/db');
  await fixture.take();
  await vault.write('secret/data/team/api', { data: { password: 'third' } });

  const { code, stderr } = await fixture.call([
    'recover',
    'secret/team/db',
    '--yes',
    '--config',
    fixture.config,
  ]);

  expect(code, stderr).toBe(0);
  expect((await send('GET', 'secret/data/team/db')).json.data).toMatchObject({
    data: { password: 'second' },
  });
  expect((await send('GET', 'secret/data/team/api')).json.data).toMatchObject({
    data: { password: 'third' },
  });
});
