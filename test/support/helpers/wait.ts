// Vitest's own timeout only says that a test took too long. The waits in this file end shortly before that, and
// say what the test was waiting for.

import { AsyncLocalStorage } from 'node:async_hooks';
// These imports stay real while a test fakes the global timers.
import { clearTimeout, setTimeout } from 'node:timers';
import { setTimeout as delay, setImmediate as nextTurn } from 'node:timers/promises';

const INTERVAL_MS = 50;
const LONG_INTERVAL_MS = 500;
/** How long a test waits for an event, unless the test's own time runs out first. */
export const WAIT_TIMEOUT_MS = 180_000;
/** The share of a test's time after which its waits fail. The rest is for reading logs and reporting the error. */
const DEADLINE_SHARE = 0.9;
/** After the deadline, a new wait fails within this time. */
const LATE_WAIT_MS = 5_000;
const LOG_LINES_IN_ERROR = 50;

/** For each running test, this has the functions that fail its pending waits. */
const pendingWaits = new AsyncLocalStorage<Set<() => void>>();

/** Returns the awaited value, or undefined or false while it is missing. */
export type Check<T> = () => Promise<T | undefined | false>;

/** A server or a daemon that has to run for a wait to succeed. */
export interface WatchedProcess {
  readonly isRunning: boolean;
  readLog(): string | Promise<string>;
}

/** Runs a test, and fails its pending waits shortly before it times out. A timeout of 0 means none, as in vitest. */
export async function runWithDeadline(timeoutMs: number, test: () => Promise<unknown>): Promise<void> {
  const waits = new Set<() => void>();
  const failWaits = () => {
    for (const fail of waits) fail();
    timer = setTimeout(failWaits, LATE_WAIT_MS);
  };
  let timer = timeoutMs > 0 ? setTimeout(failWaits, timeoutMs * DEADLINE_SHARE) : undefined;
  try {
    await pendingWaits.run(waits, test);
  } finally {
    clearTimeout(timer);
  }
}

/** Waits for an event. If the test is about to time out, or after `timeoutMs`, this throws `createError()`. */
export async function waitFor<T>(
  event: Promise<T>,
  createError: () => Error,
  timeoutMs?: number,
): Promise<T> {
  const timeout = Promise.withResolvers<never>();
  const fail = () => timeout.reject(createError());
  const timer = timeoutMs === undefined ? undefined : setTimeout(fail, timeoutMs);
  const waits = pendingWaits.getStore()?.add(fail);
  try {
    return await Promise.race([event, timeout.promise]);
  } finally {
    clearTimeout(timer);
    waits?.delete(fail);
  }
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
  return await poll(
    what,
    check,
    WAIT_TIMEOUT_MS,
    () => true,
    () => delay(LONG_INTERVAL_MS),
  );
}

/** Waits for work in this process, and checks in every turn of the event loop. The error quotes the condition. */
export async function untilTrue(condition: () => unknown): Promise<void> {
  const check = async () => Boolean(await condition());
  await poll(String(condition), check, WAIT_TIMEOUT_MS, () => true, nextTurn);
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
  pause: () => Promise<void> = () => delay(INTERVAL_MS),
): Promise<T> {
  let cause: unknown;
  let timeoutError: Error | undefined;
  const createTimeoutError = () => {
    timeoutError = new Error(`timed out waiting for ${what}`, { cause });
    return timeoutError;
  };

  const repeatCheck = async () => {
    while (timeoutError === undefined) {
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
      await pause();
    }
    throw timeoutError;
  };
  return await waitFor(repeatCheck(), createTimeoutError, timeoutMs);
}

/**
 * Returns an hourly schedule that is next due in half an hour, so that it never adds a snapshot during a
 * test.
 */
export const hourlyButNotNow = () => `${(new Date().getUTCMinutes() + 30) % 60} * * * *`;
