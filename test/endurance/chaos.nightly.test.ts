// Kills daemons, Vault nodes and the S3 server at random moments, and reads all destinations in the meantime.

import { setTimeout as delay } from 'node:timers/promises';
import { expect, it, onTestFailed, onTestFinished } from 'vitest';
import { NEVER_ABORTED } from '../../src/base/async/timeout.ts';
import { takenAt } from '../../src/core/snapshot/name.ts';
import { hasCode } from '../../src/errors.ts';
import { controlSocketPath, sendControlRequest } from '../../src/monitoring/http/control-client.ts';
import type { Status } from '../support/fixtures/example-states.ts';
import { leftoversIn } from '../support/fixtures/program-fixture.ts';
import { SEED, SeededRandom } from '../support/helpers/seeded-random.ts';
import { until } from '../support/helpers/wait.ts';
import { expectCompleteAt, localDestination, type TestDestination } from '../support/program/destinations.ts';
import { linesOf, READABLE_LOG } from '../support/program/log-lines.ts';
import { startMinio } from '../support/servers/storage/minio.ts';
import { startCluster } from '../support/servers/vault/cluster.ts';
import { appRole } from '../support/servers/vault/vault-data.ts';
import { s3Destination } from '../support/storage/buckets.ts';
import { openStorage } from '../support/storage/open-storage.ts';
import { BUCKET, type NodeHost, startDaemonWithHostname, startHosts } from './hosts.ts';

const { VAULT_SNAPSHOTD_TEST_CHAOS_MINUTES: minutes = '3' } = process.env;
const INTERVAL_MS = 10_000;
const RETAINED = 10;
/** Daemons are killed most often. */
const ACTIONS = ['killDaemon', 'killDaemon', 'killDaemon', 'stepDown', 'killVault', 'killStore'] as const;
/** The longest time from the start of a run to the first byte from Vault. */
const MAX_RUN_START_MS = 60_000;

it(
  'shows only complete snapshots and a correct status, whatever is killed',
  async () => {
    const minio = await startMinio();
    onTestFinished(() => minio.stop());
    const cluster = await startCluster(3, { hasElections: true });
    onTestFinished(() => cluster.remove());
    const role = await appRole(await cluster.leader());
    const settings = {
      ...READABLE_LOG,
      frequency: `${INTERVAL_MS / 1000}s`,
      retain: RETAINED,
      stall_timeout: '5s',
    };
    const hosts = await startHosts(cluster, role, minio, () => settings);
    onTestFailed(() => {
      for (const { name, daemon } of hosts) process.stderr.write(`${name}:\n${daemon.lines.join('\n')}\n`);
    });
    const bucket = {
      name: 'aws',
      prefix: 'raft_snapshots',
      storage: openStorage(s3Destination(minio, BUCKET)),
    } as TestDestination;
    const destinations = [
      bucket,
      ...hosts.map(({ name, destination }) => localDestination(name, destination)),
    ];

    /** The times of all snapshots that were ever visible at a destination. */
    const seen = new Set<string>();
    let listings = 0;
    const checkDestination = async (destination: TestDestination) => {
      const checksums = await expectCompleteAt(destination).catch((error: unknown) => {
        // These errors are expected: a snapshot was deleted after it was listed, or the S3 server is down.
        if (!hasCode(error, 'not_found', 'storage_unavailable', 'storage_failed')) throw error;
      });
      for (const name of checksums?.keys() ?? []) seen.add(takenAt(name)!.toISOString());
      if (checksums) listings++;
    };

    /** The times of the latest snapshots, according to the daemons' status. */
    const reported = new Set<string>();
    const readStatus = async ({ state }: NodeHost) => {
      const status = (await sendControlRequest(
        controlSocketPath(state),
        'GET',
        '/status',
        NEVER_ABORTED,
      ).catch(() => undefined)) as Status;
      for (const { latest } of status?.clusters[0]?.destinations ?? []) if (latest) reported.add(latest);
    };

    const ended = new AbortController();
    const repeat = async (work: () => Promise<void>) => {
      while (!ended.signal.aborted) {
        await work();
        await delay(200);
      }
    };
    const watching = Promise.all([
      ...destinations.map((destination) => repeat(() => checkDestination(destination))),
      ...hosts.map((host) => repeat(() => readStatus(host))),
    ]);

    const random = new SeededRandom(SEED);
    /** The times of the delivered snapshots, according to the daemons' logs. */
    const delivered = new Set<string>();
    const collect = ({ daemon }: NodeHost) => {
      for (const { key } of linesOf(daemon, 'snapshot_delivered'))
        delivered.add(takenAt(String(key).split('/').at(-1)!)!.toISOString());
    };
    const killDaemon = async () => {
      const host = random.pick(hosts);
      host.daemon.signal('SIGKILL');
      await host.daemon.ended;
      collect(host);
      host.daemon = startDaemonWithHostname(host);
    };
    const killVault = async () => {
      const { killed } = await cluster.killLeader();
      await killed.start();
      await killed.unseal();
    };
    const killStore = async () => {
      await minio.child.kill();
      await minio.restart();
    };
    const actions = { killDaemon, stepDown: () => cluster.stepDown(), killVault, killStore };
    const counts = { killDaemon: 0, stepDown: 0, killVault: 0, killStore: 0 };
    const causeChaos = async () => {
      for (const endMs = Date.now() + Number(minutes) * 60_000; Date.now() < endMs; ) {
        // Most runs are shorter than this, so some of them finish.
        await delay(random.integerBelow(1.5 * INTERVAL_MS));
        const action = random.pick(ACTIONS);
        await actions[action]();
        counts[action]++;
      }
    };
    await Promise.race([causeChaos(), watching]);

    // Without further kills, everything recovers and no leftovers remain.
    const levels = async () => {
      const statuses = hosts.map(
        async ({ state }) =>
          (await sendControlRequest(controlSocketPath(state), 'GET', '/status', NEVER_ABORTED)) as Status,
      );
      return (await Promise.all(statuses)).map(({ clusters: [status] }) => status!.level);
    };
    await until('all to be good', async () => (await levels()).every((level) => level === 'good'));
    ended.abort();
    await watching;

    for (const { daemon } of hosts) daemon.signal('SIGTERM');
    for (const host of hosts) {
      expect((await host.daemon.ended).code).toBe(0);
      collect(host);
      expect(await leftoversIn(host.state)).toEqual([]);
    }
    await Promise.all(destinations.map(checkDestination));

    console.log(JSON.stringify({ ...counts, listings, seen: seen.size, delivered: delivered.size }));
    expect([...delivered].filter((time) => !seen.has(time))).toEqual([]);
    // Until the daemon lists the destination again, its status shows when the run started.
    const isVisible = (time: string) =>
      [...seen].some(
        (seenTime) => seenTime >= time && Date.parse(seenTime) < Date.parse(time) + MAX_RUN_START_MS,
      );
    expect([...reported].filter((time) => !isVisible(time))).toEqual([]);
    expect(counts.killDaemon).toBeGreaterThan(0);
  },
  4 * 3_600_000,
);
