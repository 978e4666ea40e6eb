// Talks to a Vault or OpenBao server during a recovery. Such a server can be empty, sealed, restarting or
// busy applying a snapshot, so many methods treat "no response" as "not known yet" instead of as an error.
// Every request waits out a rate limit.

import { countBytes } from '../base/async/chunks.ts';
import { IdleTimeout } from '../base/async/timeout.ts';
import type { Fields } from '../base/fields.ts';
import type { OnProgress, Progress } from '../base/progress.ts';
import { Secret } from '../base/secret.ts';
import { type Clock, pause, poll, systemClock } from '../base/time/clock.ts';
import { MINUTE_MS } from '../base/units.ts';
import type { ClusterFacts } from '../core/snapshot/manifest.ts';
import * as api from '../core/vault/api.ts';
import { describeCluster } from '../core/vault/cluster-facts.ts';
import { hasCondition } from '../core/vault/errors.ts';
import { RateLimitRetrier } from '../core/vault/http/rate-limit.ts';
import type { Call, Command, Server } from '../core/vault/http/server.ts';
import { readSnapshot, type SnapshotRequest } from '../core/vault/snapshot.ts';
import {
  type Advice,
  advise,
  cli,
  type ErrorCode,
  hasCode,
  ignoreCodes,
  ignoreFailure,
  quotedCommand,
  SnapshotError,
  toExpectedError,
} from '../errors.ts';
import type { Snapshot } from '../selection/read-snapshot.ts';
import * as recoveryApi from './recovery-api.ts';
import { replaceRecords } from './sandbox/replace-records.ts';

/** Unsealing and generating a root token get this much time, because they can be slow after a restore. */
const SLOW_REQUEST_TIMEOUT_MS = 60_000;
const POLL_REQUEST_TIMEOUT_MS = 2_000;
const POLL_INTERVAL_MS = 200;
const MAX_UNSEAL_ATTEMPTS = 10;
/** An upload can be idle for this long, because Vault verifies the whole archive before it responds. */
const UPLOAD_IDLE_TIMEOUT_MS = 10 * MINUTE_MS;
const APPLY_TIMEOUT_MS = 15 * MINUTE_MS;
const STUCK_HINT_DELAY_MS = 2 * MINUTE_MS;

/** These records list a cluster's audit devices. */
const AUDIT_TABLE_KEYS = ['core/audit', 'core/local-audit'];

const STUCK_HINT =
  'If its log has "pre-seal teardown starting" but no "pre-seal teardown complete" after that, ' +
  'it is stuck: stop it with "kill -9" and start it again';
const REMOVED_ADVICE =
  'stop the server and empty its data directory. ' +
  'Block its connections to the source cluster, start it, and run this again';
const READ_TIMEOUT_ADVICE =
  'set http_read_timeout = "1h" in the "listener" stanza of each node, restart them, and run this again';
export const REKEY_ADVICE = advise`run ${quotedCommand('vault operator rekey')} on the cluster, and take a
  new snapshot`;

/** Whether a server accepts a token. The state is `unknown` while the server is unavailable. */
type TokenState = 'valid' | 'invalid' | 'unknown';

/**
 * The result of entering unseal keys. It is `unknown` if the server is unavailable, or if someone else enters
 * keys at the same time.
 */
type UnsealOutcome = 'unsealed' | 'wrong keys' | 'unknown';

interface UploadOutcome {
  /**
   * The upload's error. Either the server has refused the snapshot, or it is unknown whether the snapshot
   * arrived.
   */
  readonly failure?: SnapshotError;
  /** Whether the last byte was sent. If not, the server cannot have the whole snapshot. */
  readonly isSent: boolean;
}

interface ApplyWait {
  readonly snapshot: Snapshot;
  readonly progress: Progress;
  readonly print?: ((line: string) => void) | undefined;
}

export class RecoveryServer {
  /** The underlying connection. Whoever has opened it must close it. */
  readonly server: Server;
  readonly signal: AbortSignal;
  readonly #clock: Clock;
  readonly #retrier: RateLimitRetrier;

