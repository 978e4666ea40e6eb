import { countBytes } from '../../../base/async/chunks.ts';
import { inParallel } from '../../../base/async/parallel.ts';
import { NO_PROGRESS, type OnProgress } from '../../../base/progress.ts';
import { HOUR_MS, MINUTE_MS } from '../../../base/units.ts';
import { type Fault, SnapshotError, toSnapshotError } from '../../../errors.ts';
import { type Manifest, makeManifest, toKeepField } from '../../snapshot/manifest.ts';
import { nameSnapshot } from '../../snapshot/name.ts';
import {
  type IncomingSnapshot,
  type ManifestFile,
  type ReceivedSnapshot,
  receive,
} from '../../snapshot/receive.ts';
import { toWord } from '../../snapshot/record-fields.ts';
import { signManifest } from '../../snapshot/signature.ts';
import { requireRoom, type Space } from '../../storage/disk-space.ts';
import { lazily } from '../../storage/storage.ts';
import { announceSnapshot } from '../canary.ts';
import type { Cluster, Destination } from '../cluster.ts';
import { tickAfter } from '../due.ts';
import { gapsUntil } from '../gaps.ts';
import { findMounts } from '../mounts.ts';
import { acceptsStandbys, standInDueAt } from '../stand-in.ts';
import type { ClusterState } from '../state/cluster-state.ts';
import { deliver, type SnapshotRun, type StoredCopy } from './deliver.ts';
import type { Job, Task } from './job.ts';
import { type PreparedRun, prepare } from './prepare.ts';
import { logRunFailure, logRunResult, logUnknownContents } from './run-log.ts';

/** The result of a run. `snapshot --json` prints it, so its field names are public. */
export interface RunResult {
  /** The manifest of the snapshot. It is missing if no destination has received the snapshot. */
  readonly snapshot?: Manifest;
  readonly stored: readonly StoredCopy[];
  readonly errors: Readonly<Record<string, Fault>>;
  /** The destinations that only the leader stores snapshots at, if a standby has taken this one. */
  readonly skipped?: readonly string[];
}

/**
 * A run stores its snapshot at each destination where a snapshot is due, except at those that are still
 * receiving the previous snapshot.
 */
export function snapshotJob(cluster: Cluster, { isWithoutDaemon = false } = {}): Job<RunResult> {
  return {
    name: 'snapshot',
    trigger: { dueAt: ({ due_at }) => due_at },
    runsOn: 'leader',
    dueOnStandby: (destination, _, state) => standInDueAt(destination, state),
    finishesOnStop: true,
    timeoutMs: cluster.timeoutMs,
    // If one destination fails while others work, its retry waits for an hour. With a short interval, the
    // next scheduled snapshot comes first. So the failure only causes an extra snapshot if the interval is
    // longer than an hour.
    retryMs: HOUR_MS,
    async run(task) {
      const run = { ...startRun(cluster, task), isWithoutDaemon };
      const result = run.wanted.length === 0 ? { stored: [], errors: run.errors } : await takeSnapshot(run);
      const skipped = findSkipped(task.state);
      return skipped.length > 0 ? { ...result, skipped } : result;
    },
  };
}

function findSkipped({ role, destinations }: ClusterState): readonly string[] {
  if (role !== 'standby') return [];
  return destinations.filter((destination) => !acceptsStandbys(destination)).map(({ name }) => name);
}

