// This folder provides the token for requests to Vault. A token is either from a *login* with an auth method
// such as AppRole, or *configured* with `token` or `token_path`. Both kinds are renewed. Only a token from a
// login can be replaced by logging in again, and only that kind is revoked at the end. A configured token is
// replaced when its source, such as a file, has a new token.
//
// - `session.ts` keeps one token valid, with a *background loop*, which the code calls maintenance.
// - `login.ts` performs a single login, and `auth-methods.ts` builds its request.
// - `login-backoff.ts` delays the next login after a rejection, so that Vault does not lock the role.
// - `explain-denial.ts` finds out why Vault has denied a request.
// - `explain-rejection.ts` says how to recover from a rejected login.
// - `credential-monitor.ts` finds out when the credentials will stop working, and `expiry.ts` when to warn.

import { retryDelayMs } from '../../../base/async/retry.ts';
import {
  anySignal,
  NEVER_ABORTED,
  timedOut,
  unlessAborted,
  withTimeout,
} from '../../../base/async/timeout.ts';
import type { Log } from '../../../base/log.ts';
import type { Secret } from '../../../base/secret.ts';
import { type Clock, waitFor } from '../../../base/time/clock.ts';
import { HOUR_MS, MINUTE_MS } from '../../../base/units.ts';
import { authMethodOf, authMethodRulesOf, type LoginSettings } from '../../../configuration/login.ts';
import { hasCode, ignoreCodes, type SnapshotError, toSnapshotError } from '../../../errors.ts';
import * as api from '../api.ts';
import { vaultError } from '../errors.ts';
import type { RunCommand, Server, VaultRequest } from '../http/server.ts';
import type { LoginRequest } from './auth-methods.ts';
import { explainDenial } from './explain-denial.ts';
import { explainRejection } from './explain-rejection.ts';
import { authenticate, type LoginDeps, readCredentials, type TokenInfo } from './login.ts';
import { type BackoffDeps, LoginBackoff } from './login-backoff.ts';

/**
 * The background loop checks the token at least this often. That way, it notices a new token in the token
 * file, or that the token has expired while this host was suspended.
 */
const CHECK_INTERVAL_MS = 60_000;
/**
 * The pause after each renewal. Without it, a token with a very short TTL would cause a flood of renewals.
 */
const PAUSE_AFTER_RENEWAL_MS = 1_000;
/** After this many denied renewals in a row, a token is expected to expire, so that the operator is warned. */
const MAX_DENIED_RENEWALS = 3;
const LOOKUP_RETRY_MS = 5 * MINUTE_MS;
const CLOSE_TIMEOUT_MS = 5_000;
/**
 * These errors mean that Vault is unavailable, not that the token is bad. So any successful request proves
 * that such a problem is over.
 */
const OUTAGE_CODES = ['vault_sealed', 'vault_unreachable', 'vault_no_leader'] as const;

export interface SessionDeps extends LoginDeps, BackoffDeps {
  readonly settings: LoginSettings;
  readonly clock: Clock;
  readonly log: Log;
  findServer(signal: AbortSignal): Promise<Server>;
}

export interface ActiveToken extends TokenInfo {
  /** When the session got the token, on the monotonic clock. */
  readonly obtainedAtMs: number;
  /** When the token expires, on the monotonic clock. */
  readonly expiresAtMs: number;
  /** Whether the token might still have the long TTL that `measureRemainingLife` has asked for. */
  readonly needsTtlReset?: boolean;
  /** How many renewals in a row Vault has denied. */
  readonly deniedRenewals?: number;
}

export interface VaultAccess {
  readonly server: Server;
  readonly token: Secret | undefined;
  readonly ask: VaultRequest;
  readonly run: RunCommand;
}

interface TokenProblem {
  readonly error: SnapshotError;
  readonly sinceMs: number;
}

/**
 * Owns one token: renews it as long as possible, then replaces it, and revokes it at the end.
 *
 * Any number of `withToken` calls run at the same time as the background loop, and there is no lock. So
 * every field can change during an `await`. These rules make that safe:
 *
 * 1. At most one login runs at a time. Always log in through `#login`, which shares it among all callers.
 * 2. A method keeps working with the `ActiveToken` that it has read, which is never modified. Before it
 *    replaces or updates that token, it checks that the token is still the one in `#active`. See `#replace`
 *    and `#updateToken`.
 * 3. No new login starts after `close` was called, because nobody would revoke its token.
 */
