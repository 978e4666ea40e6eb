// What people and attackers do to the cluster and its snapshots.

import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { pause } from '../../../../src/base/time/clock.ts';
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../../../src/base/units.ts';
import type { Catalog } from '../../../../src/core/catalog/catalog.ts';
import { type Manifest, renderManifest } from '../../../../src/core/snapshot/manifest.ts';
import { nameSnapshot } from '../../../../src/core/snapshot/name.ts';
import { VaultContents } from '../model/contents.ts';
import type { Objects } from '../model/destinations.ts';
import type { SimulatedHost } from '../model/host.ts';
import { keptBy } from '../model/retain.ts';
import {
  catalogIn,
  manifestIn,
  NODE_COUNT,
  type SimulatedCluster,
  simulatedSnapshotsIn,
} from '../model/simulated-cluster.ts';

/** Deletes records in Vault, in steps of half an hour. The canary goes with the last record of `kv-1`. */
export async function deleteRecords(
  engine: string,
  percent: number,
  hours: number,
  { contents }: SimulatedCluster,
): Promise<void> {
  if (!contents.isComplete) return;
  const { restoredAt, records } = contents;
  const steps = Math.max(1, 2 * hours);
  for (let step = 1; step <= steps && contents.restoredAt === restoredAt; step++) {
    const left = Math.round(records[engine]! * (1 - (percent * step) / steps / 100));
    contents.records = { ...records, [engine]: left };
    if (engine === 'kv-1' && left === 0) contents.secrets = new Map();
    await pause(HOUR_MS / 2, NEVER_ABORTED);
  }
}

const CLONE_NODES = ['clone-0', 'clone-1', 'clone-2'];

/** Stores one snapshot each in the name of three clones. The cluster's next snapshot is the fourth break. */
export async function storeCloneSnapshots(destination: string, cluster: SimulatedCluster): Promise<void> {
  const { leaderHost: host } = cluster;
  const [latest] = host.snapshotsAt(destination);
  if (!latest || !host.hasRunUndisturbed(HOUR_MS, destination)) return;
  const objects = host.objectsAt(destination);
  const names: string[] = [];
  for (const node of CLONE_NODES) {
    const raft_servers = [{ id: node, voter: true }];
    names.push(storeCopy(objects, latest.name, { reason: 'schedule', node, raft_servers }));
    await pause(1_000, NEVER_ABORTED);
  }
  // `accept` only applies to the snapshots that it has listed, which are those in the catalog.
  const wasAccepted = () => {
    const { latestName = '' } = cluster.acceptedClones.get(host.subjectOf(destination)) ?? {};
    return names.some((name) => name <= latestName);
  };
  await expectAlert('clone', host, destination, cluster, wasAccepted);
}

/**
 * Someone bootstraps a second cluster from the latest snapshot, and starts a daemon there with the same
 * buckets. It takes enough snapshots to displace those of the original, and then follows the schedule.
 *
 * `nodes` is `other`, `moved` for the same raft IDs at other addresses, or `same`. `index` is `higher` or
 * `lower`. `last` is the clone's own `retain`, if it has one.
 */
