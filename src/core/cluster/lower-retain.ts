// A `retain` that keeps less waits for two days in the catalog, and then applies: see
// `core/catalog/retention/recorded-retain.ts`. It might be a typo on the leader. So once it has waited for an hour, a standby
// whose own rule keeps more has a problem, until the rules agree.
//
// After the two days, the catalog only shows a rule that keeps less than the standby's. It looks the same if a
// higher `retain` has reached the standby first, which is harmless. So a difference only begins with a rule
// that is waiting, and the standby remembers that it has begun.

import { isDeepStrictEqual } from 'node:util';
import { formatTime, HOUR_MS } from '../../base/units.ts';
import { describePolicy, keepsLess, type RetentionPolicy } from '../../configuration/keys/retention.ts';
import { WAITING_PERIOD_MS } from '../catalog/retention/recorded-retain.ts';
import { type DestinationState, type Time, toTime } from './state/cluster-state.ts';

/** An operator has this long to change `retain` on all nodes. */
const ROLLOUT_MS = HOUR_MS;

/** Says how the rule in the catalog differs from that of this node, unless a rollout can still explain it. */
export function describeRetainDifference(
  destination: DestinationState,
  node: string,
  now: Date,
): { readonly fact: string; readonly since: Time } | undefined {
  const { catalog, retain } = destination;
  const since = findStartOfDifference(destination);
  if (!since || !catalog?.retain || !retain) return undefined;
  if (now.getTime() - Date.parse(since) < ROLLOUT_MS) return undefined;

  const own = `${node} keeps ${describePolicy(retain)}`;
  const waiting = catalog.lower_retain;
  if (!waiting)
    return {
      fact: `a lower "retain" now applies: it keeps ${describePolicy(catalog.retain)}, but ${own}`,
      since,
    };
  const lower = `${waiting.node} keeps ${describePolicy(waiting.retain)}`;
  return {
    fact: `a lower "retain" applies ${describeStart(waiting.applies_at)}: ${lower}, but ${own}`,
    since,
  };
}

/** Says when a waiting rule applies. A catalog from version 2.2 can lack that time. */
export function describeStart(appliesAt: Time | null): string {
  return appliesAt ? `from ${formatTime(new Date(appliesAt))}` : 'two days after the next snapshot';
}

/** Returns what a node has to remember about `retain`, before a new listing replaces the catalog. */
export function trackRetain(
  previous: DestinationState | undefined,
  retain: RetentionPolicy,
  now: Time,
): Pick<DestinationState, 'retain' | 'retain_changed_at' | 'lower_retain_since'> {
  // A new node cannot know whether the rule has just been raised on all nodes, so its own counts as changed.
  if (!previous) return { retain, retain_changed_at: now };
  const hasChanged = previous.retain !== undefined && !isDeepStrictEqual(previous.retain, retain);
  const retain_changed_at = hasChanged ? now : previous.retain_changed_at;
  return { retain, retain_changed_at, lower_retain_since: findStartOfDifference(previous) };
}

/** Returns since when another node has used a rule that keeps less, or undefined if the rules agree. */
function findStartOfDifference(destination: DestinationState): Time | undefined {
  const { catalog, retain, retain_changed_at, lower_retain_since, is_per_node } = destination;
  // The catalog on this node's disk says nothing about the leader.
  if (is_per_node || !retain || !catalog?.retain) return undefined;
  const waiting = catalog.lower_retain;
  if (!keepsLess(waiting?.retain ?? catalog.retain, retain)) return undefined;
  if (lower_retain_since) return lower_retain_since;
  if (!waiting?.applies_at) return undefined;

  const waitsSince = toTime(Date.parse(waiting.applies_at) - WAITING_PERIOD_MS);
  if (!retain_changed_at || retain_changed_at <= waitsSince) return waitsSince;
  // This node's rule was raised during the wait. The leader's might have been raised, too, which the catalog
  // only shows after a snapshot.
  const rolloutEnd = toTime(Date.parse(retain_changed_at) + ROLLOUT_MS);
  return (catalog.stored_at ?? '') >= rolloutEnd ? retain_changed_at : undefined;
}
