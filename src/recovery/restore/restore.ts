// This folder rolls a running cluster back to a snapshot, which replaces all of its data. The order of the
// steps in this file matters:
//
// 1. Download and verify the snapshot.
// 2. Read the state of the running cluster, the "target" (target.ts), and check the "guards": the conditions
//    under which a restore is allowed (guards.ts).
// 3. Let the operator confirm the cluster's name.
// 4. Save the cluster's current state in a "safety snapshot", which can undo the restore
//    (safety-snapshot.ts), and make the remaining checks in the table below.
// 5. Only then send the snapshot, and find out whether the cluster has applied it (replace.ts).
// 6. Take a snapshot of the restored state. Its manifest is the record that the restore has happened.
//
// The order of the checks depends on whether people have to type unseal keys. Gathering those people can take
// hours, so in that case, as many checks as possible come before the prompt. Each column below is one
// function. If you add a check, add it to all three:
//
//   prepareWithoutTypedKeys    prepareWithTypedKeys               runDryRun
//   -----------------------    -------------------------------    --------------------------
//   take the safety snapshot   check the threshold                ask for any keys
//   prove the same cluster     rule out a clone                   prove the same cluster
//   check the threshold        ask for the keys                   check the threshold (warn)
//   rule out a clone           take the safety snapshot           rule out a clone (warn)
//                              prove the same cluster
//                              check the threshold, if unstated
//
// The "threshold" is the number of unseal keys that open the snapshot. If it is lower than the cluster's, a
// few key holders could have forged the snapshot. A "clone" is another cluster that was bootstrapped from a
// snapshot of this cluster, so it has the same name, ID and keys.

import { type Note, toNote } from '../../base/note.ts';
import { literalSecret, type Secret } from '../../base/secret.ts';
import { poll, systemClock } from '../../base/time/clock.ts';
import { DAY_MS, MINUTE_MS } from '../../base/units.ts';
import { ignoreCodes, SnapshotError, toSnapshotError } from '../../errors.ts';
import { verifyArchive } from '../../snapshot/archive/archive.ts';
import type { Manifest, ManualSnapshot } from '../../snapshot/manifest.ts';
import { connectLeader } from '../../vault/leader.ts';
import { readSnapshot } from '../../vault/snapshot.ts';
import { writeAuditLog } from '../host-log.ts';
import { confirmOrThrow, lockRecovery, type Recovery } from '../recovery.ts';
import { RecoveryServer } from '../recovery-server.ts';
import { confirmThreshold, type ThresholdRules } from '../secrets/threshold.ts';
import type { SnapshotSelector } from '../select/candidates.ts';
import type { Snapshot } from '../select/choose.ts';
import { type AddTypedKeys, type Unlock, withSnapshotBeforeKeys } from '../typed-keys.ts';
import { checkGuards, type Guard, requirePermissions } from './guards.ts';
import { createProofToken, replaceState } from './replace.ts';
import { keepForAWeek, saveCurrentState } from './safety-snapshot.ts';
import { findCloneEvidence, inspectTarget, type RestoreTarget, requireSameCluster } from './target.ts';

/** The flags of `restore`. */
export interface RestoreOptions extends SnapshotSelector, ThresholdRules {
  /** The operator accepts losing the writes of this many milliseconds. The default is a day. */
  readonly lose?: number;
  /** `--no-safety-snapshot` sets this to false. */
  readonly safetySnapshot?: boolean;
}

/** What a restore needs from the person who runs it. */
export interface RestoreOperator {
  /** Returns the operator's own Vault token. */
  readToken(): Promise<Secret>;
  /** Shows the plan, and throws unless the operator confirms it. */
  confirmPlan(plan: RestorePlan): Promise<void>;
  /** Asks the key holders to type their unseal keys. It is undefined if no keys have to be typed. */
  readonly addTypedKeys: AddTypedKeys | undefined;
}