export async function runClone(
  [nodes, index, last]: readonly string[],
  cluster: SimulatedCluster,
): Promise<void> {
  // Wait for a snapshot that is due within a minute. It comes before the clone's first, and can displace an older one.
  const isDueSoon = HOUR_MS - (Date.now() % HOUR_MS) <= MINUTE_MS;
  await pause((isDueSoon ? MINUTE_MS : 0) + 1_000, NEVER_ABORTED);
  const { leaderHost, contents, settings } = cluster;
  const buckets = settings.buckets.map(({ name }) => name);
  const [latest] = leaderHost.snapshotsAt('near');
  if (!latest || !leaderHost.hasRunUndisturbed(HOUR_MS, ...buckets)) return;

  const { raft_index } = manifestIn(leaderHost.objectsAt('near'), latest.name);
  const cloned = new VaultContents();
  cloned.replace(contents.dataAt(raft_index), raft_index + (index === 'higher' ? DAY_MS : -DAY_MS / 4));
  if (nodes === 'other') cloned.nodes = ['clone'];
  if (nodes === 'moved') cloned.domain = 'staging';
  // Such a clone continues the original's history, so its snapshots count toward `retain` until the original's
  // next snapshot. docs/limits.md names that limit. So it only follows the schedule, and must be reported.
  const beginsWithoutBreak = nodes === 'same' && index === 'higher';
  for (const bucket of buckets) {
    // The snapshots of an earlier clone count toward `retain` once it was accepted.
    const keptOfAll = keptBy(settings, bucket, simulatedSnapshotsIn(leaderHost.objectsAt(bucket)));
    for (const name of beginsWithoutBreak ? [] : keptBy(settings, bucket, leaderHost.snapshotsAt(bucket)))
      if (keptOfAll.has(name)) cluster.keep(bucket, [name], Date.now() + DAY_MS);
    cluster.break(`clone ${bucket}`, 'possible', Number.POSITIVE_INFINITY);
    // If the original has changed since that snapshot, the two take turns at storing more and fewer records.
    if (cloned.records !== contents.records)
      cluster.break(`mass_deletion ${bucket}`, 'possible', Number.POSITIVE_INFINITY);
  }

  const host = leaderHost.clone(cloned);
  if (last) host.wrongRetain = { last: Number(last), daily: 0 };
  cluster.hasClone = true;
  host.start();
  const extraRuns = beginsWithoutBreak ? 0 : settings.last + 1;
  for (let run = 0; run < extraRuns; run++) {
    await pause(MINUTE_MS, NEVER_ABORTED);
    await host.call('snapshot');
  }
  // Each interval adds at least one break.
  await pause((beginsWithoutBreak ? 5 : 4) * cluster.intervalMs(), NEVER_ABORTED);
  await host.stop();
  cluster.hasClone = false;
  for (const bucket of buckets) cluster.break(`clone ${bucket}`, 'certain', Number.POSITIVE_INFINITY);
  // Retention is paused until someone accepts the clone, and a long pause would hide mistakes in retention.
  await pause(2 * HOUR_MS, NEVER_ABORTED);
  for (const bucket of buckets)
    if (!cluster.hasClone && leaderHost.destinations.includes(bucket))
      await accept('clone', bucket, 1, cluster);
}

/** Deletes all records of restore drills. */
export async function eraseDrills(destination: string, cluster: SimulatedCluster): Promise<void> {
  const { leaderHost: host } = cluster;
  const objects = host.objectsAt(destination);
  const drills = [...objects.keys()].filter((key) => key.startsWith('manifests/drill-'));
  if (drills.length === 0 || !host.hasRunUndisturbed(HOUR_MS, destination)) return;
  for (const key of drills) objects.delete(key);
  await expectAlert('drill_records', host, destination, cluster);
}

/** Deletes a snapshot: the latest one if `position` is 0, the one before if it is 1. */
export async function loseSnapshot(
  subject: string,
  position: number,
  cluster: SimulatedCluster,
): Promise<void> {
  const host =
    cluster.hosts.find((candidate) => candidate.subjectOf('disk') === subject) ?? cluster.leaderHost;
  const destination = subject.replace(/\d/, '');
  const snapshots = host.snapshotsAt(destination);
  const lost = snapshots[position];
  if (!lost || snapshots.length < 2 || cluster.keptAt(subject).flat().includes(lost.name)) return;
  const objects = host.objectsAt(destination);
  for (const key of [lost.name, `manifests/${lost.name}.json`]) objects.delete(key);
  const earlierLosses = cluster.lost.get(subject) ?? [];
  const outcome = { endMs: Number.POSITIVE_INFINITY, isAccepted: false, isCertain: true, isShared: false };
  const loss = { ...lost, ...outcome, lostMs: Date.now(), expectedMs: Date.now(), wasLatest: position === 0 };
  cluster.lost.set(subject, [...earlierLosses, loss]);
  await pause(HOUR_MS, NEVER_ABORTED);
  // A standby that sees it disappear passes that on, even if the leader's daemon is down.
  const isWitness = (candidate: SimulatedHost) =>
    candidate.settings.buckets.some(({ name }) => name === subject) &&
    candidate.hasRunUndisturbed(2 * HOUR_MS, subject);
  if (lost.storedMs < loss.lostMs - HOUR_MS && cluster.hosts.slice(0, NODE_COUNT).some(isWitness))
    loss.isShared = true;
}

/** Accepts a problem, like `vault-snapshotd accept`. For local disks, each node has to accept its own. */
export async function accept(
  what: string,
  destination: string,
  hostIndex: number,
  cluster: SimulatedCluster,
): Promise<void> {
  const nodes = cluster.hosts.slice(0, NODE_COUNT);
  const callers = destination === 'disk' ? nodes : [nodes[hostIndex]!];
  if (!callers.every((host) => host.hasRunUndisturbed(HOUR_MS / 2, destination))) return;
  // A leader whose daemon is stopped can still have a bucket that the others have removed.
  if (destination !== 'disk' && !callers[0]!.destinations.includes(destination)) return;
  for (const host of callers) await acceptOn(host, what, destination, cluster);
}

