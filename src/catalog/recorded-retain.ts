// The catalog records the setting `retain`, and retention applies that record instead of the node's own
// setting. A rule that keeps more is recorded at once. A rule that keeps less has to be in use for two days,
// without any other rule in between. That leaves time to correct a typo, about which the standbys send an alert.

import { isDeepStrictEqual } from 'node:util';
import * as v from 'valibot';
import { Count, type Parsed, Timestamp } from '../base/schema.ts';
import { DAY_MS } from '../base/units.ts';
import { combinePolicies, keepsLess, type RetentionPolicy } from '../configuration/keys/retention.ts';
import { HostName } from '../snapshot/record-fields.ts';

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

/**
 * Returns the rule that retention applies. If that keeps more than the node's own rule, `until` says when the
 * node's rule is going to replace it.
 */
export function findPolicy(
  own: RetentionPolicy,
  recorded: Parameters<typeof recordRetain>[0] | undefined,
  now: Date,
): { readonly policy: RetentionPolicy; readonly until: string | undefined } {
  const context = { retain: own, isRetainConfirmed: false, node: '', now };
  const { retain, lower_retain } = recordRetain(recorded ?? { retain: null, lower_retain: null }, context);
  return { policy: retain, until: lower_retain?.applies_at ?? undefined };
}

export interface RetainContext {
  /** This node's setting `retain`. */
  readonly retain: RetentionPolicy;
  /** Whether an operator has confirmed that this rule applies right away, even if it keeps less. */
  readonly isRetainConfirmed: boolean;
  readonly node: string;
  readonly now: Date;
}

export function recordRetain(
  recorded: { readonly retain: RetentionPolicy | null; readonly lower_retain: LowerRetain | null },
  { retain: own, isRetainConfirmed, node, now }: RetainContext,
): { readonly retain: RetentionPolicy; readonly lower_retain: LowerRetain | null } {
  if (!recorded.retain || !keepsLess(own, recorded.retain) || isRetainConfirmed)
    return { retain: own, lower_retain: null };

  // The node's rule can also keep snapshots that the recorded one does not, so both apply.
  const combined = combinePolicies(recorded.retain, own);
  const waiting = recorded.lower_retain;
  const applies_at = new Date(now.getTime() + WAITING_PERIOD_MS).toISOString();
  if (!waiting?.applies_at || !isDeepStrictEqual(waiting.retain, own))
    return { retain: combined, lower_retain: { retain: own, node, applies_at } };
  if (now.getTime() < Date.parse(waiting.applies_at)) return { retain: combined, lower_retain: waiting };
  return { retain: own, lower_retain: null };
}