function startRun(cluster: Cluster, task: Task): SnapshotRun {
  const { destinations: configured, clock } = cluster;
  const { state } = task;
  const isRequested = task.reason !== 'schedule';
  const errors: Record<string, SnapshotError> = {};
  const report: Task['report'] = (name, error) => {
    if (error) errors[name] = error;
    else delete errors[name];
    task.report(name, error);
  };
  const wanted = configured.filter(({ storage }) =>
    task.destinations.some(({ name }) => name === storage.name),
  );
  // A manual snapshot is meant for all destinations, so a destination that is still receiving the previous
  // snapshot counts as failed.
  const skipped = findSkipped(state);
  const usable = configured.filter(({ storage }) => !skipped.includes(storage.name));
  const busy = isRequested ? usable.filter((destination) => !wanted.includes(destination)) : [];
  for (const { storage } of busy) errors[storage.name] = stillUploadingError(storage.name);
  // Failed uploads are retried until the next snapshot is due. If an operator is waiting, they are retried
  // for at most a minute.
  const nowMs = clock.now().getTime();
  const nextTicksMs = configured.map(({ rule }) => tickAfter(rule, nowMs, state.vault.id ?? ''));
  const nextTickMs = Math.min(...nextTicksMs);
  const endMs = isRequested ? Math.min(nextTickMs, nowMs + MINUTE_MS) : nextTickMs;
  return { ...task, cluster, wanted, errors, report, retryUntilMs: clock.monotonicMs() + endMs - nowMs };
}

function stillUploadingError(destination: string): SnapshotError {
  return new SnapshotError('storage_unavailable', 'still receiving the previous snapshot', {
    subject: destination,
    advice: 'wait until it has arrived, then run this again',
  });
}

/**
 * Takes one snapshot and stores it at the destinations. Vault writes it to the spool as fast as it can. The
 * verifier and each upload read the growing file at their own pace, and no upload completes before the
 * snapshot is verified.
 *
 * Rejects if Vault provides no valid snapshot. Failures at destinations are reported right away, and are part
 * of the result.
 */
async function takeSnapshot(run: SnapshotRun): Promise<RunResult> {
  const { cluster, wanted, signal } = run;
  const { log } = cluster;
  const destinations = wanted.map(({ storage }) => storage.name);
  log.info({ event: 'run_started', destinations }, 'taking a snapshot');
  try {
    const result = await takeAndDeliver(run);
    logUnknownContents(log, result.snapshot, run.state);
    logRunResult(log, result);
    return result;
  } catch (thrown) {
    // If the run timed out or was stopped, report that, because any other error is only a consequence.
    const error = toSnapshotError(signal.aborted ? signal.reason : thrown);
    logRunFailure(log, error);
    throw error;
  }
}

/**
 * Only a few clusters of a process read from Vault at a time. A run frees its slot when the snapshot is
 * verified, or after this time, so that a slow server or destination does not block the other clusters.
 */
const MAX_SLOT_HOLD_MS = MINUTE_MS;

async function takeAndDeliver(run: SnapshotRun): Promise<RunResult> {
  const { cluster, errors, signal } = run;
  const prepared = await prepare(run);
  const { destinations, expectedSize, spaces } = prepared;
  if (destinations.length === 0) return { stored: [], errors };

  const releaseSlot = await cluster.snapshotSlots.take(signal);
  setTimeout(releaseSlot, MAX_SLOT_HOLD_MS).unref();
  const { progress = NO_PROGRESS } = cluster;
  const { onProgress, end: endStep } = progress.start(`taking a snapshot of ${cluster.address}`);
  const receiving = receive({ ...describeIncoming(run, prepared), onProgress }, cluster.spools, signal);
  receiving
    .then(({ verified }) => verified)
    .finally(endStep)
    .then(releaseSlot, releaseSlot);
  const snapshot = await receiving;
  try {
    // As soon as the first destination has stored the snapshot, write its name to Vault for the standbys.
    // A snapshot without a canary, such as a standby's, is not announced.
    // `lazily` makes sure that this happens only once.
    const announce = lazily(async () => announceSnapshot(cluster, (await snapshot.manifest()).manifest, run));
    const store = async (destination: Destination) => {
      const space = spaces.find((candidate) => candidate.destination === destination.storage.name);
      const limited = space?.disk ? limitToSpace(snapshot, space, expectedSize) : snapshot;
      const copy = await progress.track(`${destination.storage.name}: storing ${snapshot.name}`, (onUpload) =>
        deliver(run, destination, { ...withProgress(limited, onUpload), expectedSize }),
      );
      if (copy) await announce();
      return copy;
    };
    const copies = await inParallel(destinations, store, signal, destinations.length);
    const stored = copies.filter((copy) => copy !== undefined);
    // If all destinations have failed, do not wait for Vault to send the rest of the snapshot.
    if (stored.length === 0) return { stored, errors };
    const { manifest } = await snapshot.manifest();
    return { snapshot: manifest, stored, errors };
  } finally {
    await snapshot.close().catch((error: unknown) => {
      const fields = { event: 'spool_not_removed', err: toSnapshotError(error) };
      cluster.log.warn(fields, 'cannot remove the temporary copy of the snapshot');
    });
  }
}

