// Tests the bootstraps that need the operator's help after the upload, and follows the advice to the end.

import { mkdir, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, beforeAll, expect } from 'vitest';
import { secretOf } from '../../../support/fixtures/recovery-fixture.ts';
import { scratchDirectory } from '../../../support/helpers/scratch.ts';
import { itConcurrent } from '../../../support/helpers/test-end.ts';
import { startInProcess } from '../../../support/program/in-process.ts';
import { emptyVaultForTest, vaultForTest } from '../../../support/servers/vault/vault-for-test.ts';
import type { VaultNode } from '../../../support/servers/vault/vault-node.ts';
import { type AutoUnsealed, startAutoUnsealed } from '../auto-unsealed.ts';
import { loseCluster } from './lost-cluster.ts';

let autoUnsealed: AutoUnsealed;
let kmsSeal: string;

beforeAll(async () => {
  autoUnsealed = await startAutoUnsealed();
  kmsSeal = await readFile(autoUnsealed.sealFile, 'utf8');
});

afterAll(() => autoUnsealed?.remove());

async function startWithKms(extraConfig: string): Promise<VaultNode> {
  const node = await emptyVaultForTest({ extraConfig, isBare: true });
  await node.initWithKms(1, 1);
  return node;
}

for (const seal of ['Shamir keys', 'auto-unseal'])
  itConcurrent(`asks for the directory of the audit log, and then continues, with ${seal}`, async () => {
    const usesKms = seal === 'auto-unseal';
    const extraConfig = `${usesKms ? kmsSeal : ''}\nunsafe_allow_api_audit_creation = true`;
    // The servers are bare, because a second device that works would let the node become active.
    const [source, server] = await Promise.all([
      usesKms ? startWithKms(extraConfig) : vaultForTest({ extraConfig, isBare: true }),
      emptyVaultForTest({ extraConfig, isBare: true }),
    ]);
    const logs = join(await scratchDirectory(), 'logs');
    await mkdir(logs);
    await source.write('sys/audit/file', { type: 'file', options: { file_path: join(logs, 'audit.log') } });
    const { args } = await loseCluster(source, server);
    // With a file in its place, not even root can create the directory.
    await rm(logs, { recursive: true });
    await writeFile(logs, '');

    const bootstrap = startInProcess(args);
    expect(await bootstrap.line(/failed to setup audit table/)).toContain('create the directory');
    expect(await readFile(server.logFile, 'utf8')).toContain('failed to setup audit table');
    await rm(logs);
    await mkdir(logs, { recursive: true });
    if (usesKms) {
      await server.terminate();
      await server.start();
    }

    expect(await bootstrap.ended).toMatchObject({ code: 0 });
    expect(await secretOf(server)).toBe('kept');
  });

itConcurrent('prints next steps that let other nodes join a young cluster with auto-unseal', async () => {
  const [source, server, peer] = await Promise.all([
    startWithKms(kmsSeal),
    emptyVaultForTest({ nodeId: 'new', extraConfig: kmsSeal }),
    emptyVaultForTest({ nodeId: 'peer', extraConfig: kmsSeal }),
  ]);
  const { summary = [] } = await (await loseCluster(source, server)).bootstrap();

  for (const step of summary) {
    if (/^\d\. restart/.test(step)) {
      await server.terminate();
      await server.start();
      await server.until('the restarted node to serve', () => secretOf(server));
    } else if (step.includes('join them')) {
      await peer.request('PUT', 'sys/storage/raft/join', { leader_api_addr: server.address });
      const isUnsealed = async () => (await peer.request('GET', 'sys/seal-status')).json.sealed === false;
      await peer.until('the new node to unseal', isUnsealed);
    }
  }

  peer.adopt(source);
  expect(await peer.until('the new node to serve', () => secretOf(peer))).toBe('kept');
});
