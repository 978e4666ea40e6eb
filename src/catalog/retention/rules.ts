// Decides which snapshots of a destination to keep, and why. This file does no I/O and does not read the
// clock.
//
// A snapshot is kept for the first of these reasons that applies, and is deleted if none does:
//
// 1. It might not belong to this cluster, or it is pinned.
// 2. A rule in the setting `retain` keeps it.
// 3. The cluster's history has a recent break, and the rules kept this snapshot at that time.
// 4. The snapshot is damaged and the daemon still has to report that, or it still has to be copied to a
//    destination that lacks it, or its manifest might still arrive.
//
// If deleting might be unsafe, for example with a wrong clock, retention is *paused*, and deletes nothing.

import { DAY_MS, formatDuration, HOUR_MS, MINUTE_MS } from '../../base/units.ts';
import { keepsEverything, type RetentionPolicy } from '../../configuration/keys/retention.ts';
import { type Advice, advise, cli, type ErrorCode, SnapshotError } from '../../errors.ts';
import { timeOfFile } from '../../snapshot/name.ts';
import {
  hasUnknownContents,
  isFromOtherCluster,
  isInFuture,
  isRewritten,
  isSafetySnapshot,
  isVerifiedRegularSnapshot,
  lacksManifest,
  type StoredSnapshot,
  wasStoredPromptly,
} from '../../snapshot/stored-snapshot.ts';
import { type HistoryBreak, hasTooManyBreaks, recentBreaks } from '../breaks.ts';

export interface RetentionPlan {
  /** The snapshots to keep, latest first. */
  readonly keep: readonly { readonly name: string; readonly reasons: readonly string[] }[];
  /**
   * The names of the snapshots to delete. The oldest comes first, so that an interruption leaves the most
   * recent snapshots.
   */
  readonly remove: readonly string[];
  /** Why retention is paused, if it is. `remove` is then empty. */
  readonly pauseReason: SnapshotError | undefined;
}

export interface RetentionContext {
  readonly now: Date;
  readonly clusterId: string | undefined;
  /**
   * The time between two scheduled snapshots. When the rule `retain.within` works out the age of a snapshot,
   * a longer time, such as an outage, only counts as this long.
   */
  readonly everyMs?: number;
  /**
   * Whether the setting `frequency` is invalid. Snapshots are then taken at another interval than the
   * operator meant, so retention is paused.
   */
  readonly hasInvalidFrequency?: boolean | undefined;
  /** How far `now` is ahead of Vault's clock. It is negative if `now` is behind. */
  readonly skewMs?: number | undefined;
  /** Why each pinned snapshot must stay, by its name. */
  readonly pins?: ReadonlyMap<string, string>;
  /**
   * The names of the snapshots that the catalog expects at this destination, but that are gone. The plan
   * keeps or removes them as if they existed.
   */
  readonly missing?: readonly string[];
  readonly breaks?: readonly HistoryBreak[];
  /**
   * The snapshots that another destination lacks, as a map from the snapshot's name to the name of that
   * destination. They are kept, so that the `copy` command can still copy them from this destination.
   */
  readonly missingAt?: ReadonlyMap<string, string>;
}

/**
 * How much a snapshot is worth. When the rules of `retain` are applied, a snapshot never displaces a snapshot
 * with a higher rank.
 */
const RANK = {
  /** The snapshot is damaged, or is a safety snapshot. */
  unusable: 0,
  /** The snapshot was not verified, for example because it has no manifest. */
  unverified: 1,
  /**
   * The catalog expects the snapshot, but it is gone. Its alert ends when retention drops it. It ranks above
   * unverified snapshots, so that an attacker cannot end that alert by adding files.
   */
  missing: 2,
  /**
   * The snapshot was verified, but was written again since. It keeps this rank until it is verified again,
   * which an archive tier can prevent for good.
   */
  rewritten: 3,
  /** The snapshot is verified, but was stored long after it was taken, for example by the `copy` command. */
  copied: 4,
  /** The snapshot is verified, and was stored right after it was taken. */
  original: 5,
} as const;
type Rank = (typeof RANK)[keyof typeof RANK];