/**
 * Checks the space again with the snapshot's real size, which can be far larger than expected. Until that is
 * known, a copy does not grow beyond the expected size, so that the spool gets its room first.
 */
function limitToSpace(snapshot: ReceivedSnapshot, space: Space, expectedSize: number): ReceivedSnapshot {
  const { file } = snapshot;
  const requireRoomForAll = async () => requireRoom(space, (await snapshot.manifest()).manifest.stored_bytes);
  return {
    ...snapshot,
    async *read(signal) {
      let bytes = 0;
      for await (const chunk of snapshot.read(signal)) {
        bytes += chunk.length;
        if (bytes > expectedSize) await requireRoomForAll();
        yield chunk;
      }
      await requireRoomForAll();
    },
    // A hard link needs no more space now, but keeps the space that the next run needs for its spool.
    file: file && { ...file, complete: (signal) => file.complete(signal).then(requireRoomForAll) },
  };
}

/**
 * Reports how much of the snapshot an upload has sent. The total is only known once the snapshot is verified.
 * An upload in parts reads ahead for its checksums, and sends the bytes when it reads them again as ranges.
 */
function withProgress(snapshot: ReceivedSnapshot, onProgress: OnProgress): ReceivedSnapshot {
  let total: number | undefined;
  const setTotal = ({ manifest }: ManifestFile) => {
    total = manifest.stored_bytes;
  };
  snapshot.manifest().then(setTotal, () => undefined);
  // This is keyed by the start of each range, so that a retry replaces the earlier count.
  const bytesByRange = new Map<number, number>();
  let rangeBytes = 0;
  const { file } = snapshot;
  return {
    ...snapshot,
    read(signal) {
      bytesByRange.clear();
      rangeBytes = 0;
      return countBytes(snapshot.read(signal), (bytes) => {
        if (bytesByRange.size === 0) onProgress(bytes, total);
      });
    },
    file: file && {
      ...file,
      range: (start, end, signal) =>
        countBytes(file.range(start, end, signal), (bytes) => {
          rangeBytes += bytes - (bytesByRange.get(start) ?? 0);
          bytesByRange.set(start, bytes);
          onProgress(rangeBytes, total);
        }),
    },
  };
}

function describeIncoming(run: SnapshotRun, prepared: PreparedRun): IncomingSnapshot {
  const { facts, written, mountsBefore, leader } = prepared;
  const { clock, node, recipients, destinations, vault } = run.cluster;
  // The time is read before the snapshot is requested, so everything that was written to Vault before it is
  // in the snapshot.
  const takenAt = clock.now();
  const name = nameSnapshot(takenAt);
  return {
    name,
    recipients,
    leastIndex: leader ? leader.appliedIndex : run.state.vault.index,
    sealType: facts.seal_type,
    open: (readSignal) => (leader ?? vault!).openSnapshot(readSignal),
    async describe(summary, stored) {
      const mounts = await findMounts(run.cluster, summary, mountsBefore, run.signal);
      const runFacts = {
        ...written,
        ...stored,
        reason: run.reason,
        keep: toKeepField(takenAt, run.keep),
        taken_at: takenAt.toISOString(),
        gaps: gapsUntil(takenAt, run.state, destinations),
        node,
        ...(leader && { stands_in_for: toWord(leader.address) }),
        ...(run.isWithoutDaemon && { without_daemon: true as const }),
      } as const;
      const manifest = makeManifest(runFacts, facts, summary, mounts);
      // If the signing key cannot be read, the snapshot is stored unsigned. That counts as a failure, so the
      // next run follows soon.
      return await signManifest(manifest, destinations[0]?.signatures);
    },
  };
}
