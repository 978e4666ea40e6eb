// Finds out whether this node's credentials will keep working. A working token says nothing about that: it can
// still be renewed after its secret ID has expired, so the snapshots would only stop at the next restart.
//
// The checks use the token that the session already has. They never make it log in, because a secret ID can
// have a limited number of uses. The only login here is the daily test, for which the operator has to declare
// that the uses are unlimited.

import { hash, randomInt } from 'node:crypto';
import { timedOut, unlessAborted, withTimeout } from '../../../base/async/timeout.ts';
import type { SecretSource } from '../../../base/secret.ts';
import { DAY_MS, HOUR_MS, MINUTE_MS, WEEK_MS } from '../../../base/units.ts';
import { isSystemdCredential } from '../../../configuration/local-secrets.ts';
import { authMethodOf } from '../../../configuration/login.ts';
import { hasCode, ignoreCodes, throwIfAborted, toSnapshotError } from '../../../errors.ts';
import * as api from '../api.ts';
import { readClientCertificate } from '../http/tls.ts';
import { type CredentialState, needsAttention, planWarning } from './expiry.ts';
import type { AppRoleLogin } from './login.ts';
import type { ActiveToken, Session, SessionDeps } from './session.ts';

type Finding = Omit<CredentialState, 'kind' | 'checksum' | 'needs_restart'>;

/** `unchecked` keeps what was known before, and `no end in sight` clears it. */
type Outcome = Finding | 'unchecked' | 'no end in sight';

/** A result that is reused until a time on the monotonic clock, as long as the secret stays the same. */
interface Remembered<Result> {
  readonly secretHash: string;
  readonly untilMs: number;
  readonly result: Result;
}

/** The checks run this often. While a credential needs attention, they run on every call. */
const CHECK_INTERVAL_MS = HOUR_MS;
const RETRY_MS = 5 * MINUTE_MS;
/** How long Vault locks a role by default. */
const LOCKOUT_MS = 15 * MINUTE_MS;

export class CredentialMonitor {
  readonly #session: Session;
  readonly #deps: SessionDeps;
  /** The secret ID is not looked up before this time on the monotonic clock. */
  #nextLookupMs = 0;
  /** The hash of the secret ID at the last attempt. A different one in its file is looked up right away. */
  #lastSecretHash: string | undefined;
  #testLogin: Remembered<Finding> | undefined;
  #tokenEnd: Remembered<Promise<number | undefined>> | undefined;

  constructor(session: Session, deps: SessionDeps) {
    this.#session = session;
    this.#deps = deps;
  }

