// The events of a simulation with faults, either random or from `SIM_PLAY`. An event is a line of words, such
// as `break near full 90`. This file has the faults, restarts and reloads, incidents.ts has the deletions,
// clones and attacks, and restores.ts has the restores. Simulations without faults use ordinary-life.ts, with
// users.ts and cleanup.ts.

import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { pause } from '../../../../src/base/time/clock.ts';
import { HOUR_MS, MINUTE_MS } from '../../../../src/base/units.ts';
import type { SeededRandom } from '../../../support/helpers/seeded-random.ts';
import type { SimulatedHost } from '../model/host.ts';
import { NODE_COUNT, type SimulatedCluster, withConnections } from '../model/simulated-cluster.ts';
import {
  accept,
  deleteRecords,
  eraseDrills,
  loseSnapshot,
  runClone,
  storeCloneSnapshots,
} from './incidents.ts';
import { restore } from './restores.ts';

/** Returns a random event: a verb, its subject, and details such as a number of minutes. */
export function randomEvent(random: SeededRandom): string {
  const hostIndex = random.integerBelow(NODE_COUNT);
  const minutes = random.integerBelow(random.chance(0.5) ? 60 : 720);
  const destination = random.pick(['near', 'near', 'far', `disk${hostIndex}`]);
  const destinationName = random.pick(['near', 'far', 'disk']);
  const fault = random.pick([
    'slow',
    'refuses',
    'hangs',
    'down',
    'crawls',
    'full',
    'refuses+full',
    'cramped',
    'unreadable',
  ]);
  const buckets = random.pick(['near', 'near+far']);
  const interruption = random.pick(['restart', 'kill', 'rename', 'forget']);
  const outcome = random.pick(['', 'killed', 'refused']);
  const wipe = random.pick(['', '', 'wiped-before', 'wiped-during', 'wiped-after']);
  const clone = `${random.pick(['other', 'moved', 'same'])} ${random.pick(['higher', 'lower'])} ${random.pick([1, 2])}`;
  return random.pick([
    `lead ${hostIndex}`,
    `lead ${hostIndex}`,
    `snapshot ${hostIndex}`,
    // The details are the interval in hours, `last`, `daily`, the buckets, and the name of the cluster.
    `configure ${random.pick([1, 2, 4])} ${random.pick([3, 5, 7])} ${random.pick([0, 3])} ${buckets} ${random.pick(['', 'shop', 'bank'])}`,
    `mistype ${minutes}`,
    // One node or all of them keep a single snapshot by mistake, until someone corrects that.
    `lower ${random.pick(['all', hostIndex])} ${random.pick([minutes, 5 * minutes])}`,
    `prune ${destinationName}`,
    // The daemon starts again after some minutes, or hours.
    `${interruption} ${random.integerBelow(NODE_COUNT + 1)} ${random.integerBelow(10)}`,
    `${interruption} ${random.integerBelow(NODE_COUNT + 1)} ${random.pick([0, 5, 300])}`,
    // The leader's daemon is killed, and stays away for this many minutes.
    `abandon ${random.pick([minutes, 480, 900])}`,
    `abandon ${random.pick([minutes, 480, 900])}`,
    `break route${hostIndex} blocked ${minutes}`,
    `break near${hostIndex} ${random.pick(['down', 'hangs', 'refuses'])} ${minutes}`,
    `break daemon${hostIndex} crashes ${minutes}`,
    `break webhook${hostIndex} down ${minutes}`,
    `break ${destination} ${fault} ${minutes}`,
    `break ${destination} ${fault} ${minutes}`,
    `break vault${hostIndex} ${random.pick(['sealed', 'silent', 'stalls'])} ${minutes}`,
    // The details are the clock skew and its duration, both in minutes.
    `break clock${hostIndex} ${random.integerBelow(21) - 10} ${minutes}`,
    // This deletes the latest snapshot (0), or the one before (1).
    `lose ${destination} ${random.pick([0, 1, 1])}`,
    // The details are the secrets engine, how many percent of it are deleted, and over how many hours.
    `delete ${random.pick(['kv-1', 'pki-2'])} ${random.pick([70, 100])} ${random.pick([0, 0, 6])}`,
    'refill',
    // This restores the state from some hours ago.
    `restore ${random.integerBelow(10)} ${outcome} ${wipe}`,
    random.pick([`intrude ${destinationName}`, `clone ${clone}`]),
    `erase ${destinationName}`,
    // The number is the node where the operator runs `accept`.
    `accept ${destinationName} ${hostIndex} ${random.pick(['missing', 'mass-deletion', 'clone'])}`,
    `accept ${destinationName} ${hostIndex} ${random.pick(['missing+mass-deletion', 'missing+clone', 'mass-deletion+clone'])}`,
    `accept ${destinationName} ${hostIndex} missing+mass-deletion+clone`,
  ]);
}

