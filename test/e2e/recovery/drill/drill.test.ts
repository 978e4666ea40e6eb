// A drill normally starts its server in new namespaces, which containers and some hosts do not allow. These
// tests provide the server instead, as the Helm chart does. test/system/recovery/drill/drill.test.ts tests the
// isolation.

import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { fieldOf } from '../../../../src/base/fields.ts';
import { createRecoveryFixture, mountSecret } from '../../../support/fixtures/recovery-fixture.ts';
import { type Exchange, passThrough } from '../../../support/proxies/proxy.ts';
import { proxyForTest } from '../../../support/proxies/proxy-for-test.ts';
import { ALLOW_GENERATE_ROOT, UNREACHABLE_ADDRESS } from '../../../support/recovery/external-server.ts';
import { emptyVaultForTest, vaultForTest } from '../../../support/servers/vault/vault-for-test.ts';

/** Takes a snapshot in which the canary is from November 2023, as if Vault had lost the daemon's write. */
async function takeWithOldCanary() {
  const [vault, emptyServer] = await Promise.all([vaultForTest(), emptyVaultForTest(ALLOW_GENERATE_ROOT)]);
  await mountSecret(vault);
  const proxy = await proxyForTest(vault.address, async (exchange) => {
    if (exchange.path === '/v1/sys/storage/raft/snapshot') {
      const { data } = (await vault.request('GET', 'app/canary', undefined, vault.rootToken)).json;
      await vault.write('app/canary', { value: '1700000000', round_id: fieldOf(data, 'round_id') });
    }
    await passThrough(exchange);
  });
  const drill = { server: emptyServer.address, probe: [UNREACHABLE_ADDRESS] };
  const fixture = await createRecoveryFixture(
    vault,
    { drill, canary: 'app/canary' },
    { addr: proxy.address },
  );
  return { fixture, name: await fixture.take() };
}

it('fails if the restored canary is too old, whatever the manifest says, and records that', async () => {
  const { fixture, name } = await takeWithOldCanary();
  // The manifest now expects that canary, but still says that the snapshot is new.
  const path = join(fixture.destination, 'manifests', `${name}.json`);
  await writeFile(path, (await readFile(path, 'utf8')).replace(/"value": "\d+"/, '"value": "1700000000"'));

  const output = await fixture.call(['drill', '--json', '--config', fixture.config]);

  const message =
    'the data is stale: it is from 2023-11-14 22:13:20Z, but "frequency" expects a snapshot at 2023-11-14 23:13:20Z';
  expect(output, JSON.stringify(output)).toMatchObject({ code: 4, problems: [{ code: 'stale', message }] });
  const report = await fixture.call(['report', '--json', '--config', fixture.config]);
  expect(report.rows).toMatchObject([{ name, result: `failed: ${message}` }]);
});

it('fails if the restored canary is older than the one that was written before the snapshot', async () => {
  const { fixture } = await takeWithOldCanary();

  const output = await fixture.call(['drill', '--json', '--config', fixture.config]);

  expect(output, JSON.stringify(output)).toMatchObject({
    code: 1,
    problems: [
      {
        code: 'check_failed',
        message: expect.stringContaining(
          'canary app/canary: not the value that was written before the snapshot',
        ),
      },
    ],
  });
});

