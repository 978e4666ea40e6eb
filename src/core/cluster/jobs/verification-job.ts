// Reads stored snapshots again in full, to find damage before someone needs them for a restore. The leader does
// that on a schedule, and as soon as a snapshot has changed. A watcher also does it for each new snapshot.

import type { Semaphore } from '../../../base/async/parallel.ts';
import { joinKey } from '../../../base/object-key.ts';
import { NO_PROGRESS } from '../../../base/progress.ts';
import type { ScheduleRule } from '../../../base/time/schedule.ts';
import { advise, cli, hasCode, ignoreCodes, SnapshotError, toExpectedError } from '../../../errors.ts';
import {
  differsFromManifest,
  isRewritten,
  isVerifiedRegularSnapshot,
  type StoredSnapshot,
} from '../../snapshot/stored-snapshot.ts';
import { type VerifySnapshotOptions, verifySnapshot } from '../../snapshot/verify.ts';
import { readManifest } from '../../storage/snapshots/folder.ts';
import { isDamage, makeTestResult } from '../../storage/snapshots/markers.ts';
import { markSnapshot } from '../../storage/snapshots/results.ts';
import type { Cluster, Destination } from '../cluster.ts';
import { fractionOf } from '../due.ts';
import { type DestinationState, type JobState, NEVER_RUN } from '../state/cluster-state.ts';
import { withVerification } from '../state/record.ts';
import { forEachDestination, type Job, type Task } from './job.ts';

/** The share of the older snapshots that each run reads. */
const DEFAULT_SAMPLE_SHARE = 0.1;
/** The sample has a limit, so that the cost of downloads does not grow with the number of snapshots. */
const MAX_SAMPLE_SIZE = 3;

/**
 * Verifies stored snapshots on a schedule. Each run reads the latest snapshot at each destination, and a
 * sample of the older snapshots. The semaphore `reads` limits how many snapshots the whole process reads at
 * the same time.
 */
export function verificationJob(
  cluster: Cluster,
  {
    rule,
    reads,
    share = DEFAULT_SAMPLE_SHARE,
  }: { readonly rule: ScheduleRule; readonly reads: Semaphore; share?: number },
): Job {
  return {
    name: 'verification',
    trigger: { schedule: rule },
    runsOn: 'leader',
    async run(task) {
      const { state, signal } = task;
      const verify = createVerifier(cluster, { reads, isMarked: true }, signal);
      await forEachDestination(cluster, task, async (destination, destinationState) => {
        const { last, snapshots } = destinationState;
        if (destination.isWriteOnly) return;
        // `last` is undefined on a new leader that cannot list its disk. Use the latest snapshot from an
        // earlier listing then. Otherwise, the run would succeed without reading anything, and resolve an
        // open alert about the verification.
        const latest = last ?? snapshots.find(isVerifiedRegularSnapshot);
        const verifyHere = skippingArchived(cluster, task, destination, verify);
        if (latest) await verifyHere(latest.name);
        const older = snapshots.filter(
          (snapshot) => snapshot.state === 'verified' && snapshot.name !== latest?.name,
        );
        const sample = chooseSample(older, share, destinationState, state.jobs.verification);
        // A missing snapshot is not an error here, because retention might have deleted it since the listing.
        await readEach(sample, signal, async ({ name }) => {
          await ignoreCodes(verifyHere(name), 'not_found');
        });
      });
    },
  };
}

/**
 * Chooses the older snapshots that a run reads. The choice only changes after a success, so a retry cannot
 * succeed by skipping the snapshot that has failed. For the same reason, a retry also reads the snapshot that
 * was the latest one when the failures began.
 */
function chooseSample(
  older: readonly StoredSnapshot[],
  share: number,
  { name: destination, since, last }: DestinationState,
  { last_success, errors }: JobState = NEVER_RUN,
): readonly StoredSnapshot[] {
  const seed = last_success?.[destination] ?? since;
  const failedAt = errors[destination]?.since;
  const hasNewerSnapshot = failedAt !== undefined && last !== undefined && last.from > failedAt;
  const formerLatest = hasNewerSnapshot ? older.find(({ stored_at }) => stored_at <= failedAt) : undefined;
  const sample = older
    // Snapshots that have joined the older ones since the failure must not push others out of the sample.
    .filter((snapshot) => snapshot !== formerLatest && (!failedAt || snapshot.stored_at <= failedAt))
    .map((snapshot) => ({ snapshot, rank: fractionOf(`${seed} ${snapshot.name}`) }))
    .filter(({ rank }) => rank < share)
    .sort((first, second) => first.rank - second.rank)
    .slice(0, MAX_SAMPLE_SIZE)
    .map(({ snapshot }) => snapshot);
  return older.filter((snapshot) => snapshot === formerLatest || sample.includes(snapshot));
}

