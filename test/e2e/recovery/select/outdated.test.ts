// Tests that a recovery does not silently use an old snapshot if another node or destination might have a
// newer one.

import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { FakeS3 } from '../../../support/fakes/s3/fake-s3.ts';
import {
  createCliFixture,
  nameHoursAgo,
  runJson,
  startFakeLeader,
} from '../../../support/fixtures/cli-fixture.ts';
import {
  clusterNameOf,
  createRecoveryFixture,
  mountSecret,
  runRestore,
  secretOf,
} from '../../../support/fixtures/recovery-fixture.ts';
import { ok, SEAL_STATUS } from '../../../support/fixtures/vault-client-fixture.ts';
import { onTestFinished } from '../../../support/helpers/test-end.ts';
import { passThrough } from '../../../support/proxies/proxy.ts';
import { proxyForTest } from '../../../support/proxies/proxy-for-test.ts';
import { bucketSettings, makeBucket } from '../../../support/servers/storage/s3-server.ts';
import { sharedSeaweedfs } from '../../../support/servers/storage/seaweedfs.ts';
import { createToken } from '../../../support/servers/vault/vault-data.ts';
import { emptyVaultForTest, vaultForTest } from '../../../support/servers/vault/vault-for-test.ts';
import { newBucket } from '../../../support/storage/buckets.ts';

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
  expect(planned).toMatchObject({ code: 0, rows: [{ result: 'overwrites the current value' }] });
  expect(await secretOf(node)).toBe('new');

  const answers = ['y', 'y'];
  const confirmed = await recover(thisHost, [], async () => answers.pop() ?? '');
  expect(confirmed, confirmed.stderr).toMatchObject({ code: 0, rows: [{ result: 'recovered' }] });
  expect(confirmed.stderr).toContain('Write 1 item');
  await node.write('app/secret', { value: 'new' });
  expect(await recover(thisHost, ['--yes', '--snapshot', old])).toMatchObject({ code: 0 });
  expect(await secretOf(node)).toBe('old');
});

const CANNOT_INITIALIZE = 'cannot initialize';
const MIGHT_BE_OUTDATED = 'another node or destination might have a newer one';

it.each([
  { hoursAgo: 1, message: CANNOT_INITIALIZE },
  { hoursAgo: 20, message: MIGHT_BE_OUTDATED },
  { hoursAgo: 20, frequency: '24h', message: CANNOT_INITIALIZE },
  { hoursAgo: 20, isShared: true, message: CANNOT_INITIALIZE },
])('bootstraps unattended only if no newer snapshot can be elsewhere: %j', async (testCase) => {
  const { hoursAgo, frequency = '1h', isShared = false, message } = testCase;
  const { address: addr } = await startFakeLeader({
    'sys/seal-status': ok({ ...SEAL_STATUS, initialized: false, sealed: true }),
  });
  const fixture = await createCliFixture({ settings: { addr, frequency } });
  await fixture.put(hoursAgo);
  const name = nameHoursAgo(hoursAgo);
  if (isShared) {
    const bucket = await FakeS3.start();
    onTestFinished(() => bucket.stop());
    for (const file of [name, `manifests/${name}.json`])
      bucket.objects.set(`raft_snapshots/${file}`, await readFile(join(fixture.folderOf('local'), file)));
    const location = { s3_bucket: 'b', s3_endpoint: bucket.endpoint, s3_force_path_style: true };
    const aws_storage = { ...location, access_key_id: 'id', secret_access_key: 'key' };
    await fixture.configure({ local_storage: undefined, aws_storage });
  }
  const { problems } = await runJson(fixture, 'bootstrap');
  expect(problems).toMatchObject([{ message: expect.stringContaining(message) }]);
  const named = await runJson(fixture, 'bootstrap', '--snapshot', name);
  expect(named.problems).toMatchObject([{ message: expect.stringContaining(CANNOT_INITIALIZE) }]);
});

it('only mentions an outdated snapshot if a command changes nothing', async () => {
  const fixture = await createCliFixture();
  for (const hoursAgo of [20, 21]) await fixture.put(hoursAgo);
  const { code, stderr } = await fixture.call(['diff', nameHoursAgo(21)]);
  expect({ code, stderr }).toEqual({ code: 0, stderr: expect.stringContaining(MIGHT_BE_OUTDATED) });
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