  /**
   * Returns the state of each credential that can end. If one cannot be checked now, it keeps its `previous`
   * state, so that an outage or a restart resolves no alert. Without one, it is `not checked`. Only rejects if
   * the signal aborts.
   */
  async check(
    previous: readonly CredentialState[],
    timeoutMs: number,
    signal: AbortSignal,
  ): Promise<readonly CredentialState[]> {
    const checkKind = async (
      kind: CredentialState['kind'],
      check: (
        known: CredentialState | undefined,
        signal: AbortSignal,
      ) => Promise<CredentialState | undefined>,
    ): Promise<CredentialState | undefined> => {
      const known = previous.find((credential) => credential.kind === kind);
      const timeoutError = () => timedOut('vault: checking a credential timed out');
      try {
        return await withTimeout(signal, timeoutMs, timeoutError, (timeout) =>
          unlessAborted(check(known, timeout), timeout),
        );
      } catch (error) {
        throwIfAborted(signal);
        const err = toSnapshotError(error);
        this.#deps.log.debug({ event: 'credential_check_failed', kind, err }, 'cannot check a credential');
        if (known && known.status !== 'not checked') return known;
        return { kind, status: 'not checked', reason: err.message };
      }
    };
    const states = await Promise.all([
      checkKind('secret_id', (known, timeout) => this.#checkSecretId(known, timeout)),
      checkKind('token', (known, timeout) => this.#checkToken(known, timeout)),
      checkKind('client_certificate', () => this.#checkCertificate()),
    ]);
    return states.filter((state) => state !== undefined);
  }

  /** Lets the next check repeat a test login that has failed, because the role might have been repaired. */
  forgetRejection(): void {
    if (this.#testLogin?.result.status === 'rejected') this.#testLogin = undefined;
  }

  async #checkSecretId(known: CredentialState | undefined, signal: AbortSignal) {
    const { settings, clock } = this.#deps;
    const source = settings.secret_id;
    if (authMethodOf(settings) !== 'approle' || source === undefined) return undefined;
    const isUrgent = known !== undefined && needsAttention(known, clock.now());
    const isDue = isUrgent || clock.monotonicMs() >= this.#nextLookupMs;
    if (!isDue && !(await this.#hasFileChanged(source))) return known;

    const active = this.#session.activeToken;
    const isWrapped = settings.vault_auth_options?.wrapped === true;
    if (active) this.#nextLookupMs = clock.monotonicMs() + RETRY_MS;
    let secretId: string;
    try {
      secretId = await readText(source);
      if (active) this.#lastSecretHash = hash('sha256', secretId);
    } catch (error) {
      // Without a token, the failed login reports this. A secret store has its own alerts.
      if (!active || !source.path || !hasCode(error, 'secret_unavailable')) throw error;
      const finding = { ...this.#failingNow('unreadable'), reason: toSnapshotError(error).message };
      return toState('secret_id', source, '', finding, known);
    }

    let outcome: Outcome = 'unchecked';
    if (active?.appRole) {
      outcome = isWrapped
        ? await this.#examineWrapped(secretId, active, active.appRole, signal)
        : await this.#examineSecretId(secretId, active, active.appRole, signal);
      this.#nextLookupMs = clock.monotonicMs() + CHECK_INTERVAL_MS;
    }
    return toState('secret_id', source, secretId, outcome, known);
  }

  /** An unreadable file counts as unchanged, because it can be missing for a moment while it is replaced. */
  async #hasFileChanged(source: SecretSource): Promise<boolean> {
    const secretId = source.path && (await ignoreCodes(readText(source), 'secret_unavailable'));
    return !!secretId && hash('sha256', secretId) !== this.#lastSecretHash;
  }

  async #examineSecretId(
    secretId: string,
    active: ActiveToken,
    login: AppRoleLogin,
    signal: AbortSignal,
  ): Promise<Outcome> {
    const { role_id, vault_auth_options } = this.#deps.settings;
    // If the role has changed since the login, its name is unknown, and the former role lacks this secret ID.
    const isSameRole = role_id !== undefined && (await readText(role_id)) === login.roleId.reveal();
    if (!isSameRole) return 'unchecked';
    const finding = await this.#lookUp(secretId, active, login, signal);
    if (finding.status !== 'unknown' || !vault_auth_options?.unlimited_uses) return finding;
    return { ...finding, ...(await this.#logInDaily(secretId, active, login, signal)) };
  }

  /**
   * Each start needs a new wrapping token anyway, so it is no problem if the unwrapped secret ID ends. That
   * only matters if the token reaches its maximum TTL, and no new wrapping token is waiting.
   */
  async #examineWrapped(
    wrappingToken: string,
    active: ActiveToken,
    login: AppRoleLogin,
    signal: AbortSignal,
  ): Promise<Outcome> {
    const secretId = this.#deps.unwrapped?.get(wrappingToken);
    if (secretId === undefined) return 'no end in sight';
    const { status, expires_at } = await this.#lookUp(secretId, active, login, signal);
    if (status !== 'gone' && expires_at === undefined) return 'no end in sight';
    const endMs = await this.#findTokenEnd(active, signal);
    if (endMs === undefined || (expires_at && Date.parse(expires_at) > endMs)) return 'no end in sight';
    const lifetimeMs = endMs - this.#toWallClock(active.obtainedAtMs);
    return { status: 'needs wrapping token', ...planWarning('secret_id', endMs, lifetimeMs) };
  }

  /** A lookup uses up nothing, and does not count toward the lockout of the role. */
  async #lookUp(
    secretId: string,
    { token }: ActiveToken,
    { mount, roleName }: AppRoleLogin,
    signal: AbortSignal,
  ): Promise<Finding> {
    const server = await this.#deps.findServer(signal);
    const path = `auth/${mount}/role/${roleName}/secret-id/lookup`;
    // Ask for the permission first, because a denied lookup could also mean that the token was revoked.
    const granted = await server.run({ ...api.capabilities(path), token }, signal);
    if (!granted.includes('update')) return { status: 'unknown', lookup_path: path };

    const { data } = await server.run({ ...api.lookUpSecretId(path, secretId), token }, signal);
    if (!data) return this.#failingNow('gone');
    // The field `secret_id_ttl` is not used, because it shows the TTL before Vault has cut it to the maximum.
    const endMs = Date.parse(data.expiration_time);
    const lifetimeMs = endMs - Date.parse(data.creation_time);
    // Vault gives a secret ID without a TTL an expiration time in the year 1.
    const expiry = lifetimeMs > 0 ? planWarning('secret_id', endMs, lifetimeMs) : {};
    // A secret ID for a single login that is still unused was put there for the next start.
    const isLastUse = data.secret_id_num_uses === 1 && data.last_updated_time !== data.creation_time;
    const isExpiring = needsAttention(expiry, this.#deps.clock.now());
    return isLastUse && !isExpiring
      ? { ...expiry, ...this.#failingNow('last use') }
      : { status: 'valid', ...expiry };
  }

  /** Tests the secret ID with a login, unless that was done within a day, and revokes the extra token. */
  async #logInDaily(
    secretId: string,
    active: ActiveToken,
    { mount, roleId, secretId: usedSecretId }: AppRoleLogin,
    signal: AbortSignal,
  ): Promise<Finding> {
    const { clock, findServer } = this.#deps;
    const nowMs = clock.monotonicMs();
    const secretHash = hash('sha256', secretId);
    const last = this.#testLogin?.secretHash === secretHash ? this.#testLogin : undefined;
    const hasSessionUsedIt = usedSecretId.reveal() === secretId && nowMs - active.obtainedAtMs < DAY_MS;
    if (hasSessionUsedIt) return { status: 'accepted' };
    if (last && nowMs < last.untilMs) return last.result;

    // The token still works, so a rejection is not retried before the next day either. The nodes drift apart
    // by a random time, because their failed logins add up.
    const remember = (result: Finding, forMs = DAY_MS - randomInt(2 * HOUR_MS)) => {
      this.#testLogin = { secretHash, untilMs: nowMs + forMs, result };
      return result;
    };
    // If the login gets no response, it might still have counted, so it is not repeated right away.
    remember(last?.result ?? { status: 'unknown' }, CHECK_INTERVAL_MS);
    const body = { role_id: roleId.reveal(), secret_id: secretId };
    try {
      const extra = await this.#session.requestToken(
        await findServer(signal),
        { command: 'approleLogin', mount, body },
        signal,
      );
      await this.#session.revoke(extra, signal);
      return remember({ status: 'accepted' });
    } catch (error) {
      if (!hasCode(error, 'vault_login_failed')) throw error;
      const { fact, httpStatus } = toSnapshotError(error);
      // The status 403 means that the role is locked, which ends by itself.
      const isLocked = httpStatus === 403;
      return remember({ ...this.#failingNow('rejected'), reason: fact }, isLocked ? LOCKOUT_MS : undefined);
    }
  }

  /** A token from our own login needs no check, because the session replaces it. */
  async #checkToken(known: CredentialState | undefined, signal: AbortSignal) {
    const { settings, clock } = this.#deps;
    const method = authMethodOf(settings);
    const source = method === 'token_file' ? settings.token_path : settings.token;
    if ((method !== 'token' && method !== 'token_file') || source === undefined) return undefined;

    const examine = async (active: ActiveToken) => {
      const outcome = await this.#examineToken(active, source, signal);
      return toState('token', source, active.token?.reveal() ?? '', outcome, known);
    };
    const active = this.#session.activeToken;
    if (!active) return known && toState('token', source, await readText(source), 'unchecked', known);
    const state = await examine(active);
    if (!state || !needsAttention(state, clock.now())) return state;
    // The session only reads the source once a minute, so a new token might already be there.
    return await examine(await this.#session.getValidToken(signal));
  }

  async #examineToken(active: ActiveToken, source: SecretSource, signal: AbortSignal): Promise<Outcome> {
    const { creation, ttlMs, isRenewable, expiresAtMs } = active;
    // This also happens if the token has expired.
    if (creation === undefined) return { status: 'not checked', reason: 'Vault has refused to look it up' };
    if (ttlMs === 0) return 'no end in sight';

    // A program that has logged in for this token, such as Vault Agent, logs in again shortly before it ends.
    if (creation.isByLogin && !source.literal) {
      if (isRenewable) return 'no end in sight';
      return {
        status: 'valid',
        ...planWarning('rotated token', this.#toWallClock(expiresAtMs), creation.ttlMs),
      };
    }
    const endMs = (await this.#findTokenEnd(active, signal)) ?? creation.explicitEndMs;
    if (endMs === undefined) return 'no end in sight';
    return { status: 'valid', ...planWarning('token', endMs, endMs - creation.atMs) };
  }

  /** Returns when the token ends in spite of all renewals, if that is known or within the next week. */
  async #findTokenEnd(active: ActiveToken, signal: AbortSignal): Promise<number | undefined> {
    if (active.ttlMs === 0) return undefined;
    if (!active.isRenewable) return this.#toWallClock(active.expiresAtMs);
    const nowMs = this.#deps.clock.monotonicMs();
    const secretHash = hash('sha256', active.token?.reveal() ?? '');
    const last = this.#tokenEnd?.secretHash === secretHash ? this.#tokenEnd : undefined;
    if (last && nowMs < last.untilMs) return await last.result;

    const result = this.#session
      .measureRemainingLife(active, WEEK_MS + DAY_MS, signal)
      .then((remainingMs) =>
        remainingMs === undefined ? undefined : this.#toWallClock(nowMs + remainingMs),
      );
    // A failure is remembered, too. Otherwise, it would look like a token without an end until the retry.
    this.#tokenEnd = { secretHash, untilMs: nowMs + RETRY_MS, result };
    const endMs = await result;
    this.#tokenEnd = { secretHash, untilMs: nowMs + DAY_MS, result };
    return endMs;
  }

  async #checkCertificate(): Promise<CredentialState | undefined> {
    const { addr = [], tls } = this.#deps.settings;
    const usesTls = [addr].flat().some((url) => !/^(http|unix):/.test(url));
    if (!tls?.client_cert || !usesTls) return undefined;
    const { validFromDate, validToDate } = await readClientCertificate(tls.client_cert);
    const endMs = validToDate.getTime();
    const expiry = planWarning('certificate', endMs, endMs - validFromDate.getTime());
    return { kind: 'client_certificate', status: 'valid', ...expiry };
  }

  #failingNow(status: Finding['status']): Finding {
    return { status, warn_at: this.#deps.clock.now().toISOString() };
  }

  #toWallClock(monotonicMs: number): number {
    const { clock } = this.#deps;
    return clock.now().getTime() + monotonicMs - clock.monotonicMs();
  }
}

async function readText(source: SecretSource): Promise<string> {
  return (await source.read()).reveal().trim();
}

/** Combines the outcome of a check with what was `known`, which only counts if the secret is the same. */
function toState(
  kind: CredentialState['kind'],
  source: SecretSource,
  secret: string,
  outcome: Outcome,
  known: CredentialState | undefined,
): CredentialState | undefined {
  const checksum = hash('sha256', secret).slice(0, 4);
  const before = known?.checksum === checksum ? known : undefined;
  if (outcome === 'unchecked') return before;
  if (outcome === 'no end in sight') return undefined;
  if (outcome.status === 'not checked' && before) return before;
  // A failure keeps the time at which it began. The warning about an expiry follows from that expiry alone.
  const isFailure = outcome.status !== 'valid' && outcome.status !== 'needs wrapping token';
  const warn_at =
    isFailure && outcome.warn_at ? [outcome.warn_at, before?.warn_at].sort()[0] : outcome.warn_at;
  return { kind, ...outcome, warn_at, checksum, needs_restart: isSystemdCredential(source) || undefined };
}
