import { anySignal } from '../../../src/base/async/timeout.ts';
import { type Clock, pause, systemClock } from '../../../src/base/time/clock.ts';
import { HOUR_MS } from '../../../src/base/units.ts';

/**
 * A clock that runs in real time, but that a test can set to another day, or advance by hours. Use it with
 * real servers, where each snapshot needs a time of its own. Otherwise, use `FakeClock`, which stands still.
 */
export class ShiftedClock implements Clock {
  #offsetMs = 0;
  #wakeUps = 0;
  /** Each caller of `waitUntil` has a controller here, which wakes it. */
  readonly #sleepers = new Set<AbortController>();

  /** How far this clock is ahead of the system clock. Setting it wakes the sleepers whose time has come. */
  get offsetMs(): number {
    return this.#offsetMs;
  }

  set offsetMs(offsetMs: number) {
    this.#offsetMs = offsetMs;
    for (const sleeper of this.#sleepers) sleeper.abort();
  }

  /** How many callers of `waitUntil` are waiting. */
  get sleeperCount(): number {
    return this.#sleepers.size;
  }

  /** How many waits have ended. As long as this number stays the same, no sleeper has done any work. */
  get wakeUps(): number {
    return this.#wakeUps;
  }

  now(): Date {
    return new Date(Date.now() + this.#offsetMs);
  }

  monotonicMs(): number {
    return systemClock.monotonicMs() + this.#offsetMs;
  }

  async waitUntil(time: Date, signal: AbortSignal): Promise<void> {
    const remainingMs = () => time.getTime() - this.now().getTime();
    while (remainingMs() > 0 && !signal.aborted) {
      const sleeper = new AbortController();
      this.#sleepers.add(sleeper);
      // A timer cannot be longer than 24 days.
      await pause(Math.min(remainingMs(), HOUR_MS), anySignal([signal, sleeper.signal]));
      this.#sleepers.delete(sleeper);
    }
    this.#wakeUps++;
  }
}
