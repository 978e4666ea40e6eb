// Turns an empty server into the cluster from a snapshot, in three steps:
//
// 1. Initialize the server, because it accepts no snapshot before that. This creates an empty, temporary
//    cluster. Its root token and keys, the "temporary keys", are saved in the progress file.
// 2. Record which snapshot is sent, upload it, and wait until the temporary keys stop working. That shows
//    that it was applied.
// 3. Unseal the server with the snapshot's keys, check its cluster ID, and remove the progress file.
//
// Each step asks the server whether it is already done, so a run that was killed can be started again.

import { existsSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { NEVER_ABORTED } from '../../base/async/timeout.ts';
import { guideLink } from '../../base/guide.ts';
import type { Progress } from '../../base/progress.ts';
import type { Secret } from '../../base/secret.ts';
import { pause, poll, systemClock, trackDuration } from '../../base/time/clock.ts';
import type { ClusterFacts } from '../../core/snapshot/manifest.ts';
import * as api from '../../core/vault/api.ts';
import { hasCondition } from '../../core/vault/errors.ts';
import { type Advice, advise, ignoreFailure, type SnapshotError, toSnapshotError } from '../../errors.ts';
import type { Snapshot } from '../../selection/read-snapshot.ts';
import * as recoveryApi from '../recovery-api.ts';
import {
  extraTimeMsFor,
  findSourceVersions,
  isOlderVersion,
  type RecoveryServer,
} from '../recovery-server.ts';
import { findLeadingNode } from './peers.ts';
import {
  createProgressFile,
  describeMissingKeys,
  readTemporaryKeys,
  type TemporaryKeys,
  writeTemporaryKeys,
} from './progress-file.ts';
import { forgetSentSnapshot, readSentSnapshot, recordSentSnapshot } from './sent-snapshot.ts';

type ServerSoftware = Pick<ClusterFacts, 'product' | 'server_version'>;

/** Throws if a server with this product and version must not receive the snapshot. */
export type SoftwareCheck = (software: ServerSoftware) => Promise<void>;

interface BootstrapSettings {
  /** The snapshot's unseal keys. With auto-unseal, none are needed. */
  readonly keys: readonly Secret[];
  readonly progressPath: string;
  /** The other new nodes. With auto-unseal, they can join before the restore, and can become the leader. */
  readonly peers?: readonly RecoveryServer[];
  /** By default, a server is refused if it is older than the snapshot. */
  readonly checkSoftware?: SoftwareCheck;
  /** What to do if the server's KMS cannot decrypt the snapshot. */
  readonly kmsAdvice: string;
  readonly progress: Progress;
  /** Shows a line to the operator. It is undefined for an isolated server, which nobody could restart. */
  readonly print?: ((line: Advice) => void) | undefined;
}

interface Nodes {
  readonly server: RecoveryServer;
  readonly peers: readonly RecoveryServer[];
}

interface BootstrapRun extends Nodes, Pick<BootstrapSettings, 'print'> {
  readonly snapshot: Snapshot;
}

/**
 * Which data an initialized server has. It is `empty` while the keys from our own `sys/init` request still
 * work. It is `restored` once the server rejects those keys, because the snapshot has replaced them. It is
 * `unknown` while the server cannot tell, for example because it is starting or is a standby.
 */
type DataState = 'empty' | 'restored' | 'unknown';

const READY_TIMEOUT_MS = 2 * 60_000;
const CHECK_LOG_ADVICE = "check the server's log";
export const START_OVER_ADVICE =
  'To start over, check that nobody has used the server. ' +
  'Then stop it, move its data directory aside, start it and run this again';

/**
 * Throws if the server cannot take this snapshot. This needs no keys and changes nothing. With an emergency
 * kit, the snapshot needs a server with Shamir keys instead of its KMS.
 */
export async function checkServer(
  server: RecoveryServer,
  snapshot: Snapshot,
  {
    hasKit,
    checkSoftware = makeVersionCheck(server, snapshot),
  }: Pick<BootstrapSettings, 'checkSoftware'> & { readonly hasKit: boolean },
): Promise<void> {
  const status = await awaitSealStatus(server);
  requireMatchingSeal(server, status, hasKit ? 'shamir' : snapshot.seal?.type);
  // If only an unsigned manifest names the seal, that can still refuse the snapshot.
  if (!hasKit && !snapshot.seal) requireMatchingSeal(server, status, snapshot.claim?.seal_type);
  server.throwIfRemoved(status);
  if (status.initialized) return;

  const software = await identifyEmptyServer(server);
  if (software) await checkSoftware(software);
}

export async function bootstrapServer(
  server: RecoveryServer,
  snapshot: Snapshot,
  {
    keys,
    progressPath,
    peers = [],
    checkSoftware = makeVersionCheck(server, snapshot),
    kmsAdvice,
    progress,
    print,
  }: BootstrapSettings,
): Promise<void> {
  const run = { server, peers, snapshot, print };
  requireMatchingSeal(server, await awaitSealStatus(server), snapshot.seal?.type);
  server.throwIfRemoved(await server.status());

  const isFirstRun = !existsSync(progressPath);
  const temporaryKeys = await progress.track('initializing the server', () =>
    initializeIfEmpty(server, snapshot, progressPath),
  );

  if ((await awaitDataState(run, temporaryKeys, isFirstRun)) === 'empty') {
    await checkSoftware(await server.describe(temporaryKeys.token));
    await awaitJoiningPeers(run, snapshot, temporaryKeys.token);
    await recordSentSnapshot(progressPath, snapshot);
    await uploadAndAwaitRestore(run, temporaryKeys, { kmsAdvice, progress });
  } else if ((await readSentSnapshot(progressPath))?.sha256 !== snapshot.summary.sha256) {
    const fact = `already has data, and there is no record that it is from ${snapshot.name}`;
    throw server.makeError('refused', fact, `to keep that data, unseal the server. ${START_OVER_ADVICE}`);
  }

  await progress.track('waiting for the server to become active', () =>
    unsealRestoredServer(run, keys, temporaryKeys),
  );
  await rm(progressPath, { force: true });
}

/** Asks the server how far a failed bootstrap has got, and returns that as a phrase. Changes nothing. */
export async function describeBootstrapProgress(
  server: RecoveryServer,
  progressPath: string,
): Promise<string> {
  const status = await server.status();
  if (status === undefined) return 'the server does not respond';
  if (!status.initialized) return 'the server is still empty';
  if (status.removed_from_cluster) return 'the server will not unseal again';

  const temporaryKeys = await readTemporaryKeys(progressPath);
  // A progress file without keys means that the initialization has not finished. The upload only begins after
  // the initialization, so the server cannot have the snapshot yet.
  if (!temporaryKeys && existsSync(progressPath)) return await describeData('empty', progressPath);
  // The only way to learn a sealed server's state is to try our keys. That would discard the unseal keys that
  // people have entered, so report the state as unknown.
  if (!temporaryKeys || status.sealed) return await describeData('unknown', progressPath);
  return await describeData(await readDataState(server, temporaryKeys), progressPath);
}

/** Names the snapshot that was sent to the server, because this run might have selected another one. */
async function describeData(state: DataState, progressPath: string): Promise<string> {
  if (state === 'empty') return 'the server does not have the snapshot yet';
  const sent = await readSentSnapshot(progressPath);
  const snapshot = sent ? `the snapshot ${sent.name}` : 'a snapshot';
  return `the server ${state === 'restored' ? 'has' : 'might have'} ${snapshot}`;
}

/**
 * Returns whether an earlier run's upload has had no effect. That takes a while, because the server
 * might be about to apply it. A sealed server cannot tell, and is left alone.
 */
export async function staysEmpty({ server, peers }: Nodes, progressPath: string): Promise<boolean> {
  const temporaryKeys = await readTemporaryKeys(progressPath);
  if (temporaryKeys === undefined) return false;
  const isEmpty = async () => {
    const leader = await findLeadingNode(server, peers);
    return (await leader.isActive()) && (await leader.checkToken(temporaryKeys.token)) === 'valid';
  };
  if (!(await isEmpty())) return false;
  await pause(APPLY_START_TIMEOUT_MS, server.signal);
  return await isEmpty();
}

/** Returns whether an interrupted bootstrap got so far that the cluster is unsealed and has the snapshot. */
export async function isBootstrapComplete(
  server: RecoveryServer,
  peers: readonly RecoveryServer[],
  progressPath: string,
): Promise<boolean> {
  const temporaryKeys = await readTemporaryKeys(progressPath);
  const leader = await findLeadingNode(server, peers);
  if (temporaryKeys === undefined || !(await leader.isActive())) return false;
  return (await readDataState(leader, temporaryKeys)) === 'restored';
}

async function awaitSealStatus(server: RecoveryServer): Promise<api.SealStatus> {
  return await server.awaitStatus(READY_TIMEOUT_MS, CHECK_LOG_ADVICE);
}

const OTHER_SEAL_ADVICE =
  'use the "seal" stanza of the cluster, for an isolated server in "drill.seal_file". ' +
  'If its KMS key is lost, use none, and add --keys FILE with the emergency kit';

/** None of these can decrypt for another. Other types, such as `multiseal`, do not say which KMS they use. */
const KMS_TYPES = ['alicloudkms', 'awskms', 'azurekeyvault', 'gcpckms', 'ocikms', 'transit'];

/** Throws unless the server and the snapshot both use Shamir keys, or might both use the same KMS. */
function requireMatchingSeal(
  server: RecoveryServer,
  { type: serverSeal }: api.SealStatus,
  snapshotSeal: string | undefined,
): void {
  const seals = [serverSeal, snapshotSeal ?? ''];
  const mustBeEqual = seals.includes('shamir') || seals.every((type) => KMS_TYPES.includes(type));
  if (!mustBeEqual || serverSeal === snapshotSeal) return;
  const fact = `its seal is ${serverSeal}, but the snapshot needs ${snapshotSeal ?? 'a KMS'}`;
  throw server.makeError('refused', fact, OTHER_SEAL_ADVICE);
}

/**
 * Returns the product and version of a server that is not initialized, or undefined if it hides its version.
 * This uses `sys/health`, because such a server rejects `sys/leader`.
 */
async function identifyEmptyServer(server: RecoveryServer): Promise<ServerSoftware | undefined> {
  const health = await ignoreFailure(server.run(api.health()), server.signal);
  if (!health?.version) return undefined;
  // OpenBao's first version was 2.0, so every version 1.x is Vault.
  const isVault = health.enterprise !== undefined || health.version.startsWith('1.');
  return { product: isVault ? 'vault' : 'openbao', server_version: health.version };
}

function makeVersionCheck(server: RecoveryServer, snapshot: Snapshot): SoftwareCheck {
  return async (software) => {
    const downgrade = findDowngrade(server, snapshot, software);
    if (downgrade) throw downgrade;
  };
}

/**
 * Returns an error if this server runs an older version than the server that took the snapshot. An older
 * version might not understand all of the snapshot's data.
 */
export function findDowngrade(
  server: RecoveryServer,
  snapshot: Snapshot,
  { product, server_version: version }: ServerSoftware,
): SnapshotError | undefined {
  if (snapshot.claim?.product !== product) return undefined;
  const newerVersion = findSourceVersions(snapshot).findLast((source) => isOlderVersion(version, source));
  if (newerVersion === undefined) return undefined;
  const fact = `runs version ${version}, but the snapshot is from ${newerVersion}`;
  return server.makeError('refused', fact, 'upgrade it first');
}

/**
 * Initializes the server unless an earlier run has done so. Returns the root token and the keys from that
 * initialization, which are saved in the progress file.
 */
async function initializeIfEmpty(
  server: RecoveryServer,
  snapshot: Snapshot,
  progressPath: string,
): Promise<TemporaryKeys> {
  const { initialized } = await awaitSealStatus(server);
  if (!initialized) await initializeServer(server, snapshot, progressPath);
  const temporaryKeys = await readTemporaryKeys(progressPath);
  if (temporaryKeys === undefined) throw describeMissingKeys(server, progressPath);
  return temporaryKeys;
}

/** This timeout is long, because the server might have a slow disk. */
const INITIALIZE_TIMEOUT_MS = 10 * 60_000;

async function initializeServer(
  server: RecoveryServer,
  { seal }: Snapshot,
  progressPath: string,
): Promise<void> {
  // Request the same number of keys and the same threshold as the snapshot has, because the server keeps
  // using these numbers after the restore, until it is restarted.
  const { type, shares = 1, threshold = 1 } = seal ?? {};
  const command = recoveryApi.initialize(
    type === 'shamir' ? 'unseal keys' : 'recovery keys',
    shares,
    threshold,
  );
  await forgetSentSnapshot(progressPath);
  await createProgressFile(progressPath);

  // The server sends the keys only once, so not even Ctrl-C may interrupt this request.
  const request = server.server.run({ ...command, timeoutMs: INITIALIZE_TIMEOUT_MS }, NEVER_ABORTED);
  const response = await request.catch(async (thrown: unknown) => {
    const error = toSnapshotError(thrown);
    // If the server has refused the request, it has created no keys. So remove the progress file, which would
    // tell the next run to continue this bootstrap.
    if (error.httpStatus !== undefined && error.httpStatus !== 200) await rm(progressPath);
    throw error.reworded({
      message: `cannot initialize: ${error.message}`,
      advice: 'check that the server is empty and that its "seal" stanza works on this host',
    });
  });
  const keys = [...response.keys_base64, ...response.recovery_keys_base64];
  await writeTemporaryKeys(progressPath, response.root_token, keys);
}

/** Waits until the cluster shows whether it still needs the snapshot, or has got it from an earlier run. */
async function awaitDataState(
  run: BootstrapRun,
  temporaryKeys: TemporaryKeys,
  isFirstRun: boolean,
): Promise<'empty' | 'restored'> {
  const { server, peers } = run;
  const check = async () => {
    const state = await readDataState(await findLeadingNode(server, peers), temporaryKeys);
    if (state === 'unknown') return undefined;
    // `restored` means that the server has rejected the keys from our initialization. But on the first run,
    // no snapshot has been uploaded yet. So someone else must have entered other keys at the same time: try
    // again.
    if (state === 'restored' && isFirstRun) return undefined;
    return state;
  };
  return await pollUntilActive(run, check);
}

/**
 * Finds out whether the server has the snapshot, by trying the keys and the token from our initialization.
 * They only work while the server is still empty. As a side effect, this unseals an empty server.
 */
async function readDataState(server: RecoveryServer, { keys, token }: TemporaryKeys): Promise<DataState> {
  const status = await server.status();
  if (status === undefined || isWaitingForKms(status)) return 'unknown';
  if (status.sealed) {
    const outcome = await server.tryUnseal(keys);
    if (outcome === 'wrong keys') return 'restored';
    if (outcome === 'unknown') return 'unknown';
  }

  // Only an active node can answer. A standby that has the snapshot would forward the request to the leader
  // of the cluster that the snapshot came from.
  if (!(await server.isActive())) return 'unknown';
  const tokenState = await server.checkToken(token);
  if (tokenState === 'unknown') return 'unknown';
  return tokenState === 'valid' ? 'empty' : 'restored';
}

/** Returns whether the server uses auto-unseal and has not unsealed itself yet. */
function isWaitingForKms({ sealed, type }: api.SealStatus): boolean {
  return sealed && type !== 'shamir';
}

/**
 * If no peer has joined after this time, assume that no peer is trying to join. A node with `retry_join`
 * would try every two seconds.
 */
const FIRST_JOIN_TIMEOUT_MS = 15_000;
const JOIN_POLL_INTERVAL_MS = 500;

/**
 * Waits until no node is in the middle of joining. With auto-unseal and `retry_join`, the peers join the
 * empty cluster by themselves, and then get the snapshot from the leader. The restore has to wait for them,
 * because it replaces the cluster's TLS keys, which could lock out a node that has only just joined. Throws
 * if the cluster has unexpected members.
 */
async function awaitJoiningPeers({ server, peers }: Nodes, { seal }: Snapshot, token: Secret): Promise<void> {
  const usesShamir = seal?.type === 'shamir';
  const expectedCount = usesShamir ? 1 : 1 + peers.length;
  const advice = usesShamir
    ? 'let them join after the restore'
    : 'list the URLs of all nodes after --peers, and run this again';

  const trackAlone = trackDuration(systemClock);
  const check = async () => {
    const leader = await findLeadingNode(server, peers);
    const members = (await leader.run({ ...recoveryApi.raftConfiguration(), token })).data.config.servers;
    if (members.length > expectedCount)
      throw server.makeError('refused', 'the cluster has other nodes', advice);
    if (members.length === expectedCount && members.every(({ voter }) => voter)) return 'all have joined';
    if (trackAlone(members.length === 1) >= FIRST_JOIN_TIMEOUT_MS) return 'none is joining';
    return undefined;
  };
  // A timeout is no error here, because a peer that never joins or votes must not prevent the recovery.
  await poll(check, { everyMs: JOIN_POLL_INTERVAL_MS, timeoutMs: READY_TIMEOUT_MS }, server.signal);
}

/** A server that has received the whole snapshot begins to apply it within this time. */
const APPLY_START_TIMEOUT_MS = 30_000;

/**
 * Uploads the snapshot, and waits until the server has applied it. A failed upload is not thrown right away:
 * if the connection broke at the very end, the server might have the whole snapshot. The upload's error is
 * only thrown if the server stays empty.
 */
async function uploadAndAwaitRestore(
  run: BootstrapRun,
  temporaryKeys: TemporaryKeys,
  { kmsAdvice, progress }: Pick<BootstrapSettings, 'kmsAdvice' | 'progress'>,
): Promise<void> {
  const { server, peers, snapshot, print } = run;
  const leader = await findLeadingNode(server, peers);
  // The temporary Shamir keys never match a snapshot, so such a restore must be forced. With auto-unseal, it
  // is not forced, so that the server first tests whether its KMS can decrypt the snapshot. Otherwise, it
  // would apply the snapshot and never unseal.
  const usesShamir = snapshot.seal?.type === 'shamir';
  const accepts = usesShamir ? 'other keys' : 'only its own keys';
  const { failure } = await leader.upload(snapshot, temporaryKeys.token, accepts, progress);
  if (hasCondition(failure, 'other seal key'))
    throw leader.makeError('restore_failed', 'its KMS cannot decrypt the snapshot', kmsAdvice);
  if (failure && hasCondition(failure, 'upload timeout')) throw failure;

  const trackEmpty = trackDuration(systemClock);
  const explainFailure = () => failure ?? notAppliedError(leader);
  const check = async () => {
    const status = await server.status();
    server.throwIfRemoved(status);
    const state = await readDataState(await findLeadingNode(server, peers), temporaryKeys);
    if (state === 'restored') return 'applied';
    // A server with auto-unseal was active before the upload. So if it is sealed now, or a standby without a
    // leader, assume that applying the snapshot has caused that. `unsealRestoredServer` checks that assumption.
    if (status && isWaitingForKms(status)) return 'applied';
    if (!usesShamir && state === 'unknown' && (await leader.isStandby())) return 'applied';
    if (trackEmpty(state === 'empty') >= APPLY_START_TIMEOUT_MS) throw explainFailure();
    return undefined;
  };
  await leader.pollUntilApplied(check, explainFailure, { snapshot, progress, print });
}

function notAppliedError(server: RecoveryServer): SnapshotError {
  const advice = `${CHECK_LOG_ADVICE}, then run this again`;
  return server.makeError('restore_failed', 'did not apply the snapshot', advice);
}

async function unsealRestoredServer(
  run: BootstrapRun,
  keys: readonly Secret[],
  temporaryKeys: TemporaryKeys,
): Promise<void> {
  const { server, snapshot } = run;
  const { claim } = snapshot;
  const status = await awaitSealStatus(server);
  const usesShamir = status.type === 'shamir';
  if (status.sealed && usesShamir) await enterUnsealKeys(server, status, snapshot, keys);

  const leader = await awaitActiveNode(run);
  if (!usesShamir) {
    // A restart also seals such a server for a moment. After that, it would still be the temporary cluster.
    const tokenState = await ignoreFailure(leader.checkToken(temporaryKeys.token), server.signal);
    if (tokenState === 'valid') throw notAppliedError(leader);
  }

  const { cluster_id: clusterId } = await awaitSealStatus(leader);
  if (claim && clusterId !== claim.cluster_id) {
    const fact = `is cluster ${clusterId}, not ${claim.cluster_id} from the snapshot`;
    throw server.makeError('refused', fact, 'check "addr"');
  }
  await leader.requireWorkingAudit();
}

/** Throws `not_opened` if there are too few keys, and `wrong_unseal_keys` if the server rejects them. */
async function enterUnsealKeys(
  server: RecoveryServer,
  { t: threshold, n: shares }: api.SealStatus,
  { summary: { sealFingerprint } }: Snapshot,
  keys: readonly Secret[],
): Promise<void> {
  const fingerprint = sealFingerprint ? ` (${sealFingerprint.slice(0, 12)})` : '';
  const neededKeys = `${threshold} of ${shares} unseal keys${fingerprint}`;
  if (keys.length < threshold) throw server.makeError('not_opened', `needs ${neededKeys}`);

  const outcome = await server.awaitUnseal(keys, READY_TIMEOUT_MS, () =>
    server.makeError('restore_failed', 'does not process the unseal keys', CHECK_LOG_ADVICE),
  );
  if (outcome === 'wrong keys')
    throw server.makeError('wrong_unseal_keys', `wrong unseal keys: needs ${neededKeys}`);
}

/** Waits for an active node, and returns it. If the server has restarted, a peer can win the election. */
async function awaitActiveNode(run: BootstrapRun): Promise<RecoveryServer> {
  return await pollUntilActive(run, async () => {
    const leader = await findLeadingNode(run.server, run.peers);
    return (await leader.isActive()) ? leader : undefined;
  });
}

/** An election takes less than this, even with raft's default timeouts. */
const NOT_ACTIVE_HINT_DELAY_MS = 20_000;
const NOT_ACTIVE_ADVICE = advise`${CHECK_LOG_ADVICE}. For "failed to setup audit table", create the
    directory of the audit log, and let the server write there. With auto-unseal, restart the server
    afterwards. For "was already created by API", remove that "audit" stanza, and restart the server. For
    "failed to decode plugin entry", see ${guideLink('docs/openbao.md#external-plugins')}`;

/**
 * Waits until `check`, which needs an active node, returns something. A server that cannot load the snapshot's
 * audit devices or plugins never becomes active, and only its log says why. So after a while, this prints what to
 * look for. If the operator removes the cause in time, the bootstrap continues.
 */
async function pollUntilActive<Result>(
  { server, snapshot, print }: BootstrapRun,
  check: () => Promise<Result | undefined>,
): Promise<Result> {
  let status: api.SealStatus | undefined;
  const checkAndWatch = async () => {
    const result = await check();
    if (result !== undefined) return result;
    status = await server.status();
    server.throwIfRemoved(status);
    return undefined;
  };
  const timeoutError = () => {
    if (status) return notActiveError(server, status);
    const advice = `${CHECK_LOG_ADVICE} for the cause, then restart it and run this again`;
    return server.makeError('restore_failed', 'stopped responding', advice);
  };

  const hint = advise`${server.address} is not active yet: ${NOT_ACTIVE_ADVICE}`;
  const hintTimer = setTimeout(() => print?.(hint), NOT_ACTIVE_HINT_DELAY_MS);
  try {
    // A server loads all its entities and mounts before it becomes active.
    return await server.pollUntil(checkAndWatch, READY_TIMEOUT_MS + extraTimeMsFor(snapshot), timeoutError);
  } finally {
    clearTimeout(hintTimer);
  }
}

function notActiveError(server: RecoveryServer, { sealed }: api.SealStatus): SnapshotError {
  const fact = sealed ? 'stays sealed' : 'does not become active';
  return server.makeError('restore_failed', fact, advise`${NOT_ACTIVE_ADVICE}. Then run this again`);
}
