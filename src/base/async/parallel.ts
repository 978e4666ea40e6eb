import { abortReason, throwIfAborted } from '../../errors.ts';

/** Sixteen parallel requests are enough to hide the network's latency, but do not overload a small server. */
const DEFAULT_CONCURRENCY = 16;

/**
 * Calls `work` for several items at a time and returns the results in the order of the items. After an error,
 * no new item is started. Rejects with the first error when all running items have finished.
 */
export async function inParallel<Item, Result>(
  items: readonly Item[],
  work: (item: Item) => Promise<Result>,
  signal: AbortSignal,
  concurrency = DEFAULT_CONCURRENCY,
): Promise<readonly Result[]> {
  const results: Result[] = [];
  const errors: unknown[] = [];
  // All workers share one iterator, so each item is processed once.
  const queue = items.entries();
  const worker = async () => {
    for (const [index, item] of queue) {
      if (errors.length > 0) return;
      try {
        throwIfAborted(signal);
        results[index] = await work(item);
      } catch (error) {
        errors.push(error);
      }
    }
  };
  await Promise.all(Array.from({ length: concurrency }, worker));
  if (errors.length > 0) throw errors[0];
  return results;
}

/** Limits how many callers can hold a permit at once. Callers that have to wait are served in order. */
export class Semaphore {
  readonly #permits: number;
  #usedPermits = 0;
  readonly #waiting = new Set<() => void>();

  constructor(permits: number) {
    this.#permits = permits;
  }

  async run<Result>(signal: AbortSignal, work: () => Promise<Result>): Promise<Result> {
    const release = await this.take(signal);
    try {
      return await work();
    } finally {
      release();
    }
  }

  /**
   * Waits for a permit, and returns a function that releases it. Calling that function again does nothing.
   */
  async take(signal: AbortSignal): Promise<() => void> {
    throwIfAborted(signal);
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    const leaveQueue = () => {
      this.#waiting.delete(resolve);
      reject(abortReason(signal));
    };
    signal.addEventListener('abort', leaveQueue, { once: true });
    this.#waiting.add(resolve);
    this.#admit();
    await promise.finally(() => signal.removeEventListener('abort', leaveQueue));

    let isHeld = true;
    return () => {
      if (isHeld) this.#usedPermits--;
      isHeld = false;
      this.#admit();
    };
  }

  /** Hands free permits to the waiting callers synchronously, so that no new caller can jump the queue. */
  #admit(): void {
    for (const wakeUp of this.#waiting) {
      if (this.#usedPermits >= this.#permits) return;
      this.#usedPermits++;
      this.#waiting.delete(wakeUp);
      wakeUp();
    }
  }
}