  constructor(server: Server, signal: AbortSignal, clock = systemClock) {
    this.#clock = clock;
    this.server = server;
    this.signal = signal;
    server.rateLimitRetrier ??= new RateLimitRetrier();
    this.#retrier = server.rateLimitRetrier;
  }

  get address(): string {
    return this.server.endpoint.address;
  }

  get #isIsolated(): boolean {
    return this.address.startsWith('unix:');
  }

  makeError(code: ErrorCode, fact: string, advice?: Advice): SnapshotError {
    const location = this.#isIsolated
      ? { subject: 'isolated server' }
      : { subject: 'vault', path: this.address };
    return new SnapshotError(code, fact, { ...location, advice });
  }

  async call(call: Call): Promise<Fields> {
    return await this.server.call(call, this.signal);
  }

  async run<Response>(command: Command<Response>): Promise<Response> {
    return await this.server.run(command, this.signal);
  }

  /** A listener with `redact_version` only shows the version if you pass a valid token. */
  async describe(token?: Secret): Promise<ClusterFacts> {
    const facts = await describeCluster(this.server, this.signal);
    if (facts.server_version !== '' || token === undefined) return facts;
    return { ...facts, server_version: (await this.run({ ...api.sealStatus(), token })).version };
  }

  /**
   * Returns the seal status, or undefined if the server does not respond, for example because it is starting
   * or applying a snapshot.
   */
  async status(): Promise<api.SealStatus | undefined> {
    return await ignoreUnavailable(this.#readStatus());
  }

  /** Waits until the server responds, and returns its seal status. `advice` is the fix for a timeout. */
  async awaitStatus(timeoutMs: number, advice: Advice): Promise<api.SealStatus> {
    // If the last response had the status 200 but was invalid, that error explains more than a timeout.
    let invalidResponse: SnapshotError | undefined;
    const readStatus = () =>
      this.#readStatus().catch((error: unknown) => {
        invalidResponse = hasCode(error, 'vault_unreachable') && error.httpStatus === 200 ? error : undefined;
        throw error;
      });
    const timeoutError = () =>
      invalidResponse ?? this.makeError('vault_unreachable', 'does not respond', advice);
    return await this.pollUntil(() => ignoreUnavailable(readStatus()), timeoutMs, timeoutError);
  }

  async #readStatus(): Promise<api.SealStatus> {
    return await this.run({ ...api.sealStatus(), timeoutMs: POLL_REQUEST_TIMEOUT_MS });
  }

  /** Calls `check` until it returns something other than undefined, and returns that. */
  async pollUntil<Result>(
    check: () => Promise<Result | undefined>,
    timeoutMs: number,
    timeoutError: () => SnapshotError,
  ): Promise<Result> {
    const result = await poll(
      check,
      { clock: this.#clock, everyMs: POLL_INTERVAL_MS, timeoutMs },
      this.signal,
    );
    if (result === undefined) throw timeoutError();
    return result;
  }

  /**
   * Waits until `check` returns something, and gives the server 15 minutes to apply the snapshot, or more
   * if it is large.
   *
   * Vault 1.21 deadlocks if a restore stops autopilot while autopilot updates its state. From outside, that
   * looks like a slow restore, so after a while, this prints how the operator can tell the difference.
   */
  async pollUntilApplied(
    check: () => Promise<string | undefined>,
    timeoutError: () => SnapshotError,
    { snapshot, progress, print }: ApplyWait,
  ): Promise<void> {
    const hint = `still waiting for ${this.address}. ${STUCK_HINT}`;
    const hintTimer = setTimeout(() => print?.(hint), STUCK_HINT_DELAY_MS);
    try {
      const timeoutMs = APPLY_TIMEOUT_MS + extraTimeMsFor(snapshot);
      await progress.track('waiting for the server to apply the snapshot', () =>
        this.pollUntil(check, timeoutMs, timeoutError),
      );
    } finally {
      clearTimeout(hintTimer);
    }
  }

  async checkToken(token: Secret): Promise<TokenState> {
    const lookup = this.run({ ...api.lookUpOwnToken(), token, timeoutMs: POLL_REQUEST_TIMEOUT_MS });
    try {
      return (await ignoreUnavailable(lookup.then((): TokenState => 'valid'))) ?? 'unknown';
    } catch (error) {
      // Only Vault's own denial, with the status 403, shows that the token is invalid. A proxy can deny the
      // request, too, but its response does not have both this status and Vault's message.
      if (hasCode(error, 'vault_denied') && error.httpStatus === 403) return 'invalid';
      throw error;
    }
  }

  /** Like `checkToken`, but for a wrapping token. The lookup needs no permission, and does not use up the token. */
  async checkWrappingToken(token: Secret): Promise<TokenState> {
    try {
      await this.run({ ...api.lookUpWrappingToken(token.reveal()), timeoutMs: POLL_REQUEST_TIMEOUT_MS });
      return 'valid';
    } catch (error) {
      return hasCondition(toExpectedError(error, this.signal), 'invalid wrapping token')
        ? 'invalid'
        : 'unknown';
    }
  }

  async isActive(): Promise<boolean> {
    return (await this.#readRole()) === 'active';
  }

  async isStandby(): Promise<boolean> {
    return (await this.#readRole()) === 'standby';
  }

  async #readRole(): Promise<'active' | 'standby' | 'unavailable'> {
    const request = this.run({ ...api.health(), timeoutMs: POLL_REQUEST_TIMEOUT_MS });
    const health = await ignoreFailure(request, this.signal);
    if (health === undefined || health.sealed) return 'unavailable';
    return health.standby ? 'standby' : 'active';
  }

  /**
   * Throws if this active server fails requests because none of its audit devices works. It does not tell its
   * clients the cause, so this sends an audited request that needs no token and has no other reason to fail.
   */
  async requireWorkingAudit(): Promise<void> {
    try {
      await this.call({ path: 'sys/internal/ui/mounts' });
    } catch (error) {
      if (toExpectedError(error, this.signal).httpStatus === 500)
        throw this.makeError('audit_failed', 'fails all requests, probably because no audit device works');
    }
  }

  async awaitActive(timeoutMs: number, timeoutError: () => SnapshotError): Promise<void> {
    const check = async () => {
      if (await this.isActive()) return 'active';
      this.throwIfRemoved(await this.status());
      return undefined;
    };
    await this.pollUntil(check, timeoutMs, timeoutError);
  }

  /**
   * Throws if the cluster that the snapshot came from has removed this server. A restored Vault is briefly a
   * standby, and forwards requests to that original cluster. If the original cluster still runs, this marks
   * the server as removed, and the server never unseals again.
   */
  throwIfRemoved(status: api.SealStatus | undefined): void {
    if (status?.removed_from_cluster)
      throw this.makeError('restore_failed', 'was removed by the source cluster', REMOVED_ADVICE);
  }

  async awaitUnseal(
    keys: readonly Secret[],
    timeoutMs: number,
    timeoutError: () => SnapshotError,
  ): Promise<'unsealed' | 'wrong keys'> {
    const check = async () => {
      const outcome = await this.tryUnseal(keys);
      return outcome === 'unknown' ? undefined : outcome;
    };
    return await this.pollUntil(check, timeoutMs, timeoutError);
  }

  /** Tries to unseal the server. This discards any keys that other people have entered so far. */
  async tryUnseal(keys: readonly Secret[]): Promise<UnsealOutcome> {
    for (let attempt = 1; ; attempt++) {
      const outcome = (await ignoreUnavailable(this.#enterKeys(keys))) ?? 'unknown';
      // One failure does not prove that the keys are wrong, because the server might have combined some of
      // them with keys that someone else has entered.
      if (outcome !== 'wrong keys' || attempt === MAX_UNSEAL_ATTEMPTS) return outcome;
      await pause(POLL_INTERVAL_MS, this.signal);
    }
  }

  async #enterKeys(keys: readonly Secret[]): Promise<UnsealOutcome> {
    const { t: threshold } = await this.run({
      ...recoveryApi.resetUnsealing(),
      timeoutMs: SLOW_REQUEST_TIMEOUT_MS,
    });
    const neededKeys = keys.slice(0, threshold);
    let enteredCount = 0;
    try {
      for (const key of neededKeys) {
        enteredCount++;
        const command = { ...recoveryApi.enterUnsealKey(key), timeoutMs: SLOW_REQUEST_TIMEOUT_MS };
        const { sealed, progress } = await this.run(command);
        if (!sealed) return 'unsealed';
        if (progress !== enteredCount) return 'unknown';
      }
    } catch (error) {
      if (hasCondition(error, 'no wrapped root key')) throw this.#legacyKeysError();
      if (toExpectedError(error, this.signal).httpStatus !== 400) throw error;
      // The status 400 means that the server has combined a full set of keys, and rejected them. If that
      // happens before we have sent all our keys, the set included someone else's keys, so ours might still
      // be right.
      if (enteredCount < neededKeys.length) return 'unknown';
    }
    return 'wrong keys';
  }

  /** Requests a snapshot of the server's current state. Each chunk is only valid until the next one is requested. */
  async download(request: SnapshotRequest, signal = this.signal): Promise<AsyncIterable<Uint8Array>> {
    return await this.#retrier.run(
      () => readSnapshot(this.server.withSingleConnection(), request, signal),
      signal,
    );
  }

  /**
   * A cluster from before Vault 1.3 has no wrapped root key until it is rekeyed. A server that has restored its
   * snapshot keeps looking for that key, because it only reads the settings of its seal when it starts.
   */
  #legacyKeysError(): SnapshotError {
    const fact = 'needs a restart before it accepts unseal keys from before Vault 1.3';
    const advice = this.#isIsolated
      ? advise`${REKEY_ADVICE}. ${cli('bootstrap')} can still restore this one into Vault`
      : advise`restart the server, and run this again. Later, ${REKEY_ADVICE}: drills and OpenBao need newer
        keys`;
    return this.makeError('restore_failed', fact, advice);
  }

  /**
   * Sends a snapshot for the server to restore. With `other keys`, this uses `snapshot-force`, so that the
   * server also accepts a snapshot that was not sealed with its current keys.
   */
  async upload(
    { name, summary, kit, omitsAuditDevices, read }: Snapshot,
    token: Secret,
    accepts: 'only its own keys' | 'other keys',
    progress: Progress,
  ): Promise<UploadOutcome> {
    let isSent = false;
    const stallError = () => this.makeError('vault_error', 'stopped reading');
    const timeout = new IdleTimeout(this.signal, UPLOAD_IDLE_TIMEOUT_MS, stallError);
    const changes = {
      replaced: kit ? summary.sealedRecords : new Map(),
      hiddenKeys: omitsAuditDevices ? AUDIT_TABLE_KEYS : [],
    };
    // An archive that is rewritten while it is sent has no known length, and invalid sealed checksums.
    const isRewritten = kit !== undefined || omitsAuditDevices;
    const headers = isRewritten ? {} : { 'Content-Length': String(summary.bytes) };
    const streamArchive = async function* (stored: AsyncIterable<Uint8Array>, onProgress: OnProgress) {
      const counted = countBytes(stored, (bytes) => onProgress(bytes, summary.bytes));
      const archive = isRewritten ? replaceRecords(counted, changes) : counted;
      for await (const chunk of archive) {
        timeout.progress();
        yield chunk;
      }
      isSent = true;
    };

    const path = `sys/storage/raft/snapshot${accepts === 'other keys' || isRewritten ? '-force' : ''}`;
    const sendOnce = (onProgress: OnProgress) => {
      isSent = false;
      const stream = streamArchive(read(this.signal), onProgress);
      const request = { method: 'POST', path, token, headers, stream } as const;
      return timeout.step(() => this.server.transfer(request, timeout.signal));
    };
    try {
      const response = await progress.track(`sending ${name} to the server`, (onProgress) =>
        this.#retrier.run(() => sendOnce(onProgress), this.signal),
      );
      response.body.destroy();
      return { isSent };
    } catch (error) {
      return { failure: adviseOnTimeout(toExpectedError(error, this.signal)), isSent };
    }
  }

  /** Generates a root token from the keys. The token never expires, so only call this on isolated servers. */
  async makeRootToken(keys: readonly Secret[]): Promise<Secret> {
    const start = { ...recoveryApi.startRootGeneration(), timeoutMs: SLOW_REQUEST_TIMEOUT_MS };
    const { nonce, otp, required } = await this.run(start);
    // Keys can only be missing here with auto-unseal, so the message calls them "recovery keys". A server
    // with Shamir keys would not have been unsealed with too few keys.
    if (keys.length < required)
      throw this.makeError('wrong_unseal_keys', `needs ${required} recovery keys, got ${keys.length}`);

    let encodedToken = '';
    for (const key of keys.slice(0, required)) {
      const update = {
        ...recoveryApi.continueRootGeneration(key, nonce),
        timeoutMs: SLOW_REQUEST_TIMEOUT_MS,
      };
      const response = await this.run(update).catch((error: unknown) => {
        if (toExpectedError(error, this.signal).httpStatus !== 400) throw error;
        throw this.makeError('wrong_unseal_keys', 'rejected these keys');
      });
      encodedToken = response.encoded_token;
    }
    if (encodedToken === '') throw this.makeError('vault_error', 'accepted the keys, but sent no root token');

    // The server has combined the token with the one-time password, using XOR.
    const password = Buffer.from(otp, 'latin1');
    const token = Buffer.from(encodedToken, 'base64').map((byte, index) => byte ^ password[index]!);
    return new Secret(Buffer.from(token).toString('latin1'));
  }
}

