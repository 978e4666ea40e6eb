// Runs the executable's commands on large OpenBao clusters, and writes results/large.md. There are two kinds of
// cluster, each in two sizes, so the results show how time and memory grow.
//
// Usage, as root: npm run build:binary && node test/endurance/bench/large.ts DIRECTORY [CLUSTER...]
//
// DIRECTORY needs 40 GB, and other users must not be able to write to it or its parents. It keeps the clusters and
// their last results, so a later run can measure only some of them. Delete it afterwards.

import { existsSync } from 'node:fs';
import { mkdir, readFile, rm, writeFile } from 'node:fs/promises';
import { cpus, loadavg } from 'node:os';
import { join, resolve } from 'node:path';
import { formatBytes } from '../../../src/base/units.ts';
import { fillWithSecrets, openCluster } from '../../support/recovery/large-clusters.ts';
import { ROOT } from '../../support/repository/root.ts';
import { appRole, fillVault } from '../../support/servers/vault/vault-data.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';
import { measureUsage, type Usage } from './large-usage.ts';

const PAGE = join(ROOT, 'test/endurance/bench/results/large.md');

interface LargeCluster {
  readonly title: string;
  readonly fill: (node: VaultNode) => Promise<void>;
  /** The secret to delete and recover, and the API path that deletes it for good. */
  readonly secret: string;
  readonly deletePath: string;
}

const withLargeSecrets = (gigabytes: number): LargeCluster => ({
  title: `${gigabytes} GB in secrets of 800 kB`,
  fill: (node) => fillVault(node, gigabytes * 1.01e9),
  secret: 'filling/value-999',
  deletePath: 'filling/value-999',
});

const withSmallSecrets = (count: number): LargeCluster => ({
  title: `${count.toLocaleString('en')} small secrets, each with two records`,
  fill: (node) => fillWithSecrets(node, count),
  secret: 'secret/team-0/app-999',
  deletePath: 'secret/metadata/team-0/app-999',
});

const CLUSTERS: Readonly<Record<string, LargeCluster>> = {
  '1-gb': withLargeSecrets(1),
  '5-gb': withLargeSecrets(5),
  '200000-secrets': withSmallSecrets(200_000),
  '1000000-secrets': withSmallSecrets(1_000_000),
};

interface Results {
  readonly snapshotBytes: number;
  readonly load: number;
  readonly commands: Readonly<Record<string, Usage>>;
}

