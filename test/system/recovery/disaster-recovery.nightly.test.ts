// Follows docs/disaster-recovery.md word by word. Three hosts with a booted systemd back up to a bucket, are
// all lost, and are replaced by new ones. This needs root.

import { readFileSync } from 'node:fs';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { WebReceiver } from '../../support/fakes/web-receiver.ts';
import { until } from '../../support/helpers/wait.ts';
import { type HostedNode, startHostedCluster } from '../../support/program/hosted-cluster.ts';
import { Terminal } from '../../support/program/terminal.ts';
import { type Block, blocksOf, missingLines } from '../../support/repository/docs-blocks.ts';
import { ROOT } from '../../support/repository/root.ts';
import { TESTED_SERVER } from '../../support/servers/install/binaries.ts';
import { startMinio } from '../../support/servers/storage/minio.ts';
import { makeBucket } from '../../support/servers/storage/s3-server.ts';
import { installSmallPackage } from '../packaging/small-packages.ts';
// This import builds the program if it is out of date.
import '../../support/program/program.ts';

const blocksOfPage = (page: string) => blocksOf(readFileSync(join(ROOT, 'docs', page), 'utf8'));
const BLOCKS = blocksOfPage('disaster-recovery.md');
const ARCHIVE = 'vault-snapshotd-config.tar.gz';
const BUCKET = 'acme-vault-snapshots';
const CONFIG_FILE = '/etc/vault-snapshotd/snapshot.json';

/** Returns the first block of the page that contains this text. */
const step = (text: string) => BLOCKS.find(({ commands }) => commands.includes(text))!;

it('saves the configuration with the same command as the setup guide', () => {
  const saving = blocksOfPage('getting-started.md').find(({ commands }) => commands.includes(ARCHIVE));
  expect(step('create-role.sh').commands.split('\n')).toContain(saving?.commands);
});

it('rebuilds three lost nodes from an encrypted snapshot, and continues the backups without an alert', async () => {
  const lost = await loseCluster({ isEncrypted: true });
  const nodes = await lost.bootNewHosts();
  const [first] = nodes;

  await follow(first, step('enable --now vault'));
  for (const node of nodes) await unpack(node, lost.archive);
  await writeFile(first.system.path('/root/snapshots.key'), lost.secretKey, { mode: 0o600 });
  await follow(first, step('"identity"'));
  await answer(first, step('bootstrap'), { 'key 1 of 1': lost.key });
  await first.must('rm /root/snapshots.key /etc/vault-snapshotd/recovery.json');
  await follow(first, step('restart vault'));
  await joinNodes(nodes);
  for (const node of nodes) await follow(node, step('vault-snapshotd check'));

  await expectBackupsToContinue(nodes, lost);
  for (const { must } of nodes) {
    await must('systemctl stop vault-snapshotd && journalctl --sync');
    expect(await must('journalctl --unit vault-snapshotd --priority warning --quiet')).toBe('');
  }
  expect(lost.webhook.received).toEqual([]);
});

it('rebuilds them without the saved configuration, and signs the old snapshots with a new key', async () => {
  const lost = await loseCluster({ isEncrypted: false });
  const nodes = await lost.bootNewHosts();
  const [first, ...others] = nodes;

  await follow(first, step('enable --now vault'));
  await lost.init(first);
  await follow(first, step('--sign'));
  await answer(first, step('bootstrap'), { '[y/N]': 'y', 'key 1 of 1': lost.key });
  await follow(first, step('restart vault'));
  await joinNodes(nodes);
  const archive = await createRoleAndSave(first);
  for (const node of others) await unpack(node, archive);
  await follow(first, step('vault-snapshotd check'));
  await until('the problem with the catalog', async () =>
    (await first.sh('vault-snapshotd status')).stdout.includes('cannot use the catalog'),
  );
  await answer(first, step('accept missing'), { '[y/N]': 'y' });
  for (const node of others) await follow(node, step('vault-snapshotd check'));

  await expectBackupsToContinue(nodes, lost);
});

type Nodes = readonly [HostedNode, HostedNode, HostedNode];
type LostCluster = Awaited<ReturnType<typeof loseCluster>>;

