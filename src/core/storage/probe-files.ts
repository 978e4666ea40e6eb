// Names, uploads and removes probes.
//
// Probes are directly below the prefix, where listings, the catalog and retention ignore their names. Several
// processes can test a destination at the same time, so each process gives its probes random names, and does
// not remove the recent probes of other processes.

import { randomBytes } from 'node:crypto';
import { Readable } from 'node:stream';
import { baseName, joinKey, listedKey, type ObjectKey } from '../../base/object-key.ts';
import { formatTime, MINUTE_MS } from '../../base/units.ts';
import { hasCode, ignoreCodes, ignoreFailure, SnapshotError, toExpectedError } from '../../errors.ts';
import type { PutOptions } from './contract.ts';
import type { BucketProtection, ListedVersion, VersionedKey } from './protection.ts';
import type { SnapshotFolder } from './snapshots/folder.ts';
import type { Storage } from './storage.ts';
import { startTransfer } from './store.ts';

export type ProbeTarget = Pick<SnapshotFolder, 'storage' | 'prefix'>;

export const PROBE_BYTES = Buffer.from('Test object from vault-snapshotd. You can delete it.\n');
/**
 * How long a probe is locked. This is much longer than `check` takes, so that no lock expires while it is
 * tested.
 */
export const PROBE_LOCK_MS = 3 * MINUTE_MS;

const PROBE_NAME_PREFIX = 'vault-snapshotd-probe-';
/** A probe of this age can be removed: no process uses it any more, and its short lock has expired. */
const STALE_AFTER_MS = 5 * MINUTE_MS;
/**
 * A cleanup removes at most this many probes, because `check` has a timeout. The next cleanup removes the
 * others.
 */
const MAX_REMOVALS = 30;
/**
 * A cleanup stops deleting old versions after this many denials. A single denial does not show that a
 * permission is missing, because some services also deny the deletion of a locked version.
 */
const MAX_DENIALS = 3;

export function probeName(suffix = randomBytes(6).toString('hex')): string {
  return `${PROBE_NAME_PREFIX}${suffix}`;
}

/** Returns the time at the destination, whose clock decides when a lock expires. */
export function serviceTimeMs({ skewMs = 0 }: Storage): number {
  return Date.now() - skewMs;
}

export function messageWithoutLocation({ path = '', fact, message }: SnapshotError): string {
  return isProbe(path) ? fact : message;
}

/**
 * Uploads a probe. Unlike `store()`, this neither checks whether the name is free nor compares the result.
 */
export async function uploadProbe(
  storage: Storage,
  key: ObjectKey,
  {
    bytes = PROBE_BYTES,
    ...options
  }: Pick<PutOptions, 'role' | 'probe' | 'forcesMultipart'> & { readonly bytes?: Buffer },
  signal: AbortSignal,
): Promise<void> {
  const upload = async () => {
    const sent = await startTransfer(storage, signal);
    const putOptions = {
      forcesMultipart: true,
      ...options,
      skipsExistenceCheck: true,
      checksum: sent.checksum,
      sent,
    };
    await storage.put(key, sent.measure(Readable.from([bytes])), putOptions, signal);
  };
  try {
    await upload();
  } catch (error) {
    if (!hasCode(error, 'upload_restart')) throw error;
    await upload();
  }
}

/**
 * Deletes a probe. In a bucket, this tries to delete the probe's version for good, and otherwise falls back
 * to a normal deletion. It then resolves with `hidden`, because the version might still exist behind a delete
 * marker. If the service reports a lock or a hold, this rejects with `storage_locked`, and leaves the probe
 * visible, so that later checks can reuse it.
 */
export async function removeProbe(
  storage: Storage,
  key: ObjectKey,
  signal: AbortSignal,
): Promise<'deleted' | 'hidden'> {
  const protection = await storage.protection(signal);
  if (!protection) {
    await storage.delete(key, signal);
    return 'deleted';
  }
  const now = new Date(serviceTimeMs(storage));
  const report = await ignoreCodes(protection.inspect(key, now, signal), 'storage_denied', 'not_found');
  const lockEnd = new Date(report?.lockedUntil ?? 0);
  const location = { subject: storage.name, path: key };
  if (report?.isHeld) throw new SnapshotError('storage_locked', 'has a hold', location);
  if (lockEnd > now)
    throw new SnapshotError('storage_locked', `locked until ${formatTime(lockEnd)}`, location);

  if (report) {
    const refusal = await tryDeleteVersion(protection, { key, version: report.version }, signal);
    if (!refusal) return 'deleted';
    if (hasCode(refusal, 'storage_locked')) throw refusal;
  }
  await storage.deleteWithoutLockCheck(key, signal);
  return 'hidden';
}

