// One real daemon backs up 300 clusters every hour, and their bucket is down for 20 minutes. Time, Vault and the
// bucket are simulated. To read the messages and the output of `status`, set `SIM_LOG=1`.

import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { writeFile } from 'node:fs/promises';
import type { ClientRequest } from 'node:http';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { MINUTE_MS } from '../../../src/base/units.ts';
import { run } from '../../../src/cli/run.ts';
import { load } from '../../../src/configuration/load.ts';
import { DEFAULT_PARTS, type ReplaceableParts } from '../../../src/daemon/cluster-runner.ts';
import { runDaemon } from '../../../src/daemon/daemon.ts';
import { FakeHost } from '../../support/fakes/fake-host.ts';
import { EXAMPLE_FACTS, FakeVault } from '../../support/fakes/fake-vault.ts';
import { WebReceiver } from '../../support/fakes/web-receiver.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { SeededRandom } from '../../support/helpers/seeded-random.ts';
import { type Objects, simulatedDrivers } from './model/destinations.ts';
import { replace } from './model/replace.ts';
import { overSocket, passTime, START_MS, startTime } from './model/time.ts';

const NAMES = Array.from({ length: 300 }, (_, index) => `team-${String(index + 1).padStart(3, '0')}`);
/** By this time, the clusters that have started together list the bucket at different times. */
const OUTAGE_START_MS = START_MS + 30 * MINUTE_MS;
const OUTAGE_END_MS = OUTAGE_START_MS + 20 * MINUTE_MS;

interface Group {
  readonly kind: string;
  readonly ids: readonly string[];
}

interface ChatMessage {
  readonly at: string;
  readonly text: string;
  readonly firing: readonly Group[];
  readonly resolved: readonly Group[];
}

it('tells the outage of a bucket with 300 clusters in a few messages, and in time for each cluster', async () => {
  const { bucket, chat, pagerDuty, logged, status, stop } = await startFleet();
  await passTime(OUTAGE_START_MS);
  const healthyStatus = await status();
  bucket.isDown = true;
  await passTime(OUTAGE_END_MS);
  const outageStatus = await status();
  bucket.isDown = false;
  await passTime(OUTAGE_END_MS + 12 * MINUTE_MS);
  const messages = chat.received.map(({ body }): ChatMessage => JSON.parse(body));
  const events = pagerDuty.received.map(({ body }) => JSON.parse(body));
  await stop();

  // The log gets each alert as soon as it is confirmed, so it shows how long the chat had to wait.
  const delaysMs = [...logged].map(([id, loggedMs]) => {
    const message = messages.find(({ firing, resolved }) => idsOf([...firing, ...resolved]).includes(id));
    return Date.parse(message?.at ?? '') - loggedMs;
  });
  if (process.env.SIM_LOG) {
    const texts = messages.map(({ at, text }) => `[${at}]\n${text}`);
    const figures = `${messages.length} messages, ${logged.size} clusters, delays up to ${Math.max(...delaysMs)} ms`;
    process.stderr.write([healthyStatus, outageStatus, ...texts, `${figures}\n`].join('\n'));
  }

  expect(logged.size).toBeGreaterThan(75);
  expect(messages.length).toBeLessThanOrEqual(6);
  expect(delaysMs[0]).toBe(0);
  expect(Math.max(...delaysMs)).toBeLessThanOrEqual(5 * MINUTE_MS);
  const allIds = [...logged.keys()].sort();
  expect(idsOf(messages.flatMap(({ resolved }) => resolved)).sort()).toEqual(allIds);
  expect(messages.at(-1)?.text).toMatch(/^resolved: \d+ clusters \(all resolved\)/);

  const incidents = Object.groupBy(events, ({ event_action }) => event_action);
  for (const action of ['trigger', 'resolve'])
    expect([...new Set(incidents[action]?.map(({ dedup_key }) => dedup_key))].sort()).toEqual(allIds);

  for (const screen of [healthyStatus, outageStatus])
    expect(screen.split('\n').length).toBeLessThanOrEqual(24);
  expect(outageStatus.match(/^(FAIL|WARN)/gm)).toEqual(['WARN']);
});