/** Takes the regular snapshots before and after a restore, either through a daemon or in this process. */
export interface SnapshotTaker {
  /** Asks a daemon on this host for a snapshot. Returns its name, or undefined if no daemon has taken one. */
  askDaemon(clusterId: string, request: ManualSnapshot): Promise<string | undefined>;
  /** Takes a snapshot with this configuration, as `vault-snapshotd snapshot` does without a daemon. */
  takeSnapshot(
    configuration: Recovery['loaded'],
    request: ManualSnapshot,
  ): Promise<{ readonly isStored: boolean; readonly problems: readonly Note[] }>;
}

/** How far a restore has got. The caller can still read this after the restore has thrown. */
export interface RestoreProgress {
  /** When the command began, by `performance.now()`. */
  readonly startedMs: number;
  /** The restore sets this right before the upload. From then on, an error can leave the cluster changed. */
  hasUploadStarted: boolean;
}

export interface RestoreRequest {
  readonly options: RestoreOptions;
  readonly operator: RestoreOperator;
  readonly snapshotTaker: SnapshotTaker;
  readonly progress: RestoreProgress;
}

/** Which snapshot would replace the data of which cluster, and the result of each precondition ("guard"). */
export interface RestorePlan {
  readonly snapshot: Snapshot;
  readonly target: RestoreTarget;
  readonly guards: readonly Guard[];
}

export interface CompletedRestore {
  readonly state: 'restored';
  readonly snapshot: Snapshot;
  readonly target: RestoreTarget;
  readonly durationMs: number;
  /** Whether the cluster was rekeyed after the snapshot, so that the restore has brought back older keys. */
  readonly wasRekeyed: boolean;
  /** Whether the restored cluster rejects the operator's token. */
  readonly isTokenRejected: boolean;
  /** The name of the snapshot that can undo the restore, or undefined with `--no-safety-snapshot`. */
  readonly safetySnapshotName: string | undefined;
  readonly problems: readonly Note[];
}

/**
 * `refused` means that a "guard", a precondition such as a healthy cluster, is not met. `failed` means an
 * error during or after the upload.
 */
export type RestoreOutcome =
  | { readonly state: 'refused'; readonly plan: RestorePlan }
  | { readonly state: 'dry run'; readonly plan: RestorePlan; readonly problems: readonly Note[] }
  | { readonly state: 'failed'; readonly problems: readonly Note[] }
  | CompletedRestore;

/** What the steps of a restore share, once the snapshot is verified and the cluster has responded. */
interface RestoreJob extends RestoreRequest {
  readonly recovery: Recovery;
  readonly snapshot: Snapshot;
  readonly target: RestoreTarget;
}

/** A restore that has passed every check, so that its snapshot can be sent. */
interface PreparedRestore {
  /** The job, including any keys that were typed. */
  readonly job: RestoreJob;
  /** The manifest of the safety snapshot, or undefined with `--no-safety-snapshot`. */
  readonly safetyManifest: Manifest | undefined;
  /** Whether the cluster has got new unseal keys since the snapshot was taken. */
  readonly wasRekeyed: boolean;
}

/** Rolls the configured cluster back to the selected snapshot. */
export async function restoreCluster(offline: Recovery, request: RestoreRequest): Promise<RestoreOutcome> {
  const { loaded, signal } = offline;
  const { options, operator } = request;
  const server = new RecoveryServer(await connectLeader(loaded.values, signal), signal);
  try {
    const token = await operator.readToken();
    const live: Recovery['live'] = { server, ask: (call) => server.call({ ...call, token }) };
    // An emergency kit replaces a snapshot's KMS seal with Shamir keys. A running cluster keeps using its
    // KMS, so a restore ignores any kits.
    const recovery = { ...offline, live, unseal: { ...offline.unseal, kits: [] } };
    const rules = { ...options, mustConfirmOutdated: true };
    return await withSnapshotBeforeKeys(recovery, operator.addTypedKeys, rules, async (snapshot, unlock) => {
      const target = await inspectTarget(server, token, recovery);
      return await checkAndRestore({ ...request, recovery, snapshot, target }, unlock);
    });
  } finally {
    server.server.close();
  }
}

