// The shared state of the simulated hosts: buckets, leader, settings and faults. The checks compare what the
// daemons do with this state.
//
// A subject is a string that names what a fault or an expectation is about: a bucket (`near` or `far`), or
// the disk, Vault node or clock of a host, or its route to the leader (`disk0`, `vault1`, `clock2`, `route1`).
// It can also be a host's daemon, or its connection to a bucket or the webhooks (`daemon0`, `near1`, `webhook2`).

import { DAY_MS, HOUR_MS } from '../../../../src/base/units.ts';
import type { Catalog } from '../../../../src/core/catalog/catalog.ts';
import type { Manifest } from '../../../../src/core/snapshot/manifest.ts';
import { VaultContents } from './contents.ts';
import type { Objects } from './destinations.ts';
import type { SimulatedHost } from './host.ts';
import { RetainHistory } from './retain.ts';
import { START_MS } from './time.ts';

/** The number of Vault nodes. The watcher's host is not counted. */
export const NODE_COUNT = 3;

/** The topics of problems that only end with `accept`. */
export const TOPICS_UNTIL_ACCEPTED = ['mass_deletion', 'clone', 'drill_records'];

export interface SimulatedBucket {
  /** The name of the destination. */
  readonly name: string;
  /** The bucket itself. It begins with the name, and changes when the snapshots move to another bucket. */
  readonly location: string;
  /** When the destination was added to the configuration. */
  readonly sinceMs: number;
  /** The value of `expires_after`. */
  readonly expiresAfterHours?: number | undefined;
  /** This replaces the `retain` of the cluster. */
  readonly retain?: 'everything' | { readonly withinHours: number } | undefined;
}

/** Settings that a reload can change. All hosts use the new ones after a few minutes. */
export interface SimulationSettings {
  readonly everyHours: number;
  /** `last` and `daily` of `retain`. */
  readonly last: number;
  readonly daily: number;
  readonly buckets: readonly SimulatedBucket[];
  /** The value of `cluster.name`. */
  readonly name: string;
}

/**
 * The properties of a simulation that never change. Without buckets, each host only has its own disk, and
 * there is no watcher.
 */
export interface Shape {
  readonly hasBuckets: boolean;
  readonly hasCanary: boolean;
  /** Whether only ordinary things happen, which must cause no alert. */
  readonly isOrdinary: boolean;
  /** Long waits of the daemons end at a multiple of this. With 1, they keep their real pace. */
  readonly stepMs: number;
  /** These keys replace those of each host's configuration file. */
  readonly configuration?: object;
}

/** Retention must keep at least one of these snapshots. */
interface KeptGroup {
  readonly subject: string;
  readonly names: readonly string[];
  untilMs: number;
}

/**
 * Something that is wrong with a subject for a while. `how` names the fault, such as `full` or `sealed`.
 *
 * A problem that lasts until `accept` is recorded as a fault, too. Its subject begins with the topic, as in
 * `mass_deletion near`. Its `how` is `certain` if the daemons must report it, and `possible` if they may.
 */
interface Fault {
  readonly subject: string;
  readonly how: string;
  readonly fromMs: number;
  readonly toMs: number;
}

export interface StoredSnapshot {
  readonly name: string;
  readonly takenMs: number;
  readonly storedMs: number;
  /** Whether the cluster's daemons have stored it, and it is no safety snapshot. */
  readonly isOurs: boolean;
}

/** A snapshot that an incident has deleted. */
export interface LostSnapshot extends StoredSnapshot {
  readonly lostMs: number;
  readonly wasLatest: boolean;
  /** When retention would have deleted the snapshot. */
  endMs: number;
  /**
   * When the catalog has last expected it. A pin can outlast `endMs`, and only a new snapshot updates the
   * catalog.
   */
  expectedMs: number;
  isAccepted: boolean;
  /**
   * Whether every `retain` setting since the loss would keep the snapshot, even one that was only used for
   * minutes.
   */
  isCertain: boolean;
  /** Whether all nodes can know about the loss. If so, even a node that has lost its state must report it. */
  isShared: boolean;
}