function idsOf(groups: readonly Group[]): string[] {
  return groups.flatMap(({ ids }) => ids);
}

/** Starts the simulated clock and the daemon. `logged` gets the time at which each alert first reaches the log. */
async function startFleet() {
  const directory = await scratchDirectory();
  const [chat, pagerDuty] = [await WebReceiver.start(), await WebReceiver.start()];
  const path = join(directory, 'snapshot.json');
  const settings = {
    frequency: '1h',
    retain: 24,
    role_id: 'role',
    secret_id: 'secret',
    spool_path: join(directory, 'state'),
    log: { format: 'json' },
    aws_storage: { where: '{cluster}' },
    notify: { webhook: [chat.address, { url: pagerDuty.address, format: 'pagerduty', secret: 'key' }] },
    clusters: Object.fromEntries(NAMES.map((name) => [name, { addr: [`https://${name}.example:8200`] }])),
  };
  await writeFile(path, JSON.stringify(settings), { mode: 0o600 });

  const random = new SeededRandom(1);
  startTime(() => random.next());
  // The real load of the process would decide how fast the clusters start.
  replace(performance, 'eventLoopUtilization', () => ({ utilization: 0 }));
  waitForHttpRequests();

  const logged = new Map<string, number>();
  const host = {
    ...new FakeHost({}),
    err(line: string) {
      const { event, cluster, id } = JSON.parse(line);
      if (event === 'problem' && !logged.has(`${cluster}/${id}`)) logged.set(`${cluster}/${id}`, Date.now());
    },
  };
  const bucket = { isDown: false };
  const kinds = driversOf(bucket);
  const stopping = new AbortController();
  const running = runDaemon(
    { host: host as never, path, isWatcher: false, parts: PARTS, load: () => load({ path, env: {}, kinds }) },
    { stop: stopping.signal, abort: stopping.signal, onHangup: () => undefined },
  );

  const status = async () => {
    const argv = ['status', '--config', path];
    const terminal = new FakeHost({
      argv,
      env: { NO_COLOR: '1' },
      isStdoutTerminal: true,
      columns: () => 80,
    });
    await run(terminal);
    return terminal.stdout + terminal.stderr;
  };
  const stop = async () => {
    stopping.abort();
    await passTime(Date.now() + MINUTE_MS);
    await running;
  };
  return { bucket, chat, pagerDuty, logged, status, stop };
}

/** Keeps the simulated clock from advancing while the daemon calls a webhook. */
function waitForHttpRequests(): void {
  const onRequest = (message: unknown) => {
    const { request } = message as { readonly request: ClientRequest };
    void overSocket(once(request, 'close'));
  };
  subscribe('http.client.request.created', onRequest);
  onTestFinished(() => void unsubscribe('http.client.request.created', onRequest));
}

function driversOf(bucket: { readonly isDown: boolean }) {
  const prefixes = new Map<string, Objects>(NAMES.map((name) => [name, new Map()]));
  return simulatedDrivers((name) => ({
    objects: prefixes.get(name)!,
    isOurs: true,
    fault: () => (bucket.isDown ? 'down' : undefined),
    hasArchiveTier: () => false,
    onManifest: () => undefined,
    onRetention: () => undefined,
    onDelete: () => undefined,
    isDead: () => false,
  }));
}

/** Each cluster has its own ID, which decides its time within the hour. */
const PARTS: ReplaceableParts = {
  // The real processor is always busy with the simulation, but the simulated one never is.
  waitUntilIdle: async () => {},
  openCluster(configuration, options) {
    const opened = DEFAULT_PARTS.openCluster(configuration, options);
    const vault = new FakeVault();
    vault.facts = { ...EXAMPLE_FACTS, cluster_id: `id-of-${configuration.key}` };
    return { ...opened, cluster: { ...opened.cluster, vault } };
  },
};
