// Tests how `restore` checks that a snapshot is from the same cluster if that cluster has auto-unseal.

import { copyFile, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import {
  clusterNameOf,
  createRecoveryFixture,
  mountSecret,
  runRestore,
  secretOf,
} from '../../../support/fixtures/recovery-fixture.ts';
import { until } from '../../../support/helpers/wait.ts';
import { emptyVaultForTest } from '../../../support/servers/vault/vault-for-test.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';
import { type AutoUnsealed, startAutoUnsealed } from '../auto-unsealed.ts';

let cluster: AutoUnsealed;

beforeAll(async () => {
  cluster = await startAutoUnsealed();
});

afterAll(() => cluster?.remove());

const untilServing = (node: VaultNode) =>
  until('the node to serve', async () => (await node.request('GET', 'sys/health')).status === 200);

/** Rotates the KMS key, and restarts the node so that it uses the new version. */
async function rotateKmsKey(node: VaultNode): Promise<void> {
  await cluster.kms.write('transit/keys/ours/rotate');
  await node.terminate();
  await node.start();
  await untilServing(node);
}

it('recognizes the cluster after its KMS key was rotated, without "drill.seal_file"', async () => {
  const { source } = cluster;
  const fixture = await createRecoveryFixture(source, { recovery: {} });
  await mountSecret(source);
  await source.write('app/secret', { value: 'before' });
  await fixture.take();
  await source.write('app/secret', { value: 'after' });
  await source.write('sys/rotate');
  await rotateKmsKey(source);
  const output = await runRestore(fixture, '--confirm', await clusterNameOf(source));
  expect(output.code, JSON.stringify(output)).toBe(0);
  expect(output.stderr).toContain('the KMS key has changed since the snapshot');
  expect(await secretOf(source)).toBe('before');
});

it('changes nothing if the KMS has retired the key version of the snapshot', async () => {
  const { source, kms } = cluster;
  const fixture = await createRecoveryFixture(source, { recovery: {} });
  await fixture.take();
  await rotateKmsKey(source);
  const { data } = (await kms.request('GET', 'transit/keys/ours', undefined, kms.rootToken)).json;
  const { latest_version } = data as { readonly latest_version: number };
  await kms.write('transit/keys/ours/config', { min_decryption_version: latest_version });
  const output = await runRestore(fixture, '--confirm', await clusterNameOf(source));
  expect(output.problems, output.stderr).toMatchObject([
    { message: expect.stringContaining('nothing was changed'), fix: expect.stringContaining('KMS') },
  ]);
});

it('refuses a snapshot from another cluster with the same KMS key before the confirmation', async () => {
  const { source, sealFile: seal_file } = cluster;
  const extraConfig = await readFile(seal_file, 'utf8');
  const otherCluster = await emptyVaultForTest({ nodeId: 'first', extraConfig });
  const { json } = await otherCluster.request('PUT', 'sys/init', {
    recovery_shares: 1,
    recovery_threshold: 1,
  });
  otherCluster.rootToken = json.root_token as string;
  await untilServing(otherCluster);
  const otherHost = await createRecoveryFixture(otherCluster);
  const file = join(otherHost.destination, await otherHost.take());

  const fixture = await createRecoveryFixture(source, { recovery: {} });
  const download = join(fixture.directory, 'vault.snap');
  await copyFile(file, download);
  const args = ['restore', '--json', '--config', fixture.config, '--snapshot', download];
  const output = await fixture.call(args, {}, async () => 'y');
  expect(output.problems[0]?.message, output.stderr).toContain('is from another cluster');
  expect(output.stderr).not.toContain('Type the cluster name');
});
