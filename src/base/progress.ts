// Shows an operator that a command is still working, and its progress. A command wraps each step that can
// take long in `track`. A quick step shows nothing. A slow one shows one of these lines:
//
//   45% of 5.05 GB, 12 s left: reading raft_snapshot-1700000000000000000.snap
//   25 s so far: waiting for the server to apply the snapshot

import type { Host } from './host.ts';
import { toOneLine } from './text/one-line.ts';
import { type Clock, systemClock, waitFor } from './time/clock.ts';
import { formatBytes, formatDuration } from './units.ts';

const CLEAR_LINE = '\r\u001b[K';
const TERMINAL_INTERVAL_MS = 1_000;
const LINE_INTERVAL_MS = 10_000;

type Screen = Pick<Host, 'err' | 'isStderrTerminal' | 'columns'>;

type Priority = 'foreground' | 'background';

/** Reports how many bytes a step has processed. `total` can be left out while it is not known. */
export type OnProgress = (bytes: number, total?: number) => void;

/**
 * Writes to stderr. In a terminal, it updates the last line every second. Otherwise, it prints a new line every
 * ten seconds. If several steps run at the same time, it shows the one that has started first. A
 * background step is only shown while there is no other.
 */
export class Progress {
  readonly #screen: Screen;
  readonly #clock: Clock;
  readonly #steps = new Set<Step>();
  #printLine: (line: string) => void;
  #isShown = false;
  #isHidden = false;

  constructor(screen: Screen, clock = systemClock) {
    this.#screen = screen;
    this.#clock = clock;
    this.#printLine = (line) => screen.err(`${line}\n`);
  }

  /** Runs one step. If `work` reports no bytes, only its duration is shown. */
  async track<Result>(name: string, work: (onProgress: OnProgress) => Promise<Result>): Promise<Result> {
    const { onProgress, end } = this.start(name);
    try {
      return await work(onProgress);
    } finally {
      end();
    }
  }

  /** Starts a step that does not fit into one call of `track`. It keeps the process alive until `end`. */
  start(name: string, priority: Priority = 'foreground'): { readonly onProgress: OnProgress; end(): void } {
    const step = new Step(name, priority, this.#clock);
    const ended = new AbortController();
    this.#steps.add(step);
    void this.#showUntil(step, ended.signal);
    return {
      onProgress: (bytes, total) => step.update(bytes, total),
      end: () => {
        if (this.#isDisplayed(step)) this.clear();
        this.#steps.delete(step);
        ended.abort();
      },
    };
  }

  /** Shows nothing while the operator answers a prompt, because the line would overwrite the question. */
  async hideDuring<Result>(prompt: () => Promise<Result>): Promise<Result> {
    this.#isHidden = true;
    try {
      return await prompt();
    } finally {
      this.#isHidden = false;
    }
  }

  /** Without a terminal, passes each line to `printLine`. That is for commands whose stderr is a log. */
  printLinesWith(printLine: (line: string) => void): void {
    this.#printLine = printLine;
  }

  /** Removes the line from a terminal. Call this before any other output. */
  clear(): void {
    if (this.#isShown) this.#screen.err(CLEAR_LINE);
    this.#isShown = false;
  }

  async #showUntil(step: Step, ended: AbortSignal): Promise<void> {
    const intervalMs = this.#screen.isStderrTerminal ? TERMINAL_INTERVAL_MS : LINE_INTERVAL_MS;
    for (;;) {
      await waitFor(intervalMs, this.#clock, ended);
      if (ended.aborted) return;
      if (this.#isDisplayed(step) && !this.#isHidden) this.#show(toOneLine(step.describe()));
    }
  }

  #isDisplayed(step: Step): boolean {
    const steps = [...this.#steps];
    return step === (steps.find(({ priority }) => priority === 'foreground') ?? steps[0]);
  }

  #show(line: string): void {
    if (!this.#screen.isStderrTerminal) {
      this.#printLine(line);
      return;
    }
    this.clear();
    this.#screen.err(line.slice(0, this.#screen.columns() - 1));
    this.#isShown = true;
  }
}

class Step {
  readonly priority: Priority;
  readonly #name: string;
  readonly #clock: Clock;
  readonly #startedMs: number;
  #bytes = 0;
  #total = 0;
  /** The speed is measured from the first report, because a server can take long to send its first byte. */
  #firstReport: { readonly atMs: number; readonly bytes: number } | undefined;

  constructor(name: string, priority: Priority, clock: Clock) {
    this.priority = priority;
    this.#name = name;
    this.#clock = clock;
    this.#startedMs = clock.monotonicMs();
  }

  update(bytes: number, total = 0): void {
    const isRetry = bytes < this.#bytes;
    if (!this.#firstReport || isRetry) this.#firstReport = { atMs: this.#clock.monotonicMs(), bytes };
    this.#bytes = bytes;
    this.#total = total;
  }

  describe(): string {
    const nowMs = this.#clock.monotonicMs();
    const first = this.#firstReport;
    // After the last byte, the step waits for something else, such as a server that checks the upload.
    if (!first || this.#bytes === first.bytes || this.#bytes >= this.#total)
      return `${formatDuration(nowMs - this.#startedMs)} so far: ${this.#name}`;

    const percent = Math.floor((100 * this.#bytes) / this.#total);
    const remainingMs = ((nowMs - first.atMs) * (this.#total - this.#bytes)) / (this.#bytes - first.bytes);
    return `${percent}% of ${formatBytes(this.#total)}, ${formatDuration(remainingMs)} left: ${this.#name}`;
  }
}

/** Runs each step without showing it. The daemon uses this, because no operator is waiting for its output. */
export const NO_PROGRESS: Pick<Progress, 'track' | 'start'> = {
  track: (_name, work) => work(() => undefined),
  start: () => ({ onProgress: () => undefined, end: () => undefined }),
};
