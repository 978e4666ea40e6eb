// A secret from a store is cached in memory, for two reasons: a destination reads its credentials before each
// request, and an outage of the store must not stop snapshots. A value is fetched again once it is a minute
// old. If the store is down, the old value stays in use. It is dropped as soon as the store says that the
// secret is gone or that access is denied.

import { SharedCache } from '../../base/async/shared-cache.ts';
import type { Secret, SecretSource } from '../../base/secret.ts';
import { type Clock, waitFor } from '../../base/time/clock.ts';
import { MINUTE_MS } from '../../base/units.ts';
import type { SnapshotError } from '../../errors.ts';
import type { FetchFailure, FetchResult, RemoteSecret } from './contract.ts';
import { fetchSecret, selectValue, toSecretError } from './fetch-secret.ts';

const MAX_AGE_MS = MINUTE_MS;
/**
 * If there is no cached value, a failure is remembered this long. Otherwise, each of several consecutive
 * reads would wait for its own timeout.
 */
const RETRY_AFTER_MS = 5_000;
/**
 * If there is a cached value, a read only waits this long for a newer value. Otherwise, a hanging store could
 * cause a timeout in the operation that needs the secret, such as an upload.
 */
const MAX_WAIT_MS = 2_000;

interface CacheEntry {
  value?: Secret | undefined;
  failure?: FetchFailure | undefined;
  /**
   * When the latest request ended, on the monotonic clock. It is undefined until the first request has ended.
   */
  fetchedMs?: number;
  /** The request that is in progress, which all readers share. */
  fetching?: { readonly startedMs: number; readonly done: Promise<void> } | undefined;
}

/**
 * The entries of all cached secrets. The cache drops an entry when nothing uses it. Entries still survive a
 * reload, because the old configuration uses them until the new configuration is loaded.
 */
const entries = new SharedCache<CacheEntry>();

export interface CachedSecretOptions {
  /** The configuration key with the reference, such as `aws_storage.secret_access_key`. */
  readonly key: string;
  /** The name of the secret in errors. */
  readonly name: string;
  readonly origin: string;
  /** References with the same cache key share a value. */
  readonly cacheKey: string;
  readonly remote: RemoteSecret;
  readonly clock: Clock;
}

export interface SecretFailure {
  readonly error: SnapshotError;
  readonly isUsingCachedValue: boolean;
}

export class CachedSecret implements SecretSource {
  readonly key: string;
  readonly origin: string;
  readonly #options: CachedSecretOptions;
  readonly #entry: CacheEntry;

  constructor(options: CachedSecretOptions) {
    this.key = options.key;
    this.origin = options.origin;
    this.#options = options;
    this.#entry = entries.get(options.cacheKey, () => ({}));
  }

  async read(): Promise<Secret> {
    const entry = this.#entry;
    if (entry.value) {
      void this.refresh(MAX_AGE_MS);
      // If the previous fetch has failed, return the cached value without waiting. The store is probably
      // still down, so waiting would only slow down each read.
      if (!entry.failure) await this.#waitBriefly();
    } else {
      await this.refresh(RETRY_AFTER_MS);
    }

    const result = this.#cachedResult()!;
    if (result.kind === 'found') return result.value;
    throw toSecretError(this.#options.name, result);
  }

  /** Fetches the secret, unless the latest request ended less than `maxAgeMs` ago. Never rejects. */
  async refresh(maxAgeMs: number): Promise<void> {
    const entry = this.#entry;
    const nowMs = this.#options.clock.monotonicMs();
    const isDue = entry.fetchedMs === undefined || nowMs - entry.fetchedMs >= maxAgeMs;
    if (isDue) entry.fetching ??= { startedMs: nowMs, done: this.#fetch() };
    await entry.fetching?.done;
  }

  /**
   * The current problem with this secret. It is undefined if the latest request has returned a usable value,
   * or if there was no request yet.
   */
  get failure(): SecretFailure | undefined {
    const result = this.#cachedResult();
    const isUsable = result?.kind === 'found';
    const failure = isUsable ? this.#entry.failure : result;
    return failure && { error: toSecretError(this.#options.name, failure), isUsingCachedValue: isUsable };
  }

  async #fetch(): Promise<void> {
    const { remote, clock } = this.#options;
    const result = await fetchSecret(remote, clock);
    const entry = this.#entry;
    if (result.kind === 'found') entry.value = result.value;
    if (result.kind === 'refused') entry.value = undefined;
    entry.failure = result.kind === 'found' ? undefined : result;
    entry.fetchedMs = clock.monotonicMs();
    entry.fetching = undefined;
  }

  /** Waits for the request in progress, but only until `MAX_WAIT_MS` after its start. */
  async #waitBriefly(): Promise<void> {
    const { fetching } = this.#entry;
    if (!fetching) return;
    const { clock } = this.#options;
    const finished = new AbortController();
    const remainingMs = fetching.startedMs + MAX_WAIT_MS - clock.monotonicMs();
    if (remainingMs > 0) await Promise.race([fetching.done, waitFor(remainingMs, clock, finished.signal)]);
    finished.abort();
  }

  /**
   * Returns the cached value or, if there is no cached value, the latest failure. Returns undefined until the
   * first request has ended.
   */
  #cachedResult(): FetchResult | undefined {
    const { value, failure } = this.#entry;
    return value ? selectValue(value, this.#options.remote.jsonKey) : failure;
  }
}