export class Session {
  readonly #deps: SessionDeps;
  /** `close` aborts this, which ends the background loop and prevents further logins. */
  readonly #stop = new AbortController();

  /** The current token. Only `#startLogin`, `#updateToken` and `close` change this field. */
  #active: ActiveToken | undefined;
  /** The login in progress, which all callers share. Only `#login` changes this field. */
  #pendingLogin: Promise<ActiveToken> | undefined;
  readonly #backoff: LoginBackoff;
  /**
   * Until this time on the monotonic clock, a denied request does not replace a token that is still valid.
   * `#isWorthReplacing` sets the time, and `resetLoginBackoff` clears it.
   */
  #keepTokenUntilMs = 0;

  /** The background loop, which renews the token. `keepAlive` starts it only once. */
  #maintenance: Promise<void> | undefined;
  /** Aborting this ends the current pause of the background loop. Each round gets a new controller. */
  #wakeMaintenance = new AbortController();
  /**
   * Why the background loop cannot renew or replace the token. Only that loop sets this field. Any successful
   * login clears it. If the problem is that Vault was unavailable, any successful request clears it, too. The
   * problem is only reported, and never blocks a request.
   */
  #problem: TokenProblem | undefined;

  constructor(deps: SessionDeps) {
    this.#deps = deps;
    this.#backoff = new LoginBackoff(deps);
  }

  /** The current token. Reading it causes no login. */
  get activeToken(): ActiveToken | undefined {
    return this.#active;
  }

