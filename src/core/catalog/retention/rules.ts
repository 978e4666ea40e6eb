// Applies a policy, such as `last: 3, daily: 7`, to a list of snapshots. Calendar rules use UTC, and keep the
// latest snapshot of each period.

import { DAY_MS, formatDuration, HOUR_MS } from '../../../base/units.ts';
import { keepsEverything, type RetentionPolicy } from '../../../configuration/keys/retention.ts';
import { timeOfFile } from '../../snapshot/name.ts';
import {
  hasUnknownContents,
  isInFuture,
  isRewritten,
  isSafetySnapshot,
  isVerifiedRegularSnapshot,
  type StoredSnapshot,
  wasStoredPromptly,
} from '../../snapshot/stored-snapshot.ts';

export interface PolicyContext {
  readonly now: Date;
  /** The time between two scheduled snapshots. For the rule `within`, an outage only counts as this long. */
  readonly everyMs?: number | undefined;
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

export interface RankedSnapshot {
  readonly name: string;
  readonly takenMs: number;
  readonly rank: Rank;
  /** This is undefined if the snapshot is missing. */
  readonly snapshot?: StoredSnapshot;
}

/** The reasons to keep each snapshot, by name. */
type Reasons = ReadonlyMap<string, readonly string[]>;

/** Ranks the existing and the missing snapshots. The result is sorted latest first. */
export function toCandidates(
  snapshots: readonly StoredSnapshot[],
  missing: readonly string[],
): readonly RankedSnapshot[] {
  const candidates = new Map<string, RankedSnapshot>();
  for (const snapshot of snapshots) {
    const { name, taken_at } = snapshot;
    candidates.set(name, { name, takenMs: Date.parse(taken_at), rank: rankOf(snapshot), snapshot });
  }
  for (const name of missing) candidates.set(name, { name, takenMs: timeOfFile(name), rank: RANK.missing });
  return [...candidates.values()].sort((a, b) => b.takenMs - a.takenMs || (a.name < b.name ? 1 : -1));
}

function rankOf(snapshot: StoredSnapshot): Rank {
  if (snapshot.state === 'damaged' || isSafetySnapshot(snapshot)) return RANK.unusable;
  if (snapshot.state !== 'verified') return RANK.unverified;
  if (isRewritten(snapshot)) return RANK.rewritten;
  return wasStoredPromptly(snapshot) ? RANK.original : RANK.copied;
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
export function applyPolicy(
  latestFirst: readonly RankedSnapshot[],
  policy: RetentionPolicy,
  context: PolicyContext,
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
  latestFirst: readonly RankedSnapshot[],
  policy: RetentionPolicy,
  { now, everyMs }: PolicyContext,
): Reasons {
  const reasons = new Map<string, readonly string[]>();
  const keep = (kept: readonly RankedSnapshot[], reason: string) => {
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
  const checked = verified.find(({ snapshot }) => snapshot && !hasUnknownContents(snapshot));
  if (checked && checked !== verified[0]) keep([checked], 'the latest one whose contents were checked');
  return reasons;
}

/**
 * Selects the snapshots that the rule `retain.within` keeps because of their age. The age is the sum of the
 * distances between the later snapshots, and each counts as one interval at most. So a long outage or a wrong
 * clock cannot make all snapshots too old at once.
 */
function selectWithin(
  latestFirst: readonly RankedSnapshot[],
  withinMs: number,
  now: Date,
  everyMs: number | undefined,
): readonly RankedSnapshot[] {
  const selected: RankedSnapshot[] = [];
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
