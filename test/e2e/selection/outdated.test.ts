// Tests that a recovery does not silently use an old snapshot if another node or destination might have a
// newer one.

import { rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { HOUR_MS, MINUTE_MS } from '../../../src/base/units.ts';
import { createSigningKey, ProgramHost } from '../../support/catalog/program-host.ts';
import { SnapshotDirectory } from '../../support/catalog/snapshot-directory.ts';
import type { Settings } from '../../support/fixtures/program-fixture.ts';
import {
  clusterNameOf,
  createRecoveryFixture,
  mountSecret,
  runRestore,
  secretOf,
} from '../../support/fixtures/recovery-fixture.ts';
import { passThrough } from '../../support/proxies/proxy.ts';
import { proxyForTest } from '../../support/proxies/proxy-for-test.ts';
import { bucketSettings, makeBucket } from '../../support/servers/storage/s3-server.ts';
import { sharedSeaweedfs } from '../../support/servers/storage/seaweedfs.ts';
import { createToken } from '../../support/servers/vault/vault-data.ts';
import { emptyVaultForTest, vaultForTest } from '../../support/servers/vault/vault-for-test.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';
import { newBucket } from '../../support/storage/buckets.ts';

it('does not use an outdated snapshot without a confirmation if another node has a newer one', async () => {
  const node = await vaultForTest();
  await mountSecret(node);
  const canary = 'app/canary';
  const thisHost = await createRecoveryFixture(node, { canary });
  const otherHost = await createRecoveryFixture(node, { canary });
  const emptyHost = await createRecoveryFixture(node, { canary });
  // This operator has no permission to read the canary.
  const rules = `path "app/secret" { capabilities = ["create", "read", "update"] }`;
  const VAULT_TOKEN = await createToken(node, {}, rules, 'team');
  const recover = (fixture = thisHost, flags: readonly string[] = [], answer?: () => Promise<string>) =>
    fixture.call(
      ['recover', 'app/secret', '--json', '--config', fixture.config, ...flags],
      { VAULT_TOKEN },
      answer,
    );
  await node.write('app/secret', { value: 'old' });
  const old = await thisHost.take();
  await node.request('DELETE', 'app/secret', undefined, node.rootToken);
  expect(await recover(thisHost, ['--yes'])).toMatchObject({ code: 0, rows: [{ result: 'recovered' }] });

  await node.write('app/secret', { value: 'new' });
  const latest = await otherHost.take();
  await node.request('DELETE', 'app/secret', undefined, node.rootToken);
  for (const refused of [
    await recover(thisHost, ['--yes']),
    await recover(thisHost, [], async () => 'n'),
    await runRestore(thisHost, '--confirm', await clusterNameOf(node)),
  ]) {
    const message = expect.stringContaining(
      `${old}: might be outdated: ${latest}: is not here, but vault-0 stored it`,
    );
    const fix = expect.stringContaining(`--snapshot ${old}`);
    expect(refused, refused.stderr).toMatchObject({ code: 5, problems: [{ message, fix }] });
  }
  expect(await recover(emptyHost, ['--yes'])).toMatchObject({
    code: 1,
    problems: [{ message: expect.stringMatching(`^${latest}: is not here, but vault-0 stored it`) }],
  });
  const planned = await recover(thisHost, ['--dry-run']);
  expect(planned).toMatchObject({ code: 0, stderr: expect.stringContaining(`${old}: might be outdated`) });
  expect(await secretOf(node)).toBeUndefined();

  const answers = ['y', 'y'];
  const confirmed = await recover(thisHost, [], async () => answers.pop() ?? '');
  expect(confirmed, confirmed.stderr).toMatchObject({ code: 0, rows: [{ result: 'recovered' }] });
  expect(confirmed.stderr).toContain('Write 1 item');
  await node.write('app/secret', { value: 'new' });
  expect(await recover(thisHost, ['--yes', '--snapshot', old])).toMatchObject({ code: 0 });
  expect(await secretOf(node)).toBe('old');
});

it('bootstraps a single node unattended from an old snapshot, because no other node can have a newer one', async () => {
  const [source, server] = await Promise.all([vaultForTest(), emptyVaultForTest()]);
  const directory = await SnapshotDirectory.create();
  const host = await ProgramHost.create(source, directory.settings());
  await host.takeSnapshot();
  await host.configure({ addr: server.address });
  host.clock.offsetMs = 20 * HOUR_MS;

  expect(await host.run('bootstrap', '--keys', await writeKeys(source, host))).toMatchObject({ code: 0 });
});

async function writeKeys(node: VaultNode, host: ProgramHost): Promise<string> {
  const path = join(host.directory, 'keys');
  await writeFile(path, node.keys.join('\n'), { mode: 0o600 });
  return path;
}

/** Starts a server with `app/secret`, and a host that stores its snapshots in a directory. */
async function createHost(settings: Settings) {
  const node = await vaultForTest();
  await mountSecret(node);
  await node.write('app/secret', { value: 'old' });
  const directory = await SnapshotDirectory.create();
  const host = await ProgramHost.create(node, { ...directory.settings(), ...settings });
  const recover = ['recover', 'app/secret', '--keys', await writeKeys(node, host)];
  const loseSecret = () => node.request('DELETE', 'app/secret', undefined, node.rootToken);
  return { node, directory, host, recover, loseSecret };
}

it('does not prefer an older snapshot because its clock was fast', async () => {
  const { node, host, recover, loseSecret } = await createHost({ signing_key: await createSigningKey() });
  host.clock.offsetMs = 4 * MINUTE_MS;
  await host.takeSnapshot();
  host.clock.offsetMs = 0;
  await node.write('app/secret', { value: 'new' });
  const latest = await host.takeSnapshot();
  await loseSecret();

  expect(await host.run(...recover, '--yes')).toMatchObject({
    code: 5,
    problems: [{ fix: expect.stringContaining(`add --snapshot ${latest}`) }],
  });
  expect(await secretOf(node)).toBeUndefined();
});

it('stops refusing once a missing snapshot is accepted, even if its manifest is never deleted', async () => {
  const { directory, host, recover, loseSecret } = await createHost({ retain: 0 });
  const [, missing] = await host.takeSnapshots(2);
  await rm(join(directory.path, missing!));
  await loseSecret();
  expect(await host.run(...recover, '--yes')).toMatchObject({ code: 5 });

  await host.accept('missing');

  expect(await host.run(...recover, '--yes')).toMatchObject({ code: 0 });
});

it("searches the old agent's snapshots although they are not signed, but only uses one after a confirmation", async () => {
  const { node, directory, host, recover, loseSecret } = await createHost({});
  const withSecret = await host.takeSnapshot();
  await loseSecret();
  await host.takeSnapshot();
  await directory.deleteRecords(/./);
  await host.loseState();
  await host.configure({ signing_key: await createSigningKey() });
  expect(await host.run('restore', '--dry-run')).toMatchObject({ problems: [{ code: 'not_found' }] });
  await host.takeSnapshot();

  expect(await host.run(...recover, '--yes')).toMatchObject({
    code: 5,
    problems: [
      {
        message: expect.stringContaining('are not signed'),
        fix: expect.stringMatching(`anyway, run: .*--snapshot ${withSecret}`),
      },
    ],
  });
  expect(await secretOf(node)).toBeUndefined();
  expect(await host.runInteractively(recover, () => 'y')).toMatchObject({ code: 0 });
  expect(await secretOf(node)).toBe('old');
});

it.each([
  'one download',
  'every download',
])('never bootstraps from the previous snapshot if %s of the latest fails', async (failing) => {
  const [source, server, s3] = await Promise.all([vaultForTest(), emptyVaultForTest(), sharedSeaweedfs()]);
  const bucket = newBucket();
  await makeBucket(s3, bucket);
  const aws_storage = bucketSettings(s3, bucket);
  const sourceHost = await createRecoveryFixture(source, { aws_storage, recovery: {} });
  await mountSecret(source);
  let latest = '';
  for (const value of ['old', 'new']) {
    await source.write('app/secret', { value });
    latest = String(
      (await sourceHost.call(['--once', '--json', '--config', sourceHost.config])).rows[0]?.name,
    );
  }
  let failures = 0;
  const proxy = await proxyForTest(s3.endpoint, (exchange) => {
    const isDownload = exchange.method === 'GET' && exchange.path.split('?')[0]!.endsWith(latest);
    const fails = isDownload && (failing === 'every download' || failures++ === 0);
    return fails ? exchange.respond(503) : passThrough(exchange);
  });
  server.adopt(source);
  const host = await createRecoveryFixture(server, {
    aws_storage: { ...aws_storage, s3_endpoint: proxy.address },
  });

  const { code, stderr } = await host.call(['bootstrap', '--config', host.config]);

  expect([code, await secretOf(server)], stderr).toEqual(
    failing === 'one download' ? [0, 'new'] : [5, undefined],
  );
});