interface Candidate {
  readonly name: string;
  readonly takenMs: number;
  readonly rank: Rank;
  readonly isMissingOrDamaged: boolean;
  readonly hasUnknownContents: boolean;
  readonly awaitsManifest: boolean;
  /**
   * Why retention must leave the snapshot alone, such as "from another cluster". If this is set, the snapshot
   * is never deleted, and does not count toward rules such as `last: 3`.
   */
  readonly exemption: string | undefined;
}

/** The reasons to keep each snapshot, by name. */
type Reasons = ReadonlyMap<string, readonly string[]>;

/**
 * Returns which snapshots to keep and which to delete. Calendar rules, such as `daily`, use UTC, and keep the
 * latest snapshot of each period.
 */
export function planRetention(
  snapshots: readonly StoredSnapshot[],
  policy: RetentionPolicy,
  configuredContext: RetentionContext,
): RetentionPlan {
  const context = { ...configuredContext };
  if (context.everyMs !== undefined)
    context.everyMs = actualIntervalMs(context.everyMs, snapshots, context.now);
  const candidates = toCandidates(snapshots, context);
  const counted = candidates.filter(({ exemption }) => exemption === undefined);
  const keptByRules = applyRulesToEachRank(counted, policy, context);
  const keptByBreaks = keepAroundBreaks(counted, policy, context);
  const decisions = candidates.map((candidate) => {
    const { name, exemption } = candidate;
    const overridingReason = exemption ?? context.pins?.get(name);
    if (overridingReason) return { name, reasons: [overridingReason] };
    return {
      name,
      reasons: keptByRules.get(name) ?? keptByBreaks.get(name) ?? keepForRepair(candidate, context),
    };
  });
  const unwanted = decisions.filter(({ reasons }) => reasons.length === 0).map(({ name }) => name);

  const pauseReason = unwanted.length > 0 ? findPauseReason(snapshots, context) : undefined;
  if (pauseReason === undefined)
    return {
      keep: decisions.filter(({ reasons }) => reasons.length > 0),
      remove: unwanted.reverse(),
      pauseReason,
    };
  const keep = decisions.map(({ name, reasons }) => ({
    name,
    reasons: reasons.length > 0 ? reasons : ['retention is paused'],
  }));
  return { keep, remove: [], pauseReason };
}

/**
 * If cron or a timer starts the runs, their interval is measured from this many snapshots. That is enough
 * that a few outages do not change the median.
 */
const INTERVAL_SAMPLES = 8;

/**
 * Corrects `everyMs` if cron or a timer runs the program with `--once`. The setting `frequency` then says
 * nothing about the time between two snapshots, so the median distance between the latest snapshots is used.
 * Otherwise, the rule `retain.within` would treat the day between two nightly runs as an outage, and keep
 * snapshots for far too long.
 */
export function actualIntervalMs(everyMs: number, snapshots: readonly StoredSnapshot[], now: Date): number {
  const good = snapshots.filter(
    (snapshot) => isVerifiedRegularSnapshot(snapshot) && !isInFuture(snapshot, now),
  );
  const latest = good.sort((a, b) => (a.taken_at < b.taken_at ? 1 : -1)).slice(0, INTERVAL_SAMPLES);
  const isExternal = latest.every(({ manifest }) => manifest?.reason !== 'schedule');
  if (latest.length < INTERVAL_SAMPLES || !isExternal) return everyMs;
  const times = latest.map(({ taken_at }) => Date.parse(taken_at));
  const distancesMs = times.slice(1).map((ms, index) => times[index]! - ms);
  const medianMs = distancesMs.sort((a, b) => a - b)[Math.floor(distancesMs.length / 2)]!;
  return Math.max(everyMs, medianMs);
}

/**
 * Returns all snapshots that retention decides about, latest first: those that exist at the destination, and
 * those that the catalog expects but that are gone.
 */
