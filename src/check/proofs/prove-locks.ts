// Tests whether a bucket enforces the lock and the hold of a probe, by trying to delete the probe and to
// bypass its lock. The results are lines in the output of `check`.
//
// The hard part is that a refused deletion does not say why it was refused. A refusal only proves the lock if
// the probe has no hold, and only proves the hold if the probe has no lock.

import { ONE_ATTEMPT } from '../../base/async/retry.ts';
import { baseName, joinKey } from '../../base/object-key.ts';
import { formatTime } from '../../base/units.ts';
import type { ProbeResult } from '../../core/storage/probe.ts';
import {
  messageWithoutLocation,
  PROBE_BYTES,
  probeName,
  removeProbe,
  serviceTimeMs,
  tryDeleteVersion,
} from '../../core/storage/probe-files.ts';
import { type Finding, hasLockEnded, isLockOrHold, isStrictMode } from '../../core/storage/protection.ts';
import { storeBytes } from '../../core/storage/store.ts';
import { hasCode, ignoreFailure, toExpectedError } from '../../errors.ts';
import { COMPLIANCE_ADVICE, compareWithDefaultRetention } from './default-retention.ts';
import { disproved, type ProofLine, unproved } from './proof-line.ts';
import {
  ANY_LOCK_END,
  isLongLock,
  type ProofContext,
  type ProtectedProbe,
  showsFailure,
} from './protected-probe.ts';

/** What an attempt to delete the version of a protected probe shows about its lock or its hold. */
type Deletion =
  | { readonly outcome: 'deleted' | 'refused' }
  | { readonly outcome: 'inconclusive'; readonly reason: string };

/** The attempts to delete a probe by which its lock and its hold are judged. They can be the same attempt. */
interface Deletions {
  readonly forLock: Deletion;
  readonly forHold: Deletion;
}

export interface AttackResult {
  readonly proofs: readonly ProofLine[];
  readonly notes: readonly ProofLine[];
}

/**
 * Attacks the lock and the hold of a new probe, then removes the probe if possible. If the probe has both,
 * they are tested separately, with up to three attempts to delete:
 *
 * 1. `firstDeletion` tries to delete the probe as it was stored.
 * 2. `forLock` tries again after the hold was released, so that only the lock can cause a refusal.
 * 3. `forHold` tries to delete a second probe, which has the hold but no lock.
 *
 * If attempt 2 or 3 is not needed, the result of attempt 1 takes its place.
 */
export async function attackAndRemove(context: ProofContext, probe: ProtectedProbe): Promise<AttackResult> {
  const { findings } = probe.report;
  const firstDeletion = await tryToDelete(context, probe);
  if (firstDeletion.outcome === 'deleted')
    return {
      proofs: judgeAll(context, probe, { forLock: firstDeletion, forHold: firstDeletion }),
      notes: [],
    };

  const hasHoldSetting = findings.some(({ type }) => type === 'hold');
  const wasReleased = hasHoldSetting && (await tryToRelease(context, probe));
  if (mightBeHeld(probe) && !wasReleased)
    return {
      proofs: judgeUnreleased(context, probe, firstDeletion),
      notes: await removeOrKeep(context, probe),
    };

  const released = { ...probe, report: { ...probe.report, isHeld: false } };
  const lock = findLock(probe);
  const forLock = lock && wasReleased ? await tryToDelete(context, released) : firstDeletion;
  // The probe could be deleted once its hold was released, so its lock is not enforced. Only the hold can
  // then have stopped the first deletion, and the hold needs no test of its own.
  if (forLock.outcome === 'deleted')
    return { proofs: judgeAll(context, probe, { forLock, forHold: firstDeletion }), notes: [] };

  const holdNeedsOwnProbe =
    wasReleased && firstDeletion.outcome === 'refused' && mightBeLocked(context, probe);
  const forHold = holdNeedsOwnProbe ? await attackHoldAlone(context, probe) : firstDeletion;
  const proofs = judgeAll(context, probe, { forLock, forHold });
  if (!lock) return { proofs, notes: await removeOrKeep(context, released) };

  // If the service refuses the bypass, the probe stays in the bucket. Usually, a later cleanup removes the
  // probe after its short lock has ended. But if the bucket has imposed a long lock, later checks reuse the
  // probe, and a note tells the operator so.
  const bypass = await tryToBypass(context, probe, lock);
  const isKept = hasImposedLock(context, probe) && !wasBypassed(bypass);
  return { proofs: withBypass(proofs, bypass), notes: isKept ? await removeOrKeep(context, released) : [] };
}

/**
 * Tries to delete the probe of an earlier check, and to bypass its lock. Returns undefined if the probe could
 * be deleted, and the caller must then test a new probe. That deletion proves nothing, because another check
 * might have released the probe's hold.
 */
