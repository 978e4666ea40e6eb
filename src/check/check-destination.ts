// This folder proves that a setup works, for the `check` command. Read `check-vault.ts` first, which tests
// everything that a snapshot needs from Vault. `cli/commands/check.ts` runs all checks, and prints them.
//
// - This file tests one destination: it writes, lists, reads and deletes a probe. It returns one line, a *proof*,
//   for each property of the destination. `proofs/` tests the locks, keys and storage class of a bucket.
// - `check-secret-stores.ts` tests the secret stores, and `check-space.ts` the free space.
// - `check-recovery.ts` warns about what would stop a recovery later. It uses no unseal keys.
// - `render-settings.ts` shows the settings in effect.

import { bestEffort, withTimeout } from '../base/async/timeout.ts';
import { keepsEverything } from '../configuration/keys/retention.ts';
import { readView } from '../core/catalog/read/read-view.ts';
import { describeUnreadableCatalog } from '../core/catalog/retention/holds.ts';
import { EMPTY_VIEW } from '../core/catalog/view.ts';
import type { Cluster, Destination } from '../core/cluster/cluster.ts';
import type { ListedDestination } from '../core/cluster/space/measure-space.ts';
import { type ClusterState, viewOf } from '../core/cluster/state/cluster-state.ts';
import { otherClusterError } from '../core/cluster/wrong-cluster.ts';
import { clusterIdOf } from '../core/snapshot/stored-snapshot.ts';
import type { Limitation } from '../core/storage/contract.ts';
import { suggestWriteOnly } from '../core/storage/errors.ts';
import { type ProbeResult, probe } from '../core/storage/probe.ts';
import { messageWithoutLocation, probeName } from '../core/storage/probe-files.ts';
import { type Advice, advise, SnapshotError, toExpectedError } from '../errors.ts';
import type { CheckResult } from './check-vault.ts';
import type { ProofLine } from './proofs/proof-line.ts';
import { proveSafeguards } from './proofs/prove.ts';

/** Without this timeout, a destination that hangs would keep `check` from printing any results. */
const DESTINATION_TIMEOUT_MS = 45_000;

export interface CheckedDestination {
  readonly name: string;
  readonly results: readonly CheckResult[];
  /** This is undefined if the destination is not accessible. */
  readonly listed?: ListedDestination;
}

/**
 * Tests a destination, and returns a result for each tested property, such as access or an object lock. If
 * the destination is not accessible, returns a single failure.
 */
export async function checkDestination(
  cluster: Cluster,
  destination: Destination,
  saved: ClusterState,
  stop: AbortSignal,
): Promise<CheckedDestination> {
  const { name } = destination.storage;
  const fact = `no response in ${DESTINATION_TIMEOUT_MS / 1000} s`;
  const timeoutError = () => new SnapshotError('storage_unavailable', fact, { subject: name });
  try {
    return await withTimeout(stop, DESTINATION_TIMEOUT_MS, timeoutError, (signal) =>
      collectProofs(cluster, destination, saved, signal),
    );
  } catch (thrown) {
    const error = withLocation(toExpectedError(thrown, stop), destination);
    return { name, results: [{ check: name, proof: 'access', result: 'FAIL', error }] };
  }
}

/** If a destination is unavailable, its URL says more than the name of the probe. */
function withLocation(error: SnapshotError, { storage, prefix }: Destination): SnapshotError {
  if (error.code !== 'storage_unavailable' || error.path === undefined) return error;
  return error.reworded({ path: storage.locate(prefix) });
}

async function collectProofs(
  cluster: Cluster,
  destination: Destination,
  saved: ClusterState,
  signal: AbortSignal,
): Promise<CheckedDestination> {
  const { name } = destination.storage;
  const { hasConditionalWrites = false } = destination.storage.definition;
  const options = { name: probeName(), triesOverwrite: hasConditionalWrites, forcesMultipart: true };
  const access = await probe(destination, options, signal);
  if (!destination.isWriteOnly) requirePermissions(destination, access);
  const { listed, readError } = access.listError
    ? { listed: { name, snapshots: [] }, readError: undefined }
    : await checkContents(cluster, destination, saved, signal);
  const limitations = await destination.storage.findLimitations(destination.prefix, signal);

  const proofs: readonly ProofLine[] = [
    ...describeAccess(destination, access),
    ...describeReading(destination, access, readError),
    hasConditionalWrites ? describeOverwrite(access) : describeLimitation(OVERWRITABLE),
    ...limitations.map(describeLimitation),
    ...(await proveSafeguards(destination, access, signal)),
  ];
  const results = proofs.map(({ subject, ...proof }) => ({ check: name, proof: subject, ...proof }));
  return { name, results, listed };
}

function requirePermissions(
  { retain, staticName }: Destination,
  { listError, deleteError }: ProbeResult,
): void {
  if (listError) throw suggestWriteOnly(listError);
  if (deleteError && staticName === undefined && !keepsEverything(retain)) throw deleteError;
}

