// Checks the alerts: each must be true, follow its cause, be repeated once a day, and be resolved soon after
// the problem is solved. A subject is a bucket or a part of a host: see model/simulated-cluster.ts.

import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../../../src/base/units.ts';
import type { SimulatedLogLine } from '../model/daemon.ts';
import type { SimulatedHost } from '../model/host.ts';
import {
  catalogIn,
  type SimulatedCluster,
  type StoredSnapshot,
  TOPICS_UNTIL_ACCEPTED,
} from '../model/simulated-cluster.ts';
import { hoursAt, STEP_MS } from '../model/time.ts';
import type { Delivery } from '../model/webhooks.ts';
import type { StandIns } from './stand-ins.ts';

interface Alert {
  readonly topic: string;
  /** The destination is empty if the alert is about the whole cluster. */
  readonly destination: string;
  readonly message: string;
  readonly code: string;
  readonly firedMs: number;
  /** When the host first sent it. */
  readonly openedMs: number;
  /** When it was new, or the last reminder was sent. */
  readonly remindedMs: number;
  /** Whether it was sent with the level `failing` since `remindedMs`. */
  readonly wasFailing: boolean;
  /** When the problem last existed. */
  lastMs: number;
}

/** Faults that justify these words in a message. */
const CAUSES: Readonly<Record<string, readonly string[]>> = {
  denied: ['refuses', 'unreadable'],
  ': down': ['down'],
  ': full': ['full', 'cramped'],
  'does not respond': ['hangs', 'silent'],
  sealed: ['sealed'],
  'stopped sending': ['stalls'],
};

/**
 * The code that an alert must have after a fault has lasted a while, even if the alert had another cause
 * before.
 */
const CODES: Readonly<Record<string, string>> = {
  refuses: 'storage_denied',
  down: 'storage_unavailable',
  full: 'storage_no_space',
};

/** These topics are problems of one host, not of the cluster. */
const NODE_TOPICS = ['vault', 'clock', 'configuration', 'access', 'lower_retain'];

/** How soon an alert must be resolved after its problem is solved, by topic. The default is an hour. */
const RESOLVE_WITHIN_MS: Readonly<Record<string, number>> = {
  // Verifications are retried with backoff.
  verification: DAY_MS,
  // After an outage, a host can apply a new "retain" to an old listing. Then it takes some more snapshots.
  missing: 6 * HOUR_MS,
};

/** A host only sends an alert after two checks have found the problem. */
const DELAY_MS = 3 * STEP_MS;

/** A host lists each destination at least every 15 minutes, which takes two steps here. */
const LISTING_INTERVAL_MS = 2 * STEP_MS;

const isOutage = (fault: string) => ['refuses', 'hangs', 'down'].includes(fault);

export class Alerts {
  readonly #cluster: SimulatedCluster;
  readonly #standIns: StandIns;
  /** Alerts that are still firing. */
  readonly #open = new Map<SimulatedHost, Map<string, Alert>>();
  /** The alerts that are open in the chat, each as the index of its host and its topic and destination. */
  readonly #delivered = new Set<string>();
  /** When someone was last alerted, by topic and subject. */
  readonly #reported = new Map<string, number>();
  /** The acceptances, removals and restores that have already explained an update. */
  readonly #claimedReasons = new Set<string>();
  /** When an alert last ended that said that no destination gets snapshots. */
  #resolvedForAllMs = 0;

  constructor(cluster: SimulatedCluster, standIns: StandIns) {
    this.#standIns = standIns;
    this.#cluster = cluster;
  }

  onLine(host: SimulatedHost, line: SimulatedLogLine): void {
    if (line.event === 'problem') this.#onFired(host, line);
    if (line.event === 'problem_resolved') this.#onResolved(host, line);
  }

  onDelivery({ receiver, hostIndex, id, status }: Delivery): void {
    if (receiver !== 'chat') return;
    const [, topic, destination = ''] = id.split('/');
    const key = `${hostIndex} ${topic} ${topic === 'vault' ? '' : destination}`;
    if (status === 'resolved') this.#delivered.delete(key);
    else this.#delivered.add(key);
  }

