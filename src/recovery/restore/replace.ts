// Sends a snapshot to a running cluster and finds out whether it was restored. The snapshot is sent only
// once, and only the cluster's state decides the result. The response to the upload cannot decide it: an HTTP
// status can come from a proxy, and a connection can break after the last byte.
//
// Two things show the cluster's state. The "proof token" is created right before the upload, so no snapshot
// contains it: once the cluster rejects it, the old state is gone. The canary shows which snapshot the
// cluster has now.

import { Secret } from '../../base/secret.ts';
import { toShellWord } from '../../base/text/shell-word.ts';
import { pause, systemClock, trackDuration } from '../../base/time/clock.ts';
import { MINUTE_MS } from '../../base/units.ts';
import type { Manifest } from '../../core/snapshot/manifest.ts';
import * as api from '../../core/vault/api.ts';
import { findRestoreEvidence } from '../../core/vault/canary.ts';
import { BINARY_NAMES } from '../../core/vault/cluster-facts.ts';
import { hasCondition } from '../../core/vault/errors.ts';
import type { VaultRequest } from '../../core/vault/http/server.ts';
import {
  type Advice,
  advise,
  cli,
  hasCode,
  quotedCommand,
  SnapshotError,
  toExpectedError,
  toSnapshotError,
} from '../../errors.ts';
import { withCanaryAccess } from '../../selection/live-canary.ts';
import type { Snapshot } from '../../selection/read-snapshot.ts';
import type { Recovery } from '../recovery.ts';
import * as recoveryApi from '../recovery-api.ts';
import { RecoveryServer } from '../recovery-server.ts';
import { findEngine } from '../secrets/kv.ts';
import type { RestoreTarget } from './target.ts';

export interface ProofToken {
  readonly token: Secret;
  /**
   * The token's accessor, which is not secret. With it, the operator can look up whether the token exists.
   */
  readonly accessor: string;
  readonly expiresAt: Date;
}

const PROOF_TOKEN_TTL = '6h';

/**
 * The proof token is a wrapping token, because every operator can create one, even with a batch token or
 * without the "default" policy. It also outlives the operator's token, which might expire during the restore.
 */
export async function createProofToken({ server, token }: RestoreTarget): Promise<ProofToken> {
  const { wrap_info: wrapping } = await server.run({
    ...recoveryApi.wrapRaftConfiguration(PROOF_TOKEN_TTL),
    token,
  });
  const proof = {
    token: new Secret(wrapping.token),
    accessor: wrapping.accessor,
    expiresAt: new Date(Date.now() + wrapping.ttl * 1000),
  };
  // If something blocks this lookup, the restore must not begin, because its result would stay unknown.
  await server.run(api.lookUpWrappingToken(wrapping.token));
  return proof;
}

/**
 * Uploads the snapshot, and waits until the cluster's old state is gone. Then it reads the canary. Returns
 * undefined if the canary confirms that the cluster has this snapshot, or else the reason for the doubt.
 * Every error says what is known about the cluster's state.
 */
export async function replaceState(
  recovery: Recovery,
  snapshot: Snapshot,
  target: RestoreTarget,
  { proof, wasRekeyed }: { readonly proof: ProofToken; readonly wasRekeyed: boolean },
): Promise<string | undefined> {
  const { server, token } = target;
  // This time is by the server's clock, because it is compared with the time of the canary.
  const sentAtMs = Date.now() - (server.server.skewMs ?? 0);
  try {
    const accepts = wasRekeyed ? 'other keys' : 'only its own keys';
    const { failure, isSent } = await server.upload(snapshot, token, accepts, recovery.progress);
    const graceMs = chooseGraceMs(failure, isSent);
    await awaitOldStateGone(recovery, snapshot, target, proof, { failure, graceMs });
    return await compareCanary(recovery, snapshot, { sentAtMs, graceMs });
  } catch (error) {
    if (hasCode(error, 'refused')) throw error;
    throw explainUnknownState(toSnapshotError(error), target, proof);
  }
}

/**
 * How long to keep watching the server after a failed upload. If the server has received the whole snapshot
 * anyway, it begins to apply the snapshot within this time, and stops responding while it does.
 */
const GRACE_AFTER_FAILURE_MS = 30_000;
const GRACE_AFTER_SUCCESS_MS = 2 * MINUTE_MS;

