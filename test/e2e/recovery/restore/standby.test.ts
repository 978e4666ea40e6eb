// Tests the promotion of a cold standby, which is an empty server that is bootstrapped from another cluster's
// snapshots.

import { expect, it } from 'vitest';
import { createRecoveryFixture } from '../../../support/fixtures/recovery-fixture.ts';
import { emptyVaultForTest, vaultForTest } from '../../../support/servers/vault/vault-for-test.ts';

it('promotes a cold standby, where revoked tokens are valid again until all logins are revoked', async () => {
  const [primary, standby] = await Promise.all([vaultForTest(), emptyVaultForTest()]);
  await primary.write('sys/auth/userpass', { type: 'userpass' });
  await primary.write('auth/userpass/users/ada', { password: 'analytical' });
  const { json } = await primary.request('POST', 'auth/userpass/login/ada', { password: 'analytical' });
  const token = String(Object(json.auth).client_token);
  const primaryHost = await createRecoveryFixture(primary);
  await primaryHost.take();
  await primary.write('auth/token/revoke', { token });
  const isValid = async (node: typeof primary) =>
    (await node.request('GET', 'auth/token/lookup-self', undefined, token)).status === 200;
  expect(await isValid(primary)).toBe(false);

  const keys = { keys: primary.keys, rootToken: primary.rootToken };
  const standbyHost = await createRecoveryFixture(Object.assign(standby, keys), {
    local_storage: { path: primaryHost.destination },
  });
  const promoted = await standbyHost.call(['bootstrap', '--json', '--config', standbyHost.config]);
  expect(promoted, promoted.stderr).toMatchObject({ code: 0, rows: [{ result: 'restored' }] });
  expect(await isValid(standby)).toBe(true);
  await standby.write('sys/leases/revoke-prefix/auth', {});
  expect(await isValid(standby)).toBe(false);
  await standbyHost.take();
});