  #onFired(host: SimulatedHost, line: SimulatedLogLine): void {
    const { message, topic = '', destination = '', code = '', kind } = line;
    const key = `${topic} ${destination}`.trim();
    const open = this.#openOf(host);
    const previous = open.get(key);
    this.#cluster.note(`  ${host.name} fires ${key}: ${message}`);
    const nowMs = Date.now();
    const remindedMs = kind === 'update' && previous ? previous.remindedMs : nowMs;
    const isFailing = line.level === 'error';
    const wasFailing = isFailing || (kind === 'update' && previous?.wasFailing === true);
    const alert = {
      topic,
      destination,
      message,
      code,
      firedMs: nowMs,
      openedMs: previous?.openedMs ?? nowMs,
      remindedMs,
      wasFailing,
      lastMs: nowMs,
    };

    // Only a host that has lost its state may repeat an alert within a day. The first update that raises the
    // level to `failing` is not a repetition.
    const isEscalation = kind === 'update' && isFailing && previous?.wasFailing === false;
    const isSame = previous?.code === code && (topic === 'snapshots' || previous.message === message);
    const isRepeated = previous && isSame && !isEscalation && previous.firedMs > host.stateLostMs;
    if (isRepeated && nowMs - previous.remindedMs < DAY_MS - HOUR_MS) {
      const isAllowed = kind === 'update' && this.#claimUpdateReason(host, previous);
      if (!isAllowed) this.#cluster.violate(`${host.name} repeats ${message}`);
    }
    if (!this.#isTrue(host, alert)) this.#cluster.violate(`${host.name} sends a false alert: ${message}`);
    if (this.#isLeadersAlert(host, alert))
      this.#cluster.violate(`${host.name} sends an alert that the leader's daemon sends: ${message}`);

    open.set(key, alert);
    for (const reportKey of this.#keysOf(host, alert)) this.#reported.set(reportKey, nowMs);

    // Once a possible problem was reported, its alert has to last until someone accepts it. That cannot be
    // checked if the alert could be about several destinations.
    const problems = this.#subjectsOf(host, alert).map((subject) => `${topic} ${subject}`);
    const [problem, ...others] = problems.filter((subject) => this.#cluster.faultOf(subject));
    if (problem && others.length === 0) this.#cluster.break(problem, 'certain', Number.POSITIVE_INFINITY);

    // A daemon shares the losses that it reports with the other daemons. A watcher shares nothing.
    if (topic === 'missing' && !host.isWatcher)
      for (const loss of host.missingAt(destination, 0)) loss.isShared = true;
  }

  /**
   * Returns the reasons to update an alert about a mass deletion with the same message, but another fix:
   *
   * - Someone has accepted the deletion at a destination, or has removed that destination. Another one still
   *   has the deletion.
   * - There was another mass deletion after a restore.
   *
   * For missing snapshots, each further loss is such a reason, because it can take the place of one that
   * retention has dropped. A host can take a while to notice, so the hour before the alert counts, too.
   */
  #findUpdateReasons(host: SimulatedHost, { topic, destination, firedMs }: Alert): readonly string[] {
    if (topic === 'missing') {
      const losses = host
        .expectedAt(destination, DELAY_MS)
        .filter(({ lostMs }) => lostMs > firedMs - HOUR_MS);
      return losses.map(({ name }) => `${host.hostIndex} ${destination} ${name}`);
    }
    if (topic !== 'mass_deletion') return [];
    const { acceptedMs, removedMs, deletedAfterRestoreMs } = this.#cluster;
    const isRecent = ([, ms]: readonly [string, number]) => ms > firedMs - HOUR_MS;
    const narrowings = [...acceptedMs, ...removedMs]
      .filter(isRecent)
      .map(([subject, ms]) => `${subject} ${ms}`);
    const restores = [...deletedAfterRestoreMs].filter(isRecent).map(([record]) => record);
    return [...narrowings, ...restores].map((reason) => `${host.hostIndex} ${reason}`);
  }

  /** Returns whether an alert may be updated with the same message. Each reason allows one such update. */
  #claimUpdateReason(host: SimulatedHost, previous: Alert): boolean {
    const reason = this.#findUpdateReasons(host, previous).find((id) => !this.#claimedReasons.has(id));
    if (reason === undefined) return false;
    this.#claimedReasons.add(reason);
    return true;
  }

  #onResolved(host: SimulatedHost, { topic = '', destination = '', reason }: SimulatedLogLine): void {
    const key = `${topic} ${destination}`.trim();
    const open = this.#openOf(host);
    const alert = open.get(key);
    this.#cluster.note(`  ${host.name} resolves ${key}${reason ? `, because ${reason}` : ''}`);

    // With a reason, the host says that it is no longer responsible. Without one, the problem must be over.
    const { hostIndex, sinceMs } = this.#cluster.leader;
    const wasStandby = hostIndex !== host.hostIndex || Date.now() - sinceMs < DELAY_MS;
    // A destination can be removed and added again before that is reported.
    const isReloaded = this.#cluster.settingsWithin(DELAY_MS).length > 1;
    const mayHandOver = wasStandby || isReloaded || !host.destinations.includes(destination);
    // A standby only learns that the leader's daemon stores snapshots again. If the leader's disk fails, the
    // leader reports that.
    const isHandedBack = key === 'snapshots disk' && alert && this.#hasLeaderResumed(host, alert);
    const isOver = alert && (isHandedBack || !this.#exists(host, alert, -DELAY_MS));
    // The reason can also be that missing snapshots are no longer expected.
    const isHandover = reason && !reason.startsWith('still missing');
    if (!(isHandover ? mayHandOver : isOver))
      this.#cluster.violate(`${host.name} resolves an alert too early: ${alert?.message}`);

    if (key === 'snapshots' || key === 'vault' || isHandedBack) this.#resolvedForAllMs = Date.now();
    open.delete(key);
  }

  /** Whether this host is a standby, and the leader has stored a snapshot anywhere since the alert. */
  #hasLeaderResumed(host: SimulatedHost, { firedMs }: Alert): boolean {
    const { leaderHost } = this.#cluster;
    const stored = leaderHost.destinations.flatMap((destination) => leaderHost.snapshotsAt(destination));
    return host !== leaderHost && stored.some(({ storedMs }) => storedMs > firedMs);
  }

