// Compares uploads and downloads with rclone, over a link with 50 ms of latency and 1 Gbit/s, and prints the
// results. It needs root, and MinIO from `npm run servers -- --full`.
//
// Usage: node test/endurance/bench/distant.ts [megabytes,megabytes,... [rounds [service]]]
// With a service, such as S3, it only prints the times of that service.
//
// The script starts itself again in a network namespace, where it runs the servers. distant/link.py connects
// that to a second namespace, in which rclone and distant/transfer.ts take turns.

import { execFile, spawn, spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { cpus, loadavg, tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { findDriver } from '../../../src/drivers/drivers.ts';
import { buildArchive, initializedVaultEntries } from '../../support/fixtures/archive.ts';
import { Authority, type ServerTls } from '../../support/helpers/certificates.ts';
import { ROOT } from '../../support/repository/root.ts';
import { RCLONE, serverBinary } from '../../support/servers/install/binaries.ts';
import { AZURITE_ACCOUNT, AZURITE_KEY, startAzurite } from '../../support/servers/storage/azurite.ts';
import { createGcsBucket, startFakeGcs } from '../../support/servers/storage/fake-gcs.ts';
import { startMinio } from '../../support/servers/storage/minio.ts';
import { bucketSettings, makeBucket } from '../../support/servers/storage/s3-server.ts';
import { removeVault, startVault } from '../../support/servers/vault/vault.ts';
import { appRole } from '../../support/servers/vault/vault-data.ts';
import type { DestinationOptions } from '../../support/storage/open-storage.ts';

const [sizes = '200', rounds = '3', onlyService] = process.argv.slice(2);
const ROUND_TRIP_MS = 50;
/** Round trips are counted on a link that is so slow that nothing else matters. */
const COUNTING_ROUND_TRIP_MS = 500;
const MEGABITS = 1_000;
const SECRET_BYTES = 500_000;
const BUCKET = 'distant';
const run = promisify(execFile);

interface Service {
  readonly destination: DestinationOptions;
  /** The type and the settings of rclone's remote. */
  readonly remote: Readonly<Record<string, string>>;
  stop(): Promise<void>;
}

const SERVICES: Readonly<Record<string, (tls: ServerTls) => Promise<Service>>> = {
  async S3(tls) {
    const minio = await startMinio({ tls });
    await makeBucket(minio, BUCKET);
    const { endpoint, accessKeyId: access_key_id, secretAccessKey: secret_access_key } = minio;
    return {
      destination: { kind: 'aws', block: bucketSettings(minio, BUCKET) },
      remote: { type: 's3', provider: 'Minio', endpoint, access_key_id, secret_access_key },
      stop: minio.stop,
    };
  },
  // This server has no TLS, because our driver would then ask for Google's credentials.
  async GCS() {
    const { endpoint, stop } = await startFakeGcs();
    await createGcsBucket(endpoint, BUCKET, {});
    return {
      destination: { kind: 'gcp', block: { bucket: BUCKET, endpoint } },
      remote: { type: 'gcs', endpoint: `${endpoint}/storage/v1/`, anonymous: 'true' },
      stop,
    };
  },
  async Azure(tls) {
    const { endpoint, service, stop } = await startAzurite({ tls });
    await service.createContainer(BUCKET);
    const login = { account_name: AZURITE_ACCOUNT, account_key: AZURITE_KEY };
    return {
      destination: { kind: 'azure', block: { ...login, container_name: BUCKET, endpoint } },
      remote: { type: 'azureblob', endpoint, account: AZURITE_ACCOUNT, key: AZURITE_KEY },
      stop,
    };
  },
};

interface Bench {
  /** The command that runs another command at the near end of the link. */
  readonly nsenter: readonly string[];
  readonly tls: ServerTls;
  readonly archive: string;
}

type Direction = 'upload' | 'download';

async function timeOurs({ nsenter, tls, archive }: Bench, service: Service, direction: Direction) {
  const transfer = [
    process.execPath,
    '--max-semi-space-size=1',
    join(import.meta.dirname, 'distant/transfer.ts'),
  ];
  const destination = JSON.stringify({ ...service.destination, caCert: tls.caFile });
  const name = 'raft_snapshot-1700000000000000000.snap';
  const { stdout } = await run('nsenter', [...nsenter, ...transfer, direction, destination, name, archive]);
  return Number(stdout);
}

/** Like ours, the time of rclone does not include its start. */
async function timeRclone({ nsenter, tls, archive }: Bench, { remote }: Service, direction: Direction) {
  const settings = Object.entries(remote).map(([key, value]) => [
    `RCLONE_CONFIG_FAR_${key.toUpperCase()}`,
    value,
  ]);
  const env = { PATH: process.env.PATH, SSL_CERT_FILE: tls.caFile, ...Object.fromEntries(settings) };
  const rclone = [...nsenter, await serverBinary(RCLONE), '--config', '/dev/null'];
  const time = (...args: readonly string[]) => secondsOf(() => run('nsenter', [...rclone, ...args], { env }));
  const [object, copy] = [`far:${BUCKET}/rclone.snap`, `${archive}.copy`];
  const seconds = await time('copyto', ...(direction === 'upload' ? [archive, object] : [object, copy]));
  await rm(copy, { force: true });
  return seconds - (await time('listremotes'));
}

/** Returns a row for each direction. Each round has a new server, so that no objects accumulate there. */
async function compare(bench: Bench, name: string, size: string): Promise<readonly string[]> {
  const times = { upload: [], download: [] } as Record<Direction, { ours: number; rclone: number }[]>;
  for (let round = 0; round < Number(rounds); round++) {
    const service = await SERVICES[name]!(bench.tls);
    try {
      for (const direction of ['upload', 'download'] as const) {
        const rcloneFirst = round % 2 === 1 ? await timeRclone(bench, service, direction) : undefined;
        const ours = await timeOurs(bench, service, direction);
        const rclone = rcloneFirst ?? (await timeRclone(bench, service, direction));
        times[direction].push({ ours, rclone });
        console.error(`${name}, ${size}, ${direction}: ${ours.toFixed(2)} s, rclone ${rclone.toFixed(2)} s`);
      }
    } finally {
      await service.stop();
    }
  }
  return Object.entries(times).map(([direction, runs]) => {
    const cells = [
      `${median(runs.map(({ ours }) => ours)).toFixed(2)} s`,
      `${median(runs.map(({ rclone }) => rclone)).toFixed(2)} s`,
      median(runs.map(({ ours, rclone }) => ours / rclone)).toFixed(2),
    ];
    return `| ${[name, size, direction, ...cells].join(' | ')} |`;
  });
}

/** Returns a row with the sequential round trips for a tiny snapshot, including those to connect. */
async function countRoundTrips(bench: Bench, name: string): Promise<string> {
  const service = await SERVICES[name]!(bench.tls);
  try {
    const seconds = [
      await timeOurs(bench, service, 'upload'),
      await timeRclone(bench, service, 'upload'),
      await timeOurs(bench, service, 'download'),
      await timeRclone(bench, service, 'download'),
      await timeWaitOfRun(bench, service),
    ];
    const counts = seconds.map((time) => Math.round((time * 1000) / COUNTING_ROUND_TRIP_MS));
    return `| ${[name, ...counts].join(' | ')} |`;
  } finally {
    await service.stop();
  }
}

/** Returns how much longer `--once` takes over the link than next to the server. */
async function timeWaitOfRun({ nsenter, tls }: Bench, { destination }: Service): Promise<number> {
  const directory = await mkdtemp(join(dirname(tls.caFile), 'run-'));
  // A Unix socket can be reached from both ends of the link, without any delay.
  const socket = join(directory, 'vault.sock');
  const vault = await startVault({ isBare: true, extraConfig: `listener "unix" { address = "${socket}" }` });
  try {
    const { roleId: role_id, secretId: secret_id } = await appRole(vault);
    const settings = { addr: `unix://${socket}`, role_id, secret_id, spool_path: directory, retain: 1 };
    const config = join(directory, 'snapshot.json');
    const block = { [findDriver(destination.kind)!.block]: destination.block };
    await writeFile(config, JSON.stringify({ ...settings, ...block }), { mode: 0o600 });
    const args = [join(ROOT, 'src/main.ts'), '--once', '--config', config];
    // The first run is different, because it finds an empty bucket.
    await run(process.execPath, args);
    const nearby = await secondsOf(() => run(process.execPath, args));
    return (await secondsOf(() => run('nsenter', [...nsenter, process.execPath, ...args]))) - nearby;
  } finally {
    await removeVault(vault);
  }
}

async function secondsOf(work: () => Promise<unknown>): Promise<number> {
  const startedMs = performance.now();
  await work();
  return (performance.now() - startedMs) / 1000;
}

function median(values: readonly number[]): number {
  return values.toSorted((a, b) => a - b)[Math.floor(values.length / 2)]!;
}

/** Measures each service with a snapshot of this size, over a new link, and returns the rows of all. */
async function measureServices(
  {
    tls,
    roundTripMs,
    bytes,
  }: { readonly tls: ServerTls; readonly roundTripMs: number; readonly bytes: number },
  measure: (bench: Bench, name: string) => Promise<string | readonly string[]>,
): Promise<string> {
  const archive = join(dirname(tls.caFile), 'archive.snap');
  const secrets = Array.from({ length: bytes / SECRET_BYTES }, (_, index) => ({
    key: `logical/11111111-1111-1111-1111-111111111111/${String(index).padStart(8, '0')}`,
    value: randomBytes(SECRET_BYTES),
  }));
  const entries = [...initializedVaultEntries(), ...secrets];
  await writeFile(archive, buildArchive({ entries, level: 0 }), { flush: true });
  const linkArgs = [join(import.meta.dirname, 'distant/link.py'), `${roundTripMs}`, `${MEGABITS}`];
  const link = spawn('python3', linkArgs, { stdio: ['pipe', 'pipe', 'inherit'] });
  await once(link.stdout, 'data');
  try {
    const bench = { nsenter: ['--net', '--target', `${link.pid}`], tls, archive };
    const rows = [];
    for (const name of onlyService ? [onlyService] : Object.keys(SERVICES))
      rows.push(await measure(bench, name));
    return rows.flat().join('\n');
  } finally {
    link.stdin.end();
    await once(link, 'close');
  }
}

async function writePage(tls: ServerTls): Promise<void> {
  await run('ip', ['link', 'set', 'lo', 'up']);
  const timeRows: string[] = [];
  for (const megabytes of sizes.split(',').map(Number)) {
    const setup = { tls, roundTripMs: ROUND_TRIP_MS, bytes: megabytes * 1_000_000 };
    timeRows.push(await measureServices(setup, (bench, name) => compare(bench, name, `${megabytes} MB`)));
  }
  const load = loadavg()[0]?.toFixed(1);
  const countingSetup = { tls, roundTripMs: COUNTING_ROUND_TRIP_MS, bytes: 0 };
  const countRows = onlyService ? '' : await measureServices(countingSetup, countRoundTrips);

  const { stdout: rcloneVersion } = await run(await serverBinary(RCLONE), ['version']);
  const page = `# Distant buckets

\`node test/endurance/bench/distant.ts\` compares our transfers with \`rclone copyto\` and its defaults, over a link
with a round trip of ${ROUND_TRIP_MS} ms and ${MEGABITS} Mbit/s. The link delays IP packets between two network namespaces, so TCP's windows
are real. Our times include the spool, the verification of the archive and the manifest. Neither time includes the start
of the process. The servers are MinIO and Azurite with TLS, and fake-gcs-server without, on the same processors.
Above 256 MiB, rclone downloads over four connections. We always use one, so a larger download can fall behind.

Medians of ${rounds} rounds, ${new Date().toISOString().slice(0, 10)}, ${cpus().length} processors (${cpus()[0]?.model}), load ${load}, Node ${process.versions.node}, ${rcloneVersion.split('\n')[0]}.

| service | size | | time | rclone | to rclone |
| --- | --- | --- | --- | --- | --- |
${timeRows.join('\n')}

## Round trips

A small snapshot takes as long as its sequential round trips, including those to connect. We transfer two objects, the
snapshot and its manifest, and rclone only one. A whole run also lists the bucket, updates the catalog and deletes an old
snapshot.

| service | upload | rclone | download | rclone | a whole \`--once\` |
| --- | --- | --- | --- | --- | --- |
${countRows}
`;
  console.log(page);
}

/** Runs this script in a new network namespace, and makes it trust the certificate of the servers. */
async function restartInNamespace(): Promise<void> {
  const directory = await mkdtemp(join(tmpdir(), 'distant-'));
  try {
    const authority = await Authority.create(directory);
    const certificate = await authority.issue('server', { usage: 'server', names: ['IP:127.0.0.1'] });
    const { caFile } = authority;
    const env = {
      ...process.env,
      NODE_EXTRA_CA_CERTS: caFile,
      BENCH_TLS: JSON.stringify({ ...certificate, caFile }),
    };
    process.exitCode =
      spawnSync('unshare', ['--net', ...process.argv], { env, stdio: 'inherit' }).status ?? 1;
  } finally {
    await rm(directory, { recursive: true });
  }
}

const { BENCH_TLS } = process.env;
await (BENCH_TLS ? writePage(JSON.parse(BENCH_TLS)) : restartInNamespace());
