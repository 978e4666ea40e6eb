// In S3, the lock of an upload replaces the bucket's default retention, even if the upload's lock is weaker.
// This file warns about that. It finds out the default from the kept probe, which `probe.ts` uploads without
// a lock. The bucket gives that probe its default retention, so no permission to read the bucket's settings
// is needed.

import { joinKey } from '../../base/object-key.ts';
import { DAY_MS, formatTime } from '../../base/units.ts';
import { KEPT_PROBE_NAME } from '../../core/storage/probe.ts';
import { isStrictMode, LOCK_TOLERANCE_MS, type Safeguard } from '../../core/storage/protection.ts';
import { ignoreFailure } from '../../errors.ts';
import type { ProofLine } from './proof-line.ts';
import { ANY_LOCK_END, type ProofContext } from './protected-probe.ts';

/**
 * The advice for a lock in governance mode, which can be bypassed. We do not advise denying the permission to
 * bypass locks, because that does not help on every service.
 */
export const COMPLIANCE_ADVICE = 'set "s3_options.ObjectLockMode" to "COMPLIANCE"';

export async function compareWithDefaultRetention(
  { storage, prefix, protection, signal }: ProofContext,
  { setting, value: mode, durationMs = 0, endsAt }: Safeguard,
): Promise<ProofLine[]> {
  const key = joinKey(prefix, KEPT_PROBE_NAME);
  const stored = await ignoreFailure(storage.stat(key, signal), signal);
  const report = stored && (await ignoreFailure(protection.inspect(key, ANY_LOCK_END, signal), signal));
  if (!stored || report?.lockMode === undefined || report.lockedUntil === undefined) return [];

  // A default retention is a whole number of days.
  const days = Math.round((Date.parse(report.lockedUntil) - stored.modifiedAt.getTime()) / DAY_MS);
  const lockMs = endsAt === undefined ? durationMs : Date.parse(endsAt) - Date.now();
  const fixes: string[] = [];
  if (lockMs < days * DAY_MS - LOCK_TOLERANCE_MS) fixes.push(`lock snapshots for at least ${days}d`);
  if (isStrictMode(report.lockMode) && !isStrictMode(mode)) fixes.push(COMPLIANCE_ADVICE);
  if (fixes.length === 0) return [];

  // The probe can be from an earlier check, and the bucket's default can have changed since then. So the
  // message says when the default was seen.
  const retention = `${report.lockMode} for ${days}d, seen at ${formatTime(stored.modifiedAt)}`;
  const fact = `overrides the bucket's default retention (${retention}) with a weaker lock`;
  return [{ subject: setting, result: 'note', detail: `${setting}: ${fact}: ${fixes.join(', and ')}` }];
}