/** Verifies each snapshot that was overwritten since it was last checked. */
export function changeVerificationJob(cluster: Cluster, reads: Semaphore): Job {
  return {
    name: 'changes',
    runsOn: 'leader',
    ...verifyEachOnce(cluster, { reads, isMarked: true }, isRewritten),
  };
}

/**
 * The only job of a watcher. It verifies each new or overwritten snapshot. It stores no markers, because a watcher
 * only reads.
 */
export function watcherJob(cluster: Cluster, reads: Semaphore): Job {
  const isLatestOrRewritten = (snapshot: StoredSnapshot, { last }: DestinationState) =>
    snapshot.name === last?.name || isRewritten(snapshot);
  return {
    name: 'verification',
    runsOn: 'every node',
    ...verifyEachOnce(cluster, { reads, isMarked: false }, isLatestOrRewritten),
  };
}

/** Returns the trigger and the work of a job that verifies each selected snapshot once, until it changes. */
function verifyEachOnce(
  cluster: Cluster,
  options: VerifierOptions,
  isSelected: (snapshot: StoredSnapshot, destination: DestinationState) => boolean,
): Pick<Job, 'trigger' | 'run'> {
  const selectNew = (destination: DestinationState) =>
    destination.snapshots.filter((snapshot) => {
      const { sum, tried_at } = destination.verifications?.[snapshot.name] ?? {};
      return isSelected(snapshot, destination) && (tried_at !== snapshot.stored_at || sum !== snapshot.sum);
    });
  return {
    trigger: {
      dueAt(state, job) {
        const isDue = selectNew(state).length > 0 || needsRetry(state, job);
        return isDue ? state.listed_at : undefined;
      },
    },
    async run(task) {
      const { signal } = task;
      const verify = createVerifier(cluster, options, signal);
      await forEachDestination(cluster, task, async (destination, state) => {
        const verifyHere = skippingArchived(cluster, task, destination, verify);
        await readEach(selectNew(state), signal, async (snapshot) => {
          const reading = ignoreCodes(verifyHere(snapshot.name), 'not_found');
          const result = await reading.catch((thrown: unknown) => toExpectedError(thrown, signal));
          const error = result instanceof SnapshotError ? result : undefined;
          if (error && !isDamage(error)) throw error;
          // Without a result, the snapshot is gone or in an archive tier.
          const outcome = error ? 'damaged' : result ? 'intact' : 'not read';
          task.record(state.name, (current) => withVerification(current, snapshot, outcome));
          if (error) throw error;
        });
      });
    },
  };
}

/**
 * Whether the last run has failed, and another one might clear that failure, even if the snapshot has been
 * deleted since. Damage stays on record as long as a damaged snapshot exists.
 */
function needsRetry({ name, snapshots, listed_at = '' }: DestinationState, job: JobState): boolean {
  const failure = job.errors[name] ?? job.failure;
  if (!failure || !job.ended_at || listed_at <= job.ended_at) return false;
  return !isDamage(failure) || !snapshots.some(differsFromManifest);
}

/**
 * Returns a function that verifies a snapshot at this destination, or resolves with undefined if the snapshot
 * is in an archive tier and cannot be read. That is not a failure, but it is recorded, so that the status
 * does not claim that everything was verified.
 */
function skippingArchived(
  { log }: Cluster,
  task: Task,
  destination: Destination,
  verify: ReturnType<typeof createVerifier>,
) {
  let hasSkipped = false;
  return async (name: string) => {
    const result = await ignoreCodes(verify(destination, name), 'object_cold');
    if (result === undefined && !hasSkipped) {
      const fields = { event: 'snapshot_archived', destination: destination.storage.name, name };
      log.info(fields, 'cannot verify snapshots that are in an archive tier');
      hasSkipped = true;
    }
    task.record(destination.storage.name, (state) => ({ ...state, skipped_archived: hasSkipped }));
    return result;
  };
}

/**
 * Reads the snapshots one after the other, and continues after a failure. At the end, it throws the first
 * error, if there was any.
 */
async function readEach(
  snapshots: readonly StoredSnapshot[],
  signal: AbortSignal,
  read: (snapshot: StoredSnapshot) => Promise<void>,
): Promise<void> {
  let failure: SnapshotError | undefined;
  for (const snapshot of snapshots)
    await read(snapshot).catch((thrown: unknown) => {
      failure ??= toExpectedError(thrown, signal);
    });
  if (failure) throw failure;
}

interface VerifierOptions extends Pick<VerifyOptions, 'isMarked'> {
  readonly reads: Semaphore;
}

/** The jobs only read snapshots that were listed with a manifest. */
function createVerifier(cluster: Cluster, { reads, isMarked }: VerifierOptions, signal: AbortSignal) {
  const { progress = NO_PROGRESS } = cluster;
  return (destination: Destination, name: string) =>
    reads.run(signal, () =>
      progress.track(`${destination.storage.name}: verifying ${name}`, (onProgress) =>
        verifyStored(cluster, destination, name, signal, { onProgress, isMarked, hadManifest: true }),
      ),
    );
}

