// The one rule for stepping back in time: a recovery never uses older data while newer data exists or might
// exist, unless the operator has chosen that. This file does no I/O.

import type { SnapshotError } from '../errors.ts';

/**
 * What a command does with the snapshot:
 *
 * - `inspect`: it only reports on it, like `drill` and `diff`.
 * - `dry run`: it shows what it would write.
 * - `use data`: it hands the data to Vault or to the operator, like `restore`, `recover` and `shell`.
 * - `pod bootstrap`: it bootstraps a cluster when a pod starts, and nobody supervises that.
 */
export type Purpose = 'inspect' | 'dry run' | 'use data' | 'pod bootstrap';

/** A reason why there is, or might be, newer data than that in a snapshot. */
export interface TimelineGap {
  readonly kind: GapKind;
  readonly error: SnapshotError;
}

export type GapKind =
  /** A copy of a newer snapshot is proven to differ from what was stored. */
  | 'damaged'
  /** A newer snapshot, a catalog or a whole destination cannot be read right now, or not with these keys. */
  | 'unreadable'
  /** A newer snapshot has no trusted manifest, or is suspicious. */
  | 'untrusted'
  /** A newer snapshot has no manifest yet. */
  | 'being stored'
  /** A newer snapshot is recorded, but its file is gone. */
  | 'missing'
  /** A destination has no catalog, so a deleted snapshot would leave no trace. */
  | 'no catalog'
  /** A state file of this host cannot be read, so the host might know as little as a new one. */
  | 'no state'
  /** A newer snapshot belongs to another cluster. */
  | 'other cluster'
  /** Another node or destination has, or might have, a newer snapshot. */
  | 'elsewhere'
  /** A safety snapshot, a later snapshot or Vault itself shows a newer state of the wanted data. */
  | 'newer state';

export interface Circumstances {
  readonly purpose: Purpose;
  /** Whether the operator has chosen this very snapshot, with `--snapshot`. */
  readonly isNamed: boolean;
  /** Whether there is a terminal, and no `--yes`. */
  readonly canAsk: boolean;
}

export type Decision =
  | { readonly action: 'use' }
  | { readonly action: 'ask' | 'refuse'; readonly gap: TimelineGap };

/** A pod has nobody to ask, and must also come back from a damaged file, or from a copy of the destination. */
const TOLERATED_BY_POD: readonly GapKind[] = ['damaged', 'no catalog', 'no state'];

/**
 * Decides whether a snapshot can be used despite these gaps. `--before` needs no rule here, because it removes
 * everything after its time from the timeline.
 */
export function decide(gaps: readonly TimelineGap[], circumstances: Circumstances): Decision {
  const { purpose, isNamed, canAsk } = circumstances;
  if (isNamed || purpose === 'inspect' || purpose === 'dry run') return { action: 'use' };
  const gap = gaps
    .filter(mightHideData)
    .find(({ kind }) => purpose !== 'pod bootstrap' || !TOLERATED_BY_POD.includes(kind));
  if (gap === undefined) return { action: 'use' };
  return { action: canAsk ? 'ask' : 'refuse', gap };
}

/** Another cluster's snapshot is worth a message, but has none of this cluster's data. */
export function mightHideData({ kind }: TimelineGap): boolean {
  return kind !== 'other cluster';
}
