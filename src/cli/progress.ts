import type { Host } from '../base/host.ts';
import { toOneLine } from '../base/text/one-line.ts';
import { formatBytes, formatDuration } from '../base/units.ts';

const CLEAR_LINE = '\r\u001b[K';

/**
 * Shows the progress of a long transfer on stderr. In a terminal, it keeps updating the last line. Otherwise,
 * it prints a new line every ten seconds.
 */
export class Progress {
  readonly #screen: Pick<Host, 'err' | 'isStderrTerminal' | 'columns'>;
  #name = '';
  #startedMs = 0;
  #nextUpdateMs = 0;
  #isShown = false;

  constructor(screen: Pick<Host, 'err' | 'isStderrTerminal' | 'columns'>) {
    this.#screen = screen;
  }

  /**
   * Reports that `bytes` of `total` have been transferred. If `name` differs from the previous call, a new
   * transfer begins. Nothing is shown during a transfer's first second, or its first ten seconds without a
   * terminal.
   */
  update(name: string, bytes: number, total: number): void {
    const nowMs = performance.now();
    const intervalMs = this.#screen.isStderrTerminal ? 1_000 : 10_000;
    if (name !== this.#name) {
      this.#name = name;
      this.#startedMs = nowMs;
      this.#nextUpdateMs = nowMs + intervalMs;
    }
    if (nowMs < this.#nextUpdateMs) return;
    this.#nextUpdateMs = nowMs + intervalMs;

    const percent = Math.floor((100 * bytes) / total);
    const remainingMs = ((nowMs - this.#startedMs) * (total - bytes)) / bytes;
    const line = toOneLine(
      `${percent}% of ${formatBytes(total)}, ${formatDuration(remainingMs)} left: ${name}`,
    );
    this.clear();
    if (this.#screen.isStderrTerminal) {
      this.#screen.err(line.slice(0, this.#screen.columns() - 1));
      this.#isShown = true;
    } else {
      this.#screen.err(`${line}\n`);
    }
  }

  clear(): void {
    if (this.#isShown) this.#screen.err(CLEAR_LINE);
    this.#isShown = false;
  }
}