  /**
   * Returns whether a node has an open alert about the subject. The watcher does not count, because most
   * clusters have none. A node that has lost its state must send its alerts again within an hour.
   */
  has(topic: string, subject: string, counts = (_host: SimulatedHost, _alert: Alert) => true): boolean {
    return [...this.#open].some(([host, open]) =>
      [...open.values()].some((alert) => {
        const isAffected = alert.destination === '' || this.#subjectsOf(host, alert).includes(subject);
        const isStarting = !host.isRunning || host.startedMs > Date.now() - HOUR_MS;
        const isKnown = alert.firedMs > host.stateLostMs || isStarting;
        return alert.topic === topic && isAffected && !host.isWatcher && isKnown && counts(host, alert);
      }),
    );
  }

  /** Does the same as `has`, but the alert must also have arrived in the chat. */
  hasDelivered(topic: 'snapshots' | 'vault', subject: string): boolean {
    return this.has(topic, subject, ({ hostIndex }, { destination }) =>
      this.#delivered.has(`${hostIndex} ${topic} ${destination}`),
    );
  }

  /**
   * Whether an alert about all destinations has just ended. One about a single destination follows at the
   * next check, which takes a whole step here, but only 20 seconds in reality.
   */
  get isChanging(): boolean {
    return Date.now() - this.#resolvedForAllMs <= STEP_MS;
  }

