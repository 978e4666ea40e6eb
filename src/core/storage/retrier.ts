// Retries a download, a `stat`, a listing or a deletion after a *transient* failure, such as status 503 or a
// reset connection. `errors.ts` decides which failures are transient. This only hides a brief fault. Waiting
// for the end of an outage is up to the callers, and `store.ts` retries uploads.
//
// A download or a listing can fail after its caller has received a part of it. The retry then starts from the
// beginning, and skips that part. That transfers some data twice, but works at every destination: restic cannot
// read from an offset, and a file server cannot guarantee that a file is still the same.

import { Fingerprint } from '../../base/async/fingerprint.ts';
import { pause } from '../../base/time/clock.ts';
import { SnapshotError, throwIfAborted } from '../../errors.ts';
import { isTransient } from './errors.ts';

/** The longest delay before each retry. Jitter shortens it by up to half. */
const BACKOFF_MS = [200, 800];
/**
 * No retry starts after a caller has waited this long for failed requests and backoff. So a destination that
 * hangs before it fails is reported without a second wait.
 */
const MAX_LOST_MS = 10_000;
/** A listing that fails after more objects is not retried, because their names would take too much memory. */
const MAX_REMEMBERED_NAMES = 100_000;

/** What the failed attempts of one operation have cost. */
interface Failures {
  count: number;
  lostMs: number;
}

/** Retries the operations at one destination. */
export class Retrier {
  readonly #maxLostMs: number;
  /**
   * Whether retries have not helped, and nothing has worked since. Each operation then gets one attempt, so
   * that an outage does not multiply the requests of a caller that has its own retries, or many objects.
   */
  #isOutage = false;

  constructor(idleMs: number) {
    // If our HTTP agent closes a stalled download after `idleMs`, that looks like a reset connection. Only the
    // time tells them apart.
    this.#maxLostMs = Math.min(MAX_LOST_MS, idleMs / 2);
  }

  async call<Result>(attempt: () => Promise<Result>, signal: AbortSignal): Promise<Result> {
    const failures = { count: 0, lostMs: 0 };
    for (;;) {
      const waitingSinceMs = performance.now();
      try {
        const result = await attempt();
        this.#isOutage = false;
        return result;
      } catch (error) {
        await this.#backOffOrThrow(error, failures, waitingSinceMs, signal);
      }
    }
  }

  /** Yields each part of a stream once. `progress` must be new. */
  async *stream<Part>(
    attempt: () => AsyncIterable<Part>,
    progress: StreamProgress<Part>,
    signal: AbortSignal,
  ): AsyncIterable<Part> {
    const failures = { count: 0, lostMs: 0 };
    for (;;) {
      let waitingSinceMs = performance.now();
      try {
        for await (const part of progress.skipDelivered(attempt())) {
          this.#isOutage = false;
          yield part;
          waitingSinceMs = performance.now();
        }
        return;
      } catch (error) {
        if (!progress.canResume) throw error;
        await this.#backOffOrThrow(error, failures, waitingSinceMs, signal);
      }
    }
  }

  async #backOffOrThrow(
    error: unknown,
    failures: Failures,
    waitingSinceMs: number,
    signal: AbortSignal,
  ): Promise<void> {
    if (!isTransient(error)) throw error;
    const backoffMs = BACKOFF_MS[failures.count++];
    if (backoffMs === undefined || this.#isOutage) {
      this.#isOutage = true;
      throw error;
    }

    const delayMs = Math.max(backoffMs * (0.5 + Math.random() / 2), error.retryAfterMs);
    failures.lostMs += performance.now() - waitingSinceMs + delayMs;
    if (failures.lostMs > this.#maxLostMs) throw error;
    await pause(delayMs, signal);
    throwIfAborted(signal);
  }
}

/** Remembers what the attempts of a stream have delivered to the caller. */
interface StreamProgress<Part> {
  readonly canResume: boolean;
  /** Yields the parts of an attempt that no earlier attempt has delivered. */
  skipDelivered(parts: AsyncIterable<Part>): AsyncIterable<Part>;
}

/**
 * Compares the skipped bytes with the delivered ones, so that the caller never gets a mix of two versions of a
 * replaced object.
 */
export class DownloadProgress implements StreamProgress<Uint8Array> {
  readonly canResume = true;
  readonly #destination: string;
  readonly #key: string;
  #deliveredBytes = 0;
  #delivered = new Fingerprint();

  constructor(destination: string, key: string) {
    this.#destination = destination;
    this.#key = key;
  }

  async *skipDelivered(chunks: AsyncIterable<Uint8Array>): AsyncIterable<Uint8Array> {
    let bytesToSkip = this.#deliveredBytes;
    const repeated = new Fingerprint();
    // Comparing ends a fingerprint, so it takes a second one to continue beyond the skipped bytes.
    const received = new Fingerprint();
    for await (const chunk of chunks) {
      const skipped = chunk.subarray(0, bytesToSkip);
      if (skipped.length > 0) {
        repeated.update(skipped);
        received.update(skipped);
        bytesToSkip -= skipped.length;
        if (bytesToSkip === 0 && !repeated.equals(this.#delivered)) throw this.#changedError();
      }

      const rest = chunk.subarray(skipped.length);
      if (rest.length === 0) continue;
      this.#deliveredBytes += rest.length;
      received.update(rest);
      this.#delivered = received;
      yield rest;
    }
    if (bytesToSkip > 0) throw this.#changedError();
  }

  /** The code must not be `storage_mismatch`, which would count as damage. */
  #changedError(): SnapshotError {
    return new SnapshotError('storage_unavailable', 'changed during the download', {
      subject: this.#destination,
      path: this.#key,
      advice: 'retry. If this happens again, check which other process writes there',
    });
  }
}

/** Skips objects by name, because a retry can list them in another order. */
export class ListingProgress<Entry extends { readonly name: string }>
  implements StreamProgress<readonly Entry[]>
{
  readonly #deliveredNames: string[] = [];

  get canResume(): boolean {
    return this.#deliveredNames.length <= MAX_REMEMBERED_NAMES;
  }

  async *skipDelivered(batches: AsyncIterable<readonly Entry[]>): AsyncIterable<readonly Entry[]> {
    const namesToSkip = new Set(this.#deliveredNames);
    for await (const batch of batches) {
      // Each name is only skipped once, so that a server that repeats it forever reaches the caller's limit.
      const rest = batch.filter(({ name }) => !namesToSkip.delete(name));
      if (this.canResume) this.#deliveredNames.push(...rest.map(({ name }) => name));
      yield rest;
    }
  }
}
