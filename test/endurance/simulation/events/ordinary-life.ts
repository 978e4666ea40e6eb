// What operators, their tools and their users do in normal operation. None of it may cause an alert, except
// as checks/rebuilds.ts describes.

import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { pause } from '../../../../src/base/time/clock.ts';
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../../../src/base/units.ts';
import type { SeededRandom } from '../../../support/helpers/seeded-random.ts';
import type { SnapshotData } from '../model/contents.ts';
import type { Objects } from '../model/destinations.ts';
import type { Machine, SimulatedHost } from '../model/host.ts';
import {
  manifestIn,
  NODE_COUNT,
  type SimulatedBucket,
  type SimulatedCluster,
  type SimulationSettings,
} from '../model/simulated-cluster.ts';
import { STEP_MS } from '../model/time.ts';
import { Cleanup } from './cleanup.ts';
import { changeLeader, prune, reload } from './events.ts';
import { restore } from './restores.ts';
import { expireTokens, importData, lowerMaxVersions, runPreview } from './users.ts';

/** Returns a random event: a verb and its details, as in `randomEvent`. */
export function randomOrdinaryEvent(random: SeededRandom): string {
  const hostIndex = random.integerBelow(NODE_COUNT);
  const frequent = [
    `lead ${hostIndex}`,
    'snapshot',
    // The details are the interval in hours, `last`, `daily`, the buckets, and the name of the cluster.
    `configure ${random.pick([1, 2, 4])} ${random.pick([3, 5, 7])} ${random.pick([0, 3])} ${random.pick(['near', 'near+far'])} ${random.pick(['', 'shop'])}`,
    `reboot ${random.integerBelow(NODE_COUNT + 1)}`,
    `replace ${random.integerBelow(NODE_COUNT + 1)}`,
    // The details are the name of the secrets engine, its number of secrets, and for how many hours it
    // exists.
    `preview ${random.pick(['pr 30', 'pr 3', 'scratch 0'])} ${1 + random.integerBelow(12)}`,
    random.pick(['tokens', 'versions']),
  ];
  const rare = [
    // The details are what deletes old files, and after how many hours.
    `expire ${random.pick(['rule 24', 'rule 48', 'within 24', 'script 6'])}`,
    `expire ${random.pick(['rule 24', 'within 24', 'script 6', 'nothing', 'nothing'])}`,
    `archive ${random.pick(['on', 'on', 'off'])}`,
    'move',
    `prune ${random.pick(['near', 'disk'])}`,
    // This restores the state from some hours ago.
    `restore ${1 + random.integerBelow(9)}`,
    `touch ${random.pick(['near', 'disk'])} ${random.pick(['all', 'snapshots'])}`,
    // The cluster is bootstrapped onto nodes with the same raft IDs or with new ones.
    `bootstrap ${random.pick(['same', 'new'])}`,
    // The details are where the data comes from, and for how many nights.
    `refresh ${random.pick(['image', 'production', 'rebuild'])} ${2 + random.integerBelow(5)}`,
    // All nodes are replaced, and the former ones return after this many hours.
    `switch ${random.pick([0, 3, 30])}`,
  ];
  return random.pick(random.chance(0.7) ? frequent : rare);
}

/** Runs one event after the other, like a single operator. What users and scripts do continues meanwhile. */
export class OrdinaryLife {
  readonly #cluster: SimulatedCluster;
  readonly #cleanup: Cleanup;
  #queue = Promise.resolve();
  /** Makes the names of machines, buckets and secrets engines unique. */
  #serial = 0;
  #isRefreshing = false;

  constructor(cluster: SimulatedCluster, random: SeededRandom) {
    this.#cluster = cluster;
    this.#cleanup = new Cleanup(cluster, random);
  }

  add(event: string): void {
    this.#enqueue(event, () => this.#run(event));
  }

