// This folder decides which snapshots retention deletes. It does no I/O, and does not read the clock.
//
// **A snapshot is deleted unless the policy keeps it, or there is a hold on it.** That decision is in this file.
// Without a trusted catalog, retention deletes nothing. `../read/read-catalog.ts` says when an earlier catalog can
// replace a damaged one.
//
// - `recorded-retain.ts` says which policy applies, because a lower `retain` has to wait.
// - `rules.ts` applies the policy: `last`, `daily` and so on.
// - `holds.ts` has every other reason to keep a snapshot, and the reasons to pause retention altogether.
// - `plan.ts` calls this file. It works out the next catalog, limits the deletions of one run, and finds leftover
//   manifests.
//
// `core/cluster/jobs/retention-job.ts` starts this after each snapshot, and `core/catalog/commit.ts` carries out the plan.

import type { SnapshotError } from '../../../errors.ts';
import {
  findExemptions,
  findHolds,
  findPauseReason,
  type HoldContext,
  type RetentionSubject,
} from './holds.ts';
import { actualIntervalMs, applyPolicy, toCandidates } from './rules.ts';

export interface RetentionDecision {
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

/** Decides about the snapshots that exist, and about the missing ones as if they still existed. */
export function planRetention(subject: RetentionSubject, configured: HoldContext): RetentionDecision {
  const { snapshots, missing, policy } = subject;
  const everyMs = configured.everyMs && actualIntervalMs(configured.everyMs, snapshots, configured.now);
  const context = { ...configured, everyMs };

  const candidates = toCandidates(snapshots, missing);
  const exemptions = findExemptions(subject, context);
  const exemptNames = new Set(exemptions.map(({ name }) => name));
  const counted = candidates.filter(({ name }) => !exemptNames.has(name));
  const keptByPolicy = applyPolicy(counted, policy, context);
  const holds = Map.groupBy([...exemptions, ...findHolds(subject, counted, context)], ({ name }) => name);

  const decisions = candidates.map(({ name }) => {
    const holdReasons = (holds.get(name) ?? []).map(({ why, until }) =>
      until ? `${why} until ${until}` : why,
    );
    return { name, reasons: [...(keptByPolicy.get(name) ?? []), ...holdReasons] };
  });
  const kept = decisions.filter(({ reasons }) => reasons.length > 0);
  const unwanted = decisions.filter(({ reasons }) => reasons.length === 0).map(({ name }) => name);

  const pauseReason = unwanted.length > 0 ? findPauseReason(subject, context) : undefined;
  if (!pauseReason) return { keep: kept, remove: unwanted.reverse(), pauseReason };
  const paused = ['retention is paused'];
  const keep = decisions.map(({ name, reasons }) => ({
    name,
    reasons: reasons.length > 0 ? reasons : paused,
  }));
  return { keep, remove: [], pauseReason };
}
