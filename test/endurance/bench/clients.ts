// Measures the latency of Vault's clients while Vault is idle, during our snapshot, and during one by curl, and
// writes results/clients.md. It needs curl, and HashiCorp Vault from `npm run servers -- --full`.
//
// Usage, after `npm run build`: node test/endurance/bench/clients.ts [megabytes [rounds]]
//
// The clients send at a fixed rate, without waiting for responses. Otherwise, a stall of Vault would only delay
// one request, and the percentiles would hide it.

import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { cpus, tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { promisify } from 'node:util';
import { until } from '../../support/helpers/wait.ts';
import { ROOT } from '../../support/repository/root.ts';
import { serverBinary, VAULT } from '../../support/servers/install/binaries.ts';
import { removeVault, startVault } from '../../support/servers/vault/vault.ts';
import { appRole, fillVault } from '../../support/servers/vault/vault-data.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';

const [MEGABYTES = 50, ROUNDS = 6] = process.argv.slice(2).map(Number);
const REQUESTS_PER_SECOND = 50;
const IDLE_MS = 1_500;
const PAGE = join(import.meta.dirname, 'results/clients.md');
const run = promisify(execFile);

interface Round {
  readonly seconds: number;
  readonly readsMs: readonly number[];
  readonly writesMs: readonly number[];
}

/** Sends reads and writes for as long as `work` takes. Rejects if any of them fails. */
async function measureClients(vault: VaultNode, work: () => Promise<unknown>): Promise<Round> {
  const startedMs = performance.now();
  let isWorking = true;
  const send = async (request: RequestInit, path: string, offset: number) => {
    const time = async () => {
      const sentMs = performance.now();
      const headers = { 'X-Vault-Token': vault.rootToken };
      const response = await fetch(`${vault.address}/v1/${path}`, { ...request, headers });
      await response.arrayBuffer();
      return response.ok ? performance.now() - sentMs : undefined;
    };
    const requests: Promise<number | undefined>[] = [];
    while (isWorking) {
      const dueMs = startedMs + ((requests.length + offset) * 1000) / REQUESTS_PER_SECOND;
      await delay(Math.max(0, dueMs - performance.now()));
      requests.push(time().catch(() => undefined));
    }
    const latenciesMs = (await Promise.all(requests)).filter((latencyMs) => latencyMs !== undefined);
    if (latenciesMs.length < requests.length) throw new Error(`a request to ${path} has failed`);
    return latenciesMs;
  };
  const [readsMs, writesMs] = await Promise.all([
    send({}, 'clients/read', 0),
    send({ method: 'POST', body: '{"value":"new"}' }, 'clients/written', 0.5),
    work().finally(() => {
      isWorking = false;
    }),
  ]);
  return { seconds: (performance.now() - startedMs) / 1000, readsMs, writesMs };
}

/** Returns the share of the processors that is in use while the benchmark rests. */
async function measureOtherLoad(): Promise<number> {
  const readIdleMs = () => cpus().reduce((total, { times }) => total + times.idle, 0) / cpus().length;
  const [idleBeforeMs, startedMs] = [readIdleMs(), performance.now()];
  await delay(500);
  return Math.max(0, 1 - (readIdleMs() - idleBeforeMs) / (performance.now() - startedMs));
}

function percentile(values: readonly number[], percent: number): number {
  return values.toSorted((a, b) => a - b)[Math.ceil((values.length * percent) / 100) - 1]!;
}

function renderRow(name: string, rounds: readonly Round[]): string {
  const reads = rounds.flatMap(({ readsMs }) => readsMs);
  const writes = rounds.flatMap(({ writesMs }) => writesMs);
  const durations = rounds.map(({ seconds }) => seconds);
  const latencies = [reads, writes].flatMap((values) =>
    [50, 99].map((percent) => `${percentile(values, percent).toFixed(1)} ms`),
  );
  const cells = [
    name,
    ...latencies,
    `${percentile(durations, 50).toFixed(1)} s`,
    reads.length + writes.length,
  ];
  return `| ${cells.join(' | ')} |`;
}

async function compare(vault: VaultNode, directory: string): Promise<string> {
  const takeSnapshot = async () => {
    const socket = join(directory, 'state/status.sock');
    const { stdout } = await run('curl', ['-sSf', '--unix-socket', socket, '-XPOST', 'http://d/snapshot']);
    if (JSON.parse(stdout).stored?.length !== 1) throw new Error('the daemon has stored no snapshot');
    return true;
  };
  const [file, headers] = [join(directory, 'curl.snap'), join(directory, 'headers')];
  await writeFile(headers, `X-Vault-Token: ${vault.rootToken}`);
  const download = async () => {
    await run('curl', [
      '-sSf',
      '-H',
      `@${headers}`,
      '-o',
      file,
      `${vault.address}/v1/sys/storage/raft/snapshot`,
    ]);
    await run('sync', [file]);
  };
  const variants = [
    { name: 'during our snapshot', work: takeSnapshot },
    { name: 'during `curl -o` and `sync`', work: download },
    { name: 'idle', work: () => delay(IDLE_MS) },
  ].map((variant) => ({ ...variant, rounds: [] as Round[] }));

  // This warms up both the daemon and the clients.
  await measureClients(vault, () => until('the first run of the daemon', takeSnapshot));
  const otherLoads: string[] = [];
  for (let round = 0; round < ROUNDS; round++) {
    for (const { work, rounds } of round % 2 === 0 ? variants : variants.toReversed()) {
      // Otherwise, a variant would wait for the disk to write what the previous one has left in memory.
      await run('sync');
      rounds.push(await measureClients(vault, work));
    }
    otherLoads.push(`${Math.round((await measureOtherLoad()) * 100)}%`);
  }

  const { version } = (await vault.request('GET', 'sys/health')).json;
  return `# What Vault's clients notice

\`node test/endurance/bench/clients.ts ${MEGABYTES} ${ROUNDS}\` sends ${REQUESTS_PER_SECOND} reads and ${REQUESTS_PER_SECOND} writes per second to a KV secrets engine, on one node of
HashiCorp Vault ${version} with ${MEGABYTES} MB. A running daemon stores its snapshot in a local directory, without encryption.
Vault, the daemon and the clients share the processors and the disk. No request failed.

The percentiles are over all requests of ${ROUNDS} rounds in alternating order.
${new Date().toISOString().slice(0, 10)}, ${cpus().length} processors (${cpus()[0]?.model}), Node ${process.versions.node}.
Processor use in the pause after each round, which reveals other load: ${otherLoads.join(', ')}.

| | read p50 | read p99 | write p50 | write p99 | median duration | requests |
| --- | --- | --- | --- | --- | --- | --- |
${variants.map(({ name, rounds }) => renderRow(name, rounds)).join('\n')}
`;
}

const scratch = await mkdtemp(join(tmpdir(), 'clients-'));
const vault = await startVault({ isBare: true, binary: await serverBinary(VAULT) });
try {
  await fillVault(vault, MEGABYTES * 1e6, 'clients');
  await vault.write('clients/read', { value: 'old' });
  const { roleId: role_id, secretId: secret_id } = await appRole(vault);
  const settings = {
    addr: vault.address,
    role_id,
    secret_id,
    retain: 1,
    spool_path: join(scratch, 'state'),
    local_storage: { path: join(scratch, 'snapshots') },
  };
  const config = join(scratch, 'snapshot.json');
  await writeFile(config, JSON.stringify(settings), { mode: 0o600 });

  const args = ['--max-semi-space-size=1', join(ROOT, 'dist/start.cjs'), '--config', config];
  const daemon = spawn(process.execPath, args, { env: { PATH: '/usr/bin:/bin' }, stdio: 'ignore' });
  const exited = once(daemon, 'exit');
  const page = await compare(vault, scratch).finally(() => daemon.kill());
  await exited;
  await writeFile(PAGE, page);
  console.log(page);
} finally {
  await removeVault(vault);
  await rm(scratch, { recursive: true, force: true });
}