  /** Checks that the open alerts are updated, repeated and resolved in time, and that no standby is silent. */
  check(): void {
    this.#checkLowerRetain();
    for (const host of this.#cluster.hosts)
      for (const alert of this.#openOf(host).values()) {
        if (alert.firedMs <= host.stateLostMs) continue;
        this.#checkUpdates(host, alert);
        // A destination that has refused a snapshot is only tested again after an hour.
        const retryMs = alert.topic === 'snapshots' && alert.code === 'storage_denied' ? HOUR_MS : 0;
        const resolveWithinMs = (RESOLVE_WITHIN_MS[alert.topic] ?? HOUR_MS) + retryMs;
        // While no snapshot arrives anywhere, this destination lacks it, too.
        const isCovered = alert.topic === 'snapshots' && this.#openOf(host).has('snapshots');
        if (
          !host.isRunning ||
          isCovered ||
          this.#exists(host, alert, 0) ||
          this.#isOverdue(alert, this.#latestSnapshot(host, alert))
        )
          alert.lastMs = Date.now();
        else if (Date.now() - alert.lastMs > resolveWithinMs)
          this.#cluster.violate(
            `${host.name} has not resolved an alert whose problem was solved at ${hoursAt(alert.lastMs)}: ${alert.message}`,
          );
      }
  }