export class SimulatedCluster {
  readonly contents = new VaultContents();
  readonly shape: Shape;
  hosts: readonly SimulatedHost[] = [];
  leader: { hostIndex: number; sinceMs: number; formerIndex?: number } = { hostIndex: 0, sinceMs: START_MS };
  /** Missing snapshots by subject. */
  readonly lost = new Map<string, readonly LostSnapshot[]>();
  /** When someone last accepted a mass deletion, by subject. */
  readonly acceptedMs = new Map<string, number>();
  /** When a snapshot last showed a mass deletion that followed a restore, by the record of that restore. */
  readonly deletedAfterRestoreMs = new Map<string, number>();
  /** When a bucket was last removed from the configuration, by subject. */
  readonly removedMs = new Map<string, number>();
  /** When someone last accepted a clone, and the latest snapshot in the catalog at that time, by subject. */
  readonly acceptedClones = new Map<string, { readonly atMs: number; readonly latestName: string }>();
  /** The guarantees that the daemons have broken. The simulation passes if there are none. */
  readonly violations = new Set<string>();
  /** The locations whose files move to an archive tier after a day. */
  readonly archived = new Set<string>();
  /** Until when the snapshots around a restore are pinned, by name. */
  readonly pinnedUntilMs = new Map<string, number>();
  /** The names of the snapshots that a standby has taken on its schedule. */
  readonly standInNames = new Set<string>();
  /** Whether a clone's daemon is running. */
  hasClone = false;
  readonly #retainHistories = new Map<string | Objects, RetainHistory>();
  readonly #buckets = new Map<string, Objects>();
  readonly #log: (text: string) => void;
  readonly #settings: { readonly settings: SimulationSettings; readonly fromMs: number }[] = [];
  #faults: readonly Fault[] = [];
  #kept: readonly KeptGroup[] = [];

  constructor(shape: Shape, log: (text: string) => void) {
    this.shape = shape;
    this.#log = log;
    const buckets = shape.hasBuckets ? [{ name: 'near', location: 'near', sinceMs: START_MS }] : [];
    this.configure({ everyHours: 2, last: 5, daily: 3, buckets, name: '' });
  }

  /** The host of the leader. */
  get leaderHost(): SimulatedHost {
    return this.hosts[this.leader.hostIndex]!;
  }

  bucketAt(location: string): Objects {
    const objects = this.#buckets.get(location) ?? new Map();
    this.#buckets.set(location, objects);
    return objects;
  }

  /** Returns the rules that were used at a host's destination. They move to another bucket with the catalog. */
  retainHistoryAt(host: SimulatedHost, destination: string): RetainHistory {
    const key = host.identityOf(destination);
    const history = this.#retainHistories.get(key) ?? new RetainHistory(destination);
    this.#retainHistories.set(key, history);
    return history;
  }

  note(text: string): void {
    this.#log(text);
  }

  violate(text: string): void {
    if (!this.violations.has(text)) this.note(`VIOLATION ${text}`);
    this.violations.add(text);
  }

  get settings(): SimulationSettings {
    return this.#settings.at(-1)!.settings;
  }

  configure(settings: SimulationSettings): void {
    for (const { name } of this.#settings.at(-1)?.settings.buckets ?? [])
      if (!settings.buckets.some((bucket) => bucket.name === name)) this.removedMs.set(name, Date.now());
    this.#settings.push({ settings, fromMs: Date.now() });
  }

  /** Returns the current settings, and all others that were in use during the last `ms`. */
  settingsWithin(ms: number): readonly SimulationSettings[] {
    const endOf = (index: number) => this.#settings[index + 1]?.fromMs ?? Number.POSITIVE_INFINITY;
    return this.#settings
      .filter((_, index) => endOf(index) > Date.now() - ms)
      .map(({ settings }) => settings);
  }

  /** The longest snapshot interval during the last `withinMs`. */
  intervalMs(withinMs = 0): number {
    return Math.max(...this.settingsWithin(withinMs).map(({ everyHours }) => everyHours)) * HOUR_MS;
  }

  /** Starts a fault that lasts for `ms`. */
  break(subject: string, how: string, ms: number): void {
    const recent = this.#faults.filter(({ toMs }) => toMs > Date.now() - 3 * DAY_MS);
    this.#faults = [...recent, { subject, how, fromMs: Date.now(), toMs: Date.now() + ms }];
  }

  /** Ends the subject's current faults, because they were repaired or accepted. */
  endFaults(subject: string): void {
    const nowMs = Date.now();
    this.#faults = this.#faults.map((fault) =>
      fault.subject === subject && fault.toMs > nowMs ? { ...fault, toMs: nowMs } : fault,
    );
  }

