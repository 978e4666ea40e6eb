// Tests one daemon that takes the snapshots of several real clusters, which `clusters_dir` describes.

import { execFileSync } from 'node:child_process';
import { mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import {
  createProgramFixture,
  expectCompleteSnapshots,
  type ProgramFixture,
} from '../../support/fixtures/program-fixture.ts';
import { startProgram } from '../../support/program/program.ts';
import { startCluster, type VaultCluster } from '../../support/servers/vault/cluster.ts';
import { appRole } from '../../support/servers/vault/vault-data.ts';

async function addCluster({ directory }: ProgramFixture, name: string, settings: object): Promise<void> {
  await writeFile(join(directory, 'clusters', `${name}.json`), JSON.stringify(settings), { mode: 0o600 });
}

async function clusterForTest(count: number): Promise<VaultCluster> {
  const cluster = await startCluster(count);
  onTestFinished(() => cluster.remove());
  return cluster;
}

it('follows the leaders of two clusters from another host, even if the configurations of six other clusters hang', async () => {
  const three = await clusterForTest(3);
  const single = await clusterForTest(1);
  const fixture = await createProgramFixture('', { roleId: '', secretId: '' });
  const clustersDirectory = join(fixture.directory, 'clusters');
  await mkdir(clustersDirectory);
  const path = join(fixture.destination, '{cluster}');
  const noLogin = { addr: undefined, role_id: undefined, secret_id: undefined };
  await fixture.configure({
    ...noLogin,
    clusters_dir: clustersDirectory,
    frequency: '2s',
    local_storage: { path },
  });
  for (const [name, cluster] of Object.entries({ three, single })) {
    const { roleId: role_id, secretId: secret_id } = await appRole(await cluster.leader());
    await addCluster(fixture, name, {
      addr: cluster.nodes.map(({ address }) => address),
      role_id,
      secret_id,
    });
  }
  // Reading a pipe hangs, like reading a file from a dead NFS server.
  for (let index = 0; index < 6; index++) {
    const ca_cert = join(fixture.directory, `pipe-${index}`);
    execFileSync('mkfifo', [ca_cert]);
    await addCluster(fixture, `hanging-${index}`, {
      addr: `https://127.0.0.1:${index + 1}`,
      token: 'x',
      tls: { ca_cert },
    });
  }

  const program = startProgram(['--config', fixture.config]);
  for (const name of ['three', 'single']) await program.line(new RegExp(`run done.* cluster=${name}`));
  await three.killLeader();
  const countRuns = () => program.lines.filter((line) => /run done.* cluster=three/.test(line)).length;
  const runsBefore = countRuns();
  await program.until('two runs on the new leader', async () => countRuns() >= runsBefore + 2);
  expect(program.lines.filter((line) => / error .*cluster=single/.test(line))).toEqual([]);
  program.signal('SIGTERM');
  expect((await program.ended).code).toBe(0);
  for (const name of ['three', 'single']) await expectCompleteSnapshots(join(fixture.destination, name));
});