export async function runEvent(event: string, cluster: SimulatedCluster): Promise<void> {
  const { hosts } = cluster;
  const [verb = '', subject = '', ...details] = event.split(' ');
  const host = hosts[Number(subject)];
  const ms = Number(details.at(-1)) * MINUTE_MS;
  // The hosts need time to detect the end of the last fault.
  const related = subject.startsWith('near') ? withConnections('near') : [subject];
  if (verb === 'break' && cluster.faultsWithin(HOUR_MS, ...related).length > 0) return;
  // The checks cannot tell what a clone's snapshots should mean during other events.
  if (cluster.hasClone) return;
  cluster.note(event);

  if (verb === 'lead') changeLeader(cluster, Number(subject));
  if (verb === 'snapshot') await takeSnapshot(event, cluster, host!);
  if (verb === 'configure') await configure([subject, ...details], cluster);
  if (verb === 'mistype') await mistype(Number(subject) * MINUTE_MS, hosts);
  if (verb === 'lower') await lowerRetain(host ? [host] : hosts, ms);
  if (verb === 'lose') await loseSnapshot(subject, Number(details[0]), cluster);
  if (verb === 'delete') await deleteRecords(subject, Number(details[0]), Number(details[1]), cluster);
  if (verb === 'clone') await runClone([subject, ...details], cluster);
  if (verb === 'refill') cluster.contents.complete();
  if (verb === 'restore') await restore(Number(subject), details, cluster);

  const isUsed = cluster.leaderHost.destinations.includes(subject);
  if (verb === 'intrude' && isUsed) await storeCloneSnapshots(subject, cluster);
  if (verb === 'prune') await prune(subject, cluster);
  if (verb === 'erase' && isUsed) await eraseDrills(subject, cluster);
  if (verb === 'accept' && isUsed)
    for (const kind of details[1]!.split('+')) await accept(kind, subject, Number(details[0]), cluster);

  if (verb === 'break') startFault(subject, details[0]!, ms, cluster);
  if (verb === 'abandon' && cluster.leaderHost.isRunning)
    await interruptDaemon('kill', cluster.leaderHost, Number(subject) * MINUTE_MS);
  if (/^(restart|kill|rename|forget)$/.test(verb) && host?.isRunning) await interruptDaemon(verb, host, ms);
}

function startFault(subject: string, fault: string, ms: number, cluster: SimulatedCluster): void {
  // A fault such as `refuses+full` has two causes, and each lasts for half of the time.
  const [firstCause = '', secondCause] = fault.split('+');
  cluster.break(subject, firstCause, secondCause ? ms / 2 : ms);
  if (secondCause) setTimeout(() => cluster.break(subject, secondCause, ms / 2), ms / 2);

  // A sealed server cannot lead.
  const { hostIndex } = cluster.leader;
  if (subject === `vault${hostIndex}` && fault === 'sealed') changeLeader(cluster, hostIndex + 1);
}

/** Stops or kills a daemon, and starts it again after `downMs`, perhaps with a new name or without state. */
async function interruptDaemon(verb: string, host: SimulatedHost, downMs: number): Promise<void> {
  if (verb === 'kill') host.kill();
  else await host.stop();
  if (verb === 'rename' && !host.isWatcher) host.name = `vault-${host.hostIndex}-${Date.now() % 10_000}`;
  if (verb === 'forget') host.loseState();
  await pause(downMs, NEVER_ABORTED);
  host.start();
}

