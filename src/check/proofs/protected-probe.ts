import type { ObjectKey } from '../../base/object-key.ts';
import type { ProbeResult } from '../../core/storage/probe.ts';
import { PROBE_LOCK_MS, type ProbeTarget } from '../../core/storage/probe-files.ts';
import {
  type BucketProtection,
  LOCK_TOLERANCE_MS,
  type ObjectReport,
} from '../../core/storage/protection.ts';

export interface ProofContext extends ProbeTarget {
  readonly protection: BucketProtection;
  /** The result of the earlier test with a plain probe. It shows what these credentials can do. */
  readonly access: ProbeResult;
  readonly signal: AbortSignal;
}

export interface ProtectedProbe {
  readonly key: ObjectKey;
  readonly report: ObjectReport;
  readonly storedAt: Date;
  readonly isReused: boolean;
}

/** Pass this to `inspect()` as the minimum end of a lock, to accept a lock of any length. */
export const ANY_LOCK_END = new Date(0);

/**
 * Whether a probe lacks a configured lock, hold, key or storage class. Later checks do not reuse such a
 * probe, because only a new probe can show that the bucket was repaired.
 */
export function showsFailure({ findings }: ObjectReport): boolean {
  return findings.some(({ state }) => state === 'missing');
}

/**
 * Whether a lock ends later than the short lock (`PROBE_LOCK_MS`) that a probe would ask for if it were
 * stored at `startMs`.
 */
export function isLongLock(until: string, startMs: number): boolean {
  return Date.parse(until) > startMs + PROBE_LOCK_MS + LOCK_TOLERANCE_MS;
}