/** Returns the grace period: how long after the upload the server might still begin to apply the snapshot. */
function chooseGraceMs(failure: SnapshotError | undefined, isSent: boolean): number {
  if (failure === undefined) return GRACE_AFTER_SUCCESS_MS;
  if (!isSent || isRefusalByVault(failure) || hasCondition(failure, 'upload timeout')) return 0;
  return GRACE_AFTER_FAILURE_MS;
}

/**
 * Returns whether Vault itself has refused the upload. If so, nothing was changed. Any other error status
 * might come from a proxy, and then Vault might have received the snapshot anyway.
 */
function isRefusalByVault({ code, httpStatus = 0 }: SnapshotError): boolean {
  return httpStatus >= 300 && httpStatus < 500 && code !== 'vault_unreachable';
}

/**
 * Waits until the cluster rejects `proof`. Throws if the cluster keeps accepting that token for `graceMs`.
 * `failure` is the upload's error, if any.
 */
async function awaitOldStateGone(
  recovery: Recovery,
  snapshot: Snapshot,
  target: RestoreTarget,
  proof: ProofToken,
  { failure, graceMs }: { readonly failure: SnapshotError | undefined; readonly graceMs: number },
): Promise<void> {
  const { server, nodeUrls } = target;
  const { address } = server;
  const trackOldState = trackDuration(systemClock);
  const unsealer = new Unsealer(server, recovery);
  // All nodes are watched, because after a restart of the leader, another node can become active.
  const peers = nodeUrls.map((url) => new RecoveryServer(server.server.peer(url), server.signal));
  const nodes = [server, ...peers];

  const checkState = async () => {
    await unsealer.unsealIfNeeded();
    const areActive = await Promise.all(nodes.map((node) => node.isActive()));
    const activeNode = nodes.find((_, index) => areActive[index]);
    const proofState = activeNode ? await activeNode.checkWrappingToken(proof.token) : 'unknown';
    // A rejected token only proves the restore if the token has not expired, because the old state would
    // reject an expired token, too.
    if (proofState === 'invalid' && new Date() < proof.expiresAt) return 'gone';

    const hasOldState = proofState === 'valid';
    const oldStateMs = trackOldState(hasOldState);
    if (hasOldState && oldStateMs >= graceMs) throw explainUnchangedState(target, failure);
    return undefined;
  };
  const timeoutError = () => {
    const fact = unsealer.isWaitingForOperator ? 'is sealed' : 'the restore timed out';
    return new SnapshotError('restore_failed', fact, { subject: address });
  };

  try {
    await server.pollUntilApplied(checkState, timeoutError, { ...recovery, snapshot });
  } finally {
    for (const peer of peers) peer.server.close();
  }
}

/** Unseals a server with Shamir keys that is sealed during the restore, for example after a restart. */
class Unsealer {
  /** Whether the server is sealed and our keys cannot unseal it, so that the operator has to. */
  isWaitingForOperator = false;
  readonly #server: RecoveryServer;
  readonly #recovery: Recovery;

  constructor(server: RecoveryServer, recovery: Recovery) {
    this.#server = server;
    this.#recovery = recovery;
  }

  async unsealIfNeeded(): Promise<void> {
    const server = this.#server;
    const { unseal, print } = this.#recovery;
    const status = await server.status();
    if (!status?.sealed || status.type !== 'shamir') {
      this.isWaitingForOperator = false;
      return;
    }
    // Do not try our keys again while operators unseal the server: each try resets the keys they have
    // entered.
    if (this.isWaitingForOperator) return;

    const hasEnoughKeys = unseal.keys.length >= status.t;
    this.isWaitingForOperator = !hasEnoughKeys || (await server.tryUnseal(unseal.keys)) === 'wrong keys';
    if (this.isWaitingForOperator)
      print(`${server.address} is sealed: unseal it, and this command will continue`);
  }
}

/**
 * Checks that the cluster has our snapshot, and not a snapshot that another host has restored at the same
 * time. It reads the canary. Returns undefined if the canary matches, or the reason if the canary cannot
 * tell. Throws if the canary is still another snapshot's after `graceMs`.
 */
