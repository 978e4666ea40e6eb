// Simulates random days of a cluster with three nodes and a watcher, and checks the documented guarantees.
// The daemons are the real code. Time, Vault and the destinations are simulated.
//
// - model/ has the simulated parts. simulated-cluster.ts is their shared state, host.ts and daemon.ts run a
//   daemon, vault.ts and contents.ts play Vault, and destinations.ts plays the storage. retain.ts says what
//   `retain` keeps. time.ts is the clock, and uses timers.ts, same-thread.ts and replace.ts. webhooks.ts
//   receives the alerts. scenario.ts uses the same parts for the fault matrix and the healthy team.
// - events/ has what happens to the cluster: faults, attacks, and the ordinary work of operators.
// - checks/ has the guarantees. A broken guarantee is called a violation.

import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../../../src/base/units.ts';
import { scratchDirectory } from '../../../support/helpers/scratch.ts';
import { SeededRandom } from '../../../support/helpers/seeded-random.ts';
import { Rules } from '../checks/rules.ts';
import { randomEvent, runEvent } from '../events/events.ts';
import { OrdinaryLife, randomOrdinaryEvent } from '../events/ordinary-life.ts';
import { SimulatedHost } from './host.ts';
import { restoreAll } from './replace.ts';
import { NODE_COUNT, SimulatedCluster } from './simulated-cluster.ts';
import { hoursAt, passTime, repeatEvery, START_MS, STEP_MS, startTime } from './time.ts';
import { startWebhooks } from './webhooks.ts';

export interface Simulation {
  /**
   * `faulty`: things break, and each alert must be right. `ordinary`: nothing breaks, and any alert is a
   * violation, except those in checks/rebuilds.ts.
   */
  readonly life: 'faulty' | 'ordinary';
  readonly days: number;
  /** The same seed leads to the same events. It also selects one of the `SHAPES`. */
  readonly seed: number;
  /**
   * These events replace the random ones. `["2 lead 1", "5.5 break near full 90"]` happen after 2 and 5.5
   * hours.
   */
  readonly events?: readonly string[] | undefined;
}

const SHAPES = [
  { hasBuckets: true, hasCanary: true },
  { hasBuckets: true, hasCanary: false },
  { hasBuckets: false, hasCanary: true },
  { hasBuckets: false, hasCanary: false },
] as const;

/** To debug a violation, print all events and alerts with `SIM_LOG=1`, or the whole log with `SIM_LOG=2`. */
const { SIM_LOG } = process.env;

/** Runs a simulation and returns its violations. */
export async function simulate({ life, days, seed, events }: Simulation): Promise<readonly string[]> {
  const random = new SeededRandom(seed);
  const daemonRandom = new SeededRandom(seed);
  const home = await scratchDirectory();
  startTime(() => daemonRandom.next());

  const shape = { ...SHAPES[seed % SHAPES.length]!, isOrdinary: life === 'ordinary', stepMs: STEP_MS };
  const cluster = new SimulatedCluster(
    shape,
    (text) => void (SIM_LOG && process.stderr.write(`${hoursAt()} ${text}\n`)),
  );
  const rules = new Rules(cluster, SIM_LOG === '2');
  startWebhooks(cluster, (delivery) => rules.onDelivery(delivery));
  const hostCount = NODE_COUNT + Number(shape.hasBuckets);
  cluster.hosts = Array.from(
    { length: hostCount },
    (_, hostIndex) => new SimulatedHost(hostIndex, cluster, rules, home),
  );

  for (const host of cluster.hosts) {
    host.start();
    await passTime(Date.now() + MINUTE_MS);
  }
  repeatEvery(HOUR_MS / 2, () => rules.check());

  const ordinaryLife = shape.isOrdinary ? new OrdinaryLife(cluster, new SeededRandom(seed)) : undefined;
  const run = (event: string) => (ordinaryLife ? ordinaryLife.add(event) : void runEvent(event, cluster));
  if (!events && ordinaryLife)
    repeatEvery(7 * MINUTE_MS, () => random.chance(0.04) && run(randomOrdinaryEvent(random)));
  else if (!events) repeatEvery(7 * MINUTE_MS, () => random.chance(0.06) && run(randomEvent(random)));
  for (const line of events ?? []) {
    const [, hours, event = ''] = /^(\S+) (.*)/.exec(line) ?? [];
    setTimeout(() => run(event), START_MS + Number(hours) * HOUR_MS - Date.now());
  }

  await passTime(START_MS + days * DAY_MS);
  for (const host of cluster.hosts) host.kill();
  await passTime(Date.now() + MINUTE_MS);
  restoreAll();
  return [...cluster.violations];
}
