// This folder rolls a running cluster back to a snapshot, which replaces all of its data. `restoreCluster`
// has the order of the steps.
//
// - target.ts reads the state of the running cluster, and proves that the snapshot is from it.
// - guards.ts has the conditions under which a restore is allowed.
// - safety-snapshot.ts saves the cluster's current state, so that the restore can be undone.
// - replace.ts sends the snapshot, and finds out whether the cluster has applied it.

import { writeAuditLog } from '../../base/host-log.ts';
import { type Note, toNote } from '../../base/note.ts';
import { literalSecret, type Secret } from '../../base/secret.ts';
import { toShellWord } from '../../base/text/shell-word.ts';
import { poll, systemClock } from '../../base/time/clock.ts';
import { DAY_MS, MINUTE_MS } from '../../base/units.ts';
import { type ArchiveSummary, verifyArchive } from '../../core/snapshot/archive/archive.ts';
import type { Manifest, ManualSnapshot } from '../../core/snapshot/manifest.ts';
import { SNAPSHOT_API_PATH } from '../../core/vault/errors.ts';
import { connectLeader } from '../../core/vault/leader.ts';
import { advise, bareCommand, cli, ignoreCodes, SnapshotError, toSnapshotError } from '../../errors.ts';
import type { SnapshotSelector } from '../../selection/candidates.ts';
import { withSnapshot } from '../../selection/choose.ts';
import { confirmOrThrow } from '../../selection/context.ts';
import { findDeletionWarning } from '../../selection/deletion-warning.ts';
import type { Snapshot } from '../../selection/read-snapshot.ts';
import { expiredTokenError } from '../expired-token.ts';
import { lockRecovery, type Recovery } from '../recovery.ts';
import { RecoveryServer } from '../recovery-server.ts';
import { confirmThreshold, type ThresholdRules } from '../secrets/threshold.ts';
import { getKeys, unlockSnapshot } from '../unlock.ts';
import { checkGuards, confirmRisks, type Guard, requirePermission } from './guards.ts';
import { createProofToken, replaceState } from './replace.ts';
import { chooseRecipients, keepForAWeek, saveCurrentState } from './safety-snapshot.ts';
import {
  findCloneEvidence,
  inspectTarget,
  isCheckedOnlyByServer,
  type RestoreTarget,
  requireSameCluster,
  wasRekeyedSince,
} from './target.ts';

export interface RestoreOptions extends SnapshotSelector, ThresholdRules {
  /** The operator accepts losing the writes of this many milliseconds. The default is a day. */
  readonly lose?: number;
  /** `--no-safety-snapshot` sets this to false. */
  readonly safetySnapshot?: boolean;
}

export interface RestoreOperator {
  readToken(): Promise<Secret>;
  /** Shows the plan, and throws unless the operator confirms it. */
  confirmPlan(plan: RestorePlan): Promise<void>;
}