/**
 * Deletes a version for good. Resolves with the error if that fails, or with undefined if the version is
 * gone.
 */
export async function tryDeleteVersion(
  protection: BucketProtection,
  object: VersionedKey,
  signal: AbortSignal,
): Promise<SnapshotError | undefined> {
  try {
    await ignoreCodes(protection.deleteVersion(object, signal), 'not_found');
    return undefined;
  } catch (error) {
    return toExpectedError(error, signal);
  }
}

/**
 * Removes the probes of earlier checks from a bucket, with their noncurrent versions, as far as locks and
 * permissions allow. A probe does no harm, so a failure is ignored. Returns the probes that are still
 * visible, latest first.
 */
export async function removeStaleProbes(
  target: ProbeTarget,
  protection: BucketProtection,
  signal: AbortSignal,
): Promise<readonly ObjectKey[]> {
  const { storage } = target;
  const versions = await listProbeVersions(target, protection, signal);
  const staleBeforeMs = serviceTimeMs(storage) - STALE_AFTER_MS;
  const stale = versions.filter(({ modifiedAt }) => Date.parse(modifiedAt) < staleBeforeMs);
  const remaining = new Set(versions);
  const hasHolds = protection.safeguards.some(({ type }) => type === 'hold');
  let denials = 0;

  for (const probe of stale.slice(0, MAX_REMOVALS)) {
    const { key, state } = probe;
    if (state !== 'current' && denials >= MAX_DENIALS) break;
    // Keep a delete marker as long as it hides a version. Removing the marker would make that version visible
    // again.
    const hasDataVersion = [...remaining].some(
      (version) => version.key === key && version.state !== 'delete marker',
    );
    if (state === 'delete marker' && hasDataVersion) continue;
    // A killed `check` can leave a probe with a hold behind. A hold never expires, so release it before
    // deleting the probe.
    if (hasHolds && state !== 'delete marker')
      await ignoreFailure(protection.releaseHolds(probe, signal), signal);

    if (state === 'current') {
      if (await ignoreFailure(removeProbe(storage, key, signal), signal)) remaining.delete(probe);
      continue;
    }
    const refusal = await tryDeleteVersion(protection, probe, signal);
    if (!refusal) remaining.delete(probe);
    else if (refusal.code !== 'storage_locked') denials++;
  }
  const visible = [...remaining].filter(({ state }) => state === 'current');
  return visible
    .toSorted((a, b) => Date.parse(b.modifiedAt) - Date.parse(a.modifiedAt))
    .map(({ key }) => key);
}

type ProbeVersion = VersionedKey & Omit<ListedVersion, 'name'>;

const REMOVAL_ORDER: readonly ListedVersion['state'][] = ['current', 'noncurrent', 'delete marker'];

async function listProbeVersions(
  target: ProbeTarget,
  protection: BucketProtection,
  signal: AbortSignal,
): Promise<readonly ProbeVersion[]> {
  const { prefix } = target;
  const listed =
    (await ignoreFailure(protection.listVersions(joinKey(prefix, PROBE_NAME_PREFIX), signal), signal)) ??
    // Fall back to a normal listing, because the permission to list versions might be missing, and some
    // services have no versions.
    (await ignoreFailure(listVisible(target, signal), signal)) ??
    [];
  const probes = listed.flatMap(({ name, ...version }) => {
    const key = listedKey(prefix, name);
    return key !== undefined && isProbe(key) ? [{ key, ...version }] : [];
  });
  return probes.toSorted((a, b) => REMOVAL_ORDER.indexOf(a.state) - REMOVAL_ORDER.indexOf(b.state));
}

async function listVisible({ storage, prefix }: ProbeTarget, signal: AbortSignal): Promise<ListedVersion[]> {
  const probes: ListedVersion[] = [];
  for await (const { key, modifiedAt } of storage.list(prefix, signal))
    if (isProbe(key)) probes.push({ name: key, modifiedAt: modifiedAt.toISOString(), state: 'current' });
  return probes;
}

/**
 * A probe's name has no dot, so it is never confused with a snapshot whose name the operator has chosen, such
 * as `latest.snap`.
 */
function isProbe(key: string): boolean {
  const name = baseName(key);
  return name.startsWith(PROBE_NAME_PREFIX) && !name.includes('.');
}