/** Sets up three nodes with `init`, lets them store snapshots, and stops them for good. */
async function loseCluster({ isEncrypted }: { readonly isEncrypted: boolean }) {
  const addNode = step('raft join').commands.replace('vault-1', 'vault-2');
  const [cluster, minio, webhook] = await Promise.all([
    startHostedCluster(TESTED_SERVER, addNode),
    startMinio(),
    WebReceiver.start(),
  ]);
  onTestFinished(() => minio.stop());
  await makeBucket(minio, BUCKET);
  const { nodes, key, bootHost } = cluster;
  const [first, leader, third] = nodes;
  await Promise.all(nodes.map(({ system }) => installSmallPackage(system)));

  const init = async (node: HostedNode, settings = '') => {
    const block = step('vault-snapshotd init');
    const commands = block.commands
      .replace('<bucket>', `${BUCKET} s3_endpoint=${minio.endpoint}`)
      .replace('<region>', `us-east-1 ${settings}`)
      .replace('https://vault-1.example.com:8200', node.address);
    const answers = {
      'Webhook URL': webhook.address,
      'S3 access key ID': minio.accessKeyId,
      'S3 secret access key': minio.secretAccessKey,
    };
    await answer(node, { ...block, commands }, answers);
  };
  const [publicKey] = /age1\w+/.exec(await leader.must('vault-snapshotd keygen /root/snapshots.key'))!;
  await init(leader, isEncrypted ? `encrypt=${publicKey}` : '');
  const archive = await createRoleAndSave(leader);
  for (const node of [first, third]) await unpack(node, archive);
  await Promise.all(nodes.map(({ must }) => must('systemctl start vault-snapshotd')));
  await leader.must('vault kv put secret/db password=latest && vault-snapshotd snapshot');
  const names = await listSnapshots(leader);
  expect(names.at(-1)).toMatch(isEncrypted ? /\.age$/ : /\.snap$/);
  const secretKey = await leader.must('cat /root/snapshots.key');
  await leader.must('vault kv put secret/db password=lost');
  for (const { must } of nodes) await must('systemctl stop vault-snapshotd');
  await Promise.all(nodes.map(({ must }) => must('systemctl stop vault')));

  const bootNewHost = async (number: number) => {
    const node = await bootHost(number);
    // Another account takes the IDs that the daemon had on the old hosts.
    await node.must('useradd --system other');
    await installSmallPackage(node.system);
    expect(await node.must('id -g vault-snapshotd')).not.toBe(await leader.must('id -g vault-snapshotd'));
    return node;
  };
  const bootNewHosts = () => Promise.all([bootNewHost(1), bootNewHost(2), bootNewHost(3)]);
  return { key, secretKey, archive, names, webhook, init, bootNewHosts };
}

async function joinNodes([first, ...others]: Nodes): Promise<void> {
  await until('a leader', () => first.must('vault policy list'));
  for (const node of others) await follow(node, step('raft join'));
  await until('three voters', async () => {
    const peers = await first.must(step('list-peers').commands);
    return peers.match(/ true\b/g)?.length === 3;
  });
}

/** Follows "Check that it worked". */
async function expectBackupsToContinue(nodes: Nodes, { names }: LostCluster): Promise<void> {
  const [first] = nodes;
  await follow(first, step('list-peers'));
  expect(await first.must(step('vault-snapshotd status').commands)).toContain(': all good: ');

  for (const { must } of nodes) expect(await must('vault kv get -field=password secret/db')).toBe('latest');
  const namesNow = await listSnapshots(first);
  expect(namesNow.slice(0, names.length)).toEqual(names);
  expect(namesNow.length).toBeGreaterThan(names.length);
  await first.must('vault-snapshotd verify --all');
  for (const { must } of nodes) await must('vault-snapshotd status');
}

/** Creates the daemon's role, and returns the archive of the configuration. */
async function createRoleAndSave(node: HostedNode): Promise<Buffer> {
  await answer(node, step('create-role.sh'), {
    'Your Vault token: ': await node.must('echo "$VAULT_TOKEN"'),
  });
  return await readFile(node.system.path(`/${ARCHIVE}`));
}

/** Puts the saved configuration on this host, and points `addr` at its Vault. */
async function unpack(node: HostedNode, archive: Buffer): Promise<void> {
  await writeFile(node.system.path(`/${ARCHIVE}`), archive);
  await follow(node, step('tar -x'));
  await node.must(`sed -i 's|"addr": "[^"]*"|"addr": "${node.address}"|' ${CONFIG_FILE}`);
}

async function listSnapshots(node: HostedNode): Promise<readonly string[]> {
  const { rows } = JSON.parse(await node.must('vault-snapshotd list --json'));
  return rows.map(({ name }: { name: string }) => name).sort();
}

/** Runs the commands of a block, and checks that they print what the page shows. */
async function follow(node: HostedNode, { commands, shown }: Block): Promise<void> {
  const output = await node.must(commands);
  expect(missingLines(shown, output), output).toEqual([]);
}

/** Like `follow`, but in a terminal, and without Vault's variables. Answers the questions in this order. */
async function answer(
  { system }: HostedNode,
  { commands, shown }: Block,
  answers: Readonly<Record<string, string>>,
): Promise<void> {
  const shell = system.nsenterArguments(['sh', '-ec', commands]);
  const terminal = new Terminal(['nsenter', ...shell], { PATH: '/usr/sbin:/usr/bin' }, 80);
  for (const [question, text] of Object.entries(answers)) {
    await terminal.until(question);
    terminal.type(`${text}\n`);
  }
  expect(await terminal.ended, terminal.screen).toBe(0);
  // The page shows the name of a snapshot that is not encrypted.
  const output = terminal.lines.join('\n').replaceAll('.snap.age', '.snap');
  expect(missingLines(shown, output), output).toEqual([]);
}