/** Takes the regular snapshots before and after a restore, either through a daemon or in this process. */
export interface SnapshotTaker {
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

export interface RestorePlan {
  readonly snapshot: Snapshot;
  readonly target: RestoreTarget;
  readonly guards: readonly Guard[];
  readonly warnings: readonly Note[];
}

export interface CompletedRestore {
  readonly state: 'restored';
  readonly snapshot: Snapshot;
  readonly target: RestoreTarget;
  readonly durationMs: number;
  /** Whether the cluster was rekeyed after the snapshot, so that the restore has brought back older keys. */
  readonly wasRekeyed: boolean;
  readonly isTokenRejected: boolean;
  readonly safetySnapshotName: string | undefined;
  readonly problems: readonly Note[];
}

/** `refused` means that a guard is not met. `failed` means an error during or after the upload. */
export type RestoreOutcome =
  | { readonly state: 'refused'; readonly plan: RestorePlan }
  | { readonly state: 'dry run'; readonly plan: RestorePlan; readonly problems: readonly Note[] }
  | { readonly state: 'failed'; readonly problems: readonly Note[] }
  | CompletedRestore;

interface RestoreJob extends RestoreRequest {
  readonly recovery: Recovery;
  readonly snapshot: Snapshot;
  readonly target: RestoreTarget;
}

/**
 * Rolls the configured cluster back to the selected snapshot. A dry run makes the same checks, but only warns
 * where a restore would ask, and stops before the first write.
 */
export async function restoreCluster(offline: Recovery, request: RestoreRequest): Promise<RestoreOutcome> {
  const { options, operator } = request;
  const isDryRun = options.dryRun === true;
  const skipsSafetySnapshot = options.safetySnapshot === false;

  // 1. Choose and verify the snapshot.
  return await withRestoreJob(offline, request, async (jobBeforeKeys) => {
    const { recovery, snapshot, target } = jobBeforeKeys;

    // 2. Make the checks that need no keys, including the token's permissions.
    const guards = checkGuards(snapshot, target, {
      now: recovery.host.clock.now(),
      maxLossMs: options.lose ?? DAY_MS,
      skipsSafetySnapshot,
      hasDestination: recovery.destinations.length > 0,
    });
    const deletionWarning = await findDeletionWarning(snapshot, options, recovery.signal);
    const warnings = deletionWarning ? [deletionWarning] : [];
    if (guards.some(({ error }) => error))
      return { state: 'refused', plan: { snapshot, target, guards, warnings } };
    await requirePermission(target, 'read', SNAPSHOT_API_PATH);

    // Without the lock, two restores at the same time would both report success.
    const { server, cluster } = target;
    const release = isDryRun ? undefined : await lockRecovery(recovery, server.address, cluster.cluster_id);
    try {
      if (!isDryRun) await confirmRisks(recovery, guards);
      const statesThreshold = snapshot.summary.seal !== undefined;
      if (statesThreshold) await confirmThreshold(recovery, snapshot, cluster, options);
      const cloneEvidence = findCloneEvidence(snapshot, target);
      if (cloneEvidence && !isDryRun) await confirmNotClone(recovery, cloneEvidence);

      const current = await readCurrentState(jobBeforeKeys);
      requireSameCluster(recovery, snapshot, cluster, current);
      const wasRekeyed = wasRekeyedSince(snapshot, cluster, current);
      await requirePermission(target, 'update', `${SNAPSHOT_API_PATH}${wasRekeyed ? '-force' : ''}`);

      // The operator confirms last, so that only the keys or a failure can stop the restore after that.
      const plan = {
        snapshot,
        target,
        guards,
        warnings: [...warnings, ...warnOfOtherKmsKey(snapshot, current)],
      };
      if (!isDryRun) await operator.confirmPlan(plan);

      // 3. Get the keys.
      const job = await unlockJob(jobBeforeKeys);

      // 4. Make the other checks.
      if (!statesThreshold) await confirmThreshold(job.recovery, snapshot, cluster, options);
      requireSameCluster(job.recovery, snapshot, cluster, current);
      if (isDryRun) return describeDryRun(job, plan, cloneEvidence);

      // 5. Write. The safety snapshot comes after the keys, so that it includes what clients write while people
      // type.
      const safetyManifest = skipsSafetySnapshot ? undefined : await saveSafetySnapshot(job);
      return await sendSnapshot(job, { safetySnapshotName: safetyManifest?.name, wasRekeyed });
    } finally {
      await release?.();
    }
  });
}

async function withRestoreJob(
  offline: Recovery,
  request: RestoreRequest,
  work: (job: RestoreJob) => Promise<RestoreOutcome>,
): Promise<RestoreOutcome> {
  const { loaded, signal, print } = offline;
  const server = new RecoveryServer(await connectLeader(loaded.values, signal, print), signal);
  try {
    const token = await request.operator.readToken();
    const live: Recovery['live'] = { server, ask: (call) => server.call({ ...call, token }) };
    // An emergency kit replaces a snapshot's KMS seal with Shamir keys. A running cluster keeps using its
    // KMS, so a restore ignores any kits.
    const recovery = { ...offline, live, unseal: { ...offline.unseal, kits: [] } };
    return await withSnapshot(
      recovery,
      { ...request.options, purpose: request.options.dryRun ? 'dry run' : 'use data' },
      async (snapshot) => {
        const target = await inspectTarget(server, token, recovery);
        return await work({ ...request, recovery, snapshot, target });
      },
    );
  } finally {
    server.server.close();
  }
}

const CLONE_ADVICE = 'check which nodes the snapshot is from: a clone has the same name and ID';

/** Typing the cluster's name does not settle this, because a clone has the same name. */
async function confirmNotClone(recovery: Recovery, evidence: string): Promise<void> {
  const advice = `${CLONE_ADVICE}. If it is from this cluster, run this in a terminal to confirm`;
  const question = 'Is the snapshot from this cluster and not from a clone?';
  await confirmOrThrow(recovery, new SnapshotError('refused', evidence, { advice }), question);
}

/**
 * Before a restore, the server only tests that its KMS can decrypt the snapshot's checksums. The root key in the
 * snapshot can need an earlier version of the KMS key than they do.
 */
function warnOfOtherKmsKey({ name, summary }: Snapshot, current: ArchiveSummary): readonly Note[] {
  if (summary.kmsFingerprint === current.kmsFingerprint) return [];
  const message =
    'the KMS key has changed since the snapshot. ' +
    'If the earlier key or version no longer decrypts, the nodes cannot unseal after the restore';
  const fix = advise`if you have retired one, test the snapshot first:
    ${bareCommand(`vault-snapshotd drill --snapshot ${toShellWord(name)}`)}`;
  return [{ message, fix }];
}

async function unlockJob(job: RestoreJob): Promise<RestoreJob> {
  const { snapshot, target, options } = job;
  // With auto-unseal, the KMS opens the snapshot, so nobody has to type a key.
  if (target.cluster.seal_type !== 'shamir') return job;
  // A restore needs the host's log, so find out now whether it works.
  if (job.recovery.askForKeys && !options.dryRun)
    writeAuditLog(`asks for the keys of ${snapshot.name}`, job.recovery.host);
  const recovery = await getKeys(job.recovery, snapshot);
  if (job.recovery.askForKeys && (await target.server.checkToken(target.token)) === 'invalid')
    throw expiredTokenError(target.server);
  return { ...job, recovery, snapshot: await unlockSnapshot(recovery, snapshot) };
}

function describeDryRun(
  { snapshot }: RestoreJob,
  plan: RestorePlan,
  cloneEvidence: string | undefined,
): RestoreOutcome {
  const { cluster_name: name, cluster_id: id } = plan.target.cluster;
  const comparison = isCheckedOnlyByServer(snapshot, plan.target.cluster)
    ? 'not compared with the snapshot: the server does that during the restore'
    : 'same as the snapshot';
  const clusterGuard: Guard = { name: 'cluster', finding: `${name || id}, ${comparison}` };
  return {
    state: 'dry run',
    plan: { ...plan, guards: [clusterGuard, ...plan.guards] },
    problems: cloneEvidence ? [{ message: cloneEvidence, fix: CLONE_ADVICE }] : [],
  };
}

async function sendSnapshot(
  job: RestoreJob,
  { safetySnapshotName, wasRekeyed }: Pick<CompletedRestore, 'safetySnapshotName' | 'wasRekeyed'>,
): Promise<RestoreOutcome> {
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

async function saveSafetySnapshot(job: RestoreJob): Promise<Manifest> {
  const { recovery, snapshot, target, snapshotTaker } = job;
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

/** Reads a snapshot of the cluster's current state, to compare the chosen one with it. It is not stored. */
async function readCurrentState({ recovery, target }: RestoreJob): Promise<ArchiveSummary> {
  const { server, token } = target;
  try {
    const request = { token, stallTimeoutMs: recovery.loaded.values.stall_timeout };
    return await recovery.progress.track('reading the current state', async (onProgress) => {
      const archive = await server.download(request);
      return await verifyArchive(archive, { sealType: target.cluster.seal_type, onProgress });
    });
  } catch (thrown) {
    throw explainSnapshotFailure(thrown, target, '');
  }
}

const KMS_OUTAGE_ADVICE =
  'get the KMS back, and do not restart or seal the servers until then. ' +
  'Only if its key is lost for good, save newer secrets by hand, ' +
  'then bootstrap a new cluster with the emergency kit';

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

/** The snapshot after a restore is retried for a while, because the cluster might first hold an election. */
const SNAPSHOT_RETRIES = { clock: systemClock, everyMs: 3_000, timeoutMs: MINUTE_MS };

/**
 * Takes a snapshot of the restored cluster, and returns any problems. Its manifest records the restore, so
 * that the daemon does not mistake the rollback for a mass deletion. Without it, the latest snapshot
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

  const fix = advise`run ${cli('snapshot')}. The daemon does not know about this restore, so it might
      report the rollback as a mass deletion`;
  return [{ message: 'restored, but no snapshot has the restored state yet', fix }, ...problems];
}

async function configureForRestoredCluster(job: RestoreJob): Promise<Recovery['loaded']> {
  const { recovery, snapshot, target } = job;
  const { loaded } = recovery;
  const encrypt = chooseRecipients(loaded, snapshot);
  // Use the leader's URL instead of the configured URL. The configured node might be a standby, which takes
  // no snapshots.
  const values = { ...loaded.values, encrypt, addr: [target.server.address] };
  // The restore has removed the operator's token if that token was newer than the snapshot. In that case, log
  // in with the credentials from the configuration, as the daemon does.
  if ((await checkOperatorToken(target)) !== 'valid') return { ...loaded, values };
  const token = literalSecret(target.token.reveal());
  return { ...loaded, values: { ...values, vault_auth_method: 'token', token } };
}

/** This never throws, because the restore has succeeded. */
async function checkOperatorToken({ server, token }: RestoreTarget) {
  return await server.checkToken(token).catch(() => 'unknown' as const);
}
