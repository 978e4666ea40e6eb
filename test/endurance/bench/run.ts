// Compares the executable on OpenBao and Vault with curl, which verifies nothing, and writes results/bench.md.
// Each round runs every variant once and compares it with curl in the same round, because the machine's load
// changes. It needs curl and time, and Vault and MinIO from `npm run servers -- --full`.
//
// Usage: npm run bench -- [--baseline EXECUTABLE] [--megabytes 200] [--rounds 6] [--skip-vault]
//
// The baseline is another version, which runs in the same rounds. The other benchmarks in this folder are
// large.ts, distant.ts, fleet.ts for many clusters, and soak.ts for leaks. Unless Vault is skipped, this script
// ends by running clients.ts, which measures the latency of Vault's clients.

import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { copyFile, mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { cpus, loadavg, tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { parseArgs, promisify } from 'node:util';
import { generateX25519Identity, identityToRecipient } from 'age-encryption';
import { until } from '../../support/helpers/wait.ts';
import { ROOT } from '../../support/repository/root.ts';
import { OPENBAO, serverBinary, VAULT } from '../../support/servers/install/binaries.ts';
import { startMinio } from '../../support/servers/storage/minio.ts';
import { bucketSettings, makeBucket } from '../../support/servers/storage/s3-server.ts';
import { removeVault, startVault } from '../../support/servers/vault/vault.ts';
import { appRole, fillVault } from '../../support/servers/vault/vault-data.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';

const { values: options } = parseArgs({
  options: {
    baseline: { type: 'string' },
    megabytes: { type: 'string', default: '200' },
    rounds: { type: 'string', default: '6' },
    'skip-vault': { type: 'boolean' },
  },
});
const PAGE = join(ROOT, 'test/endurance/bench/results/bench.md');
/** The unit sets no variable that affects the speed or the memory. */
const ENVIRONMENT = { PATH: '/usr/bin:/bin' };
/** How long the daemons rest before their idle memory is measured. */
const IDLE_MS = 30_000;
const run = promisify(execFile);

interface Variant {
  readonly name: string;
  measure(): Promise<Run>;
  /** The process of a running daemon. */
  readonly pid?: number;
}

interface Run {
  readonly seconds: number;
  readonly cpuSeconds: number;
  readonly peakMegabytes: number;
}

const scratch = await mkdtemp(join(tmpdir(), 'bench-'));
const store = await startMinio();
let configCount = 0;

/** Copies an executable, and drops it from the page cache, whose state changes the memory that Linux reports. */
async function install(executable: string, label: string) {
  const path = join(scratch, label.replaceAll(' ', '-'));
  await copyFile(executable, path);
  await run('sync', [path]);
  await run('dd', [`if=${path}`, 'iflag=nocache', 'count=0']);
  await run(path, ['--version']);
  return { label, path };
}

/** Writes a configuration with its own state and its own destinations. */
async function configure(vault: VaultNode, kinds: readonly ('directory' | 'S3' | 'encrypted')[]) {
  const name = `bench-${configCount++}`;
  const spool_path = join(scratch, 'data', name);
  await mkdir(spool_path, { recursive: true, mode: 0o700 });
  await makeBucket(store, name);
  const { roleId: role_id, secretId: secret_id } = await appRole(vault);
  const settings = {
    addr: vault.address,
    role_id,
    secret_id,
    spool_path,
    retain: 1,
    ...(kinds.includes('directory') && { local_storage: { path: `${spool_path}-snapshots` } }),
    ...(kinds.includes('S3') && { aws_storage: bucketSettings(store, name) }),
    ...(kinds.includes('encrypted') && {
      encrypt: await identityToRecipient(await generateX25519Identity()),
    }),
  };
  const config = `${spool_path}.json`;
  await writeFile(config, JSON.stringify(settings), { mode: 0o600 });
  return { config, socket: join(spool_path, 'status.sock') };
}

function commandVariant(name: string, command: readonly string[]): Variant {
  const file = join(scratch, 'measured');
  const measure = async () => {
    const startedMs = performance.now();
    await run('/usr/bin/time', ['-o', file, '-f', '%M %U %S', ...command], { env: ENVIRONMENT });
    const seconds = (performance.now() - startedMs) / 1000;
    const [kib = 0, user = 0, system = 0] = (await readFile(file, 'utf8')).trim().split(' ').map(Number);
    return { seconds, cpuSeconds: user + system, peakMegabytes: (kib * 1024) / 1e6 };
  };
  return { name, measure };
}

/** Starts a daemon, and waits for its first snapshot, which includes the startup. */
async function daemonVariant(
  name: string,
  program: string,
  config: string,
  socket: string,
): Promise<Variant> {
  const daemon = spawn(program, ['--config', config], { env: ENVIRONMENT, stdio: 'ignore' });
  await once(daemon, 'spawn');
  const pid = daemon.pid!;
  daemon.unref();
  process.on('exit', () => daemon.kill());
  const takeSnapshot = async () => {
    const { stdout } = await run('curl', [
      '-sSf',
      '--unix-socket',
      socket,
      '-X',
      'POST',
      'http://d/snapshot',
    ]);
    if (JSON.parse(stdout).stored?.length !== 1) throw new Error(`${name} has stored no snapshot`);
    return true;
  };
  await until('the first run of the daemon', takeSnapshot);
  const measure = async () => {
    const [cpuBefore, startedMs] = [await readCpuSeconds(pid), performance.now()];
    await takeSnapshot();
    const seconds = (performance.now() - startedMs) / 1000;
    const cpuSeconds = (await readCpuSeconds(pid)) - cpuBefore;
    return { seconds, cpuSeconds, peakMegabytes: await readMegabytes(pid, 'VmHWM') };
  };
  return { name, measure, pid };
}

async function readCpuSeconds(pid: number): Promise<number> {
  // The fields are in hundredths of a second.
  const fields = (await readFile(`/proc/${pid}/stat`, 'utf8')).split(' ');
  return (Number(fields[13]) + Number(fields[14])) / 100;
}

async function readMegabytes(pid: number, field: string): Promise<number> {
  const status = await readFile(`/proc/${pid}/status`, 'utf8');
  return (Number(new RegExp(`${field}:\\s+(\\d+)`).exec(status)?.[1]) * 1024) / 1e6;
}

type Program = Awaited<ReturnType<typeof install>>;

/** The first variant is the one that the others are compared with. */
async function createVariants(full: VaultNode, empty: VaultNode, programs: readonly Program[]) {
  const file = join(scratch, 'curl.snap');
  const curl = `curl -sSf -H 'X-Vault-Token: ${full.rootToken}' -o ${file} ${full.address}/v1/sys/storage/raft/snapshot`;
  const variants = [commandVariant('`curl -o` and `sync`', ['sh', '-c', `${curl} && sync ${file}`])];
  const singleRuns = [
    [full, ['directory']],
    [full, ['directory', 'encrypted']],
    [full, ['S3']],
    [empty, ['directory']],
    [empty, ['S3']],
  ] as const;
  for (const [vault, kinds] of singleRuns)
    for (const { label, path } of programs) {
      const name = `\`--once\`, ${vault === empty ? 'empty cluster, ' : ''}${kinds.join(', ')}: ${label}`;
      variants.push(
        commandVariant(name, [path, '--once', '--config', (await configure(vault, kinds)).config]),
      );
    }
  for (const kind of ['directory', 'S3'] as const)
    for (const { label, path } of programs) {
      const { config, socket } = await configure(full, [kind]);
      variants.push(await daemonVariant(`running daemon, ${kind}: ${label}`, path, config, socket));
    }
  return variants;
}

async function compare(title: string, binary: string, programs: readonly Program[]): Promise<string> {
  const [full, empty] = await Promise.all([
    startVault({ binary, isBare: true }),
    startVault({ binary, isBare: true }),
  ]);
  try {
    await fillVault(full, Number(options.megabytes) * 1e6);
    const variants = await createVariants(full, empty, programs);
    const runs = new Map(variants.map((variant): [Variant, Run[]] => [variant, []]));
    for (let round = 0; round < Number(options.rounds); round += 1) {
      for (const variant of round % 2 === 0 ? variants : variants.toReversed()) {
        // Otherwise, a variant would wait for the disk to write what the previous one has left in memory.
        await run('sync');
        runs.get(variant)!.push(await variant.measure());
      }
      console.error(`${title}: round ${round + 1} of ${options.rounds}, load ${loadavg()[0]}`);
    }
    await delay(IDLE_MS);
    const table = await renderTable(runs);
    for (const { pid } of variants) if (pid) process.kill(pid);
    return `## ${title}\n\n${table}\n`;
  } finally {
    await Promise.all([removeVault(full), removeVault(empty)]);
  }
}

async function renderTable(runsByVariant: ReadonlyMap<Variant, readonly Run[]>): Promise<string> {
  const [curl = []] = runsByVariant.values();
  const rows = [['', 'time', 'to curl (range)', 'CPU', 'peak memory', 'idle memory', 'of which private']];
  rows.push(rows[0]!.map(() => '---'));
  for (const [{ name, pid }, runs] of runsByVariant) {
    const idle = async (field: string) => (pid ? `${(await readMegabytes(pid, field)).toFixed(0)} MB` : '');
    const ratios = runs.map(({ seconds }, round) => seconds / curl[round]!.seconds);
    rows.push([
      name,
      `${median(runs.map(({ seconds }) => seconds)).toFixed(2)} s`,
      `${median(ratios).toFixed(2)} (${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)})`,
      `${median(runs.map(({ cpuSeconds }) => cpuSeconds)).toFixed(2)} s`,
      `${median(runs.map(({ peakMegabytes }) => peakMegabytes)).toFixed(0)} MB`,
      await idle('VmRSS'),
      await idle('RssAnon'),
    ]);
  }
  return rows.map((cells) => `| ${cells.join(' | ')} |`).join('\n');
}

function median(values: readonly number[]): number {
  const sorted = values.toSorted((a, b) => a - b);
  return (sorted[Math.floor((sorted.length - 1) / 2)]! + sorted[Math.floor(sorted.length / 2)]!) / 2;
}

try {
  const programs = [await install(join(ROOT, 'dist/vault-snapshotd'), 'this version')];
  if (options.baseline) programs.push(await install(options.baseline, 'baseline'));
  const tables = [await compare('OpenBao', await serverBinary(OPENBAO), programs)];
  if (!options['skip-vault']) tables.push(await compare('Vault', await serverBinary(VAULT), programs));
  const baseline = options.baseline && (await run(options.baseline, ['--version'])).stdout.trim();
  const page = `# What a snapshot costs

\`npm run bench\` compares the executable with \`curl\`, which verifies nothing: ${options.megabytes} MB, medians of ${options.rounds} rounds,
${new Date().toISOString().slice(0, 10)}, ${cpus().length} processors (${cpus()[0]?.model}), Node ${process.versions.node}. All servers were on the same processors.
Vault compresses its snapshots, so it sends them slowly. OpenBao does not. Memory that is not private is the
executable's code, which Linux can reclaim.${baseline ? ` The baseline is ${baseline}.` : ''}

${tables.join('\n')}`;
  await writeFile(PAGE, page);
  console.log(page);
} finally {
  await store.stop();
  await rm(scratch, { recursive: true, force: true });
}

if (!options['skip-vault']) {
  await run(process.execPath, [join(ROOT, 'scripts/build.ts')]);
  console.log((await run(process.execPath, [join(import.meta.dirname, 'clients.ts')])).stdout);
}
