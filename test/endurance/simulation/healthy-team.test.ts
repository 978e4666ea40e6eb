// A healthy team that does normal things gets no alert, or one that it expects, and no standby stands in.
// model/scenario.ts explains the clock, and how to print a timeline.

import { describe, expect, it } from 'vitest';
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../../src/base/units.ts';
import { findOpenAlerts } from './checks/silence.ts';
import { changeLeader } from './events/events.ts';
import type { SimulatedHost } from './model/host.ts';
import { LAYOUTS, playScenario, SCRIPT_START_MS, type Setup } from './model/scenario.ts';
import { manifestIn, type SimulatedCluster, simulatedSnapshotsIn } from './model/simulated-cluster.ts';
import { passTime } from './model/time.ts';

const SETUPS = [
  ...Object.entries(LAYOUTS).map(([layout, destinations]) => ({ layout, destinations })),
  { layout: 'a write-only bucket', destinations: ['hourly'] as const, isWriteOnly: true },
].flatMap((setup) => [true, false].map((hasCanary) => ({ ...setup, hasCanary })));

const NEXT_SNAPSHOT_MS = SCRIPT_START_MS + 40 * MINUTE_MS;

describe.each(SETUPS)('with $layout, canary: $hasCanary', (setup) => {
  it('stays quiet during rolling reboots, even while a snapshot becomes due', async () => {
    await expectQuiet({ ...setup, hasRealPace: true }, async (cluster) => {
      await wait(80 * MINUTE_MS);
      for (const host of cluster.hosts.toReversed()) await reboot(host, cluster);
      await wait(2 * HOUR_MS);
      for (const host of cluster.hosts) await reboot(host, cluster);
    });
  });

  it('stays quiet during failovers', async () => {
    await expectQuiet(setup, async (cluster) => {
      for (const minutes of [39, 2, 150, 29, 200]) {
        await wait(minutes * MINUTE_MS);
        changeLeader(cluster, cluster.leader.hostIndex + 1);
      }
    });
  });

  it('stays quiet if a standby returns after two days', async () => {
    await expectQuiet(setup, async (cluster) => {
      await reboot(cluster.hosts[1]!, cluster, 2 * DAY_MS);
    });
  });

  it('stays quiet after a restore, even on a new node', async () => {
    await expectQuiet(setup, async (cluster) => {
      const { leaderHost, contents, hosts } = cluster;
      await wait(4 * HOUR_MS);
      const objects = leaderHost.objectsAt(setup.destinations[0]!);
      contents.restore(manifestIn(objects, simulatedSnapshotsIn(objects)[3]!.name));
      hosts[2]!.kill();
      hosts[2]!.loseState();
      hosts[2]!.start();
    });
  });

  it('stays quiet during the nightly pause of a cron schedule, even after a reboot', async () => {
    await expectQuiet({ ...setup, frequency: '0 6-22 * * *' }, async (cluster) => {
      await wait(5 * HOUR_MS);
      await reboot(cluster.leaderHost, cluster);
      await wait(4 * HOUR_MS);
    });
  });
});

/** `init` configures a canary. The README's setup has none. */
const FIRST_SETUPS = [
  { name: '"init" for a bucket', destinations: ['hourly'], hasCanary: true, hasRealPace: true },
  { name: '"init local"', destinations: ['disk'], hasCanary: true, hasRealPace: true },
  { name: 'the README', destinations: ['disk'], hasCanary: false, hasRealPace: true },
] as const;

