// A simulated host, with the files and state that survive its processes.

import { copyFileSync, mkdtempSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { HOUR_MS, MINUTE_MS } from '../../../../src/base/units.ts';
import type { VaultContents } from './contents.ts';
import { type Observer, startSimulatedDaemon } from './daemon.ts';
import type { Objects } from './destinations.ts';
import { keptBy } from './retain.ts';
import {
  catalogIn,
  type LostSnapshot,
  NODE_COUNT,
  type SimulatedBucket,
  type SimulatedCluster,
  type SimulationSettings,
  type StoredSnapshot,
  simulatedSnapshotsIn,
} from './simulated-cluster.ts';
import { START_MS } from './time.ts';
import { webhooksOf } from './webhooks.ts';

/** This is `RestartSec` in the systemd unit. */
const RESTART_DELAY_MS = 10_000;

/** What a host loses when it is replaced. */
export interface Machine {
  readonly name: string;
  readonly directory: string;
  readonly disk: Objects;
}

export class SimulatedHost {
  /** The position in the cluster's `hosts`. The last host is the watcher. */
  readonly hostIndex: number;
  readonly isWatcher: boolean;
  /** What the Vault on this host contains, if it is a clone and not a node of the cluster. */
  readonly cloned: VaultContents | undefined;
  readonly #cluster: SimulatedCluster;
  readonly #observer: Observer;
  readonly #home: string;
  name: string;
  /** The settings in the last valid configuration file. */
  settings: SimulationSettings;
  /** The settings that the daemon has last applied. They lag behind `settings` until it has handled a reload. */
  appliedSettings: SimulationSettings;
  /** A `retain` that replaces the cluster's, from the next start or reload on. */
  wrongRetain: Pick<SimulationSettings, 'last' | 'daily'> | undefined;
  /** These keys replace those that all hosts have, from the next start or reload on. */
  ownConfiguration: object = {};
  /** Whether the last reload had an invalid configuration. */
  isMistyped = false;
  /** When an invalid configuration was last corrected. */
  correctedMs = START_MS;
  /** Whether this host was a standby when it took its latest snapshot. */
  hasStoredAsStandby = false;
  /** Whether the latest process was killed. */
  isKilled = false;
  /** When the state was last lost. */
  stateLostMs = START_MS;
  startedMs = START_MS;
  stoppedMs = START_MS;
  /** The state directory of the current process. */
  /** The destinations at which an operator is running `prune` on this host. */
  readonly pruning = new Set<string>();
  #directory: string;
  #disk: Objects = new Map();
  #reloaded: { readonly atMs: number; readonly from: SimulationSettings } | undefined;
  #daemon: ReturnType<typeof startSimulatedDaemon> | undefined;
  #restartTimer: NodeJS.Timeout | undefined;

  constructor(
    hostIndex: number,
    cluster: SimulatedCluster,
    observer: Observer,
    home: string,
    cloned?: VaultContents,
  ) {
    this.hostIndex = hostIndex;
    this.cloned = cloned;
    this.isWatcher = hostIndex === NODE_COUNT;
    this.name = this.isWatcher ? 'watcher' : `vault-${hostIndex}`;
    this.settings = cluster.settings;
    this.appliedSettings = cluster.settings;
    this.#cluster = cluster;
    this.#observer = observer;
    this.#home = home;
    this.#directory = this.#newDirectory();
  }

  get isRunning(): boolean {
    return this.#daemon !== undefined;
  }

  /**
   * The settings that the daemon might be using. At the moment of a reload, it can still use the previous
   * ones.
   */
  get possibleSettings(): readonly SimulationSettings[] {
    return this.#reloaded?.atMs === Date.now() ? [this.#reloaded.from, this.settings] : [this.settings];
  }

  /** When the daemon last read its configuration. */
  get configuredMs(): number {
    return Math.max(this.startedMs, this.#reloaded?.atMs ?? 0);
  }

  /** How far the host's clock is ahead. */
  get aheadMs(): number {
    // A clone has the same schedule, but never starts in the same millisecond.
    if (this.cloned) return 1_000;
    // Neither do two nodes, whose snapshots would then have the same name.
    return this.hostIndex + Number(this.#cluster.faultOf(`clock${this.hostIndex}`) ?? 0) * MINUTE_MS;
  }

  start(): void {
    clearTimeout(this.#restartTimer);
    this.isKilled = false;
    this.startedMs = Date.now();
    this.#configure();
    this.#daemon = startSimulatedDaemon(this, this.#directory, this.#cluster, this.#observer);
  }

  /** Kills the daemon. From now on, its process cannot change anything. */
  kill(): void {
    clearTimeout(this.#restartTimer);
    this.isKilled = true;
    this.#daemon?.kill();
    this.#daemon = undefined;
    this.stoppedMs = Date.now();
    // The next process starts with a copy of the current files.
    const former = this.#directory;
    this.#directory = this.#newDirectory();
    for (const file of readdirSync(former, { withFileTypes: true }))
      if (file.isFile()) copyFileSync(join(former, file.name), join(this.#directory, file.name));
  }

  /** Kills the daemon, and lets systemd restart it. */
  crash(): void {
    if (!this.isRunning) return;
    this.#cluster.note(`  ${this.name} crashes`);
    this.kill();
    this.#restartTimer = setTimeout(() => this.start(), RESTART_DELAY_MS);
  }

  async stop(): Promise<void> {
    clearTimeout(this.#restartTimer);
    const daemon = this.#daemon;
    this.#daemon = undefined;
    this.stoppedMs = Date.now();
    await daemon?.stop();
  }

  reload(isMistyped = false): void {
    // A daemon that has just started might not have read its configuration yet, and would exit on the
    // mistake.
    if (isMistyped && Date.now() - this.startedMs < MINUTE_MS) return;
    this.#reloaded = { atMs: Date.now(), from: this.settings };
    this.#configure(isMistyped);
    this.#daemon?.reload();
  }

  /** Sends a command such as `snapshot` or `accept` to the daemon. Resolves with its error, if any. */
  async call(command: string): Promise<unknown> {
    return await this.#daemon?.call(command);
  }

  /** Runs `vault-snapshotd prune --yes`, which applies this host's `retain` right away. */
  async prune(destination: string): Promise<void> {
    this.#cluster.retainHistoryAt(this, destination).use(this.settings, true);
    this.pruning.add(destination);
    try {
      await this.#daemon?.prune(destination);
    } finally {
      this.pruning.delete(destination);
    }
  }

  /** Whether nothing has disturbed its daemon for this long, including a new leader or configuration. */
  hasRunUndisturbed(ms: number, ...destinations: readonly string[]): boolean {
    const { leader } = this.#cluster;
    const subjects = [
      `vault${this.hostIndex}`,
      `clock${this.hostIndex}`,
      `daemon${this.hostIndex}`,
      ...destinations.flatMap((destination) => this.subjectsOf(destination)),
    ];
    const hasNoFaults = this.#cluster.faultsWithin(ms, ...subjects).length === 0;
    const isCalm = hasNoFaults && this.#cluster.settingsWithin(ms).length === 1;
    return this.isRunning && isCalm && Date.now() - Math.max(this.startedMs, leader.sinceMs) > ms;
  }

  /** Gives the host an empty state directory, so that the next process starts without state. */
  loseState(): void {
    this.#directory = this.#newDirectory();
    this.stateLostMs = Date.now();
  }

  /** Puts another machine in the place of this one, by default a new one. Returns the former machine. */
  replace(name: string, machine?: Machine): Machine {
    const former = { name: this.name, directory: this.#directory, disk: this.#disk };
    this.loseState();
    this.name = name;
    this.#directory = machine?.directory ?? this.#directory;
    this.#disk = machine?.disk ?? new Map();
    return former;
  }

  /** Returns a host with the same buckets, whose Vault is a cluster of its own. Its alerts are not checked. */
  clone(contents: VaultContents): SimulatedHost {
    const ignore = () => undefined;
    const onSnapshot: Observer['onSnapshot'] = (...args) => this.#observer.onSnapshot(...args);
    const onDelete: Observer['onDelete'] = (...args) => this.#observer.onDelete(...args);
    const observer = { onLine: ignore, onSnapshot, onDelete };
    return new SimulatedHost(NODE_COUNT + 1, this.#cluster, observer, this.#home, contents);
  }

  /**
   * Returns the subject for a destination. Each host has its own disk, so `disk` becomes `disk0`, for
   * example.
   */
  subjectOf(destination: string): string {
    return destination === 'disk' ? `disk${this.hostIndex}` : destination;
  }

  /** Returns the subjects whose faults affect this host at a destination: its connection, and the destination. */
  subjectsOf(destination: string): readonly string[] {
    return [`${destination}${this.hostIndex}`, destination];
  }

  /**
   * Returns a key for what is known about a destination: the name of a bucket, or the files of a disk, because
   * a disk can leave the cluster and come back.
   */
  identityOf(destination: string): string | Objects {
    return destination === 'disk' ? this.#disk : destination;
  }

  locationOf(destination: string): string {
    return this.settings.buckets.find(({ name }) => name === destination)?.location ?? destination;
  }

  objectsAt(destination: string): Objects {
    return destination === 'disk' ? this.#disk : this.#cluster.bucketAt(this.locationOf(destination));
  }

  /** Returns the snapshots that the cluster's daemons have stored at this destination, latest first. */
  snapshotsAt(destination: string): readonly StoredSnapshot[] {
    return simulatedSnapshotsIn(this.objectsAt(destination)).filter(({ isOurs }) => isOurs);
  }

  /** The destinations where this host expects snapshots. Its own disk only counts on the leader. */
  get destinations(): readonly string[] {
    const buckets = this.settings.buckets.map(({ name }) => name);
    return this === this.#cluster.leaderHost ? [...buckets, 'disk'] : buckets;
  }

  /**
   * Whether this host must know of the last restore when it checks a new snapshot at this destination. That
   * takes the snapshot that has recorded the restore, here or at another destination that works.
   */
  knowsRestoreAt(destination: string): boolean {
    const { lastRestore } = this.#cluster.contents;
    if (!lastRestore) return true;
    const isWorking = (name: string) =>
      this.#cluster.faultsWithin(HOUR_MS, ...this.subjectsOf(name)).length === 0;
    const visible = this.destinations.filter((name) => name === destination || isWorking(name));
    return visible.some((name) => this.objectsAt(name).has(`manifests/${lastRestore.recordName}.json`));
  }

  /**
   * Returns the snapshots that this host should report as missing: it has seen them, and retention would keep
   * them. The result includes those that were missing during the last `windowMs`. If that is negative, it
   * only has the snapshots that must be reported.
   */
  missingAt(destination: string, windowMs: number): readonly LostSnapshot[] {
    const subject = this.subjectOf(destination);
    const losses = this.#cluster.lost.get(subject) ?? [];
    const stillExpected = losses.filter(({ endMs }) => endMs > Date.now());

    // A loss ends as soon as none of the recent or recorded `retain` settings would keep the snapshot.
    const recentSettings = [this.settings, ...this.#cluster.settingsWithin(HOUR_MS)];
    const history = this.#cluster.retainHistoryAt(this, destination);
    const findKept = (settings: SimulationSettings) =>
      keptBy(settings, destination, [...this.snapshotsAt(destination), ...stillExpected]);
    for (const loss of stillExpected) {
      const keptNames = recentSettings.map(findKept);
      const recordedNames = history.mayObey(this.settings).map(findKept);
      if (![...keptNames, ...recordedNames].some((names) => names.has(loss.name))) loss.endMs = Date.now();
      loss.isCertain &&= keptNames.every((names) => names.has(loss.name));
    }

    const { sinceMs = START_MS } = this.settings.buckets.find(({ name }) => name === destination) ?? {};
    const knownMs = Math.max(sinceMs, this.stateLostMs);
    return losses.filter(
      ({ lostMs, endMs, isCertain, isShared }) =>
        (lostMs > knownMs || isShared || windowMs > 0) &&
        endMs > Date.now() - windowMs &&
        (isCertain || windowMs >= 0),
    );
  }

  /** Returns the deleted snapshots that the catalog still expects, or has expected during the last `ms`. */
  expectedAt(destination: string, ms = 0): readonly LostSnapshot[] {
    const lost = this.#cluster.lost.get(this.subjectOf(destination)) ?? [];
    if (lost.length === 0) return [];
    const { files = [] } = catalogIn(this.objectsAt(destination)) ?? {};
    const latest = files.find((name) => name.endsWith('.snap')) ?? '';
    for (const loss of lost)
      if (!loss.isAccepted && (files.includes(loss.name) || loss.name > latest)) loss.expectedMs = Date.now();
    return lost.filter(({ expectedMs }) => expectedMs >= Date.now() - ms);
  }

  /** The number of spool files. */
  get spoolFileCount(): number {
    return readdirSync(this.#directory).filter((name) => name.startsWith('.spool-')).length;
  }

  #newDirectory(): string {
    return mkdtempSync(join(this.#home, `${this.hostIndex}-`));
  }

  #configure(isMistyped = false): void {
    if (this.isMistyped) this.correctedMs = Date.now();
    this.isMistyped = isMistyped;
    if (!isMistyped) this.settings = { ...this.#cluster.settings, ...this.wrongRetain };
    const { everyHours, last, daily, buckets, name } = this.settings;
    const nodeSettings = {
      verify_schedule: '2d',
      notify: { webhook: webhooksOf(this) },
      local_storage: { name: 'disk', where: 'disk' },
    };
    const daemonSettings = {
      addr: 'http://127.0.0.1:8200',
      token: 'some-token',
      ...(!this.cloned && nodeSettings),
      ...(this.#cluster.shape.isOrdinary && { mass_deletion: { ignore: ['pr-*'] } }),
      ...(this.#cluster.shape.hasCanary && { canary: 'secret/canary' }),
    };
    const configuration = {
      ...(!this.isWatcher && daemonSettings),
      ...(name && { cluster: { name } }),
      frequency: `${everyHours}h`,
      retain: isMistyped ? 'many' : { last, daily },
      spool_path: this.#directory,
      log: { format: 'json' },
      aws_storage: buckets.map(configureBucket),
      ...this.#cluster.shape.configuration,
      ...this.ownConfiguration,
    };
    writeFileSync(join(this.#directory, 'snapshot.json'), JSON.stringify(configuration), { mode: 0o600 });
  }
}

function configureBucket({ name, location, expiresAfterHours, retain }: SimulatedBucket): object {
  return {
    name,
    where: location,
    ...(expiresAfterHours && { expires_after: `${expiresAfterHours}h` }),
    ...(retain && { retain: retain === 'everything' ? 0 : { within: `${retain.withinHours}h` } }),
  };
}
