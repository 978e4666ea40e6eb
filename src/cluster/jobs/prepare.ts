// The steps of a snapshot run before Vault sends the snapshot: check that the cluster has the expected ID,
// write the canary, and find the destinations that can take the snapshot.

import { bestEffort } from '../../base/async/timeout.ts';
import { requireSpace } from '../../base/file-system.ts';
import { hasCode, meaningOf, SnapshotError } from '../../errors.ts';
import type { ClusterFacts, Manifest, MountedEngine } from '../../snapshot/manifest.ts';
import { isVerifiedRegularSnapshot } from '../../snapshot/stored-snapshot.ts';
import { probe } from '../../storage/probe/probe.ts';
import { probeName } from '../../storage/probe/probe-files.ts';
import type { Storage } from '../../storage/storage.ts';
import { writeSnapshotCanary } from '../canary.ts';
import type { Destination } from '../cluster.ts';
import { findMountsBeforeSnapshot } from '../mounts.ts';
import { type ClusterState, NEVER_RUN } from '../state/cluster-state.ts';
import { findForeignDestinations, findWrongClusterError } from '../wrong-cluster.ts';
import { failDelivery, type SnapshotRun } from './deliver.ts';

/** A snapshot is expected to be at most this many times as large as the previous snapshot. */
const GROWTH_FACTOR = 1.25;
/** The size to expect if there is no snapshot yet. It is more than a new Vault needs. */
export const FIRST_SNAPSHOT_BYTES = 1_000_000;

export interface PreparedRun {
  readonly facts: ClusterFacts;
  readonly written: Pick<Manifest, 'canary' | 'notes'>;
  /** The secrets engines from before the snapshot. It is empty if `mass_deletion.ignore` is not set. */
  readonly mountsBefore: readonly MountedEngine[];
  /** The likely size of the snapshot, with room to grow. */
  readonly expectedSize: number;
  /**
   * The destinations that can take the snapshot. All other destinations have already been reported as failed.
   */
  readonly destinations: readonly Destination[];
}

export async function prepare(run: SnapshotRun): Promise<PreparedRun> {
  const { cluster, state, wanted, signal } = run;
  const facts = await cluster.vault!.describe(signal);
  // The canary tells a cluster's standbys that their leader's daemon is alive. In the wrong cluster, that
  // could hide a stopped daemon, so the cluster ID is checked first. All other checks come after the write,
  // so that the standbys do not report that this daemon has stopped while it reports the real cause.
  const wrongClusterError = findWrongClusterError(cluster, state, facts.cluster_id);
  if (wrongClusterError) throw wrongClusterError;
  const written = await writeSnapshotCanary(cluster, run);
  const foreign = findForeignDestinations(cluster, state, facts.cluster_id);

  const expectedSize = estimateSnapshotSize(state);
  // With encryption, the spool needs room for two files, because the verifier reads the unencrypted archive.
  const spoolBytes = cluster.recipients ? 2 * expectedSize : expectedSize;
  // The temporary file of an older snapshot can still occupy the space, because its upload is slow. Cancel
  // that upload, so that the other destinations get the new snapshot.
  if ((await cluster.spools.freeSpace()) < spoolBytes) await run.displaceOlderRuns();
  requireSpace('spool', 'spool_failed', await cluster.spools.freeSpace(), spoolBytes);

  const { errors } = state.jobs.snapshot ?? NEVER_RUN;
  const usable = wanted.map(async (destination) => {
    const { storage } = destination;
    // A manual snapshot always attempts the upload, whatever happened last time.
    const lastError = run.reason === 'schedule' ? errors[storage.name] : undefined;
    const hasRefused = lastError && !meaningOf(lastError.code).isRetryable;
    const error =
      foreign.get(storage.name) ??
      (await findLackOfSpace(storage, expectedSize, signal)) ??
      (hasRefused ? await findRefusal(destination, signal) : undefined);
    if (error) failDelivery(run, storage, error);
    return error ? [] : [destination];
  });
  const destinations = (await Promise.all(usable)).flat();
  const mountsBefore = await findMountsBeforeSnapshot(cluster, facts, signal);
  return { facts, written, mountsBefore, expectedSize, destinations };
}

/**
 * Estimates the size of the next snapshot. It looks at the latest two snapshots of every destination and uses
 * the smallest of them all, because an attacker could add a huge snapshot to make every disk seem too small.
 */
function estimateSnapshotSize({ destinations }: ClusterState): number {
  const latest = destinations.flatMap(({ snapshots }) =>
    snapshots.filter(isVerifiedRegularSnapshot).slice(0, 2),
  );
  const [smallestSize] = latest.map(({ size }) => size).sort((a, b) => a - b);
  return smallestSize ? Math.ceil(GROWTH_FACTOR * smallestSize) : FIRST_SNAPSHOT_BYTES;
}

/**
 * Writes a probe to a destination whose last upload failed with a permanent error. Returns the error if the
 * destination still refuses writes. That spares Vault from sending a whole snapshot for nothing.
 */
async function findRefusal(
  destination: Destination,
  signal: AbortSignal,
): Promise<SnapshotError | undefined> {
  const writeProbe = async (requestSignal: AbortSignal) => {
    await destination.signatures?.checkKey();
    await probe(destination, { name: probeName() }, requestSignal);
  };
  const result = await bestEffort(writeProbe, signal);
  return result instanceof SnapshotError && !result.isRetryable ? result : undefined;
}

async function findLackOfSpace(
  storage: Storage,
  neededBytes: number,
  signal: AbortSignal,
): Promise<SnapshotError | undefined> {
  const check = async (requestSignal: AbortSignal) =>
    requireSpace(storage.name, 'storage_no_space', await storage.freeSpace(requestSignal), neededBytes);
  const error = await bestEffort(check, signal);
  // Only a lack of space excludes the destination. If it is unreachable instead, the upload is still
  // attempted, reports the cause, and is retried.
  return hasCode(error, 'storage_no_space') ? error : undefined;
}
