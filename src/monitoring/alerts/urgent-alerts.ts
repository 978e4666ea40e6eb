// A snapshot that is overdue or missing must cause an alert within one interval. The notifier's regular checks
// are too slow for that if the interval is short. This file finds the *urgent* alerts, which cannot wait for
// those checks.
//
// The loop of a cluster refreshes its state four times per interval. An alert becomes urgent when all
// refreshes have found its problem for a third of an interval. So it is normally sent at most three quarters
// of an interval after the snapshot became overdue or went missing. Only refreshes count, never the time alone.
// On a busy host, a state can be old, and the snapshot that it lacks might have arrived long ago.

import { MINUTE_MS } from '../../base/units.ts';
import { isOverdue } from '../../core/cluster/due.ts';
import type { ClusterState } from '../../core/cluster/state/cluster-state.ts';
import { blockedDestinations } from '../problems/reporter.ts';
import { findAlerts, localKeyOf } from './cluster-alerts.ts';
import type { Alert } from './message.ts';

/** From this interval on, the regular checks are fast enough, even on a standby. */
export const LONG_INTERVAL_MS = 3 * MINUTE_MS;

/** A shorter interval does not make alerts any faster, because an ordinary election would cause one. */
const MIN_INTERVAL_MS = 10_000;

/** An overdue or missing snapshot that the last refresh has found. */
interface Finding {
  /** A refresh that still finds it at this monotonic time makes its alert urgent. */
  readonly urgentAtMs: number;
  readonly isUrgent: boolean;
  /** The names of the missing files, as one string. If they change, an open alert might need an update. */
  readonly missing: string | undefined;
}

export class UrgentAlerts {
  /** The findings by the key of their cluster, and then by the local key of their alert. */
  readonly #findings = new Map<string, ReadonlyMap<string, Finding>>();

  has(alert: Alert): boolean {
    return this.#findings.get(alert.key)?.get(localKeyOf(alert))?.isUrgent ?? false;
  }

  /** Records the state of a cluster after a refresh. Returns whether an urgent alert is new or has changed. */
  update(state: ClusterState, intervalMs: number, monotonicMs: number): boolean {
    const previous = this.#findings.get(state.key);
    this.#findings.delete(state.key);
    if (intervalMs >= LONG_INTERVAL_MS) return false;

    const { all, toSend } = findAlerts(state, new Date(state.at), false);
    const findings = new Map<string, Finding>();
    for (const alert of all) {
      // A stand-in's alert replaces the one about the overdue snapshot, which has already waited.
      const isStandIn = alert.topic === 'stand_in';
      if (!isStandIn && alert.topic !== 'missing' && !isAboutOverdueSnapshot(alert, state)) continue;
      const waitMs = isStandIn ? 0 : Math.max(intervalMs, MIN_INTERVAL_MS) / 3;
      const urgentAtMs = previous?.get(localKeyOf(alert))?.urgentAtMs ?? monotonicMs + waitMs;
      const missing = state.destinations.find(({ name }) => name === alert.destination)?.missing.join();
      findings.set(localKeyOf(alert), {
        urgentAtMs,
        isUrgent: toSend.includes(alert) && monotonicMs >= urgentAtMs,
        missing,
      });
    }
    this.#findings.set(state.key, findings);
    return [...findings].some(([key, { isUrgent, missing }]) => {
      const before = previous?.get(key);
      return isUrgent && (!before?.isUrgent || before.missing !== missing);
    });
  }
}

/** A failed run alone does not count, because its retry might still store the snapshot in time. */
function isAboutOverdueSnapshot(alert: Alert, state: ClusterState): boolean {
  return blockedDestinations(state, alert).some((destination) => isOverdue(destination, new Date(state.at)));
}