  /** Undefined if there is no token, or if the token does not expire. */
  get expiresAt(): Date | undefined {
    const { clock } = this.#deps;
    if (!this.#active?.ttlMs) return undefined;
    return new Date(clock.now().getTime() + this.#active.expiresAtMs - clock.monotonicMs());
  }

  /**
   * The error that keeps the token from being renewed or replaced. It is undefined until the problem has
   * lasted for a minute, so that a short outage is not reported.
   */
  get tokenError(): SnapshotError | undefined {
    if (this.#problem === undefined) return undefined;
    const durationMs = this.#deps.clock.monotonicMs() - this.#problem.sinceMs;
    return durationMs < CHECK_INTERVAL_MS ? undefined : this.#problem.error;
  }

  get hasWorkingToken(): boolean {
    return this.#active !== undefined && this.#problem === undefined;
  }

  /** Allows the next login immediately, because the credentials might have been fixed. */
  resetLoginBackoff(): void {
    this.#backoff.reset();
    this.#keepTokenUntilMs = 0;
  }

  /**
   * Call this when Vault is available again. If the outage has made a renewal or a login fail, the background
   * loop retries now. The minute before `tokenError` reports the failure also starts again.
   */
  retryAfterOutage(): void {
    const error = this.#problem?.error;
    if (!hasCode(error, ...OUTAGE_CODES)) return;
    this.#problem = { error, sinceMs: this.#deps.clock.monotonicMs() };
    this.#wakeMaintenance.abort();
  }

  /**
   * Starts the background loop. The loop keeps the token valid even on a standby, which does not need it yet,
   * because a standby can become the leader at any time.
   */
  keepAlive(): void {
    if (!this.#stop.signal.aborted) this.#maintenance ??= this.#maintain(this.#stop.signal);
  }

  /**
   * Runs `work` with a valid token. If Vault denies a request and a new token could help, runs `work` once
   * more with a new token.
   */
  async withToken<Result>(
    work: (access: VaultAccess) => Promise<Result>,
    signal: AbortSignal,
  ): Promise<Result> {
    const server = await this.#deps.findServer(signal);
    const workWith = ({ token }: ActiveToken) =>
      work({
        server,
        token,
        ask: (call) => server.call({ ...call, token }, signal),
        run: (command) => server.run({ ...command, token }, signal),
      });
    const active = await this.getValidToken(signal);
    try {
      const result = await workWith(active);
      if (hasCode(this.#problem?.error, ...OUTAGE_CODES)) this.#setProblem(undefined);
      return result;
    } catch (error) {
      if (!hasCode(error, 'vault_denied')) throw error;
      if (!(await this.#isWorthReplacing(active, server, signal)))
        throw await explainDenial(error, active, server, signal);
      const replacement = await this.#replace(active, signal);
      return await workWith(replacement).catch(async (next: unknown) => {
        throw hasCode(next, 'vault_denied') ? await explainDenial(next, replacement, server, signal) : next;
      });
    }
  }

  /**
   * Returns how long renewals can keep the token alive, or undefined if that is at least `horizonMs`. No lookup
   * shows the maximum TTL of a token. So this asks for a long renewal, sees whether Vault caps it, and then
   * sets the usual TTL again. If that fails, the background loop or `close` makes up for it.
   */
  async measureRemainingLife(
    active: ActiveToken,
    horizonMs: number,
    signal: AbortSignal,
  ): Promise<number | undefined> {
    if (active.expiresAtMs - this.#deps.clock.monotonicMs() >= horizonMs) return undefined;
    const server = await this.#deps.findServer(signal);
    // The signal must not cancel these requests, because the token would keep the long TTL.
    const renewal = { ...api.renewOwnToken(horizonMs / 1000), token: active.token };
    try {
      const { auth, warnings } = await server.run(renewal, NEVER_ABORTED);
      await this.#renew(active, NEVER_ABORTED);
      // Only the warning tells a cap from the period of a periodic token, which also gets less than it asks for.
      const isCapped = warnings.some((warning) => /^TTL of .* exceeded the effective max_ttl/.test(warning));
      return isCapped ? auth.lease_duration * 1000 : undefined;
    } catch (error) {
      // Even a long renewal without a response might have been applied.
      if (!hasCode(error, 'vault_denied')) {
        this.#updateToken(active, { needsTtlReset: true });
        this.#wakeMaintenance.abort();
      }
      throw error;
    }
  }

  /**
   * Stops the background loop, and revokes the token if it is from a login. Never rejects, and takes a few
   * seconds at most.
   */
  async close(): Promise<void> {
    this.#stop.abort();
    const timeoutError = () => timedOut('vault: closing the session timed out');
    await withTimeout(NEVER_ABORTED, CLOSE_TIMEOUT_MS, timeoutError, async (signal) => {
      // Wait for a login in progress. Otherwise, its token would never be revoked.
      const login = this.#pendingLogin && unlessAborted(this.#pendingLogin, signal);
      await Promise.allSettled([this.#maintenance, login]);
      const active = this.#active;
      this.#active = undefined;
      if (active?.needsTtlReset && !active.isFromLogin)
        await this.#renew(active, signal).catch(() => undefined);
      if (active) await this.revoke(active, signal);
    });
  }

  /**
   * Returns the current token. Gets a new token first if there is no token yet, if a token from a login is
   * about to expire, or if the source of a configured token has changed.
   */
  async getValidToken(signal: AbortSignal): Promise<ActiveToken> {
    const active = this.#active;
    if (active === undefined) return await this.#login(signal);
    const isOutdated = active.isFromLogin
      ? this.#isAboutToExpire(active)
      : await this.#hasSourceChanged(active, signal);
    return isOutdated ? await this.#replace(active, signal) : active;
  }

  #isAboutToExpire({ ttlMs, expiresAtMs }: ActiveToken): boolean {
    const remainingMs = expiresAtMs - this.#deps.clock.monotonicMs();
    return ttlMs > 0 && remainingMs < Math.min(30_000, ttlMs / 20);
  }

  /**
   * Whether a new token could help after Vault has denied a request. A new token would have the role's
   * current policies. But an AppRole secret ID might only allow a limited number of logins, so a token that
   * is still valid is replaced at most once an hour.
   */
  async #isWorthReplacing(active: ActiveToken, server: Server, signal: AbortSignal): Promise<boolean> {
    if (!active.isFromLogin) return await this.#hasSourceChanged(active, signal);

    const nowMs = this.#deps.clock.monotonicMs();
    if (nowMs >= this.#keepTokenUntilMs) {
      this.#keepTokenUntilMs = nowMs + HOUR_MS;
      return true;
    }
    const lookup = server.run({ ...api.lookUpOwnToken(), token: active.token }, signal);
    const isStillValid = (await ignoreCodes(lookup, 'vault_denied')) !== undefined;
    return !isStillValid;
  }

  /** Whether the source of a configured token, such as its file, now contains a different token. */
  async #hasSourceChanged({ token }: ActiveToken, signal: AbortSignal): Promise<boolean> {
    const { settings, findServer } = this.#deps;
    const reading = readCredentials(await findServer(signal), settings, this.#deps, signal);
    // An unreadable source counts as unchanged, because a file can be missing for a moment while it is being
    // replaced.
    const current = await ignoreCodes(reading, 'secret_unavailable');
    return current !== undefined && 'token' in current && current.token !== token?.reveal();
  }

  /**
   * Gets a new token, and revokes the old token. If a concurrent call has already replaced the old token,
   * returns the token from that call instead.
   */
  async #replace(oldToken: ActiveToken, signal: AbortSignal): Promise<ActiveToken> {
    if (this.#active !== undefined && this.#active.token !== oldToken.token) return this.#active;
    const replacement = await this.#login(signal);
    await this.revoke(oldToken, signal);
    return replacement;
  }

  /** Logs in. Concurrent callers share one login, which continues even if a caller's signal aborts. */
  async #login(signal: AbortSignal): Promise<ActiveToken> {
    if (this.#stop.signal.aborted && !this.#pendingLogin) throw vaultError('stopped', 'session closed');
    this.#pendingLogin ??= this.#startLogin(NEVER_ABORTED).finally(() => {
      this.#pendingLogin = undefined;
    });
    return await unlessAborted(this.#pendingLogin, signal);
  }

  /** Only `#login` may call this. */
  async #startLogin(signal: AbortSignal): Promise<ActiveToken> {
    const { settings, clock, log, findServer } = this.#deps;
    const server = await findServer(signal);
    const request = await readCredentials(server, settings, this.#deps, signal);
    const token = await this.requestToken(server, request, signal);
    const obtainedAtMs = clock.monotonicMs();
    this.#active = { ...token, obtainedAtMs, expiresAtMs: obtainedAtMs + token.remainingMs };
    const fields = { event: 'vault_login', method: authMethodOf(settings), life_ms: token.ttlMs };
    log.debug(fields, 'logged in to Vault');
    this.#setProblem(undefined);
    this.keepAlive();
    return this.#active;
  }

  /** Sends a login, unless that risks a lockout. The caller owns the token, and must revoke it. */
  async requestToken(server: Server, request: LoginRequest, signal: AbortSignal): Promise<TokenInfo> {
    const { settings } = this.#deps;
    const logIn = () =>
      authenticate(server, request, signal).catch((error: unknown) => {
        throw hasCode(error, 'vault_login_failed') ? explainRejection(error, settings) : error;
      });
    if (!authMethodRulesOf(settings).hasLockout) return await logIn();
    return await this.#backoff.attempt(request, logIn, signal);
  }

  /**
   * Renews or replaces the token whenever that is due, until the signal aborts. Failures are retried with
   * backoff.
   */
  async #maintain(signal: AbortSignal): Promise<void> {
    for (let failures = 0; !signal.aborted; ) {
      // This comes first, so that a wake-up during the work below is not lost.
      this.#wakeMaintenance = new AbortController();
      let pauseMs: number;
      try {
        pauseMs = await this.#renewIfDue(signal);
        failures = 0;
        this.#setProblem(await this.#findUnreadableToken(signal));
      } catch (error) {
        if (signal.aborted) return;
        failures += 1;
        pauseMs = retryDelayMs(failures);
        this.#setProblem(toSnapshotError(error));
      }
      await waitFor(pauseMs, this.#deps.clock, anySignal([signal, this.#wakeMaintenance.signal]));
    }
  }

  /**
   * Returns the error if the source of a configured token cannot be read. The token in memory still works,
   * but only until it expires or the daemon restarts.
   */
  async #findUnreadableToken(signal: AbortSignal): Promise<SnapshotError | undefined> {
    if (this.#active === undefined || this.#active.isFromLogin) return undefined;
    const { settings, findServer } = this.#deps;
    try {
      await readCredentials(await findServer(signal), settings, this.#deps, signal);
      return undefined;
    } catch (error) {
      if (hasCode(error, 'secret_unavailable')) return error;
      throw error;
    }
  }

  /** Renews or replaces the token if that is due. Resolves with the time until the next check. */
  async #renewIfDue(signal: AbortSignal): Promise<number> {
    const active = await this.getValidToken(signal);
    const { ttlMs, isFromLogin, isRenewable, expiresAtMs } = active;
    if (await this.#retryDenied(active, signal))
      return Math.max(PAUSE_AFTER_RENEWAL_MS, Math.min(ttlMs / 30, CHECK_INTERVAL_MS));
    // Nothing can be done here about a configured token that cannot be renewed. `CredentialMonitor` reports it.
    if (ttlMs === 0 || (!isFromLogin && !isRenewable)) return CHECK_INTERVAL_MS;

    // A token is renewed when a third of its lifetime is left. A token from a login that cannot be renewed is
    // used until a tenth is left, and then replaced by a new login.
    const dueAtMs = expiresAtMs - ttlMs / (isRenewable ? 3 : 10);
    const waitMs = dueAtMs - this.#deps.clock.monotonicMs();
    if (waitMs > 0 && !active.needsTtlReset) return Math.min(waitMs, CHECK_INTERVAL_MS);

    if (isRenewable) await this.#renew(active, signal);
    else await this.#replace(active, signal);
    return PAUSE_AFTER_RENEWAL_MS;
  }

  /**
   * Repeats a lookup or a renewal that Vault has denied, and returns whether it did. A denial is not final,
   * because it can come from a proxy, or from a policy that is corrected later.
   */
  async #retryDenied(active: ActiveToken, signal: AbortSignal): Promise<boolean> {
    const { token, isFromLogin, creation, ttlMs, obtainedAtMs, expiresAtMs, deniedRenewals } = active;
    const nowMs = this.#deps.clock.monotonicMs();
    const wasLookupDenied = token !== undefined && !isFromLogin && creation === undefined && ttlMs === 0;
    // With a tenth of its lifetime left, a token from a login is replaced instead.
    const retryUntilMs = isFromLogin ? expiresAtMs - ttlMs / 10 : expiresAtMs;
    if (wasLookupDenied && nowMs - obtainedAtMs >= LOOKUP_RETRY_MS) await this.#login(signal);
    else if (deniedRenewals && nowMs < retryUntilMs) await this.#renew(active, signal);
    else return false;
    return true;
  }

  async #renew(active: ActiveToken, signal: AbortSignal): Promise<void> {
    const { clock, findServer } = this.#deps;
    const renewal = { ...api.renewOwnToken(Math.ceil(active.ttlMs / 1000)), token: active.token };
    const server = await findServer(signal);
    try {
      const { auth } = await server.run(renewal, signal);
      const ttlMs = auth.lease_duration * 1000;
      // As a token approaches its maximum TTL, each renewal grants less time. Stop renewing once a renewal
      // grants at most half of the previous TTL.
      const isRenewable = auth.renewable && ttlMs > active.ttlMs / 2;
      this.#updateToken(active, {
        ttlMs,
        isRenewable,
        expiresAtMs: clock.monotonicMs() + ttlMs,
        needsTtlReset: false,
        deniedRenewals: 0,
      });
    } catch (error) {
      const { httpStatus: status } = toSnapshotError(error);
      if (status === 403) {
        const deniedRenewals = (active.deniedRenewals ?? 0) + 1;
        const isRenewable = deniedRenewals < MAX_DENIED_RENEWALS;
        this.#updateToken(active, { deniedRenewals, isRenewable, needsTtlReset: false });
        return;
      }
      // These statuses mean that the token can never be renewed again. At the maximum TTL, Vault can also
      // respond with 500.
      const isFinal = status === 400 || (status === 500 && active.isFromLogin);
      if (!isFinal) throw error;
      this.#updateToken(active, { isRenewable: false, needsTtlReset: false, deniedRenewals: 0 });
    }
  }

  /** Changes the properties of the active token, unless it was replaced in the meantime. */
  #updateToken(active: ActiveToken, change: Partial<ActiveToken>): void {
    if (this.#active?.token === active.token) this.#active = { ...active, ...change };
  }

  /** Revokes a token from a login. Errors are ignored, because the token will expire anyway. */
  async revoke({ isFromLogin, token }: TokenInfo, signal: AbortSignal): Promise<void> {
    if (!isFromLogin) return;
    const { findServer } = this.#deps;
    const revocation = { ...api.revokeOwnToken(), token, timeoutMs: CLOSE_TIMEOUT_MS };
    const revoke = async () => await (await findServer(signal)).run(revocation, signal);
    await revoke().catch(() => undefined);
  }

  /** Records the current problem, or that there is none. Only logs if the error code has changed. */
  #setProblem(error: SnapshotError | undefined): void {
    const { log, clock } = this.#deps;
    const previous = this.#problem;
    this.#problem = error && { error, sinceMs: previous?.sinceMs ?? clock.monotonicMs() };
    if (error?.code === previous?.error.code) return;
    if (error === undefined) {
      log.info({ event: 'vault_token_recovered' }, 'the Vault token is valid again');
      return;
    }
    const isUsingLastToken = error.code === 'secret_unavailable' && this.#active?.isFromLogin === false;
    const message = isUsingLastToken
      ? 'cannot read the Vault token, using the last one'
      : 'cannot renew the Vault token or log in, retrying';
    log.warn({ event: 'vault_token_failed', err: error }, message);
  }
}
