// Tests what every destination has to do: write, list, read, refuse to overwrite, and delete. It uses a *probe*,
// which is a small test object. This one is *plain*: it asks for no lock and no storage class. `probe-files.ts`
// names, uploads and removes probes.
//
// Some buckets lock every object, and some credentials cannot delete. There, each test would leave another
// probe behind. So in a bucket, the test begins with the *kept* probe, which has a fixed name. If the kept
// probe cannot be deleted, this test and all later tests use it, and no new probes pile up. If the kept probe
// can be deleted, the test continues with a probe that has a random name, because a concurrent `check` could
// delete the kept probe in the middle of the test.

import { ONE_ATTEMPT } from '../../base/async/retry.ts';
import { NEVER_ABORTED, withTimeout } from '../../base/async/timeout.ts';
import { joinKey, type ObjectKey } from '../../base/object-key.ts';
import { hasCode, ignoreCodes, ignoreFailure, SnapshotError, toExpectedError } from '../../errors.ts';
import { PROBE_BYTES, type ProbeTarget, probeName, removeProbe, uploadProbe } from './probe-files.ts';
import type { BucketProtection } from './protection.ts';
import type { Storage } from './storage.ts';
import { readBytes, storeBytes } from './store.ts';

const DELETE_TIMEOUT_MS = 5_000;
export const KEPT_PROBE_NAME = probeName('kept');
/**
 * The content with which the test tries to overwrite a probe. If a reused probe already has this content, it
 * is not overwritten again, because each overwrite would add a locked version. The content must not be longer
 * than `PROBE_BYTES`, because the test reads no more than that.
 */
const OVERWRITTEN_BYTES = Buffer.from('Overwritten by vault-snapshotd. You can delete it.\n');

interface ProbeOptions {
  readonly name: string;
  readonly triesOverwrite?: boolean;
  /** Uploads like a large snapshot, which can need more permissions than a small one, such as `kms:Decrypt`. */
  readonly forcesMultipart?: boolean;
}

export interface ProbeResult {
  readonly location: string;
  /** The credentials cannot list, read or delete. The probe is then still there. */
  readonly isWriteOnly: boolean;
  readonly listError: SnapshotError | undefined;
  /** The error of the deletion, if the credentials lack the permission for it. */
  readonly deleteError: SnapshotError | undefined;
  /** The credentials cannot read. That is usual if they were made for the Lucretius agent. */
  readonly isUnreadable: boolean;
  /** The object cannot be deleted yet, for example because the destination is append-only. */
  readonly isLocked: boolean;
  /** The object went directly to an archive tier, so it was not read. */
  readonly isCold: boolean;
  /** The probe cannot be deleted and has the name `KEPT_PROBE_NAME`, so later tests reuse it. */
  readonly isKept: boolean;
  /** The probe was not written now, but by an earlier test. */
  readonly isReused: boolean;
  /**
   * The object's version was deleted, and not only hidden. This shows that the credentials can delete
   * versions, so if a locked probe cannot be deleted later, its lock is the cause.
   */
  readonly wasVersionDeleted: boolean;
  /**
   * What has happened to a second upload with the same name. An error means that the upload has failed for an
   * unrelated reason, which proves nothing.
   */
  readonly overwrite: 'refused' | 'accepted' | 'not tested' | SnapshotError;
}

type Step<Value> =
  | { readonly value: Value; readonly error?: undefined }
  | { readonly value?: undefined; readonly error: SnapshotError };

/** The steps that show what the credentials can do. An `error` means that the destination has refused. */
interface AccessSteps {
  readonly reading: Step<Buffer | undefined>;
  /** The value is the probe's modification time in the listing. */
  readonly listing: Step<Date>;
  readonly removal: Step<'deleted' | 'hidden'>;
}

/**
 * Writes, reads, lists and deletes a probe to detect missing permissions. Only the permission to write is
 * required. The caller decides whether the others are needed.
 */