describe.each(FIRST_SETUPS)('with the configuration from $name', (setup) => {
  it.each([
    { when: 'after', seconds: 30, leaderIndex: 0 },
    { when: 'before', seconds: -10, leaderIndex: 0 },
    { when: 'before', seconds: -10, leaderIndex: 1 },
  ])('opens one incident if all nodes are sealed for three hours just $when a snapshot, and vault-$leaderIndex leads then', async ({
    seconds,
    leaderIndex,
  }) => {
    const unsealedMs = NEXT_SNAPSHOT_MS + seconds * 1_000 + 3 * HOUR_MS;
    const { deliveries } = await playScenario(setup, async (cluster) => {
      await passTime(unsealedMs - 3 * HOUR_MS);
      // An operator unseals the nodes one after the other, and the last one leads.
      for (const index of [0, 1, 2])
        cluster.break(`vault${index}`, 'sealed', 3 * HOUR_MS + (index === leaderIndex ? 50_000 : 0));
      await passTime(unsealedMs);
      if (leaderIndex !== 0) cluster.leader = { hostIndex: leaderIndex, sinceMs: Date.now() };
      await wait(20 * MINUTE_MS);
    });

    const warnings = setup.hasCanary ? [] : ['attention shop/vault/vault-1', 'attention shop/vault/vault-2'];
    const firing = deliveries.filter(({ status }) => status !== 'resolved');
    const others = firing.filter(({ id }) => id !== 'shop/vault').map(({ status, id }) => `${status} ${id}`);
    expect([...new Set(others)].sort()).toEqual(warnings);
    expect(firing).toContainEqual(expect.objectContaining({ id: 'shop/vault', status: 'failing' }));
    expect(firing.filter(({ atMs, receiver }) => receiver === 'chat' && atMs > unsealedMs)).toEqual([]);
    expect(findOpenAlerts(deliveries, unsealedMs + 5 * MINUTE_MS)).toEqual([]);
  });

  it('sends at most one alert about a node that joins after an hour, and resolves it', async () => {
    const { deliveries, endMs } = await playScenario(setup, async (cluster) => {
      const host = cluster.hosts[2]!;
      await wait(35 * MINUTE_MS);
      host.kill();
      host.replace('vault-3');
      cluster.break('vault2', 'not joined', 65 * MINUTE_MS);
      host.start();
      await wait(100 * MINUTE_MS);
    });

    const firing = deliveries.filter(({ receiver, status }) => receiver === 'chat' && status !== 'resolved');
    expect(firing).toMatchObject([{ hostIndex: 2, text: expect.stringContaining('not initialized') }]);
    expect(findOpenAlerts(deliveries, endMs)).toEqual([]);
  });
});

it.each([
  { minutes: 1, destinations: ['hourly'], hasCanary: true },
  { minutes: 3, destinations: ['hourly', 'disk'], hasCanary: false },
  { minutes: 8, destinations: ['hourly'], hasCanary: true },
  { minutes: 8, destinations: ['hourly', 'disk'], hasCanary: false },
] as const)('stays quiet if the bucket is away for $minutes minutes at the scheduled time, with $destinations', async ({
  minutes,
  ...setup
}) => {
  await expectQuiet({ ...setup, hasRealPace: true }, async (cluster) => {
    await passTime(NEXT_SNAPSHOT_MS - 5_000);
    cluster.break('hourly', 'down', minutes * MINUTE_MS);
  });
});

/** Plays the script, and two more hours. */
async function expectQuiet(
  setup: Setup,
  script: (cluster: SimulatedCluster) => Promise<void>,
): Promise<void> {
  const { deliveries, uploads, endMs } = await playScenario(setup, async (cluster) => {
    await script(cluster);
    await wait(2 * HOUR_MS);
  });
  expect(deliveries).toEqual([]);
  expect(uploads.filter(({ isFromLeader }) => !isFromLeader)).toEqual([]);
  expect(endMs - uploads.at(-1)!.atMs).toBeLessThanOrEqual(HOUR_MS);
}

/** Reboots a host while another node leads. Its Vault stays sealed for three minutes after the daemon has started. */
async function reboot(host: SimulatedHost, cluster: SimulatedCluster, downMs = 2 * MINUTE_MS): Promise<void> {
  cluster.note(`${host.name} reboots`);
  void host.stop();
  cluster.break(`vault${host.hostIndex}`, 'sealed', downMs + 3 * MINUTE_MS);
  changeLeader(cluster, cluster.leader.hostIndex);
  await wait(downMs);
  host.start();
  await wait(8 * MINUTE_MS);
}

async function wait(ms: number): Promise<void> {
  await passTime(Date.now() + ms);
}
