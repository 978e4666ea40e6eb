// Tests that `restore` checks whether its own snapshot is live afterwards, and not one that another host has
// restored at the same time. The evidence is the canary, a timestamp that the daemon writes to Vault before
// each snapshot.

import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect } from 'vitest';
import { createSigningKey } from '../../../support/catalog/program-host.ts';
import {
  clusterNameOf,
  createRecoveryFixture,
  isRestore,
  mountSecret,
  type RecoveryFixture,
  type RecoveryOutput,
  runRestore,
  secretOf,
} from '../../../support/fixtures/recovery-fixture.ts';
import { itConcurrent } from '../../../support/helpers/test-end.ts';
import { until } from '../../../support/helpers/wait.ts';
import { type Exchange, passThrough } from '../../../support/proxies/proxy.ts';
import { proxyForTest } from '../../../support/proxies/proxy-for-test.ts';
import { forwardUntilTimeout } from '../../../support/proxies/stalled-upload.ts';
import { createToken, fillVault } from '../../../support/servers/vault/vault-data.ts';
import { vaultForTest } from '../../../support/servers/vault/vault-for-test.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';

const MB = 1_000_000;

/**
 * Prepares the hosts of Ada and Bob, each with its own state directory and its own snapshot of the node. Bob
 * reaches the node at `addr`.
 */
async function prepareTwoHosts(node: VaultNode, addr: string, settings = {}) {
  await mountSecret(node);
  const ada = await createRecoveryFixture(node, settings);
  const bob = await createRecoveryFixture(node, { addr, ...settings });
  const takeWith = async (host: RecoveryFixture, value: string) => {
    await node.write('app/secret', { value });
    return await host.take();
  };
  await takeWith(ada, 'from Ada');
  const bobSnapshot = await takeWith(bob, 'from Bob');
  await node.write('app/secret', { value: 'now' });
  return { ada, bob, bobSnapshot, name: await clusterNameOf(node) };
}

const messagesOf = ({ problems }: RecoveryOutput) => problems.map(({ message }) => message).join('\n');

itConcurrent('fails if its upload is cut off while another host restores the cluster', async () => {
  const node = await vaultForTest();
  // A stopped upload is only incomplete if the snapshot exceeds the buffers of two sockets, up to 36 MB.
  await fillVault(node, 56 * MB);
  // The upload stops at the proxy. In Vault, it would block Ada's restore until Vault's read timeout ends it.
  let upload: Exchange | undefined;
  const proxy = await proxyForTest(node.address, async (exchange) => {
    if (isRestore(exchange)) upload = exchange;
    else await passThrough(exchange);
  });
  const { ada, bob, name } = await prepareTwoHosts(node, proxy.address);
  const bobRestore = runRestore(bob, '--confirm', name);
  const bobUpload = await until("Bob's upload", async () => upload);
  const adaOutput = await runRestore(ada, '--confirm', name);
  expect(adaOutput.code, adaOutput.stderr).toBe(0);
  expect(messagesOf(adaOutput)).toContain('the snapshot has no canary');
  bobUpload.cut();
  const output = await bobRestore;
  expect(messagesOf(output), output.stderr).toContain('another restore');
  expect(output.code).toBe(5);
  expect(await secretOf(node)).toBe('from Ada');
});

itConcurrent('fails if its upload times out in Vault while another host restores the cluster', async () => {
  const node = await vaultForTest();
  // Bob's host only gets Vault's error after Ada's restore. Before that, nothing would have changed.
  const delayError = async (exchange: Exchange) => {
    const response = await forwardUntilTimeout(exchange, node);
    const adaOutput = await runRestore(ada, '--confirm', name);
    expect(adaOutput.code, adaOutput.stderr).toBe(0);
    await exchange.relay(response);
  };
  const proxy = await proxyForTest(node.address, (exchange) =>
    isRestore(exchange) ? delayError(exchange) : passThrough(exchange),
  );
  const { ada, bob, name } = await prepareTwoHosts(node, proxy.address);
  const output = await runRestore(bob, '--confirm', name);
  expect(messagesOf(output), output.stderr).toContain('another restore');
  expect(output.code).toBe(5);
  expect(await secretOf(node)).toBe('from Ada');
});

/**
 * Restores Bob's snapshot. `meanwhile` runs when that snapshot is live, before Bob's host gets a response.
 */
