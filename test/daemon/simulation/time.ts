// One clock for all simulated hosts. It advances when all work has finished, except for timers.

import { createGunzip } from 'node:zlib';
import { onTestFinished, vi } from 'vitest';
import { pause } from '../../../src/base/clock.ts';

export const MINUTE_MS = 60_000;
export const HOUR_MS = 60 * MINUTE_MS;
export const DAY_MS = 24 * HOUR_MS;
export const START_MS = Date.parse('2026-03-01T12:00:00Z');

/** Hours since the start, in the format of `SIM_PLAY`. */
export const hoursAt = (ms = Date.now()) => `${((ms - START_MS) / HOUR_MS).toFixed(2)} h`;

/** Decompression, which runs outside this thread. The clock waits for it. */
const working = new Set<unknown>();

export function startTime(random: () => number): void {
  // The jitter of retries.
  replace(Math, 'random', random);
  vi.useFakeTimers({
    now: START_MS,
    toFake: ['setTimeout', 'clearTimeout', 'setInterval', 'clearInterval', 'Date'],
  });
  replace(performance, 'now', () => Date.now() - START_MS);
  trackZlib();
}

/** Until the end of the test. A spy would keep each of millions of calls in memory. */
function replace<Owner, Name extends keyof Owner>(owner: Owner, name: Name, instead: Owner[Name]): void {
  const original = owner[name];
  owner[name] = instead;
  onTestFinished(() => {
    owner[name] = original;
  });
}

export async function passTime(untilMs: number): Promise<void> {
  for (await settle(); Date.now() < untilMs; await settle()) {
    vi.advanceTimersToNextTimer();
    // Other timers that are due at the same time.
    vi.advanceTimersByTime(0);
  }
}

/** Long waits end at a multiple of this, because a realistic minute would make this test much slower. */
export const STEP_MS = 10 * MINUTE_MS;

export async function sleep(ms: number, signal: AbortSignal): Promise<void> {
  const wakeMs = Date.now() + ms;
  await pause(ms < MINUTE_MS / 2 ? ms : Math.ceil(wakeMs / STEP_MS) * STEP_MS - Date.now(), signal);
}

export function endTime(): void {
  vi.useRealTimers();
}

export function each(everyMs: number, work: () => unknown): void {
  setInterval(work, everyMs);
}

/** For requests between two sockets of this process, which take a few turns of the event loop. */
export async function overSocket<Result>(work: Promise<Result>): Promise<Result> {
  requests++;
  return await work.finally(() => requests--);
}

let requests = 0;
const TURNS = 20;

/** Waits until all work at the current time has finished. */
async function settle(): Promise<void> {
  for (let turn = 0; turn < TURNS && requests > 0; turn++) await new Promise(setImmediate);
  do await new Promise(setImmediate);
  while (working.size > 0 || process.getActiveResourcesInfo().some((name) => name.includes('Req')));
}

/** Node lists pending disk requests, but not the work of zlib's threads. */
function trackZlib(): void {
  const { prototype } = createGunzip().constructor;
  const { _transform: transform } = prototype;
  replace(prototype, '_transform', function (this: unknown, ...given: unknown[]) {
    const [chunk, encoding, done] = given as [unknown, unknown, (...result: unknown[]) => void];
    working.add(done);
    transform.call(this, chunk, encoding, (...result: unknown[]) => {
      working.delete(done);
      done(...result);
    });
  });
}