const DAMAGE_ADVICE = advise`do not restore it. If ${cli('list')} shows an intact copy elsewhere,
  delete this one and run ${cli('copy')}`;
const LOST_MANIFEST_ADVICE = advise`do not restore it: it might have been replaced. Find out who can write
  to the destination. If ${cli('list')} shows an intact copy elsewhere, delete this one and run ${cli('copy')}`;
const KEY_ADVICE =
  'the encryption key has changed, and a restore needs the new secret key. If you have changed it, ' +
  'add that key to "identity". If not, correct "encrypt" on the hosts that take the snapshots, ' +
  'and take a new one';
const STATIC_DAMAGE_ADVICE = advise`do not restore it. Run ${cli('snapshot')} on the leader to replace it,
  then ${cli('verify')}`;

export interface VerifyOptions extends Pick<VerifySnapshotOptions, 'onBytes' | 'onProgress' | 'onRecord'> {
  /** Whether to store the result in a marker file at the destination, where other hosts see it. */
  readonly isMarked: boolean;
  /** Whether a catalog or a listing shows that the snapshot had a manifest. */
  readonly hadManifest: boolean;
}

/**
 * Reads a stored snapshot in full and compares it with its manifest. A damaged snapshot is marked at the
 * destination, so that no host restores it.
 *
 * The result has no `manifest` if the snapshot never had one: it is from another tool, or its upload was killed.
 * It has no `summary` if this host cannot decrypt the snapshot, in which case only the stored bytes were
 * compared.
 */
export async function verifyStored(
  cluster: Cluster,
  destination: Destination,
  name: string,
  signal: AbortSignal,
  options: VerifyOptions,
) {
  const { identity } = cluster;
  const { isMarked, hadManifest, ...hooks } = options;
  const { storage, prefix, staticName } = destination;
  const log = cluster.log.child({ destination: storage.name });
  const { manifest } = await readManifest(destination, name, signal).catch((error: unknown) => {
    if (hasCode(error, 'not_found')) return { manifest: undefined };
    if (!hasCode(error, 'unsigned', 'storage_mismatch')) throw error;
    throw error.about(name);
  });
  const key = joinKey(prefix, name);
  // If the snapshot is gone too, retention has deleted both, and reading it fails with `not_found`.
  if (manifest === undefined && hadManifest && (await storage.stat(key, signal)))
    throw lostManifestError(name);
  try {
    const stored = storage.read(key, signal);
    const summary = await verifySnapshot(stored, { manifest, identity, ...hooks });
    if (isMarked) await storeMarker(cluster, destination, name, undefined, signal);
    log.info({ event: 'snapshot_verified', name }, 'verified a stored snapshot');
    return { manifest, summary };
  } catch (thrown) {
    const error = toExpectedError(thrown, signal);
    if (error.code === 'no_identity' && identity) throw error.about(name).reworded({ advice: KEY_ADVICE });
    if (!isDamage(error)) throw error;
    // With a static name, each snapshot overwrites the previous snapshot. If that has happened during this
    // read, the mismatch is not damage.
    if (staticName !== undefined) {
      const { manifest: current } = await readManifest(destination, name, signal);
      if (current.name !== manifest?.name)
        throw new SnapshotError('not_found', 'replaced during the verification', { subject: name });
    }
    if (isMarked) await storeMarker(cluster, destination, name, error, signal);
    const advice = staticName === undefined ? DAMAGE_ADVICE : STATIC_DAMAGE_ADVICE;
    const damage = error.about(name).reworded({ advice });
    log.error({ event: 'snapshot_damaged', name, err: damage }, 'stored snapshot is damaged');
    throw damage;
  }
}

export function lostManifestError(name: string): SnapshotError {
  const advice = LOST_MANIFEST_ADVICE;
  return new SnapshotError('storage_mismatch', 'has lost its manifest', { subject: name, advice });
}

/**
 * Stores the result of a verification at the destination, if possible. It stores nothing if all snapshots use
 * one static name, because the next snapshot soon overwrites the verified file.
 */
async function storeMarker(
  { node, clock, log }: Cluster,
  destination: Destination,
  name: string,
  error: SnapshotError | undefined,
  signal: AbortSignal,
): Promise<void> {
  if (destination.staticName !== undefined) return;
  const result = makeTestResult(name, { at: clock.now(), by: node, error });
  await markSnapshot(destination, result, signal).catch((thrown: unknown) => {
    const fields = { event: 'marker_failed', destination: destination.storage.name, name };
    log.warn(
      { ...fields, err: toExpectedError(thrown, signal) },
      'cannot store the result of a verification',
    );
  });
}