  /** Checks that each standby reports a lower `retain`. In ordinary life, all nodes have the same rule. */
  #checkLowerRetain(): void {
    for (const host of this.#cluster.hosts)
      for (const { name } of host.settings.buckets) {
        const isReported = this.#openOf(host).has(`lower_retain ${name}`);
        if (!isReported && this.#mustReportLowerRetain(host, name, HOUR_MS))
          this.#cluster.violate(`${name}: ${host.name} sends no alert about a lower "retain"`);
      }
  }

  /** Checks that a new cause leads to an update, and that the alert is repeated once a day. */
  #checkUpdates(host: SimulatedHost, alert: Alert): void {
    const { topic, destination, message, code } = alert;
    const reporters = host.isWatcher ? [host] : [host, this.#cluster.leaderHost];
    const canReport = reporters.every((reporter) => reporter.hasRunUndisturbed(2 * HOUR_MS));
    if (!canReport || !this.#exists(host, alert, -2 * HOUR_MS)) return;
    if (Date.now() - this.#reportedMs(host, alert) > DAY_MS + HOUR_MS)
      this.#cluster.violate(`${host.name} sends no daily reminder: ${message}`);
    const [fault = ''] = this.#cluster.faultsWithin(-2 * HOUR_MS, ...host.subjectsOf(destination));
    if (topic === 'snapshots' && host === this.#cluster.leaderHost && code !== (CODES[fault] ?? code))
      this.#cluster.violate(`${host.name} sends no update when the cause changes to "${fault}": ${message}`);
  }

  /** Returns when any node last reported the problem, because a new leader takes over the reminders. */
  #reportedMs(host: SimulatedHost, alert: Alert): number {
    const times = this.#keysOf(host, alert).map((key) => this.#reported.get(key) ?? 0);
    return Math.max(alert.firedMs, ...times);
  }

  #keysOf(host: SimulatedHost, alert: Alert): readonly string[] {
    return this.#subjectsOf(host, alert).map((subject) => `${host.isWatcher} ${alert.topic} ${subject}`);
  }

  /**
   * Returns whether a standby should have left this alert to the leader. With a canary, it knows that the
   * leader's daemon works, until the deadline. It can repeat any other alert after a grace period.
   */
  #isLeadersAlert(host: SimulatedHost, { topic, destination }: Alert): boolean {
    const { leaderHost, shape } = this.#cluster;
    if (this.#isPastDeadline(host, topic === 'snapshots' ? [destination] : leaderHost.destinations))
      return false;
    const graceMs = Math.min(HOUR_MS, (host.settings.everyHours * HOUR_MS) / 2);
    const key = `${topic} ${destination}`.trim();
    const hasLasted = [...this.#open.values()].some(
      (open) => Date.now() - (open.get(key)?.openedMs ?? Date.now()) >= graceMs - DELAY_MS,
    );
    if (topic !== 'snapshots' && (hasLasted || this.#openOf(host).has(key))) return false;
    const isAtBucket = host.settings.buckets.some(
      ({ name }) =>
        this.#cluster.faultOf(`${topic} ${name}`) && catalogIn(host.objectsAt(name))?.losses.length,
    );
    const isAboutOwnDisk =
      topic === 'mass_deletion' ? !isAtBucket : destination === 'disk' && topic !== 'snapshots';
    const isOwnProblem = host.isWatcher || isAboutOwnDisk || NODE_TOPICS.includes(topic);
    // A leader that has just started might not know of a loss, which the standby then reports a grace period later.
    const calmMs = topic === 'snapshots' ? HOUR_MS : HOUR_MS + graceMs;
    const knowsLeader =
      shape.hasCanary && host.hasRunUndisturbed(HOUR_MS) && leaderHost.hasRunUndisturbed(calmMs);
    // A stand-in reports for the cluster until the leader's daemon has stored a snapshot again.
    return (
      knowsLeader && host !== leaderHost && !isOwnProblem && !this.#standIns.mightBeActive(DELAY_MS, host)
    );
  }

  /** Whether one of these destinations has just lacked a snapshot, two grace periods after it was due. */
  #isPastDeadline(host: SimulatedHost, destinations: readonly string[]): boolean {
    return destinations.some((destination) => {
      const { takenMs = 0 } =
        this.#latestSnapshot(host, { topic: 'snapshots', destination }, Date.now() - DELAY_MS) ?? {};
      const everyMs = host.settings.everyHours * HOUR_MS;
      const dueMs = takenMs - (takenMs % everyMs) + everyMs;
      return Date.now() >= dueMs + Math.min(everyMs, 2 * HOUR_MS);
    });
  }

  /** Returns whether each part of the alert's message is true. */
  #isTrue(host: SimulatedHost, alert: Alert): boolean {
    const { message } = alert;
    const subjects = this.#subjectsOf(host, alert).flatMap((subject) => host.subjectsOf(subject));
    // A standby that cannot stand in passes on the error of the leader's Vault.
    const vaultHosts = message.includes('cannot stand in') ? this.#cluster.hosts : [host];
    const vaults = vaultHosts.map(({ hostIndex }) => `vault${hostIndex}`);
    const recentFaults = this.#cluster.faultsWithin(HOUR_MS, ...vaults, ...subjects);
    const isExplained = Object.entries(CAUSES).every(
      ([words, faults]) => !message.includes(words) || faults.some((fault) => recentFaults.includes(fault)),
    );

    const latest = this.#latestSnapshot(host, alert, Date.now() - DELAY_MS);
    const [, since] = /no new snapshot since ([\d-]+ [\d:]+Z)/.exec(message) ?? [];
    // If the destination was unreachable since the daemon started, or since the snapshot arrived, the daemon
    // only knows older snapshots.
    const seenMs = Math.max(host.startedMs, (latest?.storedMs ?? 0) + DELAY_MS);
    const isUnseen = this.#cluster.faultsWithin(Math.min(0, seenMs - Date.now()), ...subjects).length > 0;
    const isUnread = host.isWatcher && recentFaults.includes('unreadable');
    const isLatest = !since || !latest || isUnseen || isUnread || latest.takenMs < Date.parse(since) + 1_000;

    const isOwnDiskEmpty =
      host === this.#cluster.leaderHost &&
      alert.destination === 'disk' &&
      host.snapshotsAt('disk').length === 0;
    const isFirst = !message.includes('no snapshot yet') || !latest || isUnread || isOwnDiskEmpty;
    return isExplained && isLatest && isFirst && this.#exists(host, alert, DELAY_MS);
  }

  /**
   * Returns whether the problem existed at any time during the last `windowMs`. With 0, that means now. If
   * `windowMs` is negative, it returns whether the problem has existed for at least this long.
   */
  #exists(host: SimulatedHost, alert: Alert, windowMs: number): boolean {
    const subjects = this.#subjectsOf(host, alert).flatMap((subject) => host.subjectsOf(subject));
    const faults = this.#cluster.faultsWithin(windowMs, ...subjects);
    const hasOutage = faults.some(isOutage);
    const isUnreadable = faults.includes('unreadable');
    // A doubtful case counts if the question is whether the problem existed, but not whether it has lasted.
    const acceptsDoubt = windowMs >= 0;

    // The acceptance is stored in Vault, so the host cannot learn of it while Vault is unavailable.
    if (TOPICS_UNTIL_ACCEPTED.includes(alert.topic))
      return this.#isWaitingForVault(host, windowMs) || this.#isUnaccepted(host, alert, windowMs);

    switch (alert.topic) {
      case 'vault':
        return this.#isVaultUnavailable(host, windowMs);
      case 'clock':
        // The clock is compared with Vault's.
        if (this.#isVaultUnavailable(host, windowMs)) return true;
        return this.#cluster.faultsWithin(windowMs, `clock${host.hostIndex}`).length > 0;
      case 'configuration':
        return host.isMistyped || Date.now() - host.correctedMs < windowMs;
      case 'access':
        // Only a successful listing ends this alert.
        return faults.includes('refuses') || (hasOutage && acceptsDoubt);
      case 'lower_retain':
        if (!acceptsDoubt) return this.#mustReportLowerRetain(host, alert.destination, -windowMs);
        return hasOutage || isUnreadable || this.#mayReportLowerRetain(host, alert.destination, windowMs);
      case 'verification':
        return hasOutage || isUnreadable;
      case 'retention':
        if (hasOutage || this.#isWaitingForVault(host, windowMs)) return true;
        // A cramped destination only has room for the catalog if there is a snapshot to delete.
        return faults.includes('cramped') && acceptsDoubt;
      case 'unreadable':
        return isUnreadable || (hasOutage && acceptsDoubt);
      case 'missing':
        // If the destination cannot be listed or read, the hosts use their cached state.
        if ((hasOutage || isUnreadable) && acceptsDoubt) return true;
        return this.#hasMissingSnapshots(host, alert, windowMs);
      case 'stand_in':
        if (!acceptsDoubt) return this.#standIns.isCertainlyActive;
        // A host that cannot read a destination does not see that the leader's daemon is back.
        if ((hasOutage || isUnreadable) && this.#standIns.hasAnyStoodIn) return true;
        return this.#standIns.mightBeActive(windowMs + LISTING_INTERVAL_MS);
      case 'snapshots':
        return this.#lacksNewSnapshot(host, alert, faults, windowMs);
      default:
        return false;
    }
  }

  /** Whether a standby might have seen a `retain` in the catalog that keeps less than its own. */
  #mayReportLowerRetain(host: SimulatedHost, destination: string, windowMs: number): boolean {
    if (this.#isWaitingForVault(host, windowMs)) return true;
    const { leader, leaderHost } = this.#cluster;
    const wasStandby = host !== leaderHost || Date.now() - leader.sinceMs < windowMs;
    if (!wasStandby || host.isWatcher || destination === 'disk') return false;
    const history = this.#cluster.retainHistoryAt(host, destination);
    const unseenMs = this.#unseenMs(host, host.subjectOf(destination), windowMs);
    return host.possibleSettings.some((own) => history.hasUsedLowerRule(own, Math.max(windowMs, unseenMs)));
  }

  /** Whether a standby has certainly seen a lower `retain` that has waited for an hour, for at least `ms`. */
  #mustReportLowerRetain(host: SimulatedHost, destination: string, ms: number): boolean {
    const isStandby = host !== this.#cluster.leaderHost && !host.isWatcher;
    if (!isStandby || !host.hasRunUndisturbed(HOUR_MS + ms, destination)) return false;
    const sinceMs = this.#cluster.retainHistoryAt(host, destination).lowerRuleWaitsSinceMs(host.settings);
    if (sinceMs === undefined || Date.now() - sinceMs <= HOUR_MS + ms) return false;
    if (sinceMs > Math.max(host.configuredMs, host.stateLostMs)) return true;
    // A host that is new to the wait, or has another rule since, needs a catalog from after its first hour.
    const storedMs = Date.parse(catalogIn(host.objectsAt(destination))?.stored_at ?? '');
    const firstHourEndMs = Math.max(host.configuredMs, host.startedMs) + HOUR_MS;
    return storedMs > firstHourEndMs + DELAY_MS && Date.now() - storedMs > DELAY_MS;
  }

  #isVaultUnavailable(host: SimulatedHost, windowMs: number): boolean {
    return this.#cluster.faultsWithin(windowMs, `vault${host.hostIndex}`).some((fault) => fault !== 'stalls');
  }

  /** Returns whether the host is waiting right now, because without Vault it cannot know its role. */
  #isWaitingForVault(host: SimulatedHost, windowMs: number): boolean {
    return windowMs === 0 && this.#isVaultUnavailable(host, windowMs);
  }

  /**
   * Returns whether the host can know of a problem that nobody has accepted. See `#exists` for `windowMs`.
   */
  #isUnaccepted(host: SimulatedHost, alert: Alert, windowMs: number): boolean {
    // A host that has lost its state knows nothing about a destination that has been out since.
    const isKnown = (subject: string) =>
      windowMs >= 0 ||
      !this.#cluster.faultsWithin(host.stateLostMs - Date.now(), ...host.subjectsOf(subject)).some(isOutage);
    const knownSubjects = this.#subjectsOf(host, alert).filter(isKnown);
    return knownSubjects.some((subject) => {
      const problem = `${alert.topic} ${subject}`;
      if (windowMs < 0) return this.#cluster.faultsWithin(windowMs, problem).includes('certain');
      const unseenMs = this.#unseenMs(host, subject, windowMs);
      return this.#cluster.faultsWithin(Math.max(windowMs, unseenMs), problem).length > 0;
    });
  }