export async function probe(
  target: ProbeTarget,
  { name, triesOverwrite = false, forcesMultipart = false }: ProbeOptions,
  signal: AbortSignal,
): Promise<ProbeResult> {
  const { storage, prefix } = target;
  const protection = await storage.protection(signal);
  if (protection) {
    const keptResult = await useKeptProbe(target, protection, forcesMultipart, signal);
    if (keptResult !== 'needs new probe') return keptResult;
  }

  const key = joinKey(prefix, name);
  try {
    const object = { key, role: 'other', bytes: PROBE_BYTES, forcesMultipart } as const;
    await storeBytes(storage, object, ONE_ATTEMPT, signal);
    const reading = await catchRefusal(readBytes(storage, key, PROBE_BYTES.length, signal));
    const listing = await catchRefusal(findInListing(target, key, signal));
    // A file server sends no time with its responses. So use the modification time of the new probe to
    // compare the server's clock with ours.
    if (listing.value && storage.skewMs === undefined) storage.compareClock(listing.value);
    const overwrite = triesOverwrite
      ? describeOverwrite(await tryToOverwrite(storage, key, forcesMultipart, signal))
      : 'not tested';
    const removal = await catchRefusal(removeProbe(storage, key, signal));
    // In a bucket with versioning, the accepted overwrite has added a second version. Deleting that has made
    // the first version visible again, so delete the probe once more.
    if (protection && overwrite === 'accepted')
      await ignoreFailure(removeProbe(storage, key, signal), signal);
    const access = summarizeAccess({ reading, listing, removal });
    return { ...access, location: storage.locate(key), isKept: false, isReused: false, overwrite };
  } catch (error) {
    // The deletion does not use `signal`, so that it also runs after an abort. If the deletion fails, too,
    // the original error is still the one to report.
    const timeoutError = () => new SnapshotError('run_timeout', 'timed out');
    await withTimeout(NEVER_ABORTED, DELETE_TIMEOUT_MS, timeoutError, (cleanupSignal) =>
      storage.delete(key, cleanupSignal),
    ).catch(() => undefined);
    throw error;
  }
}

/**
 * Tests a bucket with the kept probe, which has a fixed name. Returns `needs new probe` if the kept probe
 * cannot give a result, so that the caller must test with a probe that has a random name.
 */
async function useKeptProbe(
  target: ProbeTarget,
  protection: BucketProtection,
  forcesMultipart: boolean,
  signal: AbortSignal,
): Promise<ProbeResult | 'needs new probe'> {
  const { storage, prefix } = target;
  const key = joinKey(prefix, KEPT_PROBE_NAME);
  const origin = await ensureExists(storage, key, forcesMultipart, signal);
  if (origin === 'failed') return 'needs new probe';
  // Only use the kept probe if the bucket refuses to delete it. Otherwise, a concurrent `check` could delete
  // it in the middle of this test.
  const removal = await catchFailure(removeProbe(storage, key, signal), signal);
  if (!hasCode(removal.error, 'storage_locked', 'storage_denied')) return 'needs new probe';

  const reading = await catchRefusal(readBytes(storage, key, PROBE_BYTES.length, signal));
  const listing = await catchRefusal(findInListing(target, key, signal));
  const wasOverwritten = reading.value?.equals(OVERWRITTEN_BYTES) ?? false;
  // If an earlier check has overwritten the probe, we already know that the bucket accepts that, and another
  // overwrite would only add a locked version. Start and abort an upload instead, which still tests the
  // permission to write.
  const skipsOverwrite =
    wasOverwritten && (await protection.startAndAbortUpload(joinKey(prefix, probeName()), 'other', signal));
  const overwriting: Step<'accepted'> = skipsOverwrite
    ? { value: 'accepted' }
    : await tryToOverwrite(storage, key, forcesMultipart, signal);

  // If the probe is from an earlier check, the overwrite is this test's only upload. A refusal because the
  // object exists or is locked is expected. After any other error, a new probe has to test writing.
  const isReused = origin === 'existed';
  const hasFailedUnexpectedly =
    overwriting.error !== undefined && !hasCode(overwriting.error, 'storage_exists', 'storage_locked');
  if (isReused && hasFailedUnexpectedly) return 'needs new probe';

  const access = summarizeAccess({ reading, listing, removal });
  const overwrite = describeOverwrite(overwriting);
  return { ...access, location: storage.locate(key), isKept: true, isReused, overwrite };
}

