// Vault responds with status 429 if a rate limit quota is used up, and so do many proxies. Such a request was not
// processed, so it is safe to retry, even if it is a write. A recovery waits, because it sends many requests and
// nobody can change a quota that comes out of a snapshot. The daemon does not: it has its own retries.

import { type Clock, systemClock, waitFor } from '../../../base/time/clock.ts';
import { backoffMs } from '../../../base/time/schedule.ts';
import { MINUTE_MS } from '../../../base/units.ts';
import { SnapshotError, throwIfAborted } from '../../../errors.ts';

const FIRST_DELAY_MS = 250;
const MAX_DELAY_MS = 5_000;
/** How long the server can reject every request. As long as some get through, the others keep waiting. */
const MAX_BLOCKED_MS = 5 * MINUTE_MS;
/** Most quotas begin again after a second, which is not worth a notice. */
const NOTICE_AFTER_MS = 10_000;

/** Retries requests that a rate limit has rejected. All requests to a cluster share one instance. */
export class RateLimitRetrier {
  readonly #print: ((line: string) => void) | undefined;
  readonly #clock: Clock;
  /** Since when every request has been rejected. It is undefined if the latest request got through. */
  #blockedSinceMs: number | undefined;
  #hasPrintedNotice = false;

  constructor(print?: (line: string) => void, clock: Clock = systemClock) {
    this.#print = print;
    this.#clock = clock;
  }

  /** Calls `send` until it ends with anything but status 429. Throws that error if the wait gets too long. */
  async run<Result>(send: () => Promise<Result>, signal: AbortSignal): Promise<Result> {
    for (let rejections = 1; ; rejections++) {
      try {
        const result = await send();
        this.#blockedSinceMs = undefined;
        return result;
      } catch (error) {
        if (!(error instanceof SnapshotError) || error.httpStatus !== 429) {
          this.#blockedSinceMs = undefined;
          throw error;
        }
        await this.#waitOrThrow(error, rejections, signal);
      }
    }
  }

  async #waitOrThrow(rejection: SnapshotError, rejections: number, signal: AbortSignal): Promise<void> {
    const nowMs = this.#clock.monotonicMs();
    this.#blockedSinceMs ??= nowMs;
    // The jitter keeps parallel requests from returning at the same moment.
    const jitteredMs = backoffMs(rejections, FIRST_DELAY_MS, MAX_DELAY_MS) * (0.5 + Math.random() / 2);
    const delayMs = Math.max(jitteredMs, rejection.retryAfterMs);
    const blockedMs = nowMs + delayMs - this.#blockedSinceMs;
    if (blockedMs > MAX_BLOCKED_MS) throw rejection;

    if (blockedMs > NOTICE_AFTER_MS && !this.#hasPrintedNotice) {
      this.#hasPrintedNotice = true;
      this.#print?.(
        `waiting up to ${MAX_BLOCKED_MS / MINUTE_MS} minutes for a rate limit: ${rejection.message}`,
      );
    }
    await waitFor(delayMs, this.#clock, signal);
    throwIfAborted(signal);
  }
}
