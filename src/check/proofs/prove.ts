// Tests the safeguards of a bucket for `check`: the configured locks, holds, encryption keys and storage
// class. It uses a *protected* probe, which is stored like a snapshot, except that its lock is short.
//
// Behavior is the best proof, so this tries what an attacker would: delete the probe's version, bypass its
// lock, and read it without the key. It also uploads a probe with a key that does not exist, which exposes a
// service that reports any key name without using the key. If a setting cannot be tested like that, the proof
// is what the service reports about the probe.
//
// The steps are in `prove-locks.ts`, `prove-keys.ts` and `default-retention.ts`. They share the types in
// `protected-probe.ts` and `proof-line.ts`.

import { createHash, randomBytes } from 'node:crypto';
import { ONE_ATTEMPT } from '../../base/async/retry.ts';
import { baseName, joinKey, type ObjectKey } from '../../base/object-key.ts';
import type { ListedObject } from '../../core/storage/contract.ts';
import type { ProbeResult } from '../../core/storage/probe.ts';
import {
  messageWithoutLocation,
  PROBE_BYTES,
  PROBE_LOCK_MS,
  type ProbeTarget,
  probeName,
  removeProbe,
  removeStaleProbes,
  serviceTimeMs,
  uploadProbe,
} from '../../core/storage/probe-files.ts';
import {
  EXPIRED_LOCK_ADVICE,
  type Finding,
  hasLockEnded,
  LOCK_TOLERANCE_MS,
  minLockEndOf,
  type ObjectReport,
  type Safeguard,
} from '../../core/storage/protection.ts';
import { storeBytes } from '../../core/storage/store.ts';
import { ignoreCodes, ignoreFailure, type SnapshotError, toExpectedError } from '../../errors.ts';
import { disproved, type ProofLine, unproved } from './proof-line.ts';
import {
  ANY_LOCK_END,
  isLongLock,
  type ProofContext,
  type ProtectedProbe,
  showsFailure,
} from './protected-probe.ts';
import { proveKeysAndClass } from './prove-keys.ts';
import { type AttackResult, attackAndRemove, attackReused, findWeakenedDefault } from './prove-locks.ts';

/**
 * Returns a line for the output of `check` about each configured lock, hold, encryption setting and storage
 * class, and removes the probes of earlier checks. `access` is the result of `probe()`.
 */
export async function proveSafeguards(
  target: ProbeTarget,
  access: ProbeResult,
  signal: AbortSignal,
): Promise<readonly ProofLine[]> {
  const { storage, prefix } = target;
  const protection = await storage.protection(signal);
  if (!protection) return [];
  const earlierProbes = access.isWriteOnly ? [] : await removeStaleProbes(target, protection, signal);
  if (protection.safeguards.length === 0) return [];

  const context = { storage, prefix, protection, access, signal };
  let proofs: readonly ProofLine[];
  try {
    proofs = access.isUnreadable
      ? await proveByUploadOnly(context)
      : await proveWithProbe(context, earlierProbes);
  } catch (error) {
    proofs = await describeFailure(context, toExpectedError(error, signal));
  }
  // The probe has its own short lock, so it would pass the test even if the configured end date is in the
  // past. Check that date separately.
  const expired = protection.safeguards.find(
    ({ endsAt }) => endsAt !== undefined && hasLockEnded(endsAt, new Date()),
  );
  if (!expired) return [...proofs, ...protection.safeguards.flatMap(describeCaveat)];
  const failure = disproved(expired.setting, 'the lock has no end date in the future', EXPIRED_LOCK_ADVICE);
  return [failure, ...proofs.filter(({ subject }) => subject !== expired.setting)];
}

function describeCaveat({ setting, caveat }: Safeguard): ProofLine[] {
  return caveat ? [{ subject: setting, result: 'note', detail: `${setting}: ${caveat}` }] : [];
}