  #enqueue(event: string, work: () => Promise<void>): void {
    this.#queue = this.#queue.then(async () => {
      this.#cluster.note(event);
      await work();
      await pause(STEP_MS, NEVER_ABORTED);
    });
  }

  async #run(event: string): Promise<void> {
    const cluster = this.#cluster;
    const { contents, hosts, shape } = cluster;
    const [verb = '', first = '', second = '', third = ''] = event.split(' ');
    const host = hosts[Number(first)];

    if (verb === 'lead') changeLeader(cluster, Number(first));
    if (verb === 'snapshot') await this.#takeSnapshot();
    if (verb === 'configure') await this.#changeSettings(event.split(' ').slice(1));
    if (verb === 'reboot' && host) await this.#reboot(host);
    if (verb === 'replace' && host) await this.#replace(host);
    if (verb === 'switch') await this.#switchNodes(Number(first));
    if (verb === 'prune') await prune(first, cluster);
    if (verb === 'preview')
      void runPreview(contents, `${first}-${++this.#serial}`, Number(second), Number(third));
    if (verb === 'tokens') void expireTokens(contents);
    if (verb === 'versions') void lowerMaxVersions(contents);
    if (verb === 'bootstrap') await this.#bootstrap(first === 'new');
    if (verb === 'refresh') void this.#refreshNightly(first, Number(second));
    if (verb === 'touch' && cluster.leaderHost.destinations.includes(first))
      touch(cluster.leaderHost.objectsAt(first), second === 'all' ? '' : '.snap');

    if (!shape.hasBuckets) return;
    // Without a bucket, a later leader cannot know of a restore.
    if (verb === 'restore') await this.#restore(Number(first));
    if (verb === 'expire') await this.#expire(first, Number(second));
    if (verb === 'archive' && first === 'on') cluster.archived.add(this.#near.location);
    if (verb === 'archive' && first === 'off') cluster.archived.clear();
    if (verb === 'move') await this.#move();
  }

  /** The first bucket, which is always called `near`. */
  get #near(): SimulatedBucket {
    return this.#cluster.settings.buckets[0]!;
  }

  async #takeSnapshot(): Promise<void> {
    const error = await this.#cluster.leaderHost.call('snapshot');
    if (error) this.#cluster.violate(`a manual snapshot fails: ${error}`);
  }

  async #changeSettings([hours, last, daily, names, name = '']: readonly string[]): Promise<void> {
    const [near, far = { name: 'far', location: 'far', sinceMs: Date.now() }] =
      this.#cluster.settings.buckets;
    const buckets = near ? [near, ...(names === 'near+far' ? [far] : [])] : [];
    await this.#configure({
      everyHours: Number(hours),
      last: Number(last),
      daily: Number(daily),
      buckets,
      name,
    });
  }

  async #configure(changes: Partial<SimulationSettings>): Promise<void> {
    this.#cluster.configure({ ...this.#cluster.settings, ...changes });
    await reload(this.#cluster.hosts, false);
  }

  async #configureNear(changes: Partial<SimulatedBucket>): Promise<void> {
    await this.#configure({ buckets: this.#cluster.settings.buckets.with(0, { ...this.#near, ...changes }) });
  }

  /** Reboots a host while another node takes over. The daemon starts while Vault is still sealed. */
  async #reboot(host: SimulatedHost, whileDown = (): void => undefined): Promise<void> {
    const cluster = this.#cluster;
    // The simulated daemon only checks once per step. At this minute, it sees the sealed Vault once, like a
    // real one.
    await pause(STEP_MS - (Date.now() % STEP_MS) + MINUTE_MS, NEVER_ABORTED);
    await host.stop();
    if (!host.isWatcher) cluster.break(`vault${host.hostIndex}`, 'sealed', 4 * MINUTE_MS);
    if (host === cluster.leaderHost) changeLeader(cluster, host.hostIndex + 1);
    await pause(3 * MINUTE_MS, NEVER_ABORTED);
    whileDown();
    host.start();
    await pause(STEP_MS, NEVER_ABORTED);
  }

  /** Replaces a host. The new one has another name and raft ID, an empty disk, and no state. */
  async #replace(host: SimulatedHost): Promise<void> {
    const { contents } = this.#cluster;
    await this.#reboot(host, () => {
      host.replace(`host-${++this.#serial}`);
      if (!host.isWatcher) contents.nodes = contents.nodes.with(host.hostIndex, `raft-${host.name}`);
    });
  }

  /**
   * Replaces all nodes within minutes, as in a blue-green upgrade. Unless `hours` is 0, the former ones
   * return.
   */
  async #switchNodes(hours: number): Promise<void> {
    const { nodes } = this.#cluster.contents;
    const former = await this.#rebuild();
    if (hours === 0) return;
    await pause(hours * HOUR_MS, NEVER_ABORTED);
    this.#cluster.note('the former nodes return');
    await this.#rebuild(former);
    this.#cluster.contents.nodes = nodes;
    await pause(5 * MINUTE_MS, NEVER_ABORTED);
    await this.#takeSnapshot();
  }

  /** Restores a snapshot from before an import, so that a secrets engine disappears. */
  async #restore(hours: number): Promise<void> {
    const { contents, leaderHost } = this.#cluster;
    if (!leaderHost.hasRunUndisturbed(HOUR_MS)) return;
    importData(contents, `import-${++this.#serial}`);
    await pause(MINUTE_MS, NEVER_ABORTED);
    await this.#takeSnapshot();
    await restore(hours, [], this.#cluster);
  }

  /** Replaces the machines of all nodes, by default with new ones. Returns the former ones. */
  async #rebuild(machines: readonly Machine[] = []): Promise<readonly Machine[]> {
    const cluster = this.#cluster;
    const hosts = cluster.hosts.slice(0, NODE_COUNT);
    await Promise.all(hosts.map((host) => host.stop()));
    const former = hosts.map((host) => {
      const machine = machines[host.hostIndex];
      return host.replace(machine?.name ?? `host-${++this.#serial}`, machine);
    });
    cluster.contents.nodes = hosts.map(({ name }) => `raft-${name}`);
    cluster.leader = { hostIndex: cluster.leader.hostIndex, sinceMs: Date.now() };
    for (const host of hosts) host.start();
    return former;
  }

  /** Goes back to a snapshot from before an import, so that a secrets engine disappears. */
  async #bootstrap(hasNewNodes: boolean): Promise<void> {
    const cluster = this.#cluster;
    const { contents, leaderHost } = cluster;
    await this.#takeSnapshot();
    const [target] = leaderHost.snapshotsAt('disk');
    const { raft_index: index } = manifestIn(leaderHost.objectsAt('disk'), target!.name);
    importData(contents, `import-${++this.#serial}`);
    // The raft index of the new cluster must still be lower at its first snapshot, or nothing shows the
    // break.
    await pause(2 * cluster.intervalMs() + HOUR_MS, NEVER_ABORTED);
    cluster.note('the bootstrap begins');
    if (hasNewNodes) await this.#rebuild();
    contents.replace(contents.dataAt(index), index + 1);
  }

  /** Each night, a staging cluster loses the data that tests have added during the day. */
  async #refreshNightly(source: string, nights: number): Promise<void> {
    const { contents } = this.#cluster;
    if (this.#isRefreshing) return;
    this.#isRefreshing = true;
    const { records, engines, index } = contents;
    const data: SnapshotData = { records, engines, secrets: new Map() };
    await pause(DAY_MS / 2, NEVER_ABORTED);
    for (let night = 0; night < nights; night++) {
      importData(contents, `tests-${++this.#serial}`);
      await pause(DAY_MS, NEVER_ABORTED);
      this.#enqueue('the nightly refresh begins', async () => {
        if (source === 'rebuild') await this.#rebuild();
        // Production is busier than staging, but an image stays the same.
        contents.replace(data, source === 'image' ? index : contents.index + 1_000);
      });
    }
    this.#isRefreshing = false;
  }

  /**
   * Changes what deletes old files. The operator sets `expires_after` before a rule deletes anything, and
   * only changes it a while after the rule has ended.
   */
  async #expire(deleter: string, hours: number): Promise<void> {
    if (this.#cleanup.stop()) await pause(this.#cluster.intervalMs(DAY_MS) + HOUR_MS, NEVER_ABORTED);
    let retain: SimulatedBucket['retain'];
    if (deleter === 'within') retain = { withinHours: hours };
    if (deleter === 'script') retain = 'everything';
    await this.#configureNear({ expiresAfterHours: hours || undefined, retain });
    // This is never a random event, because a rule deletes files in any order anyway.
    if (deleter === 'manifest')
      this.#cleanup.expireOneManifest(this.#cluster.bucketAt(this.#near.location), hours * HOUR_MS);
    if (deleter === 'script') this.#cleanup.keepLatest(12, hours * HOUR_MS);
    if (deleter === 'rule' || deleter === 'within') this.#cleanup.expireAfter(hours * HOUR_MS);
  }

  /** Follows "Move to another bucket or directory" in operations.md. */
  async #move(): Promise<void> {
    const cluster = this.#cluster;
    const location = `near-${++this.#serial}`;
    const [former, next] = [cluster.bucketAt(this.#near.location), cluster.bucketAt(location)];
    synchronize(former, next);
    await pause(5 * MINUTE_MS, NEVER_ABORTED);
    await this.#configureNear({ location });
    synchronize(former, next);
    await pause(HOUR_MS, NEVER_ABORTED);
    former.clear();
  }
}

/** Updates the modification time of all files whose key has this suffix. */
function touch(objects: Objects, suffix: string): void {
  // The simulated time stands still during a listing, so with the current time, a file would look like an
  // upload in progress forever.
  const modifiedAt = new Date(Date.now() - 1);
  for (const [key, object] of objects) if (key.endsWith(suffix)) objects.set(key, { ...object, modifiedAt });
}

/** Copies the missing files, like `aws s3 sync`. */
function synchronize(from: Objects, to: Objects): void {
  for (const [key, object] of from) if (!to.has(key)) to.set(key, { ...object, modifiedAt: new Date() });
}
