import { isDeepStrictEqual } from 'node:util';
import { isRecord } from '../../base/fields.ts';
import { formatDuration } from '../../base/units.ts';
import { parseDuration } from './duration.ts';
import { describeUnknownKey, type KeyDescription } from './objects.ts';

export const KEEP_ALL = { last: 0, hourly: 0, daily: 0, weekly: 0, monthly: 0, yearly: 0, within_ms: 0 };

/**
 * Which snapshots to keep. `last` and the rules from `hourly` to `yearly` are numbers of snapshots.
 * `within_ms` keeps all snapshots up to this age. If every field is zero, all snapshots are kept.
 */
export type RetentionPolicy = Readonly<typeof KEEP_ALL>;

const COUNT_RULES = ['last', 'hourly', 'daily', 'weekly', 'monthly', 'yearly'] as const;

const SNAPSHOT_COUNT = 'a number of snapshots';

export const RETENTION_FIELDS = {
  last: { doc: 'Keep this many of the latest snapshots.', rule: SNAPSHOT_COUNT },
  hourly: { doc: 'Keep one snapshot per hour, for this many hours that have one.', rule: SNAPSHOT_COUNT },
  daily: {
    doc: 'Keep one snapshot per day, for this many days that have one. Days begin at midnight UTC.',
    rule: SNAPSHOT_COUNT,
  },
  weekly: {
    doc: 'Keep one snapshot per week, for this many weeks that have one. Weeks begin on Monday.',
    rule: SNAPSHOT_COUNT,
  },
  monthly: { doc: 'Keep one snapshot per month, for this many months that have one.', rule: SNAPSHOT_COUNT },
  yearly: { doc: 'Keep one snapshot per year, for this many years that have one.', rule: SNAPSHOT_COUNT },
  within: {
    doc: 'Keep all snapshots up to this age. A gap between two snapshots counts as one interval at most.',
    rule: 'a duration, such as "30d"',
  },
} satisfies Record<(typeof COUNT_RULES)[number] | 'within', KeyDescription>;

/**
 * Parses the value of `retain`. Returns undefined if it is neither a whole number nor an object, and throws
 * if one of its rules is invalid.
 */
export function parseRetention(written: unknown): RetentionPolicy | undefined {
  // A number means "the last N". As in the Lucretius agent, 0 or less keeps everything.
  if (typeof written === 'number' && Number.isSafeInteger(written))
    return { ...KEEP_ALL, last: Math.max(0, written) };
  if (!isRecord(written)) return undefined;
  const policy = { ...KEEP_ALL };
  for (const [name, amount] of Object.entries(written)) {
    const key = name.toLowerCase();
    const rule = COUNT_RULES.find((ruleName) => ruleName === key);
    if (rule) policy[rule] = parseCount(name, amount ?? 0);
    else if (key === 'within') policy.within_ms = parseWithin(amount);
    else throw new Error(describeUnknownKey(name, Object.keys(RETENTION_FIELDS)));
  }
  // An object such as `{"last": 0}` reads as "keep nothing", but a policy with only zeros keeps everything.
  // So such an object is rejected, instead of doing the opposite of what it says.
  if (keepsEverything(policy))
    throw new Error('would keep no snapshots: keep at least one, or write 0 to keep everything');
  return policy;
}

function parseCount(name: string, amount: unknown): number {
  if (typeof amount === 'number' && Number.isSafeInteger(amount) && amount >= 0) return amount;
  throw new Error(`"${name}" must be a number of snapshots, such as 7`);
}

function parseWithin(amount: unknown): number {
  const ms = parseDuration(amount);
  if (ms !== undefined && Number.isSafeInteger(ms)) return ms;
  throw new Error('"within" must be a duration, such as "30d"');
}

export function keepsEverything(policy: RetentionPolicy): boolean {
  return Object.values(policy).every((value) => value === 0);
}

/** Returns the policy that keeps every snapshot that either policy keeps. */
export function combinePolicies(a: RetentionPolicy, b: RetentionPolicy): RetentionPolicy {
  if (keepsEverything(a) || keepsEverything(b)) return KEEP_ALL;
  const combined = { ...a, within_ms: Math.max(a.within_ms, b.within_ms) };
  for (const rule of COUNT_RULES) combined[rule] = Math.max(a[rule], b[rule]);
  return combined;
}

/** Whether `policy` can delete a snapshot that `other` keeps. */
export function keepsLess(policy: RetentionPolicy, other: RetentionPolicy): boolean {
  return !isDeepStrictEqual(combinePolicies(policy, other), policy);
}

/** Returns a text such as `last 3, daily 7`. */
export function describePolicy(policy: RetentionPolicy): string {
  if (keepsEverything(policy)) return 'everything';
  const rules = COUNT_RULES.filter((rule) => policy[rule] > 0).map((rule) => `${rule} ${policy[rule]}`);
  if (policy.within_ms > 0) rules.push(`within ${formatDuration(policy.within_ms)}`);
  return rules.join(', ');
}
