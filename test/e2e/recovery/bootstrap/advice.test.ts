// Tests the errors that a slow upload and a lost quorum cause, and follows their advice to the end.

import { expect } from 'vitest';
import {
  clusterNameOf,
  createRecoveryFixture,
  isRestore,
  runRestore,
  secretOf,
} from '../../../support/fixtures/recovery-fixture.ts';
import { itConcurrent, onTestFinished } from '../../../support/helpers/test-end.ts';
import { passThrough } from '../../../support/proxies/proxy.ts';
import { proxyForTest } from '../../../support/proxies/proxy-for-test.ts';
import { forwardUntilTimeout } from '../../../support/proxies/stalled-upload.ts';
import { startCluster } from '../../../support/servers/vault/cluster.ts';
import { emptyVaultForTest, vaultForTest } from '../../../support/servers/vault/vault-for-test.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';
import { loseCluster, takeSnapshotOf } from './lost-cluster.ts';

const SHORT_READ_TIMEOUT = { listener: 'http_read_timeout = "5s"' };

/** Starts a proxy that holds back half of the first upload until the server has stopped reading it. */
async function startSlowLine(server: VaultNode): Promise<string> {
  let uploads = 0;
  const proxy = await proxyForTest(server.address, async (exchange) => {
    if (!isRestore(exchange) || ++uploads > 1) return await passThrough(exchange);
    return await exchange.relay(await forwardUntilTimeout(exchange, server));
  });
  return proxy.address;
}

async function raiseReadTimeout(server: VaultNode): Promise<void> {
  await server.terminate();
  Object.assign(server.settings, { listener: 'http_read_timeout = "1h"' });
  await server.start();
}

itConcurrent('names http_read_timeout if it cuts off the upload of a bootstrap', async () => {
  const [source, server] = await Promise.all([vaultForTest(), emptyVaultForTest(SHORT_READ_TIMEOUT)]);
  const { bootstrap } = await loseCluster(source, server, { addr: await startSlowLine(server) });

  expect(await bootstrap()).toMatchObject({
    problems: [{ fix: expect.stringContaining('http_read_timeout = "1h"') }],
  });

  await raiseReadTimeout(server);
  expect(await bootstrap()).toMatchObject({ code: 0, rows: [{ result: 'restored' }] });
  expect(await secretOf(server)).toBe('kept');
});

itConcurrent('names http_read_timeout if it cuts off the upload of a restore', async () => {
  const server = await vaultForTest(SHORT_READ_TIMEOUT);
  const fixture = await createRecoveryFixture(server, {}, { addr: await startSlowLine(server) });
  const name = await takeSnapshotOf(server, fixture);
  await server.write('app/secret', { value: 'broken' });
  const restore = async () =>
    await runRestore(fixture, '--snapshot', name, '--confirm', await clusterNameOf(server));

  expect(await restore()).toMatchObject({
    code: 5,
    problems: [{ fix: expect.stringContaining('http_read_timeout = "1h"') }],
  });

  await raiseReadTimeout(server);
  await server.unseal();
  expect(await restore()).toMatchObject({ code: 0 });
  expect(await secretOf(server)).toBe('kept');
});

itConcurrent('points to the guide if the cluster has lost its quorum', async () => {
  const cluster = await startCluster(2, { leaderHasAutopilot: false });
  onTestFinished(() => cluster.remove());
  const [leader, survivor] = cluster.nodes as [VaultNode, VaultNode];
  const empty = await emptyVaultForTest();
  const leaderHost = await createRecoveryFixture(leader);
  await takeSnapshotOf(leader, leaderHost);
  const runAt = async (addr: string | readonly string[], ...args: readonly string[]) => {
    const settings = { local_storage: { path: leaderHost.destination } };
    const { call, config, directory } = await createRecoveryFixture(survivor, settings, { addr });
    return await call([...args, '--keys', `${directory}/keys`, '--json', '--config', config]);
  };
  expect(await runAt(survivor.address, 'bootstrap')).toMatchObject({
    code: 0,
    rows: [{ why: `${survivor.address} is already initialized` }],
  });

  await leader.kill();
  const outputs = await Promise.all([
    runAt(survivor.address, 'bootstrap'),
    runAt(survivor.address, 'bootstrap', '--wait'),
    runAt(empty.address, 'bootstrap', '--peers', `${empty.address},${survivor.address}`),
    runAt(survivor.address, 'restore', '--dry-run'),
    runAt([leader.address, survivor.address], 'restore', '--dry-run'),
  ]);

  const guide = expect.stringContaining('docs/lost-quorum.md');
  expect(outputs).toMatchObject([
    { code: 69, problems: [{ code: 'vault_no_leader', fix: guide }] },
    { code: 0, rows: [{ why: guide }] },
    { code: 69, problems: [{ code: 'vault_no_leader', fix: guide }] },
    { code: 69, problems: [{ fix: guide }] },
    { code: 69, problems: [{ fix: guide }] },
  ]);
});