export async function attackReused(
  context: ProofContext,
  probe: ProtectedProbe,
): Promise<AttackResult | undefined> {
  const deletion = await tryToDelete(context, probe);
  if (deletion.outcome === 'deleted') return undefined;
  const lock = findLock(probe);
  const bypass = lock && !mightBeHeld(probe) ? await tryToBypass(context, probe, lock) : undefined;
  return {
    proofs: withBypass(judgeUnreleased(context, probe, deletion), bypass),
    notes: wasBypassed(bypass) ? [] : [describeKept(probe)],
  };
}

export async function findWeakenedDefault(
  context: ProofContext,
  probe: ProtectedProbe,
): Promise<ProofLine[]> {
  const lock = findLock(probe);
  // If the probe got the bucket's default retention although it asked for a shorter lock, our lock does not
  // replace that default. Snapshots then get the default, too, and need no warning.
  if (!lock || !context.access.isLocked || hasImposedLock(context, probe)) return [];
  return await compareWithDefaultRetention(context, lock);
}

function wasBypassed(bypass: ProofLine | undefined): boolean {
  return bypass !== undefined && bypass.result !== 'skipped';
}

/**
 * Replaces the line about the lock with the result of `tryToBypass()`. If the lock was bypassed, the line is
 * always replaced. If the attempt was inconclusive, only a line that says `ok` is replaced, so that a failure
 * stays visible.
 */
function withBypass(proofs: readonly ProofLine[], bypass: ProofLine | undefined): ProofLine[] {
  return proofs.map((proof) =>
    proof.subject === bypass?.subject && (wasBypassed(bypass) || proof.result === 'ok') ? bypass : proof,
  );
}

function findLock({ report }: ProtectedProbe): Finding | undefined {
  return report.findings.find(({ type, state }) => type === 'lock' && state !== 'missing');
}

function mightBeHeld({ report }: ProtectedProbe): boolean {
  return report.isHeld || report.findings.some(({ type, state }) => type === 'hold' && state === 'unknown');
}

function mightBeLocked({ storage, access }: ProofContext, probe: ProtectedProbe): boolean {
  const { lockedUntil } = probe.report;
  if (access.isLocked) return true;
  if (lockedUntil === undefined) return findLock(probe) !== undefined;
  return !hasLockEnded(lockedUntil, new Date(serviceTimeMs(storage)));
}

/** Whether the bucket has given the probe a longer lock than the upload has asked for. */
function hasImposedLock({ storage }: ProofContext, { report }: ProtectedProbe): boolean {
  return report.lockedUntil !== undefined && isLongLock(report.lockedUntil, serviceTimeMs(storage));
}

function inconclusive(reason: string): Deletion {
  return { outcome: 'inconclusive', reason };
}

const ALSO_HELD = inconclusive('the hold of the probe also prevents its deletion');
const ALSO_LOCKED = inconclusive('the lock of the probe also prevents its deletion');

async function tryToDelete(
  { protection, access, signal }: ProofContext,
  { key, report }: ProtectedProbe,
): Promise<Deletion> {
  if (!report.findings.some(isLockOrHold)) return inconclusive('the settings have no lock and no hold');
  const error = await tryDeleteVersion(protection, { key, version: report.version }, signal);
  if (!error) return { outcome: 'deleted' };
  if (error.code === 'storage_locked') return { outcome: 'refused' };
  if (error.code !== 'storage_denied')
    return inconclusive(`the attempt to delete the probe failed: ${messageWithoutLocation(error)}`);
  // Some services deny the deletion without a reason. If these credentials could delete the version of an
  // unlocked probe, only the lock can be the cause.
  if (access.wasVersionDeleted) return { outcome: 'refused' };
  return inconclusive(
    `these credentials might not be allowed to delete versions: ${messageWithoutLocation(error)}`,
  );
}

/**
 * Releases the probe's holds, and resolves with true if no hold is left. Some holds can remain, such as an
 * event hold in S3.
 */
async function tryToRelease(
  { protection, signal }: ProofContext,
  { key, report }: ProtectedProbe,
): Promise<boolean> {
  try {
    await protection.releaseHolds({ key, version: report.version }, signal);
    return !(await protection.inspect(key, ANY_LOCK_END, signal)).isHeld;
  } catch (error) {
    // This call rethrows an abort or a bug.
    toExpectedError(error, signal);
    return false;
  }
}

/** Stores a second probe that has the hold but no lock, tries to delete it, and removes it. */
async function attackHoldAlone(context: ProofContext, lockedProbe: ProtectedProbe): Promise<Deletion> {
  const { storage, prefix, protection, access, signal } = context;
  if (access.isLocked || hasImposedLock(context, lockedProbe)) return ALSO_LOCKED;
  const key = joinKey(prefix, probeName());
  const object = { key, role: 'snapshot', probe: { type: 'protected' }, bytes: PROBE_BYTES } as const;
  try {
    const { modifiedAt: storedAt } = await storeBytes(storage, object, ONE_ATTEMPT, signal);
    const report = await protection.inspect(key, ANY_LOCK_END, signal);
    const probe = { key, report, storedAt, isReused: false };
    const deletion = await tryToDelete(context, probe);
    if (deletion.outcome === 'deleted') return deletion;
    await tryToRelease(context, probe);
    await ignoreFailure(removeProbe(storage, key, signal), signal);
    return report.lockedUntil === undefined ? deletion : ALSO_LOCKED;
  } catch (error) {
    return inconclusive(
      `a probe without the lock failed: ${messageWithoutLocation(toExpectedError(error, signal))}`,
    );
  }
}