async function ensureExists(
  storage: Storage,
  key: ObjectKey,
  forcesMultipart: boolean,
  signal: AbortSignal,
): Promise<'written' | 'existed' | 'failed'> {
  try {
    if (await ignoreCodes(storage.stat(key, signal), 'storage_denied')) return 'existed';
    await uploadProbe(storage, key, { role: 'other', forcesMultipart }, signal);
    return 'written';
  } catch (thrown) {
    const error = toExpectedError(thrown, signal);
    if (error.code === 'storage_exists' || error.code === 'storage_locked') return 'existed';
    // The service has responded with an error, maybe because another process is writing or deleting this
    // probe. The caller then tests a probe with a random name, which reveals any real problem.
    if (error.httpStatus !== undefined) return 'failed';
    throw error;
  }
}

/**
 * Runs a step, and catches its error if the destination denies the request, or if the object is locked or in
 * an archive tier. The caller decides whether that is acceptable. Any other error is rethrown.
 */
async function catchRefusal<Value>(work: Promise<Value>): Promise<Step<Value>> {
  try {
    return { value: await work };
  } catch (error) {
    if (hasCode(error, 'storage_denied', 'storage_locked', 'object_cold')) return { error };
    throw error;
  }
}

/** Runs a step, and catches any error of the destination. Only an abort or a bug is rethrown. */
async function catchFailure<Value>(work: Promise<Value>, signal: AbortSignal): Promise<Step<Value>> {
  try {
    return { value: await work };
  } catch (error) {
    return { error: toExpectedError(error, signal) };
  }
}

function summarizeAccess({ reading, listing, removal }: AccessSteps) {
  const isUnreadable = hasCode(reading.error, 'storage_denied');
  const isWriteOnly = isUnreadable && listing.error !== undefined && removal.error !== undefined;
  return {
    isWriteOnly,
    listError: listing.error,
    deleteError: hasCode(removal.error, 'storage_denied') ? removal.error : undefined,
    isUnreadable,
    isLocked: !isWriteOnly && hasCode(removal.error, 'storage_locked'),
    isCold: hasCode(reading.error, 'object_cold'),
    wasVersionDeleted: removal.value === 'deleted',
  };
}

async function findInListing(
  { storage, prefix }: ProbeTarget,
  key: ObjectKey,
  signal: AbortSignal,
): Promise<Date> {
  for await (const { key: listed, modifiedAt } of storage.list(prefix, signal))
    if (listed === key) return modifiedAt;
  throw new SnapshotError('storage_failed', 'written, but missing from the listing').about(storage.name, key);
}

/** Uploads to a name that is taken, as a second process would that has found the name free a moment ago. */
async function tryToOverwrite(
  storage: Storage,
  key: ObjectKey,
  forcesMultipart: boolean,
  signal: AbortSignal,
): Promise<Step<'accepted'>> {
  const uploading = uploadProbe(
    storage,
    key,
    { role: 'other', bytes: OVERWRITTEN_BYTES, forcesMultipart },
    signal,
  );
  const { error } = await catchFailure(uploading, signal);
  return error ? { error } : { value: 'accepted' };
}

/**
 * Interprets the result of `tryToOverwrite()`. "Access denied" also counts as a refusal to overwrite. The
 * probe's first upload has succeeded, so the denial means that the credentials can only create new objects.
 */
function describeOverwrite({ error }: Step<'accepted'>): ProbeResult['overwrite'] {
  if (error === undefined) return 'accepted';
  return hasCode(error, 'storage_exists', 'storage_locked', 'storage_denied') ? 'refused' : error;
}