/** Makes this node the leader, or the next one that is not sealed. */
export function changeLeader(cluster: SimulatedCluster, preferredIndex: number): void {
  const candidates = Array.from(
    { length: NODE_COUNT },
    (_, offset) => (preferredIndex + offset) % NODE_COUNT,
  );
  const hostIndex = candidates.find((candidate) => cluster.faultOf(`vault${candidate}`) !== 'sealed');
  if (hostIndex !== undefined && hostIndex !== cluster.leader.hostIndex)
    cluster.leader = { hostIndex, sinceMs: Date.now(), formerIndex: cluster.leader.hostIndex };
}

async function configure(
  [hours, last, daily, names = '', name = '']: readonly string[],
  cluster: SimulatedCluster,
): Promise<void> {
  const { buckets: previousBuckets } = cluster.settings;
  const bucketNames = cluster.shape.hasBuckets ? names.split('+') : [];
  const buckets = bucketNames.map(
    (bucketName) =>
      previousBuckets.find((bucket) => bucket.name === bucketName) ?? {
        name: bucketName,
        location: bucketName,
        sinceMs: Date.now(),
      },
  );
  cluster.configure({ everyHours: Number(hours), last: Number(last), daily: Number(daily), buckets, name });
  await reload(cluster.hosts, false);
}

/**
 * Reloads an invalid configuration, and corrects it after `ms`. Meanwhile, the daemons continue with the
 * previous one.
 */
async function mistype(ms: number, hosts: readonly SimulatedHost[]): Promise<void> {
  if (hosts.some(({ isMistyped, correctedMs }) => isMistyped || Date.now() - correctedMs < HOUR_MS)) return;
  await reload(hosts, true);
  await pause(ms, NEVER_ABORTED);
  await reload(hosts, false);
}

/** Gives these hosts a `retain` that is valid, but keeps only one snapshot. It is corrected after `ms`. */
async function lowerRetain(hosts: readonly SimulatedHost[], ms: number): Promise<void> {
  if (hosts.some(({ wrongRetain, isMistyped }) => wrongRetain || isMistyped)) return;
  for (const host of hosts) host.wrongRetain = { last: 1, daily: 0 };
  await reload(hosts, false);
  await pause(ms, NEVER_ABORTED);
  for (const host of hosts) host.wrongRetain = undefined;
  await reload(hosts, false);
}

/** Confirms the leader's `retain` at a destination. Nobody confirms a mistake. */
export async function prune(destination: string, { leaderHost: host }: SimulatedCluster): Promise<void> {
  if (!host.destinations.includes(destination) || host.wrongRetain || host.isMistyped) return;
  if (host.hasRunUndisturbed(HOUR_MS / 4, ...host.destinations)) await host.prune(destination);
}

export async function reload(hosts: readonly SimulatedHost[], isMistyped: boolean): Promise<void> {
  for (const host of hosts) {
    if (host.isRunning) host.reload(isMistyped);
    await pause(MINUTE_MS, NEVER_ABORTED);
  }
}

/** Requests a manual snapshot, and checks that the request ends in time. */
async function takeSnapshot(event: string, cluster: SimulatedCluster, host: SimulatedHost): Promise<void> {
  const request = host.call('snapshots');
  const isDone = request.then((error) => {
    cluster.note(`"${event}" ends: ${error ?? 'done'}`);
    return true;
  });
  // The request may have to wait for a slow upload.
  const isSlow = () =>
    ['near', 'far', host.subjectOf('disk')].some((destination) => cluster.faultOf(destination) === 'crawls');
  do await pause(cluster.intervalMs() + 10 * MINUTE_MS, NEVER_ABORTED);
  while (isSlow());
  if (!(await Promise.race([isDone, false]))) cluster.violate(`"${event}" has not ended`);
}