/**
 * Returns the lines of `check` about a probe after a single attempt to delete it, with no hold released. If
 * the probe has both a lock and a hold, either could have caused a refusal, so neither counts as proved.
 */
function judgeUnreleased(context: ProofContext, probe: ProtectedProbe, deletion: Deletion): ProofLine[] {
  if (deletion.outcome !== 'refused')
    return judgeAll(context, probe, { forLock: deletion, forHold: deletion });
  return judgeAll(context, probe, {
    forLock: mightBeHeld(probe) ? ALSO_HELD : deletion,
    forHold: mightBeLocked(context, probe) ? ALSO_LOCKED : deletion,
  });
}

function judgeAll(
  { access }: ProofContext,
  { report }: ProtectedProbe,
  { forLock, forHold }: Deletions,
): ProofLine[] {
  const holds = report.findings.filter(({ type, state }) => type === 'hold' && state !== 'missing');
  const isAmbiguous = holds.length > 1 && forHold.outcome === 'refused';
  const forEachHold = isAmbiguous
    ? inconclusive('the other hold of the probe also prevents its deletion')
    : forHold;
  return report.findings
    .filter(isLockOrHold)
    .map((finding) => judgeLockOrHold(finding, finding.type === 'lock' ? forLock : forEachHold, access));
}

function judgeLockOrHold(
  { setting, type, state, detail }: Finding,
  deletion: Deletion,
  access: ProbeResult,
): ProofLine {
  if (deletion.outcome === 'deleted') {
    const cause = state === 'missing' ? detail : `this service does not enforce the ${type}`;
    return disproved(setting, `${cause}, so the probe could be deleted`);
  }
  if (state === 'missing') return disproved(setting, detail);
  if (state === 'reported') {
    if (deletion.outcome === 'inconclusive')
      return unproved(setting, `this service reports ${detail}, but ${deletion.reason}`);
    return { subject: setting, result: 'ok', detail: `${setting}: refuses to delete a probe with ${detail}` };
  }
  // If the bucket locks every object, it would refuse the deletion even without this setting, so the refusal
  // proves nothing.
  if (deletion.outcome === 'inconclusive' || access.isLocked) return unproved(setting, detail);
  return { subject: setting, result: 'ok', detail: `${setting}: refuses to delete the probe, but ${detail}` };
}

/**
 * Tries to remove a new probe. If the probe is locked and later checks will reuse it, this returns a note
 * that tells the operator so.
 */
async function removeOrKeep(context: ProofContext, probe: ProtectedProbe): Promise<ProofLine[]> {
  const { storage, signal } = context;
  try {
    await removeProbe(storage, probe.key, signal);
    return [];
  } catch (error) {
    const isLocked = toExpectedError(error, signal).code === 'storage_locked';
    return isLocked && !showsFailure(probe.report) ? [describeKept(probe)] : [];
  }
}

/**
 * Tries to bypass the lock. Returns undefined if the service refuses or has no such request, and otherwise a
 * line about the result.
 */
async function tryToBypass(
  { protection, signal }: ProofContext,
  { key, report }: ProtectedProbe,
  lock: Finding,
): Promise<ProofLine | undefined> {
  try {
    const hasSucceeded = await protection.bypassLock({ key, version: report.version }, signal);
    return hasSucceeded ? describeBypass(lock) : undefined;
  } catch (thrown) {
    const error = toExpectedError(thrown, signal);
    if (hasCode(error, 'storage_locked', 'storage_denied')) return undefined;
    return unproved(lock.setting, `the attempt to bypass the lock failed: ${messageWithoutLocation(error)}`);
  }
}

function describeBypass({ setting, value: mode }: Finding): ProofLine {
  if (isStrictMode(mode)) return disproved(setting, 'these credentials bypassed the lock');
  const detail = `${setting}: whoever steals these credentials can remove or bypass the lock: ${COMPLIANCE_ADVICE}`;
  return { subject: setting, result: 'note', detail };
}

function describeKept({ key, report, storedAt, isReused }: ProtectedProbe): ProofLine {
  const { lockedUntil, isHeld } = report;
  const lock =
    lockedUntil === undefined ? 'is locked' : `is locked until ${formatTime(new Date(lockedUntil))}`;
  const age = isReused ? `: it shows how the bucket stored objects at ${formatTime(storedAt)}` : '';
  const detail = `${baseName(key)} ${isHeld ? 'has a hold' : lock}, so checks of these settings reuse it${age}`;
  return { subject: 'cleanup', result: 'note', detail };
}
