// A healthy team that does normal things gets no alert, and no standby stands in. model/scenario.ts explains the
// clock, and how to print a timeline.

import { describe, expect, it } from 'vitest';
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../../src/base/units.ts';
import { changeLeader } from './events/events.ts';
import type { SimulatedHost } from './model/host.ts';
import { LAYOUTS, playScenario, type Setup } from './model/scenario.ts';
import { manifestIn, type SimulatedCluster, simulatedSnapshotsIn } from './model/simulated-cluster.ts';
import { passTime } from './model/time.ts';

const SETUPS = [
  ...Object.entries(LAYOUTS).map(([layout, destinations]) => ({ layout, destinations })),
  { layout: 'a write-only bucket', destinations: ['hourly'] as const, isWriteOnly: true },
].flatMap((setup) => [true, false].map((hasCanary) => ({ ...setup, hasCanary })));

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
