// Takes a snapshot every second and looks for leaks. The script exits with 1 if the daemon's memory or file
// descriptors grow. Each sample adds 1 MB to the snapshots.
//
// Usage, after `npm run build`: node test/endurance/bench/soak.ts [minutes]

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdir, mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as delay } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import { ROOT } from '../../support/repository/root.ts';
import { startMinio } from '../../support/servers/storage/minio.ts';
import { bucketSettings, makeBucket } from '../../support/servers/storage/s3-server.ts';
import { removeVault, startVault } from '../../support/servers/vault/vault.ts';
import { appRole, fillVault } from '../../support/servers/vault/vault-data.ts';

const MINUTES = Number(process.argv[2] ?? 20);
const SNAPSHOT_BYTES = 2_000_000;
const GROWTH_BYTES = 1_000_000;
const SAMPLE_MS = 10_000;
const BUCKET = 'soak-snapshots';

/** The state of the daemon at one moment. */
interface Sample {
  readonly residentMb: number;
  readonly heapMb: number;
  readonly descriptors: number;
}

/** `allowed` is the growth from the second quarter to the last one. Memory varies with garbage collection. */
const METRICS: readonly { readonly name: keyof Sample; readonly title: string; readonly allowed: number }[] =
  [
    { name: 'residentMb', title: 'resident, MB', allowed: 10 },
    { name: 'heapMb', title: 'heap after garbage collection, MB', allowed: 3 },
    { name: 'descriptors', title: 'descriptors', allowed: 2 },
  ];

/** Shows the median of each quarter. In the first one, caches and heap are still growing. */
function renderTable(samples: readonly Sample[]): string {
  const rows = METRICS.map(({ name, title }) => {
    const highest = Math.max(...samples.map((sample) => sample[name]));
    return `| ${[title, ...mediansByQuarter(samples, name).map(rounded), rounded(highest)].join(' | ')} |`;
  });
  return [
    '| | 1st quarter | 2nd | 3rd | 4th | highest |',
    '| --- | --- | --- | --- | --- | --- |',
    ...rows,
  ].join('\n');
}

/** Returns a line for each metric that grew too much. */
function findGrowth(samples: readonly Sample[]): readonly string[] {
  return METRICS.flatMap(({ name, title, allowed }) => {
    const [, second = 0, , last = 0] = mediansByQuarter(samples, name);
    return last - second > allowed
      ? [`${title}: ${rounded(second)} in the second quarter, ${rounded(last)} in the last`]
      : [];
  });
}

function mediansByQuarter(samples: readonly Sample[], name: keyof Sample): readonly number[] {
  const length = samples.length / 4;
  return [0, 1, 2, 3].map((quarter) =>
    median(
      samples
        .slice(Math.floor(quarter * length), Math.floor((quarter + 1) * length))
        .map((sample) => sample[name]),
    ),
  );
}

function median(values: readonly number[]): number {
  return values.toSorted((a, b) => a - b)[Math.floor(values.length / 2)] ?? 0;
}

function rounded(value: number): string {
  return Number.isInteger(value) ? `${value}` : value.toFixed(1);
}

/** This module runs inside the daemon, and reports the size of the heap after a garbage collection. */
const SAMPLER = `
import { renameSync, writeFileSync } from 'node:fs';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
setFlagsFromString('--expose-gc');
const collect = runInNewContext('gc');
setInterval(() => {
  collect();
  writeFileSync(process.env.SOAK_FILE + '.new', String(process.memoryUsage().heapUsed));
  renameSync(process.env.SOAK_FILE + '.new', process.env.SOAK_FILE);
}, ${SAMPLE_MS / 2}).unref();
`;

async function sampleOf(pid: number, heapFile: string): Promise<Sample> {
  const status = await readFile(`/proc/${pid}/status`, 'utf8');
  return {
    residentMb: (Number(/^VmRSS:\s+(\d+)/m.exec(status)?.[1]) * 1024) / 1e6,
    heapMb: Number(await readFile(heapFile, 'utf8')) / 1e6,
    descriptors: (await readdir(`/proc/${pid}/fd`)).length,
  };
}

const scratch = await mkdtemp(join(tmpdir(), 'soak-'));
const [vault, minio] = await Promise.all([startVault({ isBare: true }), startMinio()]);
try {
  await makeBucket(minio, BUCKET);
  const { roleId, secretId } = await appRole(vault, { settings: { token_ttl: '2m', token_max_ttl: '7m' } });
  await fillVault(vault, SNAPSHOT_BYTES);
  const config = join(scratch, 'snapshot.json');
  const sampler = join(scratch, 'sampler.mjs');
  const heapFile = join(scratch, 'heap');
  await mkdir(join(scratch, 'state'));
  await writeFile(sampler, SAMPLER);
  const settings = {
    addr: vault.address,
    role_id: roleId,
    secret_id: secretId,
    frequency: '1s',
    retain: 10,
    spool_path: join(scratch, 'state'),
    log: { format: 'json' },
    local_storage: { path: join(scratch, 'snapshots') },
    aws_storage: bucketSettings(minio, BUCKET),
  };
  await writeFile(config, JSON.stringify(settings), { mode: 0o600 });

  const env = {
    PATH: `${dirname(process.execPath)}:/usr/bin:/bin`,
    HOME: scratch,
    NODE_OPTIONS: `--import=${pathToFileURL(sampler).href}`,
    SOAK_FILE: heapFile,
  };
  const child = spawn(join(ROOT, 'bin/vault-snapshotd'), ['--config', config], {
    env,
    stdio: ['ignore', 'ignore', 'pipe'],
  });
  let runs = 0;
  createInterface({ input: child.stderr }).on('line', (text) => {
    const { event, level } = JSON.parse(text) as { readonly event: string; readonly level: string };
    if (event === 'run_done') runs++;
    else if (level !== 'info' && event !== 'tick_skipped') console.log(text);
  });
  const exited = once(child, 'exit');

  const samples: Sample[] = [];
  const startedMs = performance.now();
  while (performance.now() - startedMs < MINUTES * 60_000 && child.exitCode === null) {
    await delay(SAMPLE_MS);
    await fillVault(vault, GROWTH_BYTES, `growth-${samples.length}`);
    samples.push(await sampleOf(child.pid ?? 0, heapFile));
  }
  child.kill('SIGTERM');
  const [code] = (await exited) as [number | null];
  console.log(`Node ${process.versions.node}, ${MINUTES} minutes, exit code ${code}, ${runs} snapshots\n`);
  console.log(renderTable(samples));
  const growth = findGrowth(samples);
  for (const line of growth) console.log(`GREW: ${line}`);
  process.exitCode = growth.length > 0 || code !== 0 ? 1 : 0;
} finally {
  await Promise.all([removeVault(vault), minio.stop()]);
  await rm(scratch, { recursive: true, force: true });
}
