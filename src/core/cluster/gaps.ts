// A gap is a period in which a snapshot was overdue. Each manifest lists the latest gaps, so they stay on
// record whatever retention deletes.

import { MAX_GAPS, type Manifest } from '../snapshot/manifest.ts';
import type { StoredSnapshot } from '../snapshot/stored-snapshot.ts';
import type { Destination } from './cluster.ts';
import { graceMs, lastSnapshot } from './due.ts';
import type { ClusterState } from './state/cluster-state.ts';

/** A gap lasts from the last snapshot before an outage to the first snapshot after the outage. */
export type Gap = Manifest['gaps'][number];

/**
 * Returns the gaps for the manifest of a new snapshot. They are the gaps from the previous manifest, plus a
 * new gap if the new snapshot is overdue itself.
 */
export function gapsUntil(
  now: Date,
  state: ClusterState,
  configured: readonly Destination[],
): readonly Gap[] {
  const latest = lastSnapshot(state.destinations);
  if (!latest) return [];
  const { manifest, taken_at: from } = latest;
  const index = state.destinations.findIndex(({ last }) => last === latest);
  // Do not use `overdue_at` here. The election of a new leader postpones that time, which would hide that no
  // snapshot was taken for too long.
  const { due_at } = state.destinations[index]!;
  const isOverdue = now.getTime() > Date.parse(due_at) + graceMs(configured[index]!.rule, due_at);
  const gaps = [...(manifest?.gaps ?? []), ...(isOverdue ? [{ from, to: now.toISOString() }] : [])];
  return gaps.slice(-MAX_GAPS);
}

/**
 * Returns the gaps that the manifests of these snapshots record. A gap is left out if one of the snapshots
 * was taken during it. The node that recorded the gap might not have seen that snapshot.
 */
export function findGaps(snapshots: readonly StoredSnapshot[]): readonly Gap[] {
  const gaps = new Map(
    snapshots.flatMap(({ manifest }) => manifest?.gaps ?? []).map((gap) => [gap.from, gap]),
  );
  const isEmpty = ({ from, to }: Gap) => !snapshots.some(({ taken_at }) => taken_at > from && taken_at < to);
  return [...gaps.values()].filter(isEmpty);
}