async function restoreWithCanary(
  kvVersion: 1 | 2,
  meanwhile: (node: VaultNode, ada: RecoveryFixture, name: string) => Promise<unknown>,
  { lacksSignature = false } = {},
) {
  const node = await vaultForTest();
  await node.write('sys/mounts/proof', { type: 'kv', options: { version: `${kvVersion}` } });
  const get = () => node.request('GET', 'proof/metadata/none', undefined, node.rootToken);
  await until('the new mount', async () => (await get()).status === 404);
  const delayResponse = async (exchange: Exchange) => {
    (await exchange.forward()).resume();
    await until('the snapshot to be live', async () => (await secretOf(node)) === 'from Bob');
    await meanwhile(node, ada, name);
    exchange.outgoing.writeHead(502).end();
  };
  const proxy = await proxyForTest(node.address, (exchange) =>
    isRestore(exchange) ? delayResponse(exchange) : passThrough(exchange),
  );
  const canary = { mount: 'proof', path: 'canary', required: true };
  const { ada, bob, bobSnapshot, name } = await prepareTwoHosts(node, proxy.address, { canary });
  // This token is newer than the snapshot, so after the restore only the daemon's login can read the canary.
  const policy = 'path "*" { capabilities = ["create", "read", "update", "list", "sudo"] }';
  const VAULT_TOKEN = await createToken(node, {}, policy, 'operator');
  const flags = ['restore', '--json', '--config', bob.config, '--confirm', name];
  if (lacksSignature) {
    const settings = JSON.parse(await readFile(bob.config, 'utf8'));
    await writeFile(bob.config, JSON.stringify({ ...settings, signing_key: await createSigningKey() }));
    flags.push('--snapshot', bobSnapshot);
  }
  return { node, output: await bob.call(flags, { VAULT_TOKEN }) };
}

for (const lacksSignature of [false, true]) {
  const suffix = lacksSignature ? ', even if the manifest lacks its signature' : '';
  itConcurrent(`fails if another host restores its own snapshot right afterwards${suffix}`, async () => {
    const restoreAda = async (_: VaultNode, ada: RecoveryFixture, name: string) => {
      const adaOutput = await runRestore(ada, '--confirm', name);
      expect(adaOutput, adaOutput.stderr).toMatchObject({ code: 0, problems: [] });
    };
    const { node, output } = await restoreWithCanary(2, restoreAda, { lacksSignature });
    expect(messagesOf(output), output.stderr).toContain('another restore');
    expect(output.code).toBe(5);
    expect(await secretOf(node)).toBe('from Ada');
  });
}

const NEXT_CANARY = { value: '9999999999', round_id: '99991231T235959999Z' };

for (const { kvVersion, path, body, message } of [
  {
    kvVersion: 1,
    path: 'proof/canary',
    body: NEXT_CANARY,
    message: /^cannot rule out .* replaced by a newer one$/,
  },
  { kvVersion: 2, path: 'proof/data/canary', body: { data: NEXT_CANARY }, message: /^$/ },
] as const)
  itConcurrent(`succeeds if a daemon writes the next canary to KV version ${kvVersion}`, async () => {
    const { node, output } = await restoreWithCanary(kvVersion, (server) => server.write(path, body));
    expect(output.code, output.stderr).toBe(0);
    expect(messagesOf(output)).toMatch(message);
    expect(await secretOf(node)).toBe('from Bob');
  });

itConcurrent('only reads the canary of a forged manifest from a KV engine', async () => {
  const node = await vaultForTest();
  const paths: string[] = [];
  const proxy = await proxyForTest(node.address, async (exchange) => {
    paths.push(exchange.path);
    await passThrough(exchange);
  });
  await mountSecret(node);
  await node.write('sys/mounts/transit', { type: 'transit' });
  const fixture = await createRecoveryFixture(node, {
    addr: proxy.address,
    canary: { mount: 'app', path: 'canary' },
  });
  const name = await fixture.take();
  const file = join(fixture.destination, 'manifests', `${name}.json`);
  const manifest = JSON.parse(await readFile(file, 'utf8'));
  for (const [mount, path] of [
    ['sys', 'policies/acl/default'],
    ['transit/keys', 'orders'],
  ]) {
    await writeFile(file, JSON.stringify({ ...manifest, canary: { ...manifest.canary, mount, path } }));
    const output = await runRestore(fixture, '--snapshot', name, '--confirm', await clusterNameOf(node));
    expect(paths).not.toContain(`/v1/${mount}/${path}`);
    expect(messagesOf(output), output.stderr).toContain('is not a KV secrets engine');
    expect(output.code).toBe(0);
  }
});
