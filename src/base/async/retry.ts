import { SnapshotError } from '../../errors.ts';
import { type Clock, pause } from '../time/clock.ts';
import { backoffMs } from '../time/schedule.ts';
import { HOUR_MS, MINUTE_MS } from '../units.ts';

export interface RetryOptions {
  remainingMs(): number;
  onRetry?(error: SnapshotError, delayMs: number): void;
  /** Replaces the wait between two attempts. It must resolve after this time, or when the signal aborts. */
  wait?(ms: number, signal: AbortSignal): Promise<void>;
}

export const ONE_ATTEMPT: RetryOptions = { remainingMs: () => 0 };

export function retryFor(durationMs: number, clock: Clock): RetryOptions {
  const deadlineMs = clock.monotonicMs() + durationMs;
  return { remainingMs: () => deadlineMs - clock.monotonicMs() };
}

/**
 * Retries an operation at a destination until it succeeds, a retry cannot help, the time is up, or the signal
 * aborts. If it gives up, it throws the last error of the operation, not a timeout error.
 */
export async function retry<Result>(
  operation: () => Promise<Result>,
  { remainingMs, onRetry, wait = pause }: RetryOptions,
  signal: AbortSignal,
): Promise<Result> {
  let lastError: SnapshotError | undefined;
  for (let failures = 1; ; failures++) {
    try {
      return await operation();
    } catch (error) {
      if (signal.aborted) throw lastError ?? error;
      if (!isWorthRetrying(error)) throw error;
      lastError = error;
    }
    const delayMs = Math.max(retryDelayMs(failures), lastError.retryAfterMs);
    if (delayMs > remainingMs()) throw lastError;
    onRetry?.(lastError, delayMs);
    await wait(delayMs, signal);
    if (signal.aborted || remainingMs() <= 0) throw lastError;
  }
}

/**
 * Returns the delay before the next retry: an exponential backoff of up to a minute. It has jitter, so that
 * many daemons do not retry at the same time.
 */
export function retryDelayMs(failures: number): number {
  return Math.round(backoffMs(failures, 1_000, MINUTE_MS) * (0.5 + Math.random() / 2));
}

/**
 * Returns the delay that a Retry-After header asks for, in seconds or as a date, but at most an hour. Returns
 * 0 if the header is missing or invalid.
 */
export function retryAfterMs(header: string | undefined, now: Date): number {
  if (header === undefined) return 0;
  const ms = /^\d+$/.test(header.trim()) ? Number(header) * 1000 : Date.parse(header) - now.getTime();
  return Number.isFinite(ms) && ms > 0 ? Math.min(ms, HOUR_MS) : 0;
}

/**
 * Whether this is a temporary error of the destination, or of reading one of its secrets. Other errors, such
 * as a corrupt snapshot or an unreadable temporary file, would only happen again in a retry.
 */
function isWorthRetrying(error: unknown): error is SnapshotError {
  return error instanceof SnapshotError && error.isRetryable && /^(storage|secret)_/.test(error.code);
}
