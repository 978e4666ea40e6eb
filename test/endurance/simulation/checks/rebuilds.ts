// In ordinary life, only a cluster that is bootstrapped, refreshed or rebuilt can cause an alert:
//
// - If that discards a secrets engine, it is a mass deletion, which must be reported and pinned.
// - The fourth break within two days may be reported as a clone.
//
// The operator accepts both an hour later.

import { DAY_MS, HOUR_MS } from '../../../../src/base/units.ts';
import type { Manifest } from '../../../../src/core/snapshot/manifest.ts';
import { acceptOn } from '../events/incidents.ts';
import type { SimulatedLogLine } from '../model/daemon.ts';
import type { Objects } from '../model/destinations.ts';
import type { SimulatedHost } from '../model/host.ts';
import { catalogIn, type SimulatedCluster } from '../model/simulated-cluster.ts';
import { STEP_MS } from '../model/time.ts';

interface Finding {
  readonly topic: 'mass_deletion' | 'clone';
  readonly destination: string;
  readonly identity: string | Objects;
  readonly foundMs: number;
  /** The last snapshot before a mass deletion, unless the daemons cannot read it. */
  readonly mustPin?: string | undefined;
  acceptedMs?: number;
}

export class Rebuilds {
  readonly #cluster: SimulatedCluster;
  readonly #findings: Finding[] = [];
  /** The secrets engines whose loss would be a mass deletion, by the name of the snapshot. */
  readonly #engines = new Map<string, readonly string[]>();
  /** The names of the machines with an open alert about a mass deletion. A replaced machine can return. */
  readonly #alerting = new Set<string>();

  constructor(cluster: SimulatedCluster) {
    this.#cluster = cluster;
  }

  onLine(host: SimulatedHost, line: SimulatedLogLine): void {
    const { event, topic, message } = line;
    if (event === 'problem' && !this.#isExpected(line))
      this.#cluster.violate(`${host.name} sends an alert in ordinary life: ${message}`);
    if (topic !== 'mass_deletion' || host.isWatcher) return;
    if (event === 'problem') this.#alerting.add(host.name);
    if (event === 'problem_resolved') this.#alerting.delete(host.name);
  }

  /** Whether a finding explains this alert. A host takes a while to notice an acceptance. */
  #isExpected({ topic, destination }: SimulatedLogLine): boolean {
    return this.#findings.some((finding) => {
      const isOpen = (finding.acceptedMs ?? Date.now()) > Date.now() - 3 * STEP_MS;
      const isThere = !destination || destination === finding.destination;
      return finding.topic === topic && isOpen && isThere && this.#hostOf(finding) !== undefined;
    });
  }

  onSnapshot(host: SimulatedHost, destination: string, { name, raft_index, reason }: Manifest): void {
    const { contents, archived, pinnedUntilMs } = this.#cluster;
    const engines = [...contents.dataAt(raft_index).engines]
      .filter(
        ([, { path, keys }]) => !path.startsWith('pr-') && keys.some((key) => key.includes('/metadata/')),
      )
      .map(([uuid]) => uuid);
    this.#engines.set(name, engines);
    if (reason === 'before a restore') return;

    // After a restore, its source takes the place of the discarded state. But retention deletes the record of
    // the restore after a week, so a bucket that returns later is compared with its own last snapshot.
    const restore = host.knowsRestoreAt(destination) ? contents.lastRestore : undefined;
    const { recordName = '', source } = restore ?? {};
    const earlier = host.snapshotsAt(destination).filter((snapshot) => snapshot.name < name);
    const previous = earlier.find(
      (snapshot) => snapshot.name >= recordName || snapshot.name === source?.name,
    );
    if (!previous || this.#engines.get(previous.name)!.every((uuid) => engines.includes(uuid))) return;

    const isArchived = archived.has(host.locationOf(destination)) && Date.now() - previous.storedMs > DAY_MS;
    this.#add('mass_deletion', host, destination, isArchived ? undefined : previous.name);
    this.#cluster.keep(host.subjectOf(destination), [previous.name], Date.now() + HOUR_MS);
    pinnedUntilMs.set(
      previous.name,
      Math.max(pinnedUntilMs.get(previous.name) ?? 0, Date.now() + 2 * DAY_MS),
    );
  }

  onFrequentBreaks(host: SimulatedHost, destination: string): void {
    this.#add('clone', host, destination);
    this.#cluster.break(`clone ${host.subjectOf(destination)}`, 'possible', 2 * HOUR_MS);
  }

  #add(topic: Finding['topic'], host: SimulatedHost, destination: string, mustPin?: string): void {
    this.#cluster.note(`  expects ${topic} at ${host.subjectOf(destination)}`);
    const identity = host.identityOf(destination);
    this.#findings.push({ topic, destination, identity, foundMs: Date.now(), mustPin });
  }

  /** Checks and accepts the findings that are an hour old. */
  check(): void {
    for (const finding of this.#findings) {
      const { topic, destination, identity, foundMs, acceptedMs } = finding;
      const host = this.#hostOf(finding);
      if (acceptedMs || Date.now() - foundMs < HOUR_MS || !host?.hasRunUndisturbed(3 * STEP_MS)) continue;
      const subject = host.subjectOf(destination);
      if (finding.mustPin && !this.#cluster.hosts.some(({ name }) => this.#alerting.has(name)))
        this.#cluster.violate(`${subject}: no alert about the mass deletion after ${finding.mustPin}`);

      const { losses = [] } = catalogIn(host.objectsAt(destination)) ?? {};
      for (const other of this.#findings) {
        if (other.acceptedMs || other.topic !== topic || other.identity !== identity) continue;
        if (other.foundMs === Date.now()) continue;
        if (other.mustPin && !losses.some(({ name }) => name === other.mustPin))
          this.#cluster.violate(`${subject}: ${other.mustPin} is not pinned after a mass deletion`);
        other.acceptedMs = Date.now();
      }
      void acceptOn(host, topic.replace('_', '-'), destination, this.#cluster);
    }
  }

  /** Returns a node that uses the destination. There is none after a disk or a bucket has left the cluster. */
  #hostOf({ destination, identity }: Finding): SimulatedHost | undefined {
    const { hosts, leaderHost } = this.#cluster;
    if (destination === 'disk') return hosts.find((host) => host.identityOf('disk') === identity);
    return leaderHost.destinations.includes(destination) ? leaderHost : undefined;
  }
}
