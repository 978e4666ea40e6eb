// A drill normally starts its server in new namespaces, which containers and some hosts do not allow. This
// test provides the server instead, as the Helm chart does. test/system/recovery/drill/drill.test.ts tests the
// isolation.

import { expect, it } from 'vitest';
import { fieldOf } from '../../src/base/fields.ts';
import { createRecoveryFixture, mountSecret } from '../support/fixtures/recovery-fixture.ts';
import { ALLOW_GENERATE_ROOT, UNREACHABLE_ADDRESS } from '../support/recovery/external-server.ts';
import { emptyVaultForTest, vaultForTest } from '../support/servers/vault/vault-for-test.ts';

it('restores the latest snapshot to an empty server, reads a secret there, and records the drill', async () => {
  const [vault, emptyServer] = await Promise.all([vaultForTest(), emptyVaultForTest(ALLOW_GENERATE_ROOT)]);
  await mountSecret(vault);
  await vault.write('app/secret', { value: 'production' });
  const drill = { server: emptyServer.address, probe: [UNREACHABLE_ADDRESS], paths: ['app/secret'] };
  // The drill has no valid token, so it can only read the secret if it generates one from the unseal key.
  const token = 'invalid';
  const fixture = await createRecoveryFixture(vault, { drill, token, canary: 'app/canary' });
  const name = await fixture.take();

  const output = await fixture.call(['drill', '--json', '--config', fixture.config], { VAULT_TOKEN: token });

  const rows = [{ name, result: 'restored and read' }];
  expect(output, JSON.stringify(output)).toMatchObject({ code: 0, rows, problems: [] });
  const { data } = (await vault.request('GET', 'app/canary', undefined, vault.rootToken)).json;
  expect(output.rows[0]?.canary).toBe(new Date(Number(fieldOf(data, 'value')) * 1000).toISOString());
  expect(await fixture.call(['report', '--json', '--config', fixture.config])).toMatchObject({
    code: 0,
    rows,
  });
});
