import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { Manifest } from '../../../../src/core/snapshot/manifest.ts';
import {
  clusterNameOf,
  createRecoveryFixture,
  isRestore,
  mountSecret,
  runRestore,
  runUndo,
  secretOf,
} from '../../../support/fixtures/recovery-fixture.ts';
import { onTestFinished } from '../../../support/helpers/test-end.ts';
import { until } from '../../../support/helpers/wait.ts';
import { type Exchange, passThrough } from '../../../support/proxies/proxy.ts';
import { proxyForTest } from '../../../support/proxies/proxy-for-test.ts';
import { OPENBAO, TESTED_SERVER } from '../../../support/servers/install/binaries.ts';
import { startCluster, type VaultCluster } from '../../../support/servers/vault/cluster.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';

const CLUSTER_OPTIONS = { shares: 3, threshold: 2 };

it('"restore" changes nothing if the version is too old or a node is not healthy', async () => {
  const cluster = await startCluster(3, CLUSTER_OPTIONS);
  onTestFinished(() => cluster.remove());
  const leader = await cluster.leader();
  const clusterName = await clusterNameOf(leader);
  await mountSecret(leader);

  const fixture = await createRecoveryFixture(leader);
  await leader.write('app/secret', { value: 'kept' });
  const manifestFile = join(fixture.destination, 'manifests', `${await fixture.take()}.json`);
  const manifest = JSON.parse(await readFile(manifestFile, 'utf8')) as Manifest;
  const otherProduct = TESTED_SERVER === OPENBAO ? 'vault' : 'openbao';
  for (const change of [{ server_version: '99.0.0' }, { product: otherProduct }]) {
    await writeFile(manifestFile, JSON.stringify({ ...manifest, ...change }));
    const output = await runRestore(fixture, '--confirm', clusterName);
    expect(output, output.stderr).toMatchObject({ code: 5, problems: [{ subject: 'version' }] });
  }
  await writeFile(manifestFile, JSON.stringify(manifest));
  expect((await runRestore(fixture)).stderr).toContain(`add --confirm ${clusterName}`);
  expect((await runRestore(fixture, '--dry-run')).summary).toContain(
    'nothing was changed: this was a dry run',
  );
  const [stoppedNode] = await cluster.followers();
  await stoppedNode!.kill();
  await until('the cluster to notice it', async () => {
    const { problems } = await runRestore(fixture, '--dry-run');
    return problems.some(
      ({ subject, message }) => subject === 'health' && message.includes(stoppedNode!.settings.nodeId),
    );
  });
  await stoppedNode!.start();
  await stoppedNode!.unseal();
  expect(await secretOf(leader)).toBe('kept');
  expect(await fixture.call(['list', '--json', '--config', fixture.config])).toMatchObject({
    rows: [{ state: 'verified' }],
  });
});