async function checkContents(
  cluster: Cluster,
  destination: Destination,
  saved: ClusterState,
  signal: AbortSignal,
): Promise<{ readonly listed: ListedDestination; readonly readError: SnapshotError | undefined }> {
  const { storage } = destination;
  // A daemon that remembers the catalog replaces a damaged one by itself, so that is nothing to report.
  const previous = { ...EMPTY_VIEW, catalog: viewOf(saved, storage.name).catalog };
  // The forecast of the free space only needs the latest snapshot, how many there are, and the recorded rule.
  const context = { previous, clusterId: cluster.id, now: cluster.clock.now(), limit: 1 };
  const { snapshots, count, catalog, readError } = await readView(destination, context, signal);
  const [latest] = snapshots;
  await refuseOtherCluster(cluster, storage.name, latest && clusterIdOf(latest), signal);
  return { listed: { name: storage.name, snapshots, count, catalog, read_failure: readError }, readError };
}

/**
 * Throws if the latest snapshot at the destination has a different cluster ID than the running Vault. If
 * Vault does not respond, this does not throw, because `check` reports that in its own row for Vault.
 */
async function refuseOtherCluster(
  { id, vault }: Cluster,
  destination: string,
  storedClusterId: string | undefined,
  stop: AbortSignal,
): Promise<void> {
  if (id || !vault || !storedClusterId) return;
  const facts = await bestEffort((signal) => vault.describe(signal), stop);
  if (facts instanceof SnapshotError || facts.cluster_id === storedClusterId) return;
  throw otherClusterError(destination, facts.cluster_id, storedClusterId);
}

/** The probe shows a missing permission even at an empty destination. Only the listing shows a damaged catalog. */
function describeReading(
  { storage, retain, staticName, isWriteOnly }: Destination,
  { isUnreadable }: ProbeResult,
  readError: SnapshotError | undefined,
): readonly ProofLine[] {
  const note = (reason: string, advice?: Advice): readonly ProofLine[] => {
    const fact = staticName === undefined ? describeUnreadableCatalog(reason, retain) : reason;
    return [{ subject: 'read', result: 'note', detail: advice ? advise`${fact}: ${advice}` : fact }];
  };
  if (isWriteOnly) return [];
  if (isUnreadable) return note(`cannot read or verify snapshots without ${storage.readPermission}`);
  return readError ? note(readError.fact, readError.parts.advice) : [];
}

function describeAccess(destination: Destination, access: ProbeResult): readonly ProofLine[] {
  const { location, listError, deleteError, isUnreadable, isLocked, isCold, isKept, isReused } = access;
  const written = isReused ? 'reused' : 'wrote';
  if (access.isWriteOnly) {
    const detail =
      `${written} a test file, but cannot list, read or delete: ` +
      'snapshots there are neither verified nor pruned';
    return [{ subject: 'access', result: 'ok', detail, location }];
  }

  const steps = [written];
  if (!listError) steps.push('listed');
  if (!isUnreadable && !isCold) steps.push('read');
  if (!isLocked && !deleteError) steps.push('deleted');
  const done = `${[steps.slice(0, -1).join(', '), steps.at(-1)].filter(Boolean).join(' and ')} a test file`;
  const detail = isLocked ? `${done}, but cannot delete it yet because it is locked` : done;
  const proofs: ProofLine[] = [{ subject: 'access', result: 'ok', detail, location }];
  if (destination.isWriteOnly) {
    const detail =
      '"write_only" is set, but these credentials can do more than write: restrict them, or remove the key';
    return [...proofs, { subject: 'write_only', result: 'note', detail }];
  }
  if (isCold) proofs.push({ subject: 'read', result: 'skipped', detail: 'did not read (archive tier)' });
  if (deleteError) {
    const detail = 'cannot delete, so probes and old catalogs stay there: allow that before you set "retain"';
    proofs.push({ subject: 'delete', result: 'note', detail });
  } else if (isKept) {
    const detail = 'the bucket locks every object, so checks reuse this probe until it can be deleted';
    proofs.push({ subject: 'cleanup', result: 'note', detail });
  }
  return proofs;
}

const OVERWRITABLE: Limitation = {
  subject: 'overwrite',
  message:
    'cannot refuse to overwrite a file, so one can be lost if two processes store the same name at the same moment',
  advice:
    'give each cluster its own location, and do not run "prune" or "accept" while the daemon stores a snapshot',
};

function describeOverwrite({ overwrite }: ProbeResult): ProofLine {
  if (overwrite === 'refused') return { subject: 'overwrite', result: 'ok', detail: 'refuses to overwrite' };
  if (!(overwrite instanceof SnapshotError)) return describeLimitation(OVERWRITABLE);
  const detail = `not proved that it refuses to overwrite: ${messageWithoutLocation(overwrite)}`;
  return { subject: 'overwrite', result: 'skipped', detail };
}

function describeLimitation({ subject, message, advice }: Limitation): ProofLine {
  return { subject, result: 'note', detail: advise`${message}: ${advice}` };
}
