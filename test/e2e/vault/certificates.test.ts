// Tests the mass deletion alert with a PKI secrets engine, which deletes many entries in normal operation.

import { expect, it } from 'vitest';
import { createRecoveryFixture } from '../../support/fixtures/recovery-fixture.ts';
import { until } from '../../support/helpers/wait.ts';
import { vaultForTest } from '../../support/servers/vault/vault-for-test.ts';

it('does not take the removal of expired certificates for a mass deletion', async () => {
  const node = await vaultForTest();
  await node.write('sys/mounts/pki', { type: 'pki' });
  await node.write('pki/root/generate/internal', { common_name: 'ca.test', ttl: '24h', key_type: 'ec' });
  await node.write('pki/roles/short', { allow_any_name: true, key_type: 'ec', max_ttl: '1s' });
  for (let index = 0; index < 60; index++)
    await node.write('pki/issue/short', { common_name: `${index}.test`, ttl: '1s' });
  const fixture = await createRecoveryFixture(node);
  await fixture.take();
  const countCertificates = async () => {
    const { json } = await node.request('LIST', 'pki/certs', undefined, node.rootToken);
    return (Object(json.data).keys as readonly string[]).length;
  };
  expect(await countCertificates()).toBeGreaterThan(60);
  await until('the certificates to expire and to be removed', async () => {
    await node.write('pki/tidy', { tidy_cert_store: true, safety_buffer: '1s' });
    return (await countCertificates()) < 5;
  });
  await fixture.take();
  const { problems } = await fixture.call(['list', '--json', '--config', fixture.config]);
  expect(problems).toEqual([]);
});