describe('restore with a three-node cluster', () => {
  let cluster: VaultCluster;
  let leader: VaultNode;
  let clusterName: string;

  beforeAll(async () => {
    // Autopilot only runs on the leader, where it occasionally makes Vault deadlock during a restore. OpenBao
    // keeps it. deadlock.nightly.test.ts provokes that deadlock.
    cluster = await startCluster(3, { ...CLUSTER_OPTIONS, leaderHasAutopilot: TESTED_SERVER === OPENBAO });
    leader = await cluster.leader();
    clusterName = await clusterNameOf(leader);
    await mountSecret(leader);
  });

  afterAll(() => cluster?.remove());

  it('restores the leader, lists the nodes to restart, and prints a command that undoes the restore', async () => {
    const policy = 'path "*" { capabilities = ["create", "read", "update", "list", "sudo"] }';
    await leader.write('sys/policies/acl/operator', { policy });
    await leader.write('sys/auth/userpass', { type: 'userpass' });
    await leader.write('auth/userpass/users/ada', { password: 'secret', token_policies: ['operator'] });
    const logIn = async () => {
      const { auth } = await leader.write('auth/userpass/login/ada', { password: 'secret' });
      return { VAULT_TOKEN: (auth as { readonly client_token: string }).client_token };
    };
    await leader.write('app/secret', { value: 'before' });
    const [standby] = await cluster.followers();
    const fixture = await createRecoveryFixture(leader, { addr: standby!.address });
    const name = await fixture.take();
    await leader.write('app/secret', { value: 'after' });

    const flags = ['restore', '--json', '--config', fixture.config, '--confirm', clusterName];
    const output = await fixture.call([...flags, '--snapshot', name], await logIn());
    expect(output.code, output.stderr).toBe(0);
    expect(output.summary?.[0]).toContain(`${leader.address}: restored`);
    expect(await secretOf(leader)).toBe('before');
    const [login, restart] = output.rows.map(({ to_do }) => String(to_do));
    expect(login).toContain('log in again, because your token is newer than the snapshot');
    const nodesToRestart = TESTED_SERVER === OPENBAO ? await cluster.followers() : [];
    for (const { settings } of nodesToRestart)
      expect(restart).toMatch(new RegExp(`^restart .*${settings.nodeId}`));
    expect(await fixture.logged()).toContain(`into ${leader.address}`);

    const undone = await runUndo(fixture, output, clusterName, { env: await logIn() });
    expect(undone.code, undone.stderr).toBe(0);
    expect(await secretOf(leader)).toBe('after');
  });

  it('names the leader if only a standby can be reached, for example with "kubectl port-forward"', async () => {
    const fixture = await createRecoveryFixture(leader);
    await fixture.take();
    const [standby] = await cluster.followers();
    const leaderStatus = {
      ha_enabled: true,
      is_self: false,
      leader_address: 'http://127.0.0.1:1',
      leader_cluster_address: 'https://vault-0.vault-internal:8201',
    };
    const body = JSON.stringify(leaderStatus);
    const headers = { 'content-type': 'application/json' };
    const hideLeader = (exchange: Exchange) =>
      exchange.path === '/v1/sys/leader' ? exchange.respond(200, headers, body) : passThrough(exchange);
    const proxy = await proxyForTest(standby!.address, hideLeader);
    const config = join(fixture.directory, 'laptop.json');
    await writeFile(config, JSON.stringify({ base: fixture.config, addr: proxy.address }));
    const output = await fixture.call(['restore', '--json', '--config', config, '--dry-run']);
    expect(output.code).toBe(69);
    expect(output.stderr).toContain('the leader vault-0.vault-internal is unreachable');
  });

  it('reports the correct result if the leader crashes right after the upload', async () => {
    await cluster.allowElections();
    const crashAfterUpload = async (exchange: Exchange) => {
      await exchange.forward();
      await leader.kill();
      exchange.cut();
    };
    // For some seconds after a restore or an election, the leader does not list its standbys. One of them
    // will be the next leader, so the command must not settle for this first response.
    const onlyLeader = JSON.stringify({ nodes: [{ active_node: true, api_address: leader.address }] });
    let hasListedNodes = false;
    const proxy = await proxyForTest(leader.address, (exchange) => {
      if (isRestore(exchange)) return crashAfterUpload(exchange);
      if (exchange.path !== '/v1/sys/ha-status' || hasListedNodes) return passThrough(exchange);
      hasListedNodes = true;
      return exchange.respond(200, { 'content-type': 'application/json' }, onlyLeader);
    });
    await leader.write('app/secret', { value: 'before' });
    const fixture = await createRecoveryFixture(leader, { addr: proxy.address });
    await fixture.take();
    await leader.write('app/secret', { value: 'after' });
    const output = await runRestore(fixture, '--confirm', clusterName);
    const isRestored = (await secretOf(await cluster.leader())) === 'before';
    expect(output.code, output.stderr).toBe(isRestored ? 0 : 5);
  });
});