/** `unlock` asks the key holders to type their keys. It is undefined if no keys have to be typed. */
async function checkAndRestore(job: RestoreJob, unlock: Unlock | undefined): Promise<RestoreOutcome> {
  const { recovery, snapshot, target, options, operator } = job;
  const isDryRun = options.dryRun === true;
  const skipsSafetySnapshot = options.safetySnapshot === false;

  const guards = checkGuards(snapshot, target, {
    now: recovery.host.clock.now(),
    maxLossMs: options.lose ?? DAY_MS,
    skipsSafetySnapshot,
    hasDestination: recovery.destinations.length > 0,
  });
  if (guards.some(({ error }) => error)) return { state: 'refused', plan: { snapshot, target, guards } };
  // A missing permission normally shows when Vault denies a request. That is too late if key holders have
  // typed their keys by then, and a dry run never sends most requests. So in these two cases, check in
  // advance.
  if (unlock || isDryRun) await requirePermissions(target, { isDryRun, skipsSafetySnapshot }, recovery);
  if (isDryRun) return await runDryRun(job, unlock, guards);

  // Without the lock, two restores at the same time would both report success.
  const release = await lockRecovery(recovery, target.server.address, target.cluster.cluster_id);
  try {
    await operator.confirmPlan({ snapshot, target, guards });
    const prepared = unlock ? await prepareWithTypedKeys(job, unlock) : await prepareWithoutTypedKeys(job);
    return await sendSnapshot(prepared);
  } finally {
    await release();
  }
}

/** Takes the safety snapshot and makes the last checks, if the keys come from files or there are no keys. */
async function prepareWithoutTypedKeys(job: RestoreJob): Promise<PreparedRestore> {
  const safetyManifest = await saveSafetySnapshot(job);
  const { wasRekeyed } = await proveSameCluster(job, safetyManifest);
  await checkThreshold(job);
  await confirmNotClone(job);
  return { job, safetyManifest, wasRekeyed };
}

/** Does the same as `prepareWithoutTypedKeys`, but in an order in which nobody types a key in vain. */
async function prepareWithTypedKeys(jobWithoutKeys: RestoreJob, unlock: Unlock): Promise<PreparedRestore> {
  await checkThreshold(jobWithoutKeys);
  await confirmNotClone(jobWithoutKeys);

  // Prompt for the unseal keys first, and take the safety snapshot afterwards. In the other order, the safety
  // snapshot would lack everything that clients write while people type.
  const job = await askForTypedKeys(jobWithoutKeys, unlock);
  const safetyManifest = await saveSafetySnapshot(job);
  const { wasRekeyed } = await proveSameCluster(job, safetyManifest);

  // If the archive does not state its threshold, the number of typed keys counts as the threshold. The first
  // check could not know that number yet, so repeat the check.
  if (!job.snapshot.summary.seal) await checkThreshold(job);
  return { job, safetyManifest, wasRekeyed };
}

const CLONE_ADVICE = 'check which nodes the snapshot is from: a clone has the same name and ID';

/** Makes the last checks without a safety snapshot. Where a real restore would ask a question, this warns. */
async function runDryRun(
  jobBeforePrompt: RestoreJob,
  unlock: Unlock | undefined,
  guards: readonly Guard[],
): Promise<RestoreOutcome> {
  const job = unlock ? await askForTypedKeys(jobBeforePrompt, unlock) : jobBeforePrompt;
  const { snapshot, target } = job;
  await proveSameCluster(job, undefined);
  await checkThreshold(job);
  const cloneEvidence = findCloneEvidence(snapshot, target);

  const { cluster_name: name, cluster_id: id } = target.cluster;
  const clusterGuard: Guard = { name: 'cluster', finding: `${name || id}, same as the snapshot` };
  return {
    state: 'dry run',
    plan: { snapshot, target, guards: [clusterGuard, ...guards] },
    problems: cloneEvidence ? [{ message: cloneEvidence, fix: CLONE_ADVICE }] : [],
  };
}

/** Asks the key holders to type their unseal keys, and returns a copy of the job that has those keys. */
async function askForTypedKeys(job: RestoreJob, unlock: Unlock): Promise<RestoreJob> {
  const { recovery, snapshot } = await unlock();
  return { ...job, recovery, snapshot };
}