function toCandidates(snapshots: readonly StoredSnapshot[], context: RetentionContext): readonly Candidate[] {
  const missing = new Set(context.missing);
  const isShared = isSharedWithOtherCluster(snapshots, context);
  const listed = snapshots
    .filter(({ name }) => !missing.has(name))
    .map((snapshot) => ({
      name: snapshot.name,
      takenMs: Date.parse(snapshot.taken_at),
      rank: rankOf(snapshot),
      isMissingOrDamaged: snapshot.state === 'damaged',
      hasUnknownContents: hasUnknownContents(snapshot),
      awaitsManifest: awaitsManifest(snapshot, context.now),
      exemption: findExemption(snapshot, isShared, context),
    }));
  const absent = [...missing].map((name) => ({
    name,
    takenMs: timeOfFile(name),
    rank: RANK.missing,
    isMissingOrDamaged: true,
    hasUnknownContents: false,
    awaitsManifest: false,
    exemption: undefined,
  }));
  return [...listed, ...absent].sort((a, b) => b.takenMs - a.takenMs || (a.name < b.name ? 1 : -1));
}

/**
 * Whether the manifest, which might pin the snapshot, can still be on its way. `copy` stores it after the
 * snapshot, and some services date an object from the start of its upload.
 */
function awaitsManifest(snapshot: StoredSnapshot, now: Date): boolean {
  return lacksManifest(snapshot) && Math.abs(now.getTime() - Date.parse(snapshot.stored_at)) < HOUR_MS;
}

function rankOf(snapshot: StoredSnapshot): Rank {
  if (snapshot.state === 'damaged' || isSafetySnapshot(snapshot)) return RANK.unusable;
  if (snapshot.state !== 'verified') return RANK.unverified;
  if (isRewritten(snapshot)) return RANK.rewritten;
  return wasStoredPromptly(snapshot) ? RANK.original : RANK.copied;
}

/**
 * Whether another cluster still stores its snapshots at this destination. If all snapshots of the other
 * cluster are older than all of ours, our cluster has replaced the other cluster, and the location is not
 * shared.
 */
function isSharedWithOtherCluster(
  snapshots: readonly StoredSnapshot[],
  { clusterId }: RetentionContext,
): boolean {
  const latestFirst = snapshots.toSorted((a, b) => (a.taken_at < b.taken_at ? 1 : -1));
  const isForeign = latestFirst.map((snapshot) => isFromOtherCluster(snapshot, clusterId));
  return isForeign.includes(true) && isForeign.indexOf(true) < isForeign.lastIndexOf(false);
}

/** Returns why retention must leave a snapshot alone, or undefined if the rules apply to it. */
function findExemption(
  snapshot: StoredSnapshot,
  isShared: boolean,
  { now, clusterId }: RetentionContext,
): string | undefined {
  if (snapshot.is_unsigned) return 'not signed';
  // The unreadable manifest might say that the snapshot is pinned, or that it is from another cluster.
  if (snapshot.state === 'unreadable') return 'its manifest cannot be read';
  if (isFromOtherCluster(snapshot, clusterId)) return 'from another cluster';
  if (snapshot.state === 'suspicious') return 'suspicious';
  if (isShared && lacksManifest(snapshot)) return 'might be from another cluster';
  // A snapshot can be dated up to an hour in the future, because the clocks of two nodes can differ. If this
  // node's clock is off by more than an hour, retention is paused anyway.
  return Date.parse(snapshot.taken_at) > now.getTime() + HOUR_MS ? 'dated in the future' : undefined;
}

/**
 * Applies the rules of `retain` in several rounds, so that a snapshot never displaces a snapshot with a
 * higher rank. The first round has all snapshots, and each further round leaves out the lowest remaining
 * rank. For example, if the latest snapshot is damaged, `last: 3` keeps it and two intact snapshots in the
 * first round, and three intact snapshots in the second. So four snapshots stay.
 *
 * A snapshot stays if any round keeps it. So adding a round can never delete a snapshot, but removing a round
 * can. The order of the rounds only decides which reasons are shown.
 */
