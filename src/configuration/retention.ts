import { isRecord } from '../base/fields.ts';
import { parseDuration } from './duration.ts';

export const KEEP_ALL = { last: 0, hourly: 0, daily: 0, weekly: 0, monthly: 0, yearly: 0, withinMs: 0 };

/**
 * `last` and the calendar rules are numbers of snapshots to keep. `withinMs` keeps all snapshots up to this age. All
 * zero keeps everything.
 */
export type RetentionPolicy = Readonly<typeof KEEP_ALL>;

/** Undefined if the value is neither a number nor a policy. */
export function parseRetention(written: unknown): RetentionPolicy | undefined {
  // Like in the Lucretius agent, 0 and less keep everything.
  if (Number.isSafeInteger(written)) return { ...KEEP_ALL, last: Math.max(0, written as number) };
  if (!isRecord(written)) return undefined;
  const rules = Object.entries(written).map(([name, amount]): readonly [string, unknown] => {
    const key = name.toLowerCase();
    return key === 'within' ? ['withinMs', parseDuration(amount)] : [key, amount ?? 0];
  });
  const isValid = ([name, amount]: readonly [string, unknown]) =>
    Object.hasOwn(KEEP_ALL, name) && Number.isSafeInteger(amount) && Number(amount) >= 0;
  if (!rules.every(isValid)) return undefined;
  const policy: RetentionPolicy = { ...KEEP_ALL, ...Object.fromEntries(rules) };
  // If all were zero, everything would be kept, although the file asks for the opposite.
  if (keepsEverything(policy))
    throw new Error('would keep no snapshots: keep at least one, or write 0 to keep everything');
  return policy;
}

export function keepsEverything(policy: RetentionPolicy): boolean {
  return Object.values(policy).every((value) => value === 0);
}