it('counts only the mounts that have responded, and says why it could not check the others', async () => {
  const [vault, emptyServer] = await Promise.all([vaultForTest(), emptyVaultForTest(ALLOW_GENERATE_ROOT)]);
  const mounts = {
    'no-help/': {},
    'failing/': {},
    'silent/': {},
    'limited/': {},
    'no-plugin/': {},
    '../unsafe/': {},
  };
  const fakeMounts = (exchange: Exchange) => {
    const respond = (status: number, body: object) =>
      exchange.respond(status, { 'content-type': 'application/json' }, JSON.stringify(body));
    if (exchange.path === '/v1/sys/mounts') return respond(200, { data: mounts });
    if (exchange.path.startsWith('/v1/no-help/')) return respond(404, { errors: ['unsupported path'] });
    if (exchange.path.startsWith('/v1/failing/')) return respond(500, { errors: ['internal error'] });
    if (exchange.path.startsWith('/v1/limited/'))
      return exchange.respond(429, { 'retry-after': '3600' }, '{"errors":["rate limit quota exceeded"]}');
    if (exchange.path.startsWith('/v1/no-plugin/')) return respond(404, { errors: ['backend is nil'] });
    if (exchange.path.startsWith('/v1/silent/')) return exchange.cut();
    return passThrough(exchange);
  };
  const proxy = await proxyForTest(emptyServer.address, fakeMounts);
  const drill = { server: proxy.address, probe: [UNREACHABLE_ADDRESS] };
  const fixture = await createRecoveryFixture(vault, { drill });
  await fixture.take();

  const output = await fixture.call(['drill', '--json', '--config', fixture.config]);

  expect(output, JSON.stringify(output)).toMatchObject({
    code: 0,
    // Only no-help/ and auth/token/ have responded.
    rows: [{ result: 'restored and read', mounts: 2 }],
    problems: [
      { subject: 'no-plugin/', message: 'does not respond: this server cannot load its plugin' },
      { subject: 'failing/', message: expect.stringMatching(/^not checked: .*status 500, internal error/) },
      { subject: 'silent/', message: expect.stringMatching(/^not checked: /) },
      { subject: 'limited/', message: expect.stringMatching(/^not checked: /) },
      { subject: '../unsafe/', message: 'not checked: its name is not safe in a request' },
    ],
  });
});

it('refuses an external server if only Vault nodes are unreachable, because they might be down', async () => {
  const [vault, emptyServer] = await Promise.all([vaultForTest(), emptyVaultForTest()]);
  const source = await createRecoveryFixture(vault);
  await source.take();
  // The Helm chart adds the cluster port of Vault to the probes.
  for (const probe of [undefined, ['224.0.0.1:8201']]) {
    const fixture = await createRecoveryFixture(vault, {
      addr: 'http://224.0.0.1:8200',
      local_storage: { path: source.destination },
      drill: { server: emptyServer.address, probe },
    });

    const { problems } = await fixture.call(['drill', '--json', '--config', fixture.config]);

    expect(problems).toMatchObject([
      {
        code: 'refused',
        message: 'drill.server: cannot verify that it is isolated',
        fix: expect.stringContaining('"drill.probe"'),
      },
    ]);
    expect((await emptyServer.request('GET', 'sys/seal-status')).json.initialized).toBe(false);
  }
});

it('causes an alert if it cannot read "recovery.shares"', async () => {
  const recovery = { shares: [{ file: '/nonexistent/share' }] };
  const fixture = await createRecoveryFixture(await vaultForTest(), { recovery });
  await fixture.take();

  const output = await fixture.call(['drill', '--scheduled', '--json', '--config', fixture.config]);

  const message = expect.stringContaining('/nonexistent/share');
  expect(output, JSON.stringify(output)).toMatchObject({
    problems: [{ code: 'secret_unavailable', message }],
  });
  const { problems } = await fixture.call(['list', '--json', '--config', fixture.config]);
  expect(problems).toMatchObject([{ topic: 'drill', message }]);
});

it('records whether it has failed in a pod, so that the alert names the job or the host', async () => {
  const recovery = { shares: [{ file: '/nonexistent/share' }] };
  const fixture = await createRecoveryFixture(await vaultForTest(), { recovery });
  await fixture.take();

  for (const [env, step] of [
    [{ KUBERNETES_SERVICE_HOST: '127.0.0.1' }, "Then run the drill's job again"],
    [{}, 'Then run "vault-snapshotd drill" on '],
  ] as const) {
    await fixture.call(['drill', '--scheduled', '--json', '--config', fixture.config], env);
    const { problems } = await fixture.call(['list', '--json', '--config', fixture.config]);
    expect(problems).toMatchObject([{ topic: 'drill', fix: expect.stringContaining(step) }]);
  }
});