async function proveWithProbe(
  context: ProofContext,
  earlierProbes: readonly ObjectKey[],
): Promise<ProofLine[]> {
  const { prefix, protection, signal } = context;
  const reusable = await findReusableProbe(context, earlierProbes);
  if (reusable) {
    // A reused probe does not show that uploads still work, because the permissions or the key might have
    // changed since it was stored. So start an upload and abort it.
    await protection.startAndAbortUpload(joinKey(prefix, probeName()), 'snapshot', signal);
    const keyAndClassProofs = await proveKeysAndClass(context, reusable);
    const result = await attackReused(context, reusable);
    if (result) return await collectProofs(context, reusable, result, keyAndClassProofs);
  }
  const probe = await storeProtectedProbe(context);
  const keyAndClassProofs = await proveKeysAndClass(context, probe);
  return await collectProofs(context, probe, await attackAndRemove(context, probe), keyAndClassProofs);
}

async function collectProofs(
  context: ProofContext,
  probe: ProtectedProbe,
  { proofs, notes }: AttackResult,
  keyAndClassProofs: readonly ProofLine[],
): Promise<ProofLine[]> {
  return [...proofs, ...keyAndClassProofs, ...notes, ...(await findWeakenedDefault(context, probe))];
}

/**
 * Returns the latest probe that an earlier check has stored with the same settings. It is only reused if a
 * lock or a hold keeps it in the bucket anyway. Otherwise, this returns undefined.
 */
async function findReusableProbe(
  context: ProofContext,
  earlierProbes: readonly ObjectKey[],
): Promise<ProtectedProbe | undefined> {
  const { storage, protection, access, signal } = context;
  const namePrefix = probeName(fingerprintOf(protection.safeguards));
  const key = earlierProbes.find((candidate) => baseName(candidate).startsWith(namePrefix));
  const stored = key && (await ignoreFailure(storage.stat(key, signal), signal));
  // Any end of the lock is accepted, because a probe with a hold can outlast its lock.
  const report = stored && (await ignoreFailure(inspectProbe(context, stored, ANY_LOCK_END), signal));
  if (!stored || !report || showsFailure(report)) return undefined;
  // Only reuse a locked probe if its lock lasts long. A lock that is about to end could expire during this
  // check, and the service would then seem to ignore locks.
  const isLocked =
    report.lockedUntil === undefined
      ? access.isLocked
      : isLongLock(report.lockedUntil, serviceTimeMs(storage));
  return report.isHeld || isLocked ? { key, report, storedAt: stored.modifiedAt, isReused: true } : undefined;
}

async function inspectProbe(
  { protection, signal }: ProofContext,
  { key, modifiedAt }: ListedObject,
  minLockEnd: Date,
): Promise<ObjectReport> {
  const report = await protection.inspect(key, minLockEnd, signal);
  return {
    ...report,
    findings: report.findings.map((finding) => judgeDefaultLock(finding, modifiedAt.getTime())),
  };
}

/**
 * Detects a service that uses the bucket's default retention instead of the requested lock. A probe asks for
 * a lock of a few minutes, so a longer lock must be that default. If the default is shorter than the lock
 * that is configured for snapshots, this marks the lock as missing.
 */
function judgeDefaultLock(finding: Finding, storedMs: number): Finding {
  const { until } = finding;
  if (until === undefined || !isLongLock(until, storedMs)) return finding;
  if (new Date(until) >= minLockEndOf(finding, storedMs)) return finding;
  const detail = "this service uses the bucket's default retention instead, which is shorter";
  return { ...finding, state: 'missing', detail };
}

/**
 * Returns a hash of the settings for the name of a probe, because a probe only proves the settings that it
 * was stored with.
 */
function fingerprintOf(safeguards: readonly Safeguard[]): string {
  const settings = safeguards.map(({ setting, value }) => [setting, value]);
  return `${createHash('sha256').update(JSON.stringify(settings)).digest('hex').slice(0, 8)}-`;
}

