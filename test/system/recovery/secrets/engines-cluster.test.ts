// Tests the recovery of a disabled secrets engine on a three-node cluster whose leader changes.

import { expect, it } from 'vitest';
import { clusterNameOf, createRecoveryFixture } from '../../../support/fixtures/recovery-fixture.ts';
import { onTestFinished } from '../../../support/helpers/test-end.ts';
import { passThrough } from '../../../support/proxies/proxy.ts';
import { proxyForTest } from '../../../support/proxies/proxy-for-test.ts';
import { startCluster } from '../../../support/servers/vault/cluster.ts';

it('stops a recovery if the leader changes, and then recovers the engine on all nodes', async () => {
  const cluster = await startCluster(3, { extraConfig: 'raw_storage_endpoint = true' });
  onTestFinished(() => cluster.remove());
  const firstLeader = await cluster.leader();
  const { rootToken } = cluster;
  await firstLeader.write('sys/mounts/ssh', { type: 'ssh' });
  await firstLeader.write('ssh/roles/dev', { key_type: 'otp', default_user: 'ada' });
  const proxy = await proxyForTest(firstLeader.address, async (exchange) => {
    if (exchange.path.endsWith('/reload/backend')) await cluster.stepDown();
    await passThrough(exchange);
  });
  const fixture = await createRecoveryFixture(firstLeader, { addr: proxy.address }, { isOperatorRoot: true });
  const name = await fixture.take();
  await firstLeader.request('DELETE', 'sys/mounts/ssh', undefined, rootToken);
  const clusterName = await clusterNameOf(firstLeader);
  const args = ['recover', 'ssh/', '--json', '--config', fixture.config, '--confirm', clusterName];

  const stopped = await fixture.call(args);
  expect(stopped.rows, stopped.stderr).toMatchObject([{ result: 'failed' }]);
  const [, leftover] = /disable ([\w-]+)/.exec(stopped.problems[0]!.fix) ?? [];
  await (await cluster.leader()).request('DELETE', `sys/mounts/${leftover}`, undefined, rootToken);

  const done = await fixture.call([...args, '--snapshot', name]);
  expect(done, done.stderr).toMatchObject({ code: 0, rows: [{ result: 'recovered' }] });
  expect(JSON.stringify(done.problems)).not.toContain('standby');
  for (const node of cluster.nodes)
    expect((await node.request('GET', 'ssh/roles/dev', undefined, rootToken)).status).toBe(200);
});

it('recovers an engine right after a step-down, if only the standbys have sys/raw', async () => {
  const cluster = await startCluster(3);
  onTestFinished(() => cluster.remove());
  const firstLeader = await cluster.leader();
  await firstLeader.write('sys/mounts/ssh', { type: 'ssh' });
  await firstLeader.write('ssh/roles/dev', { key_type: 'otp', default_user: 'ada' });
  const fixture = await createRecoveryFixture(firstLeader, {}, { isOperatorRoot: true });
  const name = await fixture.take();
  await firstLeader.request('DELETE', 'sys/mounts/ssh', undefined, cluster.rootToken);
  for (const standby of await cluster.followers()) {
    Object.assign(standby.settings, { extraConfig: 'raw_storage_endpoint = true' });
    await standby.restart();
  }
  const clusterName = await clusterNameOf(firstLeader);
  const args = ['recover', 'ssh/', '--json', '--config', fixture.config, '--confirm', clusterName];

  await firstLeader.write('sys/step-down');
  const done = await fixture.call([...args, '--snapshot', name]);
  expect(done, done.stderr).toMatchObject({ code: 0, rows: [{ result: 'recovered' }] });
  expect(done.problems.at(-1)).toMatchObject({
    subject: 'sys/raw',
    fix: expect.stringContaining('raw_storage_endpoint'),
  });
});
