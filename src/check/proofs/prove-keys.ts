// Tests the encryption keys and the storage class of a probe that was stored like a snapshot. A key is tested
// with a request that the service must refuse. Only that refusal is a proof, and any other error proves
// nothing.

import { joinKey, type ObjectKey } from '../../base/object-key.ts';
import {
  messageWithoutLocation,
  probeName,
  removeProbe,
  uploadProbe,
} from '../../core/storage/probe-files.ts';
import { type Finding, INVENTED_KEY, isLockOrHold } from '../../core/storage/protection.ts';
import { hasCode, ignoreFailure, SnapshotError, toExpectedError } from '../../errors.ts';
import { disproved, type ProofLine, unproved } from './proof-line.ts';
import { ANY_LOCK_END, type ProofContext, type ProtectedProbe } from './protected-probe.ts';

export async function proveKeysAndClass(
  context: ProofContext,
  { key, report }: ProtectedProbe,
): Promise<ProofLine[]> {
  const proofs: ProofLine[] = [];
  for (const finding of report.findings)
    if (!isLockOrHold(finding)) proofs.push(await proveKeyOrClass(context, key, finding));
  return proofs;
}

async function proveKeyOrClass(context: ProofContext, key: ObjectKey, finding: Finding): Promise<ProofLine> {
  const { setting, type, state, detail } = finding;
  if (state === 'missing') return disproved(setting, detail);
  if (state === 'unknown') return unproved(setting, detail);
  const proved: ProofLine = { subject: setting, result: 'ok', detail };
  try {
    if (type === 'named key') return (await testInventedKey(context, setting)) ?? proved;
    if (type === 'customer key') return (await testReadWithoutKey(context, key, setting)) ?? proved;
    return proved;
  } catch (error) {
    const cause = messageWithoutLocation(toExpectedError(error, context.signal));
    return unproved(setting, `this service reports the key, but testing it failed: ${cause}`);
  }
}

/**
 * Tries to read the probe without the customer key. Returns undefined if the service refuses, as it should,
 * and a failure if the read succeeds. Rejects after any other error.
 */
async function testReadWithoutKey(
  { protection, signal }: ProofContext,
  key: ObjectKey,
  setting: string,
): Promise<ProofLine | undefined> {
  try {
    const wasRead = await protection.readWithoutKey(key, signal);
    return wasRead ? disproved(setting, 'the probe could be read without the key') : undefined;
  } catch (error) {
    if (hasCode(toExpectedError(error, signal), 'storage_misconfigured', 'storage_denied')) return undefined;
    throw error;
  }
}

/**
 * Uploads a probe with a key that does not exist. Returns undefined if the service refuses, as it should. If
 * the service accepts this key, its report about the configured key proves nothing, and the returned line of
 * `check` says so. Rejects after any other error.
 */
async function testInventedKey(context: ProofContext, setting: string): Promise<ProofLine | undefined> {
  const { storage, prefix, protection, access, signal } = context;
  // If the bucket locks every object, this probe has a fixed name, so that probes do not pile up. If that
  // probe already exists, the service has accepted the invented key in an earlier check, and no upload is
  // needed.
  const key = joinKey(prefix, access.isLocked ? probeName('invented') : probeName());
  const exists = access.isLocked && (await storage.stat(key, signal));
  try {
    if (!exists) await uploadProbe(storage, key, { role: 'other', probe: { type: 'invented key' } }, signal);
  } catch (thrown) {
    const error = toExpectedError(thrown, signal);
    if (error.code === 'storage_misconfigured' || error.code === 'storage_denied') return undefined;
    if (error.code !== 'storage_exists') throw error;
  }
  const report = await protection
    .inspect(key, ANY_LOCK_END, signal)
    .catch((error) => toExpectedError(error, signal));
  await ignoreFailure(removeProbe(storage, key, signal), signal);
  if (report instanceof SnapshotError) throw report;

  const finding = report.findings.find(({ type }) => type === 'named key');
  const fact = 'this service also accepts a key that does not exist';
  if (finding?.reportedKey?.includes(INVENTED_KEY))
    return disproved(setting, `${fact}, so it only echoes the name`);
  if (finding?.state !== 'reported') return unproved(setting, fact);
  return unproved(setting, 'this service uses the same key, whichever one is requested');
}
