// Tests that `restore` reports what really happened if the upload or its response is interrupted. The secret
// `app/secret` is "before" in the snapshot, and "after" as long as the snapshot has not been restored.

import { spawn } from 'node:child_process';
import { dirname } from 'node:path';
import { text } from 'node:stream/consumers';
import { expect } from 'vitest';
import {
  clusterNameOf,
  createRecoveryFixture,
  isRestore,
  mountSecret,
  type RecoveryOutput,
  runRestore,
  secretOf,
} from '../../../support/fixtures/recovery-fixture.ts';
import { itConcurrent } from '../../../support/helpers/test-end.ts';
import { until } from '../../../support/helpers/wait.ts';
import { BUNDLE_COMMAND } from '../../../support/program/program.ts';
import { type Exchange, passThrough } from '../../../support/proxies/proxy.ts';
import { proxyForTest } from '../../../support/proxies/proxy-for-test.ts';
import { UploadGate } from '../../../support/proxies/upload-gate.ts';
import { fillVault } from '../../../support/servers/vault/vault-data.ts';
import { vaultForTest } from '../../../support/servers/vault/vault-for-test.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';

const MB = 1_000_000;

const startNode = () => vaultForTest({ nodeId: 'first' });

/** Takes a snapshot of the node, then changes its state. `addr` is the URL for the restore. */
async function prepareSnapshot(node: VaultNode, addr: string, settings = {}) {
  const fixture = await createRecoveryFixture(node, { addr, ...settings });
  // The snapshot must be larger than the buffers of two sockets, so that a stopped upload is incomplete.
  await fillVault(node, 12 * MB);
  await mountSecret(node);
  await node.write('app/secret', { value: 'before' });
  await fixture.take();
  await node.write('app/secret', { value: 'after' });
  return { fixture, clusterName: await clusterNameOf(node) };
}

/** Prepares a snapshot, and returns a function that restores it. */
async function prepareRestore(node: VaultNode, addr: string, settings = {}) {
  const { fixture, clusterName } = await prepareSnapshot(node, addr, settings);
  return () => runRestore(fixture, '--confirm', clusterName);
}

/**
 * Starts a node, and prepares a restore through a proxy (the gate) that can stop the upload or its response.
 */
async function prepareRestoreWithGate(settings = {}) {
  const node = await startNode();
  const gate = await UploadGate.open(node.settings.port);
  return { node, gate, restore: await prepareRestore(node, gate.address, settings) };
}

/** Checks that `restore` reports "nothing was changed" if, and only if, that is true. */
async function expectAccurateReport(
  output: RecoveryOutput,
  node: VaultNode,
  expectedValue: 'before' | 'after',
): Promise<void> {
  const isRestored = expectedValue === 'before';
  expect(output.code, output.stderr).toBe(isRestored ? 0 : 5);
  expect(JSON.stringify(output).includes('nothing was changed')).toBe(!isRestored);
  expect(await secretOf(node)).toBe(expectedValue);
}

itConcurrent('changes nothing if the connection breaks halfway', async () => {
  const { node, gate, restore } = await prepareRestoreWithGate();
  void gate.stopAfter(2 * MB).then(() => gate.cut());
  await expectAccurateReport(await restore(), node, 'after');
});

itConcurrent('reports success if the snapshot was applied but the response is lost', async () => {
  const { node, gate, restore } = await prepareRestoreWithGate();
  void gate.holdResponseAfter(2 * MB).then(() => gate.cut());
  await expectAccurateReport(await restore(), node, 'before');
});

itConcurrent('reports success if the snapshot was applied but a proxy responds with an error', async () => {
  const node = await startNode();
  let status = 0;
  const forwardButFail = async (exchange: Exchange) => {
    (await exchange.forward()).resume();
    exchange.outgoing.writeHead(status, { 'content-type': 'text/html' }).end('<html>');
  };
  const proxy = await proxyForTest(node.address, (exchange) =>
    isRestore(exchange) ? forwardButFail(exchange) : passThrough(exchange),
  );
  const restore = await prepareRestore(node, proxy.address);
  for (status of [502, 503, 504]) {
    await node.write('app/secret', { value: 'after' });
    await expectAccurateReport(await restore(), node, 'before');
  }
});

itConcurrent('changes nothing if a proxy rejects the snapshot', async () => {
  const node = await startNode();
  const refuse = (exchange: Exchange) => exchange.respond(413, { 'content-type': 'text/html' }, '<html>');
  const proxy = await proxyForTest(node.address, (exchange) =>
    isRestore(exchange) ? refuse(exchange) : passThrough(exchange),
  );
  const restore = await prepareRestore(node, proxy.address);
  await expectAccurateReport(await restore(), node, 'after');
});

itConcurrent('unseals a node that was restarted before it could apply the snapshot', async () => {
  const { node, gate, restore } = await prepareRestoreWithGate();
  void gate.holdResponseAfter(2 * MB).then(async () => {
    await node.kill();
    await node.start();
    gate.cut();
  });
  await expectAccurateReport(await restore(), node, 'after');
});

itConcurrent('waits until the operator unseals the restarted node', async () => {
  const { node, gate, restore } = await prepareRestoreWithGate({ recovery: {} });
  void gate.holdResponseAfter(2 * MB).then(async () => {
    await node.kill();
    await node.start();
    gate.cut();
    await node.unseal();
  });
  await expectAccurateReport(await restore(), node, 'after');
});

itConcurrent('shows how to check the result if it is interrupted during the upload', async () => {
  const node = await startNode();
  const gate = await UploadGate.open(node.settings.port);
  const { fixture, clusterName } = await prepareSnapshot(node, gate.address);
  const [program, ...programArgs] = BUNDLE_COMMAND;
  const args = [...programArgs, 'restore', '--json', '--config', fixture.config, '--confirm', clusterName];
  const env = { PATH: `${dirname(process.execPath)}:/usr/bin:/bin`, HOME: fixture.directory };
  const child = spawn(program, args, { env: { ...env, VAULT_TOKEN: node.adminToken } });
  void gate.holdResponseAfter(2 * MB).then(() => child.kill('SIGINT'));
  const { problems } = JSON.parse(await text(child.stdout));
  const [, lookup = ''] = /run "\w+ (token lookup -accessor \S+)"/.exec(problems[0].fix) ?? [];
  await until('the node to serve', async () => (await secretOf(node)) === 'before');
  await expect(node.cli(lookup.split(' '))).rejects.toThrow('invalid accessor');
});
