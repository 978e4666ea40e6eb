// Keeps secrets off the screen. People paste a token twice, or type a key before its prompt, so the echo stays off
// between hidden prompts. Whatever is still waiting when it comes back on is discarded. Otherwise, the next question
// or the operator's shell would get it.

import { spawnSync } from 'node:child_process';
import { readFileSync, readSync } from 'node:fs';
import { createInterface, type Interface } from 'node:readline';
import type { Readable } from 'node:stream';
import { tryOrUndefined } from '../errors.ts';
import { unlessAborted } from './async/timeout.ts';

/** Controls the terminal on stdin while people type keys and tokens. */
export interface TerminalControl {
  /** Hides what is typed, until `showInput` or the end of the process. Returns false if that is impossible. */
  hideInput(): boolean;
  /** If input is hidden, discards what is waiting, turns the echo on, and returns true. */
  showInput(): boolean;
  /** Returns the hidden input that is still waiting in the terminal, such as the rest of a pasted text. */
  readBufferedInput(): string;
}

interface ProcessHooks {
  /** This is only called for the first read, because an open stdin keeps the process alive. */
  openStdin(): Readable;
  /** This is called once, before input is first hidden. From then on, the process must call `resume` and `close`. */
  watchProcess(): void;
}

const STDIN = 0;
const FOREGROUND_CHECK_INTERVAL_MS = 50;

/** The stdin of this process. It only changes the terminal after `hideInput`. */
export class SystemTerminal implements TerminalControl {
  readonly #hooks: ProcessHooks;
  #stdin: Readable | undefined;
  #reader: { readonly source: Interface; readonly lines: AsyncIterator<string> } | undefined;
  /** The terminal's settings before the first hidden prompt, as `stty -g` prints them. */
  #settings: string | undefined;
  #isHidden = false;
  #isReading = false;

  constructor(hooks: ProcessHooks) {
    this.#hooks = hooks;
  }

  async readLine(signal: AbortSignal): Promise<string | undefined> {
    this.#stdin ??= this.#hooks.openStdin();
    if (!this.#reader) {
      if (this.#stdin.readableEnded) return undefined;
      const source = createInterface({ input: this.#stdin, crlfDelay: Number.POSITIVE_INFINITY });
      this.#reader = { source, lines: source[Symbol.asyncIterator]() };
    }
    this.#isReading = true;
    this.#stdin.resume();
    try {
      const { done, value } = await unlessAborted(this.#reader.lines.next(), signal);
      return done ? undefined : value;
    } finally {
      // Stop reading stdin, so that we do not consume input that is meant for a program that we start later.
      this.#isReading = false;
      this.#stdin.pause();
    }
  }

  hideInput(): boolean {
    if (this.#settings === undefined) {
      this.#settings = runStty('-g');
      this.#hooks.watchProcess();
    }
    const isOff = this.#configure('-echo');
    this.#isHidden ||= isOff;
    return isOff;
  }

  showInput(): boolean {
    if (!this.#isHidden) return false;
    this.#isHidden = false;
    // The reader might hold further lines, or a part of one.
    this.#reader?.source.close();
    this.#reader = undefined;
    this.#drain();
    this.#configure('echo');
    return true;
  }

  readBufferedInput(): string {
    const text = this.#drain();
    this.#configure('-echo');
    return text;
  }

  /** Hides the input again after Ctrl-Z, because shells such as bash have turned the echo on. */
  resume(): void {
    if (!this.#isHidden) return;
    if (isInBackground()) {
      // After `bg`, no signal announces `fg`. A read would block the process, and continue with the echo on.
      this.#stdin?.pause();
      setTimeout(() => this.resume(), FOREGROUND_CHECK_INTERVAL_MS);
      return;
    }
    this.#configure('-echo');
    if (this.#isReading) this.#stdin?.resume();
  }

  /** Restores the terminal before the process ends. In the background, it and its input belong to the shell. */
  close(): void {
    if (this.#isHidden && !isInBackground()) this.showInput();
    this.#isHidden = false;
    this.#stdin?.destroy();
  }

  #drain(): string {
    // In this mode, the terminal passes on incomplete lines, and a read ends after 0.2 seconds without input.
    // Ctrl-Z is disabled, because the shell would end the mode, and the read would then block.
    if (!this.#configure('-echo', '-icanon', 'min', '0', 'time', '2', 'susp', 'undef')) return '';
    const buffer = Buffer.alloc(4096);
    let text = '';
    for (;;) {
      const length = tryOrUndefined(() => readSync(STDIN, buffer));
      if (!length) return text;
      text += buffer.toString('latin1', 0, length);
    }
  }

  /** Applies the saved settings with these changes, and returns whether that has worked. */
  #configure(...changes: readonly string[]): boolean {
    if (this.#settings === undefined) return false;
    // If the settings were saved in the background, they are those of the shell's line editor, which lack these two.
    return runStty(this.#settings, 'icanon', 'icrnl', ...changes) !== undefined;
  }
}

/** Returns the output of `stty`, or undefined if it has failed. In the background, a change waits for `fg`. */
function runStty(...args: readonly string[]): string | undefined {
  const { status, stdout } = spawnSync('stty', args, {
    stdio: ['inherit', 'pipe', 'ignore'],
    encoding: 'utf8',
  });
  return status === 0 ? stdout.trim() : undefined;
}

/** Whether another job has the terminal. This is false without /proc, or without a controlling terminal. */
function isInBackground(): boolean {
  const stat = tryOrUndefined(() => readFileSync('/proc/self/stat', 'utf8')) ?? '';
  const [_state, _parent, group, _session, _terminal, foregroundGroup] = stat.split(') ').at(-1)!.split(' ');
  return foregroundGroup !== group && foregroundGroup !== '-1';
}