function applyRulesToEachRank(
  latestFirst: readonly Candidate[],
  policy: RetentionPolicy,
  context: RetentionContext,
): Reasons {
  const runRound = (takesPart: (rank: Rank) => boolean): Reasons => {
    const participants = latestFirst.filter(({ rank }) => takesPart(rank));
    return applyRules(participants, policy, context);
  };
  const presentRanks = [...new Set(latestFirst.map(({ rank }) => rank))].sort((a, b) => a - b);

  const reasons = new Map<string, readonly string[]>();
  for (const minRank of presentRanks)
    for (const [name, rules] of runRound((rank) => rank >= minRank)) reasons.set(name, rules);

  // One more round has only the missing snapshots and the originals. It leaves out the copies, which rank
  // above missing snapshots. Otherwise, copying other snapshots to this destination could displace a missing
  // snapshot, which would end the alert about it.
  if (presentRanks.includes(RANK.missing)) {
    const keptWithoutCopies = runRound((rank) => rank === RANK.missing || rank === RANK.original);
    for (const [name, rules] of keptWithoutCopies) if (!reasons.has(name)) reasons.set(name, rules);
  }
  return reasons;
}

/**
 * Keeps the snapshots that the rules kept at the time of each recent break in the cluster's history, such as
 * a bootstrap. The snapshots after a break might be from a clone, so for a while they must not displace the
 * earlier snapshots. The first snapshot after the break stays, too, because a recovery needs it to notice the
 * break.
 */
function keepAroundBreaks(
  latestFirst: readonly Candidate[],
  policy: RetentionPolicy,
  context: RetentionContext,
): Reasons {
  const reasons = new Map<string, readonly string[]>();
  for (const { name } of recentBreaks(context.breaks ?? [], context.now)) {
    const breakMs = timeOfFile(name);
    const before = latestFirst.filter(({ takenMs }) => takenMs < breakMs);
    const atBreak = { ...context, now: new Date(breakMs) };
    for (const kept of applyRulesToEachRank(before, policy, atBreak).keys())
      reasons.set(kept, ['from before a break in the history']);
    reasons.set(name, ['the first one after a break in the history']);
  }
  return reasons;
}

/**
 * Retention keeps a missing or damaged snapshot until it is at least this old, so that there is time to send
 * its alert. An alert needs a listing and two checks, which take up to a minute even with a shorter snapshot
 * interval.
 */
const TIME_TO_ALERT_MS = 2 * MINUTE_MS;

/**
 * Returns why a snapshot has to stay although no rule of `retain` keeps it: its alert still has to be sent,
 * its manifest might still arrive, or another destination needs a copy. Otherwise, the result is empty.
 */
function keepForRepair(
  { name, takenMs, isMissingOrDamaged, awaitsManifest, rank }: Candidate,
  { now, everyMs = 0, missingAt }: RetentionContext,
): readonly string[] {
  // Keep a missing or damaged snapshot for two intervals. With `retain: 1`, the next snapshot would otherwise
  // displace it, and the problem would disappear before its alert is sent.
  if (isMissingOrDamaged && now.getTime() - takenMs < Math.max(2 * everyMs, TIME_TO_ALERT_MS))
    return ['missing or damaged, and kept until that is reported'];
  if (awaitsManifest) return ['just stored, and its manifest might still arrive'];
  const lackingDestination = rank === RANK.missing ? undefined : missingAt?.get(name);
  return lackingDestination ? [`missing at ${lackingDestination}`] : [];
}

/**
 * Returns the first characters of a time in ISO format. 7 characters identify the month, as in `2026-03`, and
 * 4 the year.
 */
const isoPrefix = (ms: number, length: number) => new Date(ms).toISOString().slice(0, length);

const CALENDAR_RULES = [
  { rule: 'hourly', periodOf: (ms: number) => Math.floor(ms / HOUR_MS) },
  { rule: 'daily', periodOf: (ms: number) => Math.floor(ms / DAY_MS) },
  // Weeks begin on Monday. Day 0, 1 January 1970, was a Thursday.
  { rule: 'weekly', periodOf: (ms: number) => Math.floor((ms / DAY_MS + 3) / 7) },
  { rule: 'monthly', periodOf: (ms: number) => isoPrefix(ms, 7) },
  { rule: 'yearly', periodOf: (ms: number) => isoPrefix(ms, 4) },
] as const;

