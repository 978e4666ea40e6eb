// The catalog records the setting `retain`, and retention applies that record instead of the node's own
// setting. A rule that keeps more is recorded at once. A rule that keeps less has to be in use for two days,
// without any other rule in between. That leaves time to correct a typo, about which the standbys send an alert.

import { isDeepStrictEqual } from 'node:util';
import * as v from 'valibot';
import { Count, type Parsed, Timestamp } from '../../../base/schema.ts';
import { DAY_MS } from '../../../base/units.ts';
import {
  combinePolicies,
  KEEP_ALL,
  keepsLess,
  type RetentionPolicy,
} from '../../../configuration/keys/retention.ts';
import { HostName } from '../../snapshot/record-fields.ts';

export const RetainSchema = v.object({
  last: Count,
  hourly: Count,
  daily: Count,
  weekly: Count,
  monthly: Count,
  yearly: Count,
  within_ms: Count,
});

/** A rule that keeps less than the recorded one, and that is waiting to replace it. */
export const LowerRetainSchema = v.object({
  retain: RetainSchema,
  /** The host that used the rule first. */
  node: HostName,
  /**
   * When the rule replaces the recorded one, unless a node has used another rule by then. In a catalog from
   * version 2.2, this is null if a standby has contradicted the rule. The wait then starts again.
   */
  applies_at: v.nullable(Timestamp),
});
export type LowerRetain = Parsed<typeof LowerRetainSchema>;

export const WAITING_PERIOD_MS = 2 * DAY_MS;

interface RecordedRetain {
  readonly retain: RetentionPolicy | null;
  readonly lower_retain: LowerRetain | null;
}

/**
 * Returns the policy that retention applies at a destination, from its view. If that keeps more than the node's own
 * `retain`, then `until` says when the wait ends.
 */
export function findPolicy(
  {
    retain = KEEP_ALL,
    catalog,
  }: { readonly retain?: RetentionPolicy | undefined; readonly catalog?: RecordedRetain | undefined },
  now: Date,
): { readonly policy: RetentionPolicy; readonly until?: string } {
  if (!catalog?.retain || !keepsLess(retain, catalog.retain)) return { policy: retain };
  const until =
    findWait(catalog, retain)?.applies_at ?? new Date(now.getTime() + WAITING_PERIOD_MS).toISOString();
  if (now.getTime() >= Date.parse(until)) return { policy: retain };
  // The node's rule can also keep snapshots that the recorded one does not, so both apply.
  return { policy: combinePolicies(catalog.retain, retain), until };
}

/** Returns the fields for the next catalog, which `node` stores with this setting. */
export function recordRetain(catalog: RecordedRetain, retain: RetentionPolicy, node: string, now: Date) {
  const { policy, until } = findPolicy({ retain, catalog }, now);
  const lower_retain = until ? (findWait(catalog, retain) ?? { retain, node, applies_at: until }) : null;
  return { retain: policy, lower_retain };
}

function findWait({ lower_retain }: RecordedRetain, retain: RetentionPolicy): LowerRetain | undefined {
  return lower_retain?.applies_at && isDeepStrictEqual(lower_retain.retain, retain)
    ? lower_retain
    : undefined;
}
