import type { Clock } from '../../../src/base/time/clock.ts';
import { waitFor } from '../helpers/wait.ts';

/** A caller of `waitUntil` that is still waiting. */
interface Sleeper {
  /** The wall clock time that it waits for. */
  readonly wallMs: number;
  /** The monotonic time at which it wakes at the latest, even if the wall clock is set back. */
  readonly monotonicMs: number;
  readonly wake: () => void;
}

/**
 * A clock that stands still until a test advances it. It wakes sleepers one at a time, in the order of their
 * times.
 */
export class FakeClock implements Clock {
  #wallMs: number;
  #monotonicMs = 0;
  #sleepers: Sleeper[] = [];
  #fellAsleep = (): void => undefined;
  readonly #work = new Set<Promise<unknown>>();

  constructor(start = '2026-03-01T12:00:00Z') {
    this.#wallMs = Date.parse(start);
  }

  now(): Date {
    return new Date(this.#wallMs);
  }

  monotonicMs(): number {
    return this.#monotonicMs;
  }

  waitUntil(time: Date, signal: AbortSignal): Promise<void> {
    return new Promise((resolve) => {
      if (signal.aborted) return resolve();
      const wake = () => {
        this.#sleepers = this.#sleepers.filter((candidate) => candidate !== sleeper);
        signal.removeEventListener('abort', wake);
        resolve();
      };
      const sleeper = {
        wallMs: time.getTime(),
        monotonicMs: this.#monotonicMs + time.getTime() - this.#wallMs,
        wake,
      };
      signal.addEventListener('abort', wake);
      this.#sleepers.push(sleeper);
      this.#fellAsleep();
    });
  }

  /** Resolves when this many sleepers are waiting, which means that all other work is done. */
  async untilAsleep(count = 1): Promise<void> {
    while (this.#sleepers.length < count) {
      const fellAsleep = new Promise<void>((resolve) => {
        this.#fellAsleep = resolve;
      });
      await waitFor(
        fellAsleep,
        () => new Error(`only ${this.#sleepers.length} of ${count} tasks are waiting for the clock`),
      );
    }
  }

  /**
   * Advances the clock. Each sleeper wakes at its time. Before each step, this waits until `count` sleepers
   * are waiting again.
   */
  async advance(ms: number, count = 1): Promise<void> {
    const endMs = this.#monotonicMs + ms;
    for (;;) {
      await this.untilAsleep(count);
      if (this.#work.size > 0) {
        await Promise.allSettled(this.#work);
        continue;
      }
      const next = this.#nextSleeper();
      if (next === undefined || next.monotonicMs > endMs) break;
      this.pass(next.monotonicMs - this.#monotonicMs);
      next.wake();
    }
    this.pass(endMs - this.#monotonicMs);
  }

  /** Keeps `advance` from moving the clock until this work is done. */
  async standStill(work: Promise<void>): Promise<void> {
    this.#work.add(work);
    try {
      await work;
    } finally {
      this.#work.delete(work);
    }
  }

  /**
   * Moves only the wall clock, and wakes the sleepers whose time is now in the past. Moving it back does not
   * make a sleeper wait longer.
   */
  jump(ms: number): void {
    this.#wallMs += ms;
    for (const { wallMs, wake } of [...this.#sleepers]) if (wallMs <= this.#wallMs) wake();
  }

  /**
   * Advances the clock and wakes all sleepers whose time has come. Unlike with `advance`, they do not need to
   * sleep again.
   */
  finish(ms: number): void {
    this.pass(ms);
    this.jump(0);
  }

  /** Advances the clock until the next sleeper wakes, and returns by how much. */
  async passWait(): Promise<number> {
    await this.untilAsleep();
    const next = this.#nextSleeper()!;
    const ms = Math.max(0, next.monotonicMs - this.#monotonicMs);
    this.pass(ms);
    next.wake();
    return ms;
  }

  /** Advances the clock without waking sleepers. */
  pass(ms: number): void {
    this.#monotonicMs += Math.max(0, ms);
    this.#wallMs += Math.max(0, ms);
  }

  #nextSleeper(): Sleeper | undefined {
    return this.#sleepers.toSorted((a, b) => a.monotonicMs - b.monotonicMs)[0];
  }
}
