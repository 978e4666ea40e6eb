// Stores a snapshot at one destination: uploads it with retries, checks its object lock and encryption key,
// and updates the alias.

import type { RetryOptions } from '../../../base/async/retry.ts';
import { anySignal } from '../../../base/async/timeout.ts';
import type { Log } from '../../../base/log.ts';
import { baseName, type ObjectKey } from '../../../base/object-key.ts';
import { pause } from '../../../base/time/clock.ts';
import { MINUTE_MS } from '../../../base/units.ts';
import {
  advise,
  cli,
  type Fault,
  formatMessage,
  hasCode,
  type SnapshotError,
  toSnapshotError,
} from '../../../errors.ts';
import type { Manifest } from '../../snapshot/manifest.ts';
import type { ReceivedSnapshot } from '../../snapshot/receive.ts';
import { summarizeManifest } from '../../snapshot/stored-snapshot.ts';
import { findMissingSafeguard } from '../../storage/protection.ts';
import { aliasKey, formerAliasKey, removeFormerAlias, storeAlias } from '../../storage/snapshots/alias.ts';
import { newSnapshotKey } from '../../storage/snapshots/folder.ts';
import { storeSnapshot } from '../../storage/snapshots/store-snapshot.ts';
import type { Storage } from '../../storage/storage.ts';
import type { StoreResult } from '../../storage/store.ts';
import type { Cluster, Destination } from '../cluster.ts';
import { type StepField, withStepResult } from '../state/record.ts';
import { logIfBug, type Task } from './job.ts';
import { logNotStored, logOutdatedAlias, logStored, logUnprotected } from './run-log.ts';

export interface SnapshotRun extends Task {
  readonly cluster: Cluster;
  /** Whether a command such as `snapshot` runs the job in its own process. */
  readonly isWithoutDaemon?: boolean;
  /** The destinations that are to get this snapshot. */
  readonly wanted: readonly Destination[];
  /** A failed upload is retried until this time on the monotonic clock. */
  readonly retryUntilMs: number;
  /** The failures of this run so far, by the name of the destination. */
  readonly errors: Readonly<Record<string, SnapshotError>>;
}

export interface StoredCopy {
  readonly destination: string;
  readonly location: string;
  readonly size: number;
  readonly alias_error?: Fault;
  /** Which configured object lock or encryption key the stored snapshot lacks. */
  readonly protection_error?: Fault;
}

/**
 * Stores the snapshot at one destination, with retries until the next snapshot is due. Returns undefined if
 * the destination has failed. Rejects if the archive is damaged or the run is stopped.
 */
export async function deliver(
  run: SnapshotRun,
  destination: Destination,
  snapshot: ReceivedSnapshot,
): Promise<StoredCopy | undefined> {
  const { signal, cluster } = run;
  const { clock } = cluster;
  const { storage } = destination;
  const { name, definition } = storage;
  const log = cluster.log.child({ destination: name });
  const key = newSnapshotKey(destination, snapshot.name);
  const retries = uploadRetries(run, name, log);
  try {
    const { stored, manifest } = await storeSnapshot(destination, snapshot, retries, signal);
    const { size, readError } = stored;
    const location = storage.locate(key);
    run.reportStored(name, {
      name: baseName(key),
      taken_at: manifest.taken_at,
      stored_at: clock.now().toISOString(),
      size,
      state: 'verified',
      manifest: summarizeManifest(manifest),
    });
    logStored(log, { kind: definition.kind, location }, { key, size });
    if (readError) {
      const fields = { event: 'snapshot_not_compared', key, err: readError };
      const level = destination.isWriteOnly || readError.code === 'object_cold' ? 'info' : 'warn';
      log[level](fields, 'cannot read the stored snapshot back: verify it from another host');
    }
    const protectionError = await checkProtection(run, storage, stored, manifest);
    let aliasError: SnapshotError | undefined;
    if (isFitForAlias(manifest)) {
      aliasError = await updateAlias(run, destination, snapshot, stored);
      if (aliasError) logIfBug(log.child({ job: 'snapshot' }), aliasError);
      recordStep(run, name, 'alias_failure', aliasError);
    }
    // Report the end only now, after the alias is updated. The next run cannot begin at this destination
    // before the report, so this run never overwrites the alias after a newer snapshot has been copied to it.
    run.report(name, undefined);
    return {
      destination: name,
      location,
      size,
      ...(aliasError && { alias_error: aliasError }),
      ...(protectionError && { protection_error: protectionError }),
    };
  } catch (thrown) {
    if (hasCode(thrown, 'stopped')) throw thrown;
    const error = toSnapshotError(thrown);
    // The error might come from a damaged archive instead of the destination. Then `verified` rejects, and
    // the whole run fails.
    if (!/^(storage|secret)_/.test(error.code)) await snapshot.verified;
    failDelivery(run, storage, error, key);
    return undefined;
  }
}

function recordStep(
  run: SnapshotRun,
  name: string,
  field: StepField,
  error: SnapshotError | undefined,
): void {
  const now = run.cluster.clock.now();
  run.record(name, (state) => withStepResult(state, field, error, now));
}

/**
 * Asks the storage service whether the snapshot has its object lock and encryption key, and reports the
 * result. Never rejects, because the snapshot is stored in any case.
 */