/** Replaces the cluster's data with the snapshot, and then takes a snapshot of the restored state. */
async function sendSnapshot({ job, safetyManifest, wasRekeyed }: PreparedRestore): Promise<RestoreOutcome> {
  const { recovery, snapshot, target, progress } = job;
  const { address } = target.server;

  const proof = await createProofToken(target);
  const takenAt = snapshot.takenAt.toISOString();
  writeAuditLog(`restores ${snapshot.name} of ${takenAt} into ${address}`, recovery.host);

  progress.hasUploadStarted = true;
  let doubt: string | undefined;
  try {
    doubt = await replaceState(recovery, snapshot, target, { proof, wasRekeyed });
  } catch (thrown) {
    return { state: 'failed', problems: [toNote(address, toSnapshotError(thrown))] };
  }

  const problems: Note[] = [];
  if (doubt)
    problems.push({
      message: `cannot rule out that another host restored a different snapshot at the same time: ${doubt}`,
      fix: 'check a secret that has changed recently',
    });
  problems.push(...(await snapshotRestoredState(job)));

  const durationMs = performance.now() - progress.startedMs;
  const isTokenRejected = (await checkOperatorToken(target)) === 'invalid';
  const safetySnapshotName = safetyManifest?.name;
  return {
    state: 'restored',
    snapshot,
    target,
    durationMs,
    wasRekeyed,
    isTokenRejected,
    safetySnapshotName,
    problems,
  };
}

/**
 * Saves the cluster's current state, and returns the manifest of that snapshot. With `--no-safety-snapshot`,
 * this does nothing and returns undefined.
 */
async function saveSafetySnapshot(job: RestoreJob): Promise<Manifest | undefined> {
  const { recovery, snapshot, target, options, snapshotTaker } = job;
  if (options.safetySnapshot === false) return undefined;
  try {
    const { manifest } = await saveCurrentState(recovery, {
      source: snapshot,
      target,
      reason: 'before a restore',
      sources: [snapshot.name],
      askDaemon: (request) => snapshotTaker.askDaemon(target.cluster.cluster_id, request),
    });
    return manifest;
  } catch (thrown) {
    throw explainSnapshotFailure(thrown, target, 'safety snapshot: ');
  }
}

/**
 * Throws unless the snapshot is from this cluster. The proof needs the cluster's current seal fingerprint,
 * which identifies its encrypted root key. That fingerprint is in the safety snapshot's manifest. Without a
 * safety snapshot, this reads a new snapshot from the cluster to get the fingerprint.
 */
async function proveSameCluster(
  job: RestoreJob,
  safetyManifest: Manifest | undefined,
): Promise<Pick<PreparedRestore, 'wasRekeyed'>> {
  const { recovery, snapshot, target } = job;
  const currentFingerprint = safetyManifest
    ? (safetyManifest.seal_fingerprint ?? undefined)
    : await readCurrentFingerprint(job);
  const keyState = await requireSameCluster(recovery, snapshot, target.cluster, currentFingerprint);
  return { wasRekeyed: keyState === 'rekeyed' };
}

/**
 * Throws if the snapshot opens with fewer unseal keys than the cluster needs, unless the operator accepts
 * that. In a dry run, this only prints a warning.
 */
async function checkThreshold({ recovery, snapshot, target, options }: RestoreJob): Promise<void> {
  await confirmThreshold(recovery, snapshot, target.cluster, options);
}

/** Reads a new snapshot from the cluster without storing it, and returns its seal fingerprint. */
async function readCurrentFingerprint({ recovery, target }: RestoreJob): Promise<string | undefined> {
  const { server, token } = target;
  try {
    const request = { token, stallTimeoutMs: recovery.loaded.values.stall_timeout };
    const archive = await readSnapshot(server.server.withSingleConnection(), request, server.signal);
    return (await verifyArchive(archive, { isFromVault: true })).sealFingerprint;
  } catch (thrown) {
    throw explainSnapshotFailure(thrown, target, '');
  }
}

const KMS_OUTAGE_ADVICE =
  'get the KMS back, and do not restart or seal the servers until then. Only if its key is lost for good, save newer secrets by hand, then bootstrap a new cluster with the emergency kit';