function protectedProbeOptions({ storage }: ProofContext) {
  const lockedUntil = new Date(serviceTimeMs(storage) + PROBE_LOCK_MS).toISOString();
  return { role: 'snapshot', probe: { type: 'protected', lockedUntil }, forcesMultipart: true } as const;
}

async function storeProtectedProbe(context: ProofContext): Promise<ProtectedProbe> {
  const { storage, prefix, protection, signal } = context;
  const suffix = `${fingerprintOf(protection.safeguards)}${randomBytes(6).toString('hex')}`;
  const key = joinKey(prefix, probeName(suffix));
  const options = protectedProbeOptions(context);
  const stored = await storeBytes(storage, { key, ...options, bytes: PROBE_BYTES }, ONE_ATTEMPT, signal);
  const minLockEnd = new Date(Date.parse(options.probe.lockedUntil) - LOCK_TOLERANCE_MS);
  const report = await inspectProbe(context, stored, minLockEnd);
  return { key, report, storedAt: stored.modifiedAt, isReused: false };
}

/**
 * Tests the settings with credentials that cannot read. This only uploads a probe, which at least shows
 * whether the service rejects the settings.
 */
async function proveByUploadOnly(context: ProofContext): Promise<ProofLine[]> {
  const { storage, prefix, protection, access, signal } = context;
  const { safeguards } = protection;
  // Without read permission, we cannot inspect earlier probes to choose one for reuse. So the same settings
  // always get the same probe name, and locked probes do not pile up.
  const key = joinKey(prefix, probeName(`${fingerprintOf(safeguards)}kept`));
  await ignoreCodes(
    uploadProbe(storage, key, protectedProbeOptions(context), signal),
    'storage_exists',
    'storage_locked',
  );
  // A probe with a hold is not removed. A delete marker would only hide it, and the next check would add
  // another version with a hold.
  if (!access.isWriteOnly && !safeguards.some(({ type }) => type === 'hold'))
    await ignoreFailure(removeProbe(storage, key, signal), signal);
  const reason = `the service accepted it, but verifying it requires ${storage.readPermission}`;
  return safeguards.map(({ setting }) => unproved(setting, reason));
}

/**
 * Returns the lines of `check` for a probe with the configured lock, key and storage class that could not be
 * stored or inspected. A plain probe has worked before, so one of those settings is the likely cause.
 */
async function describeFailure(context: ProofContext, error: SnapshotError): Promise<ProofLine[]> {
  const settings = context.protection.safeguards.map(({ setting }) => setting);
  if (error.code === 'storage_denied' && (await onlyDeniesShortLock(context)))
    return settings.map((setting) =>
      unproved(setting, "the bucket's policy denies the short lock of a probe"),
    );
  const detail = `cannot store and inspect a probe with ${settings.join(', ')}`;
  const isUnexplained =
    error.hasDefaultAdvice && ['storage_denied', 'storage_misconfigured'].includes(error.code);
  const advice = isUnexplained
    ? 'check that the bucket supports these settings, and that the credentials have the permissions for them'
    : error.parts.advice;
  const failure = error.reworded({ message: `${detail}: ${messageWithoutLocation(error)}`, advice });
  return [{ subject: 'settings', result: 'FAIL', detail, error: failure }];
}

/**
 * Whether the bucket has only denied the probe because the probe's lock is much shorter than the configured
 * one. An S3 policy can require a minimum duration. To find out, this starts an upload with the configured
 * lock, and aborts it.
 */
async function onlyDeniesShortLock({ prefix, protection, signal }: ProofContext): Promise<boolean> {
  if (!protection.safeguards.some(({ type }) => type === 'lock')) return false;
  const starting = protection.startAndAbortUpload(joinKey(prefix, probeName()), 'snapshot', signal);
  return (await ignoreFailure(starting, signal)) ?? false;
}
