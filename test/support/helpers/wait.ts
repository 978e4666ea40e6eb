import { setTimeout as delay } from 'node:timers/promises';

const INTERVAL_MS = 50;
const LONG_INTERVAL_MS = 500;
/**
 * How long tests wait for an event. This is enough for slow machines, but shorter than the test timeout, so
 * that the error shows which event is missing.
 */
export const WAIT_TIMEOUT_MS = 180_000;
const LOG_LINES_IN_ERROR = 50;

/** Returns the awaited value, or undefined or false while it is missing. */
export type Check<T> = () => Promise<T | undefined | false>;

/** A server or a daemon that has to run for a wait to succeed. */
export interface WatchedProcess {
  readonly isRunning: boolean;
  readLog(): string | Promise<string>;
}

/**
 * Calls `check` until it returns a value other than undefined or false, and returns that value. Errors are
 * retried, too. After the timeout, it throws an error that names `what`, with the last error as its cause.
 *
 * To wait for something that a server or a daemon does, use its own `until` method, which notices a crash.
 */
export async function until<T>(what: string, check: Check<T>, timeoutMs = WAIT_TIMEOUT_MS): Promise<T> {
  return await poll(what, check, timeoutMs, () => true);
}

/** Waits like `until`, but calls `check` less often, because it takes much processor time. */
export async function untilSparingly<T>(what: string, check: Check<T>): Promise<T> {
  return await poll(what, check, WAIT_TIMEOUT_MS, () => true, LONG_INTERVAL_MS);
}

/** Waits like `until`, but fails at once if the process has ended. Each error quotes the end of its log. */
export async function untilWhileRunning<T>(
  watched: WatchedProcess,
  what: string,
  check: Check<T>,
  timeoutMs = WAIT_TIMEOUT_MS,
): Promise<T> {
  try {
    return await poll(what, check, timeoutMs, () => watched.isRunning);
  } catch (error) {
    const { message, cause } = error as Error;
    const lastLines = (await watched.readLog()).trimEnd().split('\n').slice(-LOG_LINES_IN_ERROR);
    throw new Error(`${message}. The log ends with:\n${lastLines.join('\n')}`, { cause });
  }
}

async function poll<T>(
  what: string,
  check: Check<T>,
  timeoutMs: number,
  isRunning: () => boolean,
  intervalMs = INTERVAL_MS,
): Promise<T> {
  const deadline = performance.now() + timeoutMs;
  let cause: unknown;
  while (performance.now() < deadline) {
    // This is read before the check, so that the check sees everything that the process did before it ended.
    const hasEnded = !isRunning();
    try {
      const result = await check();
      if (result !== undefined && result !== false) return result;
      cause = undefined;
    } catch (error) {
      cause = error;
    }
    if (hasEnded) throw new Error(`the process ended while the test waited for ${what}`, { cause });
    await delay(intervalMs);
  }
  throw new Error(`waited ${timeoutMs / 1000} s for ${what}`, { cause });
}

/**
 * Returns an hourly schedule that is next due in half an hour, so that it never adds a snapshot during a
 * test.
 */
export const hourlyButNotNow = () => `${(new Date().getUTCMinutes() + 30) % 60} * * * *`;