async function measureCluster(
  { fill, secret, deletePath }: LargeCluster,
  directory: string,
): Promise<Results> {
  const node = await openCluster(join(directory, 'server'), fill);
  // This path is short, because a drill has a socket in it.
  const work = join(directory, '../work');
  try {
    await rm(work, { recursive: true, force: true });
    const { config, keys, stateDirectory } = await configure(node, work);
    const env = { PATH: '/usr/bin:/bin', HOME: work, VAULT_TOKEN: node.rootToken };
    const run = async (expected: string, ...args: readonly string[]) => {
      const command = [join(ROOT, 'dist/vault-snapshotd'), ...args, '--config', config];
      const usage = await measureUsage(command, env, stateDirectory);
      console.error(`$ vault-snapshotd ${args.join(' ')}\n${usage.output}`);
      if (!usage.output.includes(expected)) throw new Error(`the output does not contain "${expected}"`);
      return usage;
    };

    const once = await run('run done', '--once', '--json');
    const { name, size } = JSON.parse(/^\{.*/m.exec(once.output)![0]).rows[0];
    const verify = await run('intact', 'verify');
    const drill = await run('restored and read', 'drill', '--keys', keys);
    await node.request('DELETE', deletePath, undefined, node.rootToken);
    await run('run done', '--once');
    const diff = await run(secret, 'diff', name, '--keys', keys);
    const recover = await run('recovered', 'recover', secret, '--snapshot', name, '--yes', '--keys', keys);
    const commands = { '--once': once, verify, diff, recover, drill };
    return { snapshotBytes: size, load: loadavg()[1]!, commands };
  } finally {
    await node.terminate();
    await rm(work, { recursive: true, force: true });
  }
}

/** The configuration has a canary, because a drill then also reads the whole file without a server. */
async function configure(node: VaultNode, directory: string) {
  const stateDirectory = join(directory, 'state');
  await mkdir(stateDirectory, { recursive: true, mode: 0o700 });
  await node.write('sys/mounts/canary', { type: 'kv', options: { version: '2' } }).catch((error: Error) => {
    // An earlier run has enabled it.
    if (!error.message.includes('already in use')) throw error;
  });
  await node.write('canary/data/ready', { data: {} });
  const policy = 'path "*" { capabilities = ["create", "read", "update"] }';
  const { roleId, secretId } = await appRole(node, { policy });
  const settings = {
    addr: node.address,
    role_id: roleId,
    secret_id: secretId,
    spool_path: stateDirectory,
    local_storage: { path: join(directory, 'snapshots') },
    canary: { mount: 'canary', path: 'check' },
    drill: { server: node.settings.binary },
  };
  const [config, keys] = [join(directory, 'snapshot.json'), join(directory, 'keys')];
  await writeFile(config, JSON.stringify(settings), { mode: 0o600 });
  await writeFile(keys, `${node.keys.join('\n')}\n`, { mode: 0o600 });
  return { config, keys, stateDirectory };
}

function renderTable(title: string, { snapshotBytes, load, commands }: Results): string {
  const rows = Object.entries(commands).map(([name, usage]) => {
    const cells = [
      `\`${name}\``,
      ...[usage.seconds, usage.cpuSeconds, usage.silentSeconds].map((seconds) => `${seconds.toFixed(1)} s`),
      ...[usage.resident, usage.anonymous, usage.tmpfs, usage.mapped].map(formatBytes),
      `${(usage.disk / snapshotBytes).toFixed(1)} ×`,
    ];
    return `| ${cells.join(' | ')} |`;
  });
  return `## ${title}

The snapshot has ${formatBytes(snapshotBytes)}. The machine's load was ${load.toFixed(1)}.

| | time | CPU | silence | resident | anonymous | tmpfs | mapped | disk |
| --- | --- | --- | --- | --- | --- | --- | --- | --- |
${rows.join('\n')}
`;
}

const [directory, ...chosen] = process.argv.slice(2);
if (directory === undefined) throw new Error('usage: large.ts DIRECTORY [CLUSTER...]');

const tables: string[] = [];
for (const [name, cluster] of Object.entries(CLUSTERS)) {
  const file = resolve(directory, name, 'results.json');
  if (chosen.length === 0 || chosen.includes(name))
    await writeFile(file, JSON.stringify(await measureCluster(cluster, resolve(directory, name))));
  if (existsSync(file)) tables.push(renderTable(cluster.title, JSON.parse(await readFile(file, 'utf8'))));
}

const page = `# Large clusters

\`test/endurance/bench/large.ts\` runs each command of the executable once, with OpenBao and a directory as the
destination. ${new Date().toISOString().slice(0, 10)}, ${cpus().length} processors (${cpus()[0]?.model}), which the server shares.
The large secrets were written through the API. The small ones were encrypted with the cluster's keys, and restored
into the server. All snapshots are the server's own.

- **Time** only says something if the load is below the number of processors. Otherwise, compare **CPU**.
- **CPU** and **resident** are the processor time and the peak memory of the command's own process.
- **Silence** is the longest time without output, when the output isn't a terminal.
- **Anonymous** memory and **tmpfs** include a drill's server. A memory limit must have room for both.
- **Mapped** is page cache: the executables, and the database of a drill's server. The kernel can reclaim it.
- **Disk** is the peak size of the state directory, as a multiple of the snapshot. For \`--once\`, that file becomes the
  stored snapshot.

${tables.join('\n')}`;
await writeFile(PAGE, page);
console.log(page);