/**
 * Adds advice to the error of an upload that the listener's `http_read_timeout` might have ended. The server
 * says so, but it also closes the connection, so its response often gets lost.
 */
function adviseOnTimeout(failure: SnapshotError): SnapshotError {
  if (hasCondition(failure, 'upload timeout')) return failure.reworded({ advice: READ_TIMEOUT_ADVICE });
  if (failure.httpStatus !== undefined || !hasCode(failure, 'vault_unreachable')) return failure;
  const advice = `check that the server is running. If the upload took 30 s or more, ${READ_TIMEOUT_ADVICE}`;
  return failure.reworded({ advice });
}

/** Any working server loads data faster than this, even if it consists of millions of small records. */
const MIN_LOAD_BYTES_PER_MS = 1_000;

/** Returns the time to add to the timeout of a step in which a server loads the data of this snapshot. */
export function extraTimeMsFor({ summary }: Snapshot): number {
  return summary.meta.stateBytes / MIN_LOAD_BYTES_PER_MS;
}

async function ignoreUnavailable<Result>(response: Promise<Result>): Promise<Result | undefined> {
  return await ignoreCodes(response, 'vault_unreachable', 'vault_error', 'vault_no_leader', 'vault_sealed');
}

/**
 * Returns the version of the server that took the snapshot. If there is no manifest, or if the listener has hidden
 * the version, this returns the versions of all servers that have been the leader. An unsigned manifest can only
 * add to those.
 */
export function findSourceVersions({ manifest, claim, summary }: Snapshot): readonly string[] {
  if (manifest?.server_version) return [manifest.server_version];
  return claim?.server_version ? [...new Set([...summary.versions, claim.server_version])] : summary.versions;
}

/**
 * Returns whether `version` is older than `reference`, ignoring suffixes such as `+ent`. Returns false if
 * either argument is not a version number.
 */
export function isOlderVersion(version: string, reference: string): boolean {
  const versionNumber = findVersionNumber(version);
  const referenceNumber = findVersionNumber(reference);
  if (versionNumber === undefined || referenceNumber === undefined) return false;
  return versionNumber.localeCompare(referenceNumber, 'en', { numeric: true }) < 0;
}

/** Returns whether two versions have the same major and minor number, such as 1.21.0 and 1.21.4. */
export function isSameMinorVersion(version: string, reference: string): boolean {
  const withoutPatch = (text: string) => findVersionNumber(text)?.replace(/\.\d+$/, '');
  return withoutPatch(version) === withoutPatch(reference);
}

function findVersionNumber(version: string): string | undefined {
  return /\d+\.\d+\.\d+/.exec(version)?.[0];
}