async function compareCanary(
  recovery: Recovery,
  { name, manifest, claim }: Snapshot,
  { sentAtMs, graceMs }: { readonly sentAtMs: number; readonly graceMs: number },
): Promise<string | undefined> {
  const { signal } = recovery;
  const canary = claim?.canary;
  // `trackWait(true)` returns the time since its first call. A `graceMs` of 0 means that our upload has
  // certainly failed, so someone else's restore has replaced the old state. Then the loop is skipped, and the
  // error below is thrown right away.
  const trackWait = trackDuration(systemClock);
  let lastReadError: SnapshotError | undefined;
  while (trackWait(true) < graceMs) {
    if (!canary) return 'the snapshot has no canary';
    const compare = async (ask: VaultRequest) => {
      await requireKvEngine(recovery, ask, canary);
      return await findRestoreEvidence(ask, canary, sentAtMs);
    };
    try {
      const evidence = await withCanaryAccess(recovery, compare, signal);
      if (evidence === 'overwritten') return 'the canary was replaced by a newer one';
      // A manifest without a valid signature can reveal another restore, but cannot rule one out.
      if (evidence === 'restored') return manifest ? undefined : 'the snapshot is not signed';
      lastReadError = undefined;
    } catch (thrown) {
      lastReadError = toExpectedError(thrown, signal);
      if (!lastReadError.isRetryable) return lastReadError.message;
    }
    // Retry, because the server might not be ready yet, or might apply our snapshot after the other host's.
    await pause(1_000, signal);
  }

  if (lastReadError) return lastReadError.message;
  throw new SnapshotError('refused', `another restore has replaced the data, not ${name}`, {
    advice: 'find out who is restoring this cluster. Agree with them on a snapshot before you run this again',
  });
}

/**
 * Throws unless the canary secret that the manifest names is in a KV engine. A forged manifest could name any
 * path, such as a path that creates database credentials when it is read. The canary path from our own
 * configuration is trusted, so it is not checked. If its engine is missing, the caller takes that as a sign
 * that another snapshot was restored.
 */
async function requireKvEngine(
  { loaded }: Recovery,
  ask: VaultRequest,
  canary: NonNullable<Manifest['canary']>,
): Promise<void> {
  const { mount, path } = canary;
  const namespace = canary.namespace ?? undefined;
  const configured = loaded.values.canary;
  if (configured?.mount === mount && configured.path === path && configured.namespace === namespace) return;

  const engine = await findEngine({ ask, namespace }, `${mount}/${path}`);
  if (engine?.mount !== `${mount}/` || engine.kind === 'keys')
    throw new SnapshotError('refused', "the canary's mount in the manifest is not a KV secrets engine");
}

function explainUnchangedState(
  { server, cluster }: RestoreTarget,
  failure: SnapshotError | undefined,
): SnapshotError {
  // Vault's own message recommends forcing the restore, after which the cluster could not unseal.
  if (cluster.seal_type !== 'shamir' && hasCondition(failure, 'other seal key'))
    return new SnapshotError('refused', 'nothing was changed: its KMS cannot decrypt the snapshot', {
      subject: server.address,
      cause: failure,
      advice:
        'enable the version of the KMS key that the cluster used at that time, then run this again. ' +
        'If it is lost, bootstrap a new cluster with the emergency kit',
    });
  const reason = failure?.message ?? 'it did not apply the snapshot';
  return new SnapshotError('refused', `nothing was changed: ${reason}`, {
    subject: server.address,
    cause: failure,
    advice: failure ? adviseOnFailedUpload(failure) : "check the server's log, then run this again",
  });
}

function adviseOnFailedUpload({ httpStatus, code, parts: { advice } }: SnapshotError): Advice {
  if (httpStatus === undefined) return advice;
  if (code === 'vault_denied')
    return 'give your token "update" on sys/storage/raft/snapshot and sys/storage/raft/snapshot-force';
  const isFromProxy = code === 'vault_unreachable' || httpStatus === 502 || httpStatus === 504;
  if (isFromProxy || code === 'vault_no_leader')
    return 'set "addr" to the leader, not to a proxy or load balancer, then run this again';
  return advice;
}

function explainUnknownState(
  error: SnapshotError,
  { server, cluster }: RestoreTarget,
  { accessor }: ProofToken,
): SnapshotError {
  const program = BINARY_NAMES[cluster.product];
  return error.reworded({
    fact: `${error.fact}; ${server.address} has either its old state or the restored one`,
    advice: advise`unseal it if it is sealed, then run
        ${quotedCommand(`${program} token lookup -accessor ${toShellWord(accessor)}`)}: only the old state contains this
        token. If it is gone, run ${cli('snapshot')}`,
  });
}