export async function acceptOn(
  host: SimulatedHost,
  what: string,
  destination: string,
  cluster: SimulatedCluster,
): Promise<void> {
  const subject = host.subjectOf(destination);
  host.expectedAt(destination);
  const catalog = catalogIn(host.objectsAt(destination));
  if (what === 'missing') acceptMissing(subject, cluster);
  // Where the catalog has nothing to accept yet, the command changes nothing.
  if (what === 'mass-deletion' && catalog?.losses.length) acceptMassDeletion(subject, catalog, cluster);
  if (what === 'clone' && catalog?.breaks.length)
    acceptClone(subject, host.objectsAt(destination), catalog, cluster);
  const error = await host.call(`accept?what=${what}&destination=${destination}&confirm=all`);
  if (error) cluster.violate(`${host.name} does not accept ${what} at ${destination}: ${error}`);
}

function acceptMissing(subject: string, cluster: SimulatedCluster): void {
  cluster.endFaults(`drill_records ${subject}`);
  for (const loss of cluster.lost.get(subject) ?? []) {
    loss.endMs = Math.min(loss.endMs, Date.now());
    loss.isAccepted = true;
  }
}

function acceptMassDeletion(subject: string, { losses }: Catalog, cluster: SimulatedCluster): void {
  cluster.endFaults(`mass_deletion ${subject}`);
  cluster.release(subject, Date.now() + RELEASED_MS);
  for (const { name } of losses) cluster.keep(subject, [name], Date.now() + RELEASED_MS);
  cluster.acceptedMs.set(subject, Date.now());
}

function acceptClone(subject: string, objects: Objects, { files }: Catalog, cluster: SimulatedCluster): void {
  cluster.endFaults(`clone ${subject}`);
  // The command only accepts the breaks in the catalog. If a clone has stored snapshots since the catalog was
  // updated, the operator has not seen them, so they cause a new alert.
  const latestCatalogued = files.find((name) => name.endsWith('.snap')) ?? '';
  const hasUnseenClone = simulatedSnapshotsIn(objects).some(
    ({ name }) => CLONE_NODES.includes(manifestIn(objects, name).node) && name > latestCatalogued,
  );
  if (hasUnseenClone) cluster.break(`clone ${subject}`, 'possible', Number.POSITIVE_INFINITY);
  cluster.acceptedClones.set(subject, { atMs: Date.now(), latestName: latestCatalogued });
  for (const name of files) cluster.keep(subject, [name], Date.now() + RELEASED_MS);
}

/** A released snapshot stays for a day, by clocks that can differ by twenty minutes. */
const RELEASED_MS = DAY_MS - 20 * MINUTE_MS;

/**
 * Records a problem that the daemons may report. If nothing disturbs the leader for an hour, they must report
 * it, unless `isHidden` says by then that they cannot know of it.
 */
async function expectAlert(
  topic: string,
  host: SimulatedHost,
  destination: string,
  cluster: SimulatedCluster,
  isHidden = () => false,
): Promise<void> {
  const problem = `${topic} ${host.subjectOf(destination)}`;
  cluster.break(problem, 'possible', Number.POSITIVE_INFINITY);
  // The next snapshot updates the catalog.
  const waitMs = HOUR_MS + (topic === 'clone' ? cluster.intervalMs() : 0);
  await pause(waitMs, NEVER_ABORTED);
  if (
    cluster.faultOf(problem) &&
    !isHidden() &&
    host === cluster.leaderHost &&
    host.hasRunUndisturbed(waitMs + HOUR_MS, destination)
  )
    cluster.break(problem, 'certain', Number.POSITIVE_INFINITY);
}

/** Stores a copy of a snapshot under a new name, as another program would. */
function storeCopy(objects: Objects, from: string, changes: Partial<Manifest>): string {
  const now = new Date();
  const name = nameSnapshot(now);
  const manifest = { ...manifestIn(objects, from), ...changes, name, taken_at: now.toISOString() };
  const stored = { modifiedAt: now, isOurs: false };
  objects.set(name, { ...stored, bytes: objects.get(from)!.bytes });
  objects.set(`manifests/${name}.json`, { ...stored, bytes: renderManifest(manifest) });
  return name;
}