  /**
   * Returns for how long the host might not have seen a destination that had an outage during the last
   * `windowMs`, or else 0. The documentation says that an alert "stays open while a destination is unreachable".
   */
  #unseenMs(host: SimulatedHost, subject: string, windowMs: number): number {
    const outage = this.#cluster
      .timedFaultsWithin(windowMs, ...host.subjectsOf(subject))
      .find(({ how }) => isOutage(how));
    if (!outage) return 0;
    const sinceMs = host.startedMs >= outage.fromMs ? Math.min(host.stoppedMs, outage.fromMs) : outage.fromMs;
    return Date.now() - sinceMs + LISTING_INTERVAL_MS;
  }

  #hasMissingSnapshots(host: SimulatedHost, { destination }: Alert, windowMs: number): boolean {
    // `Rules` checks that the catalog does not expect a snapshot for too long.
    if (windowMs >= 0) return host.expectedAt(destination, windowMs).length > 0;
    // During a change of "retain", the hosts disagree about missing snapshots.
    if (this.#cluster.settingsWithin(DELAY_MS).length > 1) return false;
    return host.missingAt(destination, windowMs).some(({ lostMs }) => lostMs < Date.now() + windowMs);
  }

  /** Returns whether the problem of a `snapshots` alert exists. `faults` are those of its destinations. */
  #lacksNewSnapshot(host: SimulatedHost, alert: Alert, faults: readonly string[], windowMs: number): boolean {
    const { destination, message, firedMs } = alert;
    // Only the leader notices a full destination. Other nodes only see that it is unreachable, or that a
    // snapshot is overdue.
    const { hostIndex, sinceMs } = this.#cluster.leader;
    const seesFull = host.hostIndex === hostIndex || Date.now() - sinceMs < windowMs;
    const isBroken = faults.some(isOutage) || (seesFull && faults.includes('full'));
    const isWaiting = this.#isWaitingForVault(host, windowMs);
    if (message.includes('cannot check the destination')) return isBroken || isWaiting;
    if (destination === 'disk' && isWaiting) return true;
    // A host that is cut off from a bucket still cannot store anything there, even if a stand-in does.
    const isCutOff = this.#cluster.faultsWithin(windowMs, `near${host.hostIndex}`).length > 0;
    if (destination === 'near' && isCutOff && windowMs >= 0) return true;
    // A watcher only believes in snapshots whose manifests it can read.
    if (host.isWatcher && faults.includes('unreadable') && windowMs >= 0) return true;

    const latest = this.#latestSnapshot(host, alert, Date.now() - windowMs);
    const hasArrived = (latest?.storedMs ?? 0) > firedMs - DELAY_MS;
    // A new snapshot can be deleted before the alert is resolved. Then another alert reports it as missing.
    const lost = this.#subjectsOf(host, alert).flatMap((subject) => this.#cluster.lost.get(subject) ?? []);
    if (windowMs < 0 && lost.some(({ storedMs }) => storedMs > firedMs)) return false;

    // A run that fails is reported before a snapshot is overdue.
    const hasRunFault =
      this.#cluster.faultsWithin(windowMs, `vault${host.hostIndex}`, `daemon${host.hostIndex}`).length > 0;
    return !hasArrived && (isBroken || hasRunFault || this.#isOverdue(alert, latest, windowMs));
  }

  #isOverdue({ topic }: Alert, latest: StoredSnapshot | undefined, windowMs = 0): boolean {
    // The clocks of the hosts differ by a few minutes. In doubt, the host is right.
    const skewMs = (Math.sign(windowMs) * HOUR_MS) / 4;
    // The interval can have changed during the window, and the hosts reload one after the other.
    const candidates = windowMs > 0 ? this.#cluster.settingsWithin(windowMs) : [this.#cluster.settings];
    return candidates.some(({ everyHours }) => {
      const everyMs = everyHours * HOUR_MS;
      const graceMs = Math.min(HOUR_MS, everyMs / 2) - skewMs;
      const dueMs = Math.floor((Date.now() - graceMs) / everyMs) * everyMs;
      return topic === 'snapshots' && (latest?.takenMs ?? 0) - skewMs < dueMs;
    });
  }

  /** Returns the latest snapshot that the host can know about, among those that were stored by this time. */
  #latestSnapshot(
    host: SimulatedHost,
    { topic, destination }: Pick<Alert, 'topic' | 'destination'>,
    beforeMs = Date.now(),
  ) {
    const { leaderHost, leader, shape, hosts } = this.#cluster;
    // Only a leader reports that a whole run has failed, and then it speaks of its own destinations.
    const isOwnRun = topic === 'snapshots' && destination === '';
    const wasStandby = host !== leaderHost || (!isOwnRun && Date.now() - leader.sinceMs < DELAY_MS);
    // New snapshots are on the leader's disk. With a canary, a standby knows about those from all leaders.
    const seesAll = shape.hasCanary && wasStandby && !host.isWatcher;
    const leaderHosts = seesAll ? hosts.filter(({ isWatcher }) => !isWatcher) : [leaderHost];
    const storingHosts = topic === 'snapshots' ? leaderHosts : [host];
    const referenceHost = topic === 'snapshots' && seesAll ? leaderHost : host;
    const names = destination ? [destination] : referenceHost.destinations;
    const snapshots = storingHosts.flatMap((node) => names.flatMap((name) => node.snapshotsAt(name)));
    return snapshots.filter(({ storedMs }) => storedMs <= beforeMs).sort((a, b) => b.takenMs - a.takenMs)[0];
  }

  #subjectsOf(host: SimulatedHost, { topic, destination, message, firedMs }: Alert): readonly string[] {
    const { leader, leaderHost } = this.#cluster;
    // At the moment of a failover, the former leader does not know of it yet, and still reports its own disk.
    const isDuringFailover = firedMs >= leader.sinceMs && Date.now() - leader.sinceMs < MINUTE_MS;
    const assumedLeader = isDuringFailover && host.hostIndex === leader.formerIndex ? host : leaderHost;
    const owner =
      topic === 'snapshots' && !message.includes('cannot check the destination') ? assumedLeader : host;
    // A former leader still sees the mass deletion on its disk.
    const destinations = topic === 'mass_deletion' ? [...host.destinations, 'disk'] : host.destinations;
    return (destination ? [destination] : destinations).map((name) => owner.subjectOf(name));
  }

  #openOf(host: SimulatedHost): Map<string, Alert> {
    const open = this.#open.get(host) ?? new Map<string, Alert>();
    this.#open.set(host, open);
    return open;
  }
}
