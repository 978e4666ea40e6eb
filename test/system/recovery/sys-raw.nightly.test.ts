// Runs the commands of "Engines that need sys/raw" in docs/recover-engines.md, on three hosts with a booted
// systemd. This needs root.

import { cp, mkdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { until } from '../../support/helpers/wait.ts';
import { startHostedCluster } from '../../support/program/hosted-cluster.ts';
import { blocksOf } from '../../support/repository/docs-blocks.ts';
import { ROOT, readRepositoryFile } from '../../support/repository/root.ts';
import { OPENBAO, VAULT } from '../../support/servers/install/binaries.ts';
// This import builds the program if it is stale.
import '../../support/program/program.ts';

const addNode = blocksOf(readRepositoryFile('docs/lost-quorum.md')).find(({ commands }) =>
  commands.includes('raft join'),
);
const [, section = ''] = readRepositoryFile('docs/recover-engines.md').split(
  '## Engines that need sys/raw\n',
);
const [enableRaw, recoverEngine, disableRaw] = blocksOf(section);

it.each([
  ['Vault', VAULT],
  ['OpenBao', OPENBAO],
])('three nodes recover a disabled engine, and all of them serve it: %s', async (_, server) => {
  const { nodes, key } = await startHostedCluster(server, addNode!.commands);
  const [first, second, third] = nodes;
  const isActive = async ({ sh }: (typeof nodes)[number]) =>
    /HA Mode +active/.test((await sh('vault status')).stdout);
  await second.must('vault secrets enable pki && vault write pki/root/generate/internal common_name=root');
  const ca = await second.must('vault read -field=certificate pki/cert/ca');
  await second.must('vault operator raft snapshot save /root/old.snap && vault secrets disable pki');

  const restart = async ({ must }: typeof first, commands: string) => {
    await must(commands);
    await until('the node to serve again', () => must('vault secrets list'));
  };
  for (const node of [first, third]) await restart(node, enableRaw!.commands);
  const [stepDown = '', recover = ''] = recoverEngine!.commands.split('\n');
  await second.must(stepDown);
  const leader = await until('another leader', async () => {
    for (const node of [first, third]) if (await isActive(node)) return node;
    return undefined;
  });
  const { system, address } = leader;
  for (const part of ['bin', 'dist'])
    await cp(join(ROOT, part), system.path(`/opt/vault-snapshotd/${part}`), { recursive: true });
  await system.must('ln', '-s', '/opt/vault-snapshotd/bin/vault-snapshotd', '/usr/bin');
  const settings = {
    addr: address,
    tls: { ca_cert: '/etc/vault.d/ca.pem' },
    local_storage: { path: '/srv' },
    recovery: { shares: [{ file: '/root/key' }] },
    // On these hosts, OpenBao's binary is also named `vault`.
    drill: { server: '/usr/bin/vault' },
  };
  await mkdir(system.path('/etc/vault-snapshotd'));
  await writeFile(system.path('/etc/vault-snapshotd/recovery.yaml'), JSON.stringify(settings));
  await writeFile(system.path('/root/key'), key, { mode: 0o600 });
  await cp(second.system.path('/root/old.snap'), system.path('/root/old.snap'));
  const [, name] = /Cluster Name +(\S+)/.exec(await leader.must('vault status')) ?? [];
  // Without a terminal, the command cannot ask for the token.
  const withToken = recover.replace('sudo', 'sudo --preserve-env=VAULT_TOKEN');
  const output = await leader.must(`${withToken} --snapshot /root/old.snap --confirm ${name} 2>&1`);
  expect(output).toMatch(/pki\/ +recovered \(was missing\)/);
  expect(output).toContain('sys/raw: is still enabled');
  const otherNode = leader === first ? third : first;
  for (const node of [otherNode, leader]) await restart(node, disableRaw!.commands);

  for (const { must } of nodes) {
    expect(await must('vault read -field=certificate pki/cert/ca')).toBe(ca);
    expect((await leader.sh('vault read sys/raw/core/mounts')).code).not.toBe(0);
  }
});