/**
 * Explains why the cluster could not send a snapshot of its current state. With auto-unseal, a broken archive
 * suggests that the KMS is down. Without its KMS, the cluster could not unseal after a restart, so the advice
 * is to keep the servers running.
 */
function explainSnapshotFailure(thrown: unknown, { cluster }: RestoreTarget, prefix: string): SnapshotError {
  const error = toSnapshotError(thrown);
  const message = `${prefix}${error.message}`;
  const suggestsKmsOutage = cluster.seal_type !== 'shamir' && error.code === 'archive_corrupt';
  return error.reworded(suggestsKmsOutage ? { message, advice: KMS_OUTAGE_ADVICE } : { message });
}

/**
 * Asks the operator for a confirmation if the snapshot might be from a clone of this cluster, and throws
 * without that confirmation. The operator has already typed the cluster's name, but a clone has the same
 * name.
 */
async function confirmNotClone({ recovery, snapshot, target }: RestoreJob): Promise<void> {
  const evidence = findCloneEvidence(snapshot, target);
  if (evidence === undefined) return;
  const advice = `${CLONE_ADVICE}. If it is from this cluster, run this in a terminal to confirm`;
  const question = 'Is the snapshot from this cluster and not from a clone?';
  await confirmOrThrow(recovery, new SnapshotError('refused', evidence, { advice }), question);
}

/** The snapshot after a restore is retried for a while, because the cluster might first hold an election. */
const SNAPSHOT_RETRIES = { clock: systemClock, everyMs: 3_000, timeoutMs: MINUTE_MS };

/**
 * Takes a snapshot of the restored cluster, and returns any problems. Its manifest records the restore, so
 * that the daemon does not mistake the rollback for a mass deletion or a clone. Without it, the latest snapshot
 * would also still have the unwanted state that the restore has just replaced.
 */
async function snapshotRestoredState(job: RestoreJob): Promise<readonly Note[]> {
  const { recovery, snapshot, target, snapshotTaker } = job;
  if (recovery.destinations.length === 0) return [];

  const request = { reason: 'after a restore', keep: keepForAWeek([snapshot.name]) } as const;
  let problems: readonly Note[] = [];
  const trySnapshot = async () => {
    if (await snapshotTaker.askDaemon(target.cluster.cluster_id, request)) return 'stored';
    const result = await snapshotTaker.takeSnapshot(await configureForRestoredCluster(job), request);
    problems = result.problems;
    return result.isStored ? 'stored' : undefined;
  };
  // Ctrl-C ends the retries, but does not make the command fail. The operator must still see that the cluster
  // was restored, and how to undo the restore.
  const outcome = await ignoreCodes(poll(trySnapshot, SNAPSHOT_RETRIES, recovery.signal), 'stopped');
  if (outcome === 'stored') return problems;

  const fix =
    'run "vault-snapshotd snapshot" on the leader. The daemon does not know about this restore, so it might report the rollback as a mass deletion';
  return [{ message: 'restored, but no snapshot has the restored state yet', fix }, ...problems];
}

/** Returns the configuration with which this process can take a snapshot of the restored cluster. */
async function configureForRestoredCluster({ recovery, target }: RestoreJob): Promise<Recovery['loaded']> {
  const { loaded } = recovery;
  // Use the leader's URL instead of the configured URL. The configured node might be a standby, which takes
  // no snapshots.
  const values = { ...loaded.values, addr: [target.server.address] };
  // The restore has removed the operator's token if that token was newer than the snapshot. In that case, log
  // in with the credentials from the configuration, as the daemon does.
  if ((await checkOperatorToken(target)) !== 'valid') return { ...loaded, values };
  const token = literalSecret(target.token.reveal());
  return { ...loaded, values: { ...values, vault_auth_method: 'token', token } };
}

/** Checks the operator's token after the restore. This never throws, because the restore has succeeded. */
async function checkOperatorToken({ server, token }: RestoreTarget) {
  return await server.checkToken(token).catch(() => 'unknown' as const);
}