  /** Records that retention must keep at least one of these snapshots until this time. */
  keep(subject: string, names: readonly string[], untilMs: number): void {
    this.#kept = [
      ...this.#kept.filter((kept) => kept.untilMs > Date.now() - DAY_MS),
      { subject, names, untilMs },
    ];
  }

  /** Someone has accepted the mass deletion, so its snapshots only stay until this time. */
  release(subject: string, untilMs: number): void {
    for (const kept of this.#kept)
      if (kept.subject === subject && kept.untilMs === Number.POSITIVE_INFINITY) kept.untilMs = untilMs;
  }

  /** Returns the groups of snapshots that are pinned until someone accepts a mass deletion. */
  heldAt(subject: string): readonly (readonly string[])[] {
    const pinned = this.#kept.filter(({ untilMs }) => untilMs === Number.POSITIVE_INFINITY);
    return pinned.filter((kept) => kept.subject === subject).map(({ names }) => names);
  }

  /** Returns the groups of snapshots of which retention must keep one, or had to during the last `ms`. */
  keptAt(subject: string, ms = 0): readonly (readonly string[])[] {
    return this.#kept
      .filter((kept) => kept.subject === subject && kept.untilMs > Date.now() - ms)
      .map(({ names }) => names);
  }

  /** Returns the subject's current fault, if it has one. */
  faultOf(subject: string): string | undefined {
    return this.faultsWithin(0, subject)[0];
  }

  /**
   * Returns all faults of these subjects during the last `ms`. If `ms` is negative, it only returns current
   * faults that have lasted at least this long.
   */
  faultsWithin(ms: number, ...subjects: readonly string[]): readonly string[] {
    return this.timedFaultsWithin(ms, ...subjects).map(({ how }) => how);
  }

  /** Returns the same faults as `faultsWithin`, with their times, earliest first. */
  timedFaultsWithin(ms: number, ...subjects: readonly string[]): readonly Fault[] {
    return this.#faults.filter(
      ({ subject, fromMs, toMs }) =>
        subjects.includes(subject) &&
        toMs > Date.now() - Math.max(0, ms) &&
        fromMs <= Date.now() + Math.min(0, ms),
    );
  }
}

/** Returns a destination's subject, and those of the nodes' connections to it. */
export function withConnections(subject: string): readonly string[] {
  return [subject, ...Array.from({ length: NODE_COUNT }, (_, hostIndex) => `${subject}${hostIndex}`)];
}

/** Returns the latest revision of the catalog, if there is one. */
export function catalogIn(objects: Objects): Catalog | undefined {
  const keys = [...objects.keys()].filter((key) => key.startsWith('manifests/catalog-'));
  const latest = keys.sort().at(-1);
  return latest === undefined ? undefined : JSON.parse(`${objects.get(latest)!.bytes}`);
}

export function manifestIn(objects: Objects, name: string): Manifest {
  return JSON.parse(`${objects.get(`manifests/${name}.json`)!.bytes}`);
}

/** Returns the snapshots among these files, latest first. By default, it skips those without a manifest. */
export function simulatedSnapshotsIn(objects: Objects, needsManifest = true): readonly StoredSnapshot[] {
  const snapshots = [...objects].flatMap(([name, { modifiedAt, isOurs = true }]) => {
    const [, ms] = /^raft_snapshot-(\d{13})\d{6}\.snap$/.exec(name) ?? [];
    const isWhole = ms && (!needsManifest || objects.has(`manifests/${name}.json`));
    return isWhole ? [{ name, takenMs: Number(ms), storedMs: modifiedAt.getTime(), isOurs }] : [];
  });
  return snapshots.sort((a, b) => b.takenMs - a.takenMs);
}
