// The setting `retain`, and when a change of it applies. This is a second implementation, based on
// docs/retention.md: "A `retain` that keeps less takes two days to apply. If a node uses another rule in
// between, the two days start over."

import { isDeepStrictEqual } from 'node:util';
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../../../src/base/units.ts';
import type { SimulationSettings, StoredSnapshot } from './simulated-cluster.ts';

const WAITING_PERIOD_MS = 2 * DAY_MS;
/** The clocks of two hosts can differ by twenty minutes, and storing a catalog can take a while. */
const TOLERANCE_MS = 25 * MINUTE_MS;

/** A time during which retention has used one rule at a destination, and no other. */
interface Period {
  readonly settings: SimulationSettings;
  readonly fromMs: number;
  /** When the rule has certainly replaced the earlier ones. */
  appliedMs: number;
  /** Whether the rule might have replaced the earlier ones. */
  mightApply: boolean;
}

/** The rules that retention has used at one bucket or disk. */
export class RetainHistory {
  readonly #destination: string;
  /** The oldest period comes first. */
  readonly #periods: Period[] = [];

  constructor(destination: string) {
    this.#destination = destination;
  }

  /** Records that retention has run with these settings. `isConfirmed` stands for `prune --yes`. */
  use(settings: SimulationSettings, isConfirmed = false): void {
    const nowMs = Date.now();
    if (!this.#isCurrent(settings))
      this.#periods.push({ settings, fromMs: nowMs, appliedMs: Number.POSITIVE_INFINITY, mightApply: false });
    const period = this.#periods.at(-1)!;
    period.mightApply ||= isConfirmed || mightHaveWaited(period);
    if (isConfirmed || nowMs - period.fromMs >= WAITING_PERIOD_MS + TOLERANCE_MS)
      period.appliedMs = Math.min(period.appliedMs, nowMs);
  }

  /** Returns the earlier rules that a host with these settings must still obey. */
  mustObey(own: SimulationSettings): readonly SimulationSettings[] {
    if (this.#isCurrent(own) && mightHaveWaited(this.#periods.at(-1)!)) return [];
    return this.#rulesSince(({ mightApply }) => mightApply, own);
  }

  /** Returns the rules that a host with these settings can have obeyed during the last `ms`. */
  mayObey(own: SimulationSettings, ms = 0): readonly SimulationSettings[] {
    return [own, ...this.#rulesSince(({ appliedMs }) => appliedMs <= Date.now() - ms, own)];
  }

  /** Whether retention has used a rule during the last `ms` that can delete a snapshot that `own` keeps. */
  hasUsedLowerRule(own: SimulationSettings, ms: number): boolean {
    const endOf = (index: number) => this.#periods[index + 1]?.fromMs ?? Number.POSITIVE_INFINITY;
    return this.#periods.some(
      ({ settings }, index) => endOf(index) >= Date.now() - ms && this.#keepsLess(settings, own),
    );
  }

  /** Returns since when a rule has been waiting that keeps less than both its predecessor and `own`. */
  lowerRuleWaitsSinceMs(own: SimulationSettings): number | undefined {
    const [previous, current] = [this.#periods.at(-2), this.#periods.at(-1)];
    if (!previous || !current || current.mightApply) return undefined;
    const isLower = [previous.settings, own].every((other) => this.#keepsLess(current.settings, other));
    return isLower ? current.fromMs : undefined;
  }

  #keepsLess(settings: SimulationSettings, other: SimulationSettings): boolean {
    const [rule, otherRule] = [retainAt(settings, this.#destination), retainAt(other, this.#destination)];
    if (rule === 'everything' || otherRule === 'everything') return rule !== 'everything';
    if ('withinHours' in rule)
      return !('withinHours' in otherRule) || rule.withinHours < otherRule.withinHours;
    return 'withinHours' in otherRule || rule.last < otherRule.last || rule.daily < otherRule.daily;
  }

  /** Returns the last rule that has replaced its predecessors, and all later ones. */
  #rulesSince(
    hasApplied: (period: Period) => boolean,
    { everyHours }: SimulationSettings,
  ): readonly SimulationSettings[] {
    const periods = this.#periods.slice(Math.max(0, this.#periods.findLastIndex(hasApplied)));
    return periods.map(({ settings }) => ({ ...settings, everyHours }));
  }

  #isCurrent(settings: SimulationSettings): boolean {
    const current = this.#periods.at(-1)?.settings;
    if (!current) return false;
    return isDeepStrictEqual(retainAt(current, this.#destination), retainAt(settings, this.#destination));
  }
}

function mightHaveWaited({ fromMs }: Period): boolean {
  return Date.now() - fromMs >= WAITING_PERIOD_MS - TOLERANCE_MS;
}

function retainAt({ last, daily, buckets }: SimulationSettings, destination: string) {
  return buckets.find(({ name }) => name === destination)?.retain ?? { last, daily };
}

/** Returns the names of the snapshots that `retain` keeps. */
export function keptBy(
  settings: SimulationSettings,
  destination: string,
  snapshots: readonly StoredSnapshot[],
  nowMs = Date.now(),
): ReadonlySet<string> {
  const retain = retainAt(settings, destination);
  const latestFirst = snapshots.toSorted((a, b) => b.takenMs - a.takenMs || (a.name < b.name ? 1 : -1));
  // Snapshots that arrive late don't replace others.
  const storedPromptly = latestFirst.filter(({ takenMs, storedMs }) => storedMs - takenMs <= HOUR_MS);
  const kept = [latestFirst, storedPromptly].flatMap((candidates) => {
    if (retain === 'everything') return candidates;
    if ('withinHours' in retain)
      return selectWithin(candidates, retain.withinHours * HOUR_MS, settings.everyHours * HOUR_MS, nowMs);
    const days = [...Map.groupBy(candidates, ({ takenMs }) => Math.floor(takenMs / DAY_MS)).values()];
    return [...candidates.slice(0, retain.last), ...days.slice(0, retain.daily).map(([latest]) => latest!)];
  });
  return new Set(kept.map(({ name }) => name));
}

/** Applies `retain.within`. A gap between two snapshots counts as one interval at most. */
function selectWithin(
  latestFirst: readonly StoredSnapshot[],
  withinMs: number,
  everyMs: number,
  nowMs: number,
): readonly StoredSnapshot[] {
  let ageMs = 0;
  return latestFirst.filter(({ takenMs }, index) => {
    // A host's clock can be ahead of the simulation's, but no snapshot has a negative age.
    ageMs += Math.min(everyMs, (latestFirst[index - 1]?.takenMs ?? Math.max(nowMs, takenMs)) - takenMs);
    return ageMs <= withinMs;
  });
}
