// Plays a script on three nodes, and records only what an operator could see: the stored snapshots, and the
// messages that have arrived. At first, vault-0 is the leader.
//
// `SIM_LOG=1` prints the timeline, and `SIM_LOG=2` adds the daemons' logs. With `SIM_REAL_PACE=1`, the daemons
// check as often as real ones.

import { HOUR_MS, MINUTE_MS } from '../../../../src/base/units.ts';
import { scratchDirectory } from '../../../support/helpers/scratch.ts';
import { SeededRandom } from '../../../support/helpers/seeded-random.ts';
import type { Observer } from './daemon.ts';
import { SimulatedHost } from './host.ts';
import { restoreAll } from './replace.ts';
import { NODE_COUNT, SimulatedCluster } from './simulated-cluster.ts';
import { clockTimeAt, passTime, START_MS, startTime } from './time.ts';
import { type Delivery, startWebhooks } from './webhooks.ts';

const { SIM_LOG, SIM_REAL_PACE } = process.env;

/** The daemons only check this often, because their real pace takes several times as long to simulate. */
export const SCENARIO_STEP_MS = 5 * MINUTE_MS;

/** A script begins at 21:20. Hourly snapshots are due on the hour, and daily ones at midnight. */
export const SCRIPT_START_MS = START_MS + 9 * HOUR_MS + 20 * MINUTE_MS;

export type DestinationName = 'hourly' | 'daily' | 'disk';

export const LAYOUTS: Readonly<Record<string, readonly DestinationName[]>> = {
  'one bucket': ['hourly'],
  'two buckets': ['hourly', 'daily'],
  'only a disk': ['disk'],
  'disk and bucket': ['hourly', 'disk'],
};

export interface Setup {
  readonly destinations: readonly DestinationName[];
  readonly hasCanary: boolean;
  readonly hasRealPace?: boolean;
  readonly frequency?: string;
  readonly isWriteOnly?: boolean;
  /** Whether there are three snapshots when the script begins, of which retention deletes none. */
  readonly hasHistory?: boolean;
}

export interface Upload {
  readonly atMs: number;
  readonly hostIndex: number;
  readonly destination: string;
  readonly isFromLeader: boolean;
}

export interface Recording {
  readonly uploads: readonly Upload[];
  readonly deliveries: readonly Delivery[];
  readonly endMs: number;
}

export async function playScenario(
  setup: Setup,
  script: (cluster: SimulatedCluster, deliveries: readonly Delivery[]) => Promise<void>,
): Promise<Recording> {
  const home = await scratchDirectory();
  const random = new SeededRandom(1);
  startTime(() => random.next());
  const stepMs = setup.hasRealPace || SIM_REAL_PACE ? 1 : SCENARIO_STEP_MS;
  const shape = {
    hasBuckets: false,
    hasCanary: setup.hasCanary,
    isOrdinary: false,
    stepMs,
    configuration: configurationOf(setup),
  };
  const cluster = new SimulatedCluster(
    shape,
    (text) => void (SIM_LOG && process.stderr.write(`${clockTimeAt()} ${text}\n`)),
  );

  const uploads: Upload[] = [];
  const deliveries: Delivery[] = [];
  const observer: Observer = {
    onLine: ({ name }, line) => SIM_LOG === '2' && cluster.note(`    ${name} ${JSON.stringify(line)}`),
    onSnapshot({ name, hostIndex }, destination) {
      cluster.note(`  ${name} stores a snapshot at ${destination}`);
      uploads.push({
        atMs: Date.now(),
        hostIndex,
        destination,
        isFromLeader: hostIndex === cluster.leader.hostIndex,
      });
    },
    onDelete: () => undefined,
  };
  startWebhooks(cluster, (delivery) => {
    const { hostIndex, receiver, status, id, text } = delivery;
    cluster.note(`  vault-${hostIndex} to ${receiver}: ${status} ${id} ${text}`);
    deliveries.push(delivery);
  });
  cluster.hosts = Array.from(
    { length: NODE_COUNT },
    (_, index) => new SimulatedHost(index, cluster, observer, home),
  );

  const historyMs = setup.hasHistory ? 2 * HOUR_MS : 0;
  await passTime(SCRIPT_START_MS - 20 * MINUTE_MS - historyMs);
  for (const host of cluster.hosts) {
    host.start();
    await passTime(Date.now() + MINUTE_MS);
  }
  await passTime(SCRIPT_START_MS);
  await script(cluster, deliveries);

  const endMs = Date.now();
  for (const host of cluster.hosts) host.kill();
  await passTime(endMs + MINUTE_MS);
  restoreAll();
  if (cluster.violations.size > 0) throw new Error([...cluster.violations].join('\n'));
  return { uploads, deliveries, endMs };
}

function configurationOf({ destinations, frequency = '1h', isWriteOnly, hasHistory }: Setup): object {
  const buckets = destinations.filter((name) => name !== 'disk');
  return {
    cluster: { name: 'shop' },
    frequency,
    retain: isWriteOnly || hasHistory ? undefined : 5,
    verify_schedule: undefined,
    aws_storage: buckets.map((name) => ({
      name,
      where: name,
      write_only: isWriteOnly,
      ...(name === 'daily' && { frequency: '24h' }),
    })),
    ...(!destinations.includes('disk') && { local_storage: undefined }),
  };
}