async function checkProtection(
  run: SnapshotRun,
  storage: Storage,
  { key }: StoreResult,
  { taken_at }: Manifest,
): Promise<SnapshotError | undefined> {
  const log = run.cluster.log.child({ destination: storage.name });
  try {
    const protection = await storage.protection(run.signal);
    const error = protection && (await findMissingSafeguard(protection, key, new Date(taken_at), run.signal));
    recordStep(run, storage.name, 'protection_failure', error);
    if (error) logUnprotected(log, { key, err: error });
    return error;
  } catch (thrown) {
    const error = toSnapshotError(thrown);
    // Without read permission, no run can check the protection, so an open alert about missing protection
    // would stay forever. Resolve that alert now. After any other error, the next run checks again.
    if (error.code === 'storage_denied') recordStep(run, storage.name, 'protection_failure', undefined);
    else
      log.warn(
        { event: 'protection_not_checked', key, err: error },
        'cannot check the lock and the key of the snapshot',
      );
    return undefined;
  }
}

/**
 * A failed update of the alias is retried for at most this long. The ping to a heartbeat service is only sent
 * when the run ends, and a late ping would cause an alert.
 */
const ALIAS_RETRY_MS = 5 * MINUTE_MS;

/**
 * Whether this snapshot may be copied to the alias. A script that restores from the alias checks nothing. So
 * the alias never gets a snapshot that our own commands would skip: a suspicious snapshot, or the safety
 * snapshot from before a restore. It gets none from a standby either, whose upload could end after a newer
 * one of the leader.
 */
function isFitForAlias({ suspicious, reason, stands_in_for }: Manifest): boolean {
  return suspicious.length === 0 && reason !== 'before a restore' && stands_in_for === undefined;
}

/**
 * Updates the alias, if `latest_alias` is set. It returns an error instead of throwing it, even after a stop,
 * because the snapshot itself is already stored.
 */
async function updateAlias(
  run: SnapshotRun,
  destination: Destination,
  snapshot: ReceivedSnapshot,
  original: StoreResult,
): Promise<SnapshotError | undefined> {
  const { alias, storage } = destination;
  if (alias === undefined) return undefined;
  const key = aliasKey(destination, alias, snapshot.name);
  // A destination can store every snapshot under one static name. If the alias is that same name, there is
  // nothing to copy.
  if (key === original.key) return undefined;

  const { clock } = run.cluster;
  const log = run.cluster.log.child({ destination: storage.name });
  const retryUntilMs = Math.min(run.retryUntilMs, clock.monotonicMs() + ALIAS_RETRY_MS);
  const onCopyFailed = (error: SnapshotError) => {
    const fields = { event: 'alias_not_copied', key, err: error };
    log.info(fields, 'the service cannot copy the snapshot, uploading it again for the alias');
  };
  const logFailure = (thrown: unknown, what: string, subject: ObjectKey) => {
    const cause = toSnapshotError(thrown);
    const error = cause.reworded({
      message: `${what} ${baseName(subject)}: ${formatMessage(cause, storage.name, subject)}`,
      advice: advise`${cause.parts.advice}. Then run ${cli('snapshot')}. Until then,
        do not restore from ${baseName(subject)}`,
    });
    logOutdatedAlias(log, { key: subject, err: error });
    return error;
  };

  try {
    const retries = retryUntil(retryUntilMs, run);
    await storeAlias(destination, { alias, snapshot, original, retries, onCopyFailed }, run.signal);
    log.info({ event: 'alias_updated', key }, `updated the alias ${storage.locate(key)}`);
  } catch (error) {
    return logFailure(error, 'cannot update the alias', key);
  }
  const formerKey = formerAliasKey(destination, alias, snapshot.name);
  try {
    await removeFormerAlias(destination, formerKey, run.signal);
    return undefined;
  } catch (error) {
    return logFailure(error, 'cannot delete the former alias', formerKey);
  }
}

/**
 * Returns the retry options for an upload. Retries end when the next snapshot is due, because the destination
 * then gets that newer snapshot instead.
 */
function uploadRetries(run: SnapshotRun, name: string, log: Log): RetryOptions {
  let level: 'warn' | 'debug' = 'warn';
  return {
    ...retryUntil(run.retryUntilMs, run),
    onRetry(error, delay_ms) {
      run.reportRetry(name, error);
      const fields = { event: 'upload_retry', err: error, delay_ms };
      log[level](fields, 'destination failed, retrying');
      // Only the first retry is a warning, so that an outage does not flood the log.
      level = 'debug';
    },
  };
}

/**
 * Returns options that retry until `untilMs` on the monotonic clock. The retries end earlier if an operator
 * requests a snapshot or the daemon is stopping, because both have to wait for this run.
 */
function retryUntil(untilMs: number, run: SnapshotRun): RetryOptions {
  return {
    remainingMs: () => (run.skipRetries.aborted ? 0 : untilMs - run.cluster.clock.monotonicMs()),
    wait: (ms, signal) => pause(ms, anySignal([signal, run.skipRetries])),
  };
}

/** Reports and logs that a destination gets no snapshot. `key` is undefined if the upload has not begun. */
export function failDelivery(
  run: SnapshotRun,
  storage: Storage,
  error: SnapshotError,
  key?: ObjectKey,
): void {
  const { name, definition } = storage;
  run.report(name, error);
  const destination = run.destinations.find((state) => state.name === name);
  const location = key === undefined ? destination?.location : storage.locate(key);
  // The log message already names the location, so remove the location from the cause.
  const cause = formatMessage(error, name, key);
  logNotStored(
    run.cluster.log,
    name,
    { kind: definition.kind, location },
    error.reworded({ message: cause }),
  );
}
