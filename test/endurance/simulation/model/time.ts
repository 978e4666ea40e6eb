// One clock for all simulated hosts. It advances when all work has finished, except for timers.

import { onTestFinished } from 'vitest';
import { pause } from '../../../../src/base/time/clock.ts';
import { HOUR_MS, MINUTE_MS } from '../../../../src/base/units.ts';
import { replace, restoreAll } from './replace.ts';
import { workInSameThread } from './same-thread.ts';
import { Timers } from './timers.ts';

export const START_MS = Date.parse('2026-03-01T12:00:00Z');

/** Formats a time as hours since the start, which is the unit of `SIM_PLAY`. */
export const hoursAt = (ms = Date.now()) => `${((ms - START_MS) / HOUR_MS).toFixed(2)} h`;

/** Formats a time of day, such as `21:20:00`. */
export const clockTimeAt = (ms = Date.now()) => new Date(ms).toISOString().slice(11, 19);

let timers = new Timers(START_MS);

/** Replaces Node's clock, timers and random numbers until the test ends. */
export function startTime(random: () => number): void {
  onTestFinished(restoreAll);
  timers = new Timers(START_MS);
  // The seeded numbers make the jitter of retries repeatable.
  replace(Math, 'random', random);
  const { clearTimeout: clearRealTimeout } = globalThis;
  replace(globalThis, 'setTimeout', (work: () => void, ms: number) => timers.setTimeout(work, ms));
  replace(globalThis, 'setInterval', (work: () => void, ms: number) => timers.setInterval(work, ms));
  for (const name of ['clearTimeout', 'clearInterval'] as const)
    replace(globalThis, name, (timer: NodeJS.Timeout) => timers.clear(timer) || clearRealTimeout(timer));
  replace(performance, 'now', () => timers.nowMs - START_MS);
  // Stack traces are expensive here, because every timeout and every abort creates an error in advance.
  if (process.env.SIM_LOG !== '2') replace(Error, 'stackTraceLimit', 0);
  replaceDate();
  workInSameThread();
}

/** Runs the simulation until this time. */
export async function passTime(untilMs: number): Promise<void> {
  await settle();
  while (Date.now() < untilMs) {
    timers.advance(untilMs);
    await settle();
  }
}

/** Long waits end at a multiple of this, because a realistic minute would make this test much slower. */
export const STEP_MS = 10 * MINUTE_MS;

export async function sleep(ms: number, stepMs: number, signal: AbortSignal): Promise<void> {
  const wakeMs = Date.now() + ms;
  await pause(ms < MINUTE_MS / 2 ? ms : Math.ceil(wakeMs / stepMs) * stepMs - Date.now(), signal);
}

export function repeatEvery(everyMs: number, work: () => unknown): void {
  setInterval(work, everyMs);
}

/**
 * Keeps the clock from advancing during a request between two sockets of this process. Such a request takes a
 * few turns of the event loop.
 */
export async function overSocket<Result>(work: Promise<Result>): Promise<Result> {
  socketRequests++;
  idleTurns = 0;
  return await work.finally(() => socketRequests--);
}

let socketRequests = 0;
/** How many turns of the event loop have passed without any sign of work. */
let idleTurns = 0;
const SOCKET_IDLE_TURNS = 20;

/** Waits until all work at the current time has finished. */
async function settle(): Promise<void> {
  idleTurns = 0;
  do {
    await new Promise(setImmediate);
    const isBusy = process.getActiveResourcesInfo().some((name) => name.includes('Req'));
    idleTurns = isBusy ? 0 : idleTurns + 1;
  } while (idleTurns < (socketRequests > 0 ? SOCKET_IDLE_TURNS : 1));
}

const MAX_CACHED_TIMES = 10_000;

/**
 * Makes `Date` use the simulated clock. It still returns real dates, because those of a subclass are slow.
 */
function replaceDate(): void {
  const RealDate = Date;
  function SimulatedDate(time: number | string = timers.nowMs, ...rest: number[]): Date {
    return rest.length === 0 ? new RealDate(time) : Reflect.construct(RealDate, [time, ...rest]);
  }
  const { prototype, parse, UTC } = RealDate;
  const now = () => timers.nowMs;
  replace(globalThis, 'Date', Object.assign(SimulatedDate, { prototype, parse, UTC, now }));

  // Formatted times are cached, because each listing formats the same times again.
  const { toISOString } = prototype;
  const texts = new Map<number, string>();
  replace(prototype, 'toISOString', function (this: Date) {
    if (texts.size > MAX_CACHED_TIMES) texts.clear();
    const text = texts.get(this.getTime()) ?? toISOString.call(this);
    texts.set(this.getTime(), text);
    return text;
  });
}
