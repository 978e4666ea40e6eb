import { formatDuration, formatTime, MINUTE_MS } from '../../base/units.ts';
import { describeRetainDifference } from '../../core/cluster/lower-retain.ts';
import { type ClusterState, toFailure } from '../../core/cluster/state/cluster-state.ts';
import { CREDENTIAL_NAMES, needsAttention, toCredentialError } from '../../core/vault/auth/expiry.ts';
import { advise, cli } from '../../errors.ts';
import { addReload, addRetry, withRetrySteps } from './fix.ts';
import { draftProblem, type ProblemDraft } from './problem.ts';

export function* checkNode(state: ClusterState, now: Date): Generator<ProblemDraft> {
  yield* checkToken(state);
  yield* checkCredentials(state);
  yield* checkKeys(state);
  yield* checkDisks(state);
  yield* checkClock(state);
  yield* checkRetain(state, now);
}

function* checkToken(state: ClusterState): Generator<ProblemDraft> {
  const { node, role, vault } = state;
  // While Vault is unavailable, no login can succeed, and the outage is the problem.
  if (!vault.token_failure || vault.failure) return;
  const failure = withRetrySteps(vault.token_failure, state);
  const expiresAt = vault.token_expires_at;
  if (expiresAt) {
    const expires = expiresAt <= state.at ? 'has expired' : `expires at ${formatTime(new Date(expiresAt))}`;
    yield draftProblem('token', failure, { prefix: `Vault token on ${node} ${expires}: ` });
    return;
  }
  // If a snapshot has failed first, its problem already shows the cause. A snapshot that fails later does not
  // replace this problem, because the alert would then be resolved while the login still fails.
  const snapshotFailure = role === 'leader' ? state.jobs.snapshot?.failure : undefined;
  if (snapshotFailure && snapshotFailure.since <= vault.token_failure.since) return;
  yield draftProblem('token', failure, { prefix: `${node} cannot log in to Vault: ` });
}

/** This uses the time of the last check, because a credential might have been replaced since then. */
function* checkCredentials(state: ClusterState): Generator<ProblemDraft> {
  const checkedAt = new Date(state.at);
  for (const credential of state.credentials ?? []) {
    const { kind, warn_at = state.at } = credential;
    if (!needsAttention(credential, checkedAt)) continue;
    const failure = toFailure(toCredentialError(credential, checkedAt), new Date(warn_at));
    const prefix = `${CREDENTIAL_NAMES[kind]} on ${state.node} `;
    yield draftProblem(kind, withRetrySteps(failure, state), { prefix });
  }
}

function* checkKeys(state: ClusterState): Generator<ProblemDraft> {
  if (!state.key_failure) return;
  const prefix = `${state.node} cannot sign or encrypt snapshots if it becomes the leader: `;
  yield draftProblem('access', withRetrySteps(state.key_failure, state), { prefix });
}

function* checkDisks(state: ClusterState): Generator<ProblemDraft> {
  const prefix = `${state.node} is running out of disk space: `;
  for (const { destination, shortage } of state.disks ?? []) {
    if (!shortage) continue;
    const details = { prefix, ...(destination && { destination }) };
    yield draftProblem('disk_space', withRetrySteps(shortage, state, 'check'), details);
  }
}

function* checkClock({ node, at: checkedAt, vault }: ClusterState): Generator<ProblemDraft> {
  const skewMs = Math.abs(vault.skew_ms ?? 0);
  if (skewMs > MINUTE_MS) {
    const fact = `clock skew between Vault and ${node}: ${formatDuration(skewMs)}`;
    const advice = 'correct the wrong clock: snapshot names and retention depend on the time';
    yield draftProblem('clock', { code: 'failed', fact, advice, since: checkedAt });
  }
}

/** The leader needs no such check, because its own rule applies at once if it keeps more. */
function* checkRetain(state: ClusterState, now: Date): Generator<ProblemDraft> {
  if (state.role !== 'standby') return;
  const change = addReload('set the same "retain" on all nodes', state);
  const record = advise`${change}. If you have changed it on the leader, run ${cli('snapshot')} there`;
  const advice = addRetry(record, state, 'check');
  for (const destination of state.destinations) {
    const difference = describeRetainDifference(destination, state.node, now);
    if (!difference) continue;
    const cause = { ...difference, code: 'failed', advice } as const;
    yield draftProblem('lower_retain', cause, { destination: destination.name });
  }
}
