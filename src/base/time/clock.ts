// `time/` tells the time and waits. This file has the `Clock`, which tests replace with one that they
// control, and helpers for waiting and polling. `schedule.ts` calculates when something is due. For timeouts,
// see `async/timeout.ts`.

import { throwIfAborted } from '../../errors.ts';
import { unlessAborted } from '../async/timeout.ts';

/** The source of time. It is passed to all code that needs the time, so that tests can control it. */
export interface Clock {
  /**
   * Returns the wall-clock time, for schedules and names. It can jump, so measure durations with
   * `monotonicMs`.
   */
  now(): Date;
  /**
   * Returns the milliseconds since an arbitrary start. Setting the system clock does not affect this value.
   */
  monotonicMs(): number;
  /**
   * Resolves at that time, or when the signal aborts. If the clock is set back, the wait does not get longer.
   * Never rejects.
   */
  waitUntil(time: Date, signal: AbortSignal): Promise<void>;
}

/**
 * During a long wait, the remaining time is recalculated this often. A single timer would not notice if the
 * system clock is set, and cannot be longer than 2^31 ms.
 */
const RECHECK_MS = 30_000;

export const systemClock: Clock = {
  now: () => new Date(),
  monotonicMs: () => Math.round(performance.now()),
  async waitUntil(time, signal) {
    // The wait ends by the wall clock or by the monotonic clock, whichever is first. So it does not get
    // longer if the wall clock is set back.
    const monotonicEndMs = performance.now() + time.getTime() - Date.now();
    const remainingMs = () => Math.min(time.getTime() - Date.now(), monotonicEndMs - performance.now());
    for (let ms = remainingMs(); ms > 0 && !signal.aborted; ms = remainingMs()) {
      await pause(Math.min(ms, RECHECK_MS), signal);
    }
  },
};

export function waitFor(ms: number, clock: Clock, signal: AbortSignal): Promise<void> {
  return clock.waitUntil(new Date(clock.now().getTime() + ms), signal);
}

/** Resolves when `ms` have passed in real time, or when the signal aborts. */
export async function pause(ms: number, signal: AbortSignal): Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>();
  const timer = setTimeout(resolve, ms);
  await unlessAborted(promise, signal).catch(() => undefined);
  clearTimeout(timer);
}

interface PollOptions {
  readonly clock?: Clock;
  readonly everyMs: number;
  /** How long to keep polling. When this time is up, there is one last attempt. */
  readonly timeoutMs: number;
}

/**
 * Calls `check` until it returns something other than undefined. Returns undefined if the time is up first.
 */
export async function poll<Result>(
  check: () => Promise<Result | undefined>,
  options: PollOptions,
  signal: AbortSignal,
): Promise<Result | undefined> {
  const { clock = systemClock, everyMs } = options;
  const endMs = clock.monotonicMs() + options.timeoutMs;
  for (;;) {
    throwIfAborted(signal);
    const remainingMs = endMs - clock.monotonicMs();
    const result = await check();
    if (result !== undefined) return result;
    if (remainingMs <= 0) return undefined;
    await waitFor(Math.min(everyMs, remainingMs), clock, signal);
  }
}

/**
 * Measures how long a condition has been true without interruption. Call the returned function with each
 * observation. It returns the duration in milliseconds, or 0 if the condition is false.
 */
export function trackDuration(clock: Clock): (isTrue: boolean) => number {
  let sinceMs: number | undefined;
  return (isTrue) => {
    const nowMs = clock.monotonicMs();
    sinceMs = isTrue ? (sinceMs ?? nowMs) : undefined;
    return sinceMs === undefined ? 0 : nowMs - sinceMs;
  };
}
