// Tests the risks that `restore` lets an operator accept in a terminal.

import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect } from 'vitest';
import {
  clusterNameOf,
  createRecoveryFixture,
  mountSecret,
  secretOf,
} from '../../support/fixtures/recovery-fixture.ts';
import { itConcurrent, onTestFinished } from '../../support/helpers/test-end.ts';
import { healthyVoters, startCluster } from '../../support/servers/vault/cluster.ts';
import { vaultForTest } from '../../support/servers/vault/vault-for-test.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';

const REFUSAL = { code: 5, problems: [{ fix: expect.stringContaining('in a terminal') }] };

/** Takes a snapshot in which `app/secret` is "before", then changes the secret to "after". */
async function prepareRestore(leader: VaultNode) {
  await mountSecret(leader);
  await leader.write('app/secret', { value: 'before' });
  const fixture = await createRecoveryFixture(leader);
  const name = await fixture.take();
  await leader.write('app/secret', { value: 'after' });
  const args = ['restore', '--json', '--config', fixture.config, '--confirm', await clusterNameOf(leader)];
  return {
    manifestFile: join(fixture.destination, 'manifests', `${name}.json`),
    restore: (...flags: string[]) => fixture.call([...args, ...flags]),
    restoreInTerminal: (answer: string) => fixture.call(args, {}, async () => answer),
  };
}

itConcurrent('asks before it restores without a dead node, which catches up when it returns', async () => {
  const cluster = await startCluster(3);
  onTestFinished(() => cluster.remove());
  const leader = await cluster.leader();
  const { restore, restoreInTerminal } = await prepareRestore(leader);
  const deadNode = cluster.nodes[2]!;
  await deadNode.kill();
  await leader.until('the dead node to be unhealthy', async () => (await healthyVoters(leader)) === 2);

  expect(await restore()).toMatchObject(REFUSAL);
  expect(await secretOf(leader)).toBe('after');

  const { code, stderr, rows } = await restoreInTerminal('y');
  expect(code, stderr).toBe(0);
  expect(rows.map(({ to_do }) => to_do)).toContainEqual(expect.stringMatching(/^repair node-3/));
  expect(await secretOf(leader)).toBe('before');

  const appliedIndexOf = async (node: VaultNode) =>
    Number((await node.request('GET', 'sys/leader')).json.raft_applied_index);
  const restoredIndex = await appliedIndexOf(leader);
  await deadNode.start();
  await deadNode.unseal();
  await deadNode.until('the node to catch up', async () => (await appliedIndexOf(deadNode)) >= restoredIndex);
  await deadNode.until('the restored secret', async () => (await secretOf(deadNode)) === 'before');
});

itConcurrent(
  'asks before it restores into an older patch release, and refuses other older versions',
  async () => {
    const server = await vaultForTest();
    const { manifestFile, restore, restoreInTerminal } = await prepareRestore(server);
    const manifest = JSON.parse(await readFile(manifestFile, 'utf8'));
    const [major, minor] = manifest.server_version.split('.');
    const setVersion = (server_version: string) =>
      writeFile(manifestFile, JSON.stringify({ ...manifest, server_version }));

    await setVersion(`${major}.99.0`);
    expect(await restoreInTerminal('y')).toMatchObject({ code: 5, problems: [{ subject: 'version' }] });

    await setVersion(`${major}.${minor}.99`);
    expect(await restore()).toMatchObject(REFUSAL);
    expect(await restore('--dry-run')).toMatchObject({ code: 0, problems: [{ subject: 'version' }] });
    expect(await restoreInTerminal('n')).toMatchObject({ code: 5 });
    expect(await secretOf(server)).toBe('after');

    expect(await restoreInTerminal('y')).toMatchObject({ code: 0 });
    expect(await secretOf(server)).toBe('before');
  },
);
