// One daemon backs up many clusters. They are all the same real server, and all snapshots are due in the same
// second. The script exits with 1 if a cluster misses an interval.
//
// Usage, after `npm run build:binary`: node test/endurance/bench/fleet.ts [clusters [minutes [executable]]]

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdir, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { type AddressInfo, connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { pipeline } from 'node:stream';
import { setTimeout as delay } from 'node:timers/promises';
import { ROOT } from '../../support/repository/root.ts';
import { removeVault, startVault } from '../../support/servers/vault/vault.ts';
import { appRole } from '../../support/servers/vault/vault-data.ts';

const [CLUSTERS = 1000, MINUTES = 14] = process.argv.slice(2).map(Number);
const INTERVAL_SECONDS = 240;
const PROGRAM = process.argv[4] ?? join(ROOT, 'dist/vault-snapshotd');

/** Returns another URL for the server, because the daemon refuses two clusters with the same one. */
async function forward(address: string): Promise<string> {
  const port = Number(new URL(address).port);
  const server = createServer((client) => pipeline(client, connect(port, '127.0.0.1'), client, () => {}));
  await once(server.listen(0, '127.0.0.1').unref(), 'listening');
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

const scratch = await mkdtemp(join(tmpdir(), 'fleet-'));
const vault = await startVault({ isBare: true });
try {
  const { roleId: role_id, secretId: secret_id } = await appRole(vault);
  const names = Array.from({ length: CLUSTERS }, (_, index) => `cluster-${index}`);
  const clusters_dir = join(scratch, 'clusters');
  await mkdir(clusters_dir);
  for (const name of names)
    await writeFile(join(clusters_dir, `${name}.yaml`), `addr: [${await forward(vault.address)}]`);
  const config = join(scratch, 'snapshot.json');
  const settings = {
    clusters_dir,
    role_id,
    secret_id,
    // With a cron schedule, two versions that run side by side take the same number of snapshots.
    frequency: `*/${INTERVAL_SECONDS / 60} * * * *`,
    retain: 2,
    spool_path: join(scratch, 'state'),
    log: { format: 'json' },
    local_storage: { path: join(scratch, 'snapshots/{cluster}') },
  };
  await writeFile(config, JSON.stringify(settings), { mode: 0o600 });

  const env = { PATH: '/usr/bin:/bin', HOME: scratch };
  const daemon = spawn(PROGRAM, ['--config', config], { env, stdio: ['ignore', 'ignore', 'pipe'] });
  const exited = once(daemon, 'exit');
  const lastMs = new Map(names.map((name) => [name, performance.now()]));
  const gapSeconds: number[] = [];
  const endGap = (cluster: string) => {
    gapSeconds.push((performance.now() - lastMs.get(cluster)!) / 1000);
    lastMs.set(cluster, performance.now());
  };
  let warnings = 0;
  createInterface({ input: daemon.stderr }).on('line', (text) => {
    const { event, level, cluster } = JSON.parse(text);
    if (event === 'run_done') endGap(cluster);
    else if (level !== 'info' && warnings++ < 10) console.log(text);
  });
  await delay(MINUTES * 60_000);

  const snapshots = gapSeconds.length;
  for (const name of names) endGap(name);
  const maxGapSeconds = Math.max(...gapSeconds);
  const read = (file: string) => readFile(`/proc/${daemon.pid}/${file}`, 'utf8');
  const megabytes = (Number(/VmHWM:\s+(\d+)/.exec(await read('status'))?.[1]) * 1024) / 1e6;
  // The processor times are in hundredths of a second.
  const [user = 0, system = 0] = (await read('stat')).split(' ').slice(13, 15).map(Number);
  daemon.kill();
  await exited;
  console.log(`${CLUSTERS} clusters, ${MINUTES} minutes: ${snapshots} snapshots, ${warnings} warnings`);
  console.log(`longest gap: ${maxGapSeconds.toFixed(0)} s, with an interval of ${INTERVAL_SECONDS} s`);
  console.log(`${megabytes.toFixed(0)} MB, ${((user + system) / MINUTES / 60).toFixed(0)}% of one core`);
  process.exitCode = maxGapSeconds > 1.5 * INTERVAL_SECONDS || warnings > 0 ? 1 : 0;
} finally {
  await removeVault(vault);
  await rm(scratch, { recursive: true, force: true });
}