function applyRules(
  latestFirst: readonly Candidate[],
  policy: RetentionPolicy,
  { now, everyMs }: RetentionContext,
): Reasons {
  const reasons = new Map<string, readonly string[]>();
  const keep = (kept: readonly Candidate[], reason: string) => {
    for (const { name } of kept) reasons.set(name, [...(reasons.get(name) ?? []), reason]);
  };

  if (keepsEverything(policy)) keep(latestFirst, '"retain" keeps everything');
  keep(latestFirst.slice(0, policy.last), `last ${policy.last}`);
  for (const { rule, periodOf } of CALENDAR_RULES.filter(({ rule }) => policy[rule] > 0)) {
    const periods = Map.groupBy(latestFirst, ({ takenMs }) => periodOf(takenMs));
    const latest = [...periods.values()].map(([latest]) => latest!);
    keep(latest.slice(0, policy[rule]), `${rule} ${policy[rule]}`);
  }
  if (policy.within_ms > 0) {
    keep(
      selectWithin(latestFirst, policy.within_ms, now, everyMs),
      `within ${formatDuration(policy.within_ms)}`,
    );
  }
  const verified = latestFirst.filter(({ rank }) => rank >= RANK.copied);
  keep(verified.slice(0, 1), 'the latest verified one');
  // Later snapshots might lack data without anyone noticing, because their contents were not checked.
  if (verified[0]?.hasUnknownContents) {
    const checked = verified.filter(({ hasUnknownContents }) => !hasUnknownContents);
    keep(checked.slice(0, 1), 'the latest one whose contents were checked');
  }
  return reasons;
}

/**
 * Selects the snapshots that the rule `retain.within` keeps because of their age. The age is the sum of the
 * distances between the later snapshots, and each counts as one interval at most. So a long outage or a wrong
 * clock cannot make all snapshots too old at once.
 */
function selectWithin(
  latestFirst: readonly Candidate[],
  withinMs: number,
  now: Date,
  everyMs: number | undefined,
): readonly Candidate[] {
  const selected: Candidate[] = [];
  let ageMs = 0;
  let laterMs = now.getTime();
  for (const candidate of latestFirst) {
    const distanceMs = laterMs - candidate.takenMs;
    ageMs += everyMs === undefined ? distanceMs : Math.min(distanceMs, everyMs);
    laterMs = candidate.takenMs;
    if (ageMs <= withinMs) selected.push(candidate);
  }
  return selected;
}

/** Returns why it might be unsafe to delete anything. The advice names the command that ends the pause. */
function findPauseReason(
  snapshots: readonly StoredSnapshot[],
  { skewMs = 0, breaks = [], hasInvalidFrequency }: RetentionContext,
): SnapshotError | undefined {
  if (!snapshots.some(isVerifiedRegularSnapshot))
    return pausedError('no snapshot here is verified yet', advise`run ${cli('snapshot')} to store one`);
  if (hasInvalidFrequency)
    return pausedError('"frequency" is invalid', 'correct it, then reload the daemon', 'config_invalid');
  if (hasTooManyBreaks(breaks))
    return pausedError(
      `the history has ${breaks.length} breaks, so a clone might store snapshots here`,
      advise`stop any clone or give it its own prefix, then run ${cli('accept clone')}`,
      'suspicious',
    );
  // Clock skew of up to an hour is tolerated, because the shortest calendar rule is `hourly`.
  if (Math.abs(skewMs) <= HOUR_MS) return undefined;
  const difference = `${formatDuration(Math.abs(skewMs))} ${skewMs > 0 ? 'ahead of' : 'behind'}`;
  const advice = 'correct the wrong clock, for example with "timedatectl set-ntp true"';
  return pausedError(`this host's clock is ${difference} Vault's clock`, advice);
}

function pausedError(message: string, advice: Advice, code: ErrorCode = 'refused'): SnapshotError {
  return new SnapshotError(code, message, { advice: advise`${advice}. Retention is paused until then` });
}
