// Tests the recovery commands on a real Vault with `seal "awskms"`. The emulator moto stands in for AWS.

import { join } from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { clusterNameOf, mountSecret, secretOf } from '../../support/fixtures/recovery-fixture.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { Moto } from '../../support/servers/storage/moto.ts';
import { awsKmsStanza, startAwsKmsVault } from '../../support/servers/vault/aws-kms.ts';
import { removeVault } from '../../support/servers/vault/vault.ts';
import { prepareHost, prepareNewServer } from './aws-kms-host.ts';

const moto = await Moto.start();
afterAll(() => moto.stop());

/** Starts a cluster with a new KMS key, and takes a snapshot in which `app/secret` is "before". */
async function startSource() {
  const stanza = awsKmsStanza(moto.endpoint, await moto.createKmsKey());
  const source = await startAwsKmsVault(stanza);
  onTestFinished(() => removeVault(source));
  await mountSecret(source);
  await source.write('app/secret', { value: 'before' });
  const host = await prepareHost(source, stanza);
  await host.take();
  return { stanza, source, host };
}

it('recovers a secret with AWS KMS and the recovery keys, and does not claim to use an emergency kit', async () => {
  const { source, host } = await startSource();
  await source.request('DELETE', 'app/secret', undefined, source.rootToken);
  const recovered = await host.run('recover', 'app/secret', '--yes');
  expect(recovered, recovered.stderr).toMatchObject({ code: 0, rows: [{ result: 'recovered' }] });
  expect(await secretOf(source)).toBe('before');
  expect(recovered.stderr.split('\n').filter((line) => line.includes('kit'))).toEqual([
    'opening the snapshot with its KMS, because there is no emergency kit',
  ]);
});

it('rolls back a cluster with AWS KMS', async () => {
  const { source, host } = await startSource();
  await source.write('app/secret', { value: 'after' });
  const restored = await host.run('restore', '--confirm', await clusterNameOf(source));
  expect(restored.code, restored.stderr).toBe(0);
  expect(await secretOf(source)).toBe('before');
});

it.each([
  'the same key',
  "another key, if it can still use the source's",
])('bootstraps a server with AWS KMS and %s', async (key) => {
  const { stanza, source, host: sourceHost } = await startSource();
  await source.kill();
  const newStanza = key === 'the same key' ? stanza : awsKmsStanza(moto.endpoint, await moto.createKmsKey());
  const { server, host } = await prepareNewServer(newStanza, sourceHost.destination);
  const restored = await host.run('bootstrap');
  expect(restored, restored.stderr).toMatchObject({ code: 0, rows: [{ result: 'restored' }] });
  server.adopt(source);
  expect(await secretOf(server)).toBe('before');
});

it('reports a deleted AWS KMS key, and then recovers, drills and bootstraps with the emergency kit', async () => {
  const { source, host } = await startSource();
  const kit = join(host.directory, 'kit.json');
  const args = ['emergency-kit', kit, '--json', '--config', host.config];
  const created = await host.call(args, {}, () => clusterNameOf(source));
  expect(created, created.stderr).toMatchObject({ code: 0, problems: [] });
  await moto.reset();

  const failed = await host.call(['--once', '--json', '--config', join(host.directory, 'snapshot.json')]);
  expect(failed.problems).toMatchObject([
    { message: 'Vault cannot use its KMS key (awskms)', fix: expect.stringContaining('Do not restart') },
  ]);
  expect((await host.run('drill')).problems[0]?.fix).toContain('add --keys FILE with the emergency kit');

  const drilled = await host.run('drill', '--keys', kit);
  expect(drilled, drilled.stderr).toMatchObject({ code: 0, rows: [{ result: 'restored and read' }] });

  await source.request('DELETE', 'app/secret', undefined, source.rootToken);
  const recovered = await host.run('recover', 'app/secret', '--yes', '--keys', kit);
  expect(recovered.stderr).toContain('replacing the KMS with the emergency kit');
  expect(await secretOf(source)).toBe('before');

  await source.kill();
  const { server, host: newHost } = await prepareNewServer('', host.destination);
  const restored = await newHost.run('bootstrap', '--keys', kit, '--keys', join(host.directory, 'keys'));
  expect(restored, restored.stderr).toMatchObject({ code: 0, rows: [{ result: 'restored' }] });
  server.adopt(source);
  expect(await secretOf(server)).toBe('before');
});
