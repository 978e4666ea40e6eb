import { onTestFinished, vi } from 'vitest';

/**
 * Stops all timeouts that are set from now until the end of the test, however long the test takes. To examine
 * a timeout, wait until the operation hangs, then call `vi.advanceTimersByTime`. `until` keeps working.
 *
 * This replaces the global `setTimeout`, so do not use it in a concurrent test.
 */
export function useFakeTimeouts(): void {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  onTestFinished(() => void vi.useRealTimers());
}
