// The cases of the fault matrix: every fault and every pair of faults, in each layout, with and without a canary.
// Further cases lose something while a fault lasts.

import { HOUR_MS, MINUTE_MS } from '../../../../src/base/units.ts';
import type { SeededRandom } from '../../../support/helpers/seeded-random.ts';
import { LAYOUTS, playScenario, type Recording, SCRIPT_START_MS, type Setup } from '../model/scenario.ts';
import type { SimulatedCluster } from '../model/simulated-cluster.ts';
import { passTime } from '../model/time.ts';
import { LOSSES, playLoss, type TimedLoss } from './losses.ts';

const NODE_FAULTS = ['is stopped', 'crashes', 'has no bucket', 'has no webhook'] as const;
const SHARED_FAULTS = [
  'bucket refuses writes',
  'bucket flaps',
  'bucket is down',
  'Vault stalls',
  'all are sealed',
] as const;

/** "Bucket" means the hourly one. The other destination keeps working. */
export interface TimedFault {
  readonly kind: (typeof NODE_FAULTS | typeof SHARED_FAULTS)[number];
  /** Without a host, the fault affects all of them. */
  readonly hostIndex?: number;
  readonly fromMs: number;
}

export interface FaultCase extends Setup {
  readonly name: string;
  readonly layout: string;
  readonly faults: readonly TimedFault[];
  /** When all faults end. */
  readonly repairedMs: number;
  readonly loss?: TimedLoss;
}

const FAULTS: readonly TimedFault[] = [
  ...SHARED_FAULTS.map((kind) => ({ kind })),
  ...[0, 1, 2].flatMap((hostIndex) => NODE_FAULTS.map((kind) => ({ kind, hostIndex }))),
].map((fault) => ({ ...fault, fromMs: SCRIPT_START_MS }));

/** All faults end this long after the last one has begun, so that it affects three hourly snapshots. */
const FAULT_MS = 200 * MINUTE_MS;
/** With a daily bucket, they last at least until 02:10, when its snapshot can have been overdue for over an hour. */
const DAILY_REPAIRED_MS = SCRIPT_START_MS + 290 * MINUTE_MS;

/** A later fault begins before a standby can have stood in, at 22:35, or afterward, at 23:30. */
const DELAYS_MINUTES = [75, 130];

export function listSingleFaults(): readonly FaultCase[] {
  return FAULTS.flatMap((fault) => inEachSetup([fault]));
}

export function listFaultPairs(): readonly FaultCase[] {
  return FAULTS.flatMap((first, index) =>
    FAULTS.slice(index + 1).flatMap((second) => inEachSetup([first, second])),
  );
}

/** Returns each pair in a random order, with a random delay before the second fault. */
export function listStaggeredPairs(random: SeededRandom): readonly FaultCase[] {
  return listFaultPairs().map((faultCase) => {
    const [first, second] = random.shuffled(faultCase.faults);
    const fromMs = SCRIPT_START_MS + random.pick(DELAYS_MINUTES) * MINUTE_MS;
    return createCase(faultCase.layout, faultCase.hasCanary, [first!, { ...second!, fromMs }]);
  });
}

/** A loss happens before a standby can have stood in, at 21:42, or afterward, at 23:22. */
const LOSS_DELAYS_MINUTES = [22, 122];

/** Adds each loss to each case that has a bucket. The operator deals with it 73 minutes after the faults end. */
export function withLosses(cases: readonly FaultCase[]): readonly FaultCase[] {
  const withLoss = (faultCase: FaultCase, kind: TimedLoss['kind'], minutes: number): FaultCase => ({
    ...faultCase,
    name: `${faultCase.name}, and ${kind} is lost after ${minutes} minutes`,
    hasHistory: true,
    loss: {
      kind,
      lostMs: SCRIPT_START_MS + minutes * MINUTE_MS,
      settledMs: faultCase.repairedMs + 73 * MINUTE_MS,
    },
  });
  return cases
    .filter(({ destinations }) => destinations.includes('hourly'))
    .flatMap((faultCase) =>
      LOSSES.flatMap((kind) => LOSS_DELAYS_MINUTES.map((minutes) => withLoss(faultCase, kind, minutes))),
    );
}

function inEachSetup(faults: readonly TimedFault[]): readonly FaultCase[] {
  const needsBucket = faults.some(({ kind }) => kind.includes('bucket'));
  return Object.keys(LAYOUTS)
    .flatMap((layout) => [true, false].map((hasCanary) => createCase(layout, hasCanary, faults)))
    .filter(({ destinations }) => !needsBucket || destinations.includes('hourly'));
}

function createCase(layout: string, hasCanary: boolean, faults: readonly TimedFault[]): FaultCase {
  const destinations = LAYOUTS[layout]!;
  const name = `${layout}, ${hasCanary ? 'canary' : 'no canary'}: ${faults.map(describeFault).join(', ')}`;
  const repairedMs = Math.max(
    faults.at(-1)!.fromMs + FAULT_MS,
    destinations.includes('daily') ? DAILY_REPAIRED_MS : 0,
  );
  return { name, layout, destinations, hasCanary, faults, repairedMs };
}

function describeFault({ kind, hostIndex, fromMs }: TimedFault): string {
  const delay = fromMs > SCRIPT_START_MS ? ` ${(fromMs - SCRIPT_START_MS) / MINUTE_MS} minutes later` : '';
  return `${hostIndex === undefined ? '' : `vault-${hostIndex} `}${kind}${delay}`;
}

/** Plays the faults and the loss, and two more intervals after their end. */
export async function playFaultCase(faultCase: FaultCase): Promise<Recording> {
  const { faults, repairedMs, loss } = faultCase;
  return await playScenario(faultCase, async (cluster, deliveries) => {
    if (loss) playLoss(loss, cluster, deliveries);
    for (const fault of faults) {
      await passTime(fault.fromMs);
      cluster.note(describeFault(fault));
      startFault(fault, repairedMs, cluster);
    }
    await passTime(repairedMs);
    cluster.note('the faults end');
    for (const host of cluster.hosts) if (!host.isRunning) host.start();
    await passTime((loss?.settledMs ?? repairedMs) + 2 * HOUR_MS);
  });
}

function startFault({ kind, hostIndex }: TimedFault, repairedMs: number, cluster: SimulatedCluster): void {
  const ms = repairedMs - Date.now();
  if (kind === 'is stopped') void cluster.hosts[hostIndex!]!.stop();
  if (kind === 'crashes') cluster.break(`daemon${hostIndex}`, 'crashes', ms);
  if (kind === 'has no bucket') cluster.break(`hourly${hostIndex}`, 'down', ms);
  if (kind === 'has no webhook') cluster.break(`webhook${hostIndex}`, 'down', ms);
  if (kind === 'bucket is down') cluster.break('hourly', 'down', ms);
  if (kind === 'bucket refuses writes') cluster.break('hourly', 'read-only', ms);
  if (kind === 'Vault stalls') cluster.break('vault0', 'stalls', ms);
  if (kind === 'all are sealed') for (const index of [0, 1, 2]) cluster.break(`vault${index}`, 'sealed', ms);
  if (kind === 'bucket flaps')
    for (let delayMs = 0; delayMs < ms; delayMs += 50 * MINUTE_MS)
      setTimeout(() => cluster.break('hourly', 'down', Math.min(6 * MINUTE_MS, ms - delayMs)), delayMs);
}
