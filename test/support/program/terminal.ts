import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { stripVTControlCharacters } from 'node:util';
import { dyingWithParent } from '../helpers/child.ts';
import { onTestFinished } from '../helpers/test-end.ts';
import { until, WAIT_TIMEOUT_MS, waitFor } from '../helpers/wait.ts';

/** Runs a program in a real terminal, which `script` provides. */
export class Terminal {
  /** The output with its control characters. */
  raw = '';
  readonly #child: ChildProcess;
  readonly #exitCode: Promise<number | null>;
  #wake: (() => void) | undefined;
  #searchOffset = 0;
  #hasEnded = false;

  constructor(command: readonly string[], env: Readonly<Record<string, string>>, columns = 100) {
    const line = command.map((word) => `'${word.replaceAll("'", "'\\''")}'`).join(' ');
    const [program, args] = dyingWithParent('/usr/bin/script', [
      '-qefc',
      `stty cols ${columns} rows 40; exec ${line}`,
      '/dev/null',
    ]);
    this.#child = spawn(program, [...args], {
      env: { PATH: '/usr/bin:/bin', TERM: 'xterm', SHELL: '/bin/sh', ...env },
      stdio: ['pipe', 'pipe', 'inherit'],
    });
    onTestFinished(() => void this.#child.kill('SIGKILL'));
    this.#child.stdout?.setEncoding('utf8').on('data', (text: string) => {
      this.raw += text;
      this.#wake?.();
    });
    this.#exitCode = once(this.#child, 'close').then(([code]: unknown[]) => {
      this.#hasEnded = true;
      this.#wake?.();
      return code as number | null;
    });
  }

  get ended(): Promise<number | null> {
    return waitFor(this.#exitCode, () => new Error(`the program has not ended:\n${this.screen}`));
  }

  /** The lines as the program has printed them, without control characters. */
  get lines(): readonly string[] {
    return stripVTControlCharacters(this.raw).split('\r\n');
  }

  /**
   * The output without control characters. An indented line is joined to the line before it, so that a test finds
   * a sentence wherever it has wrapped.
   */
  get screen(): string {
    return this.lines.join('\n').replaceAll(/\n {2,}/g, ' ');
  }

  type(text: string): void {
    this.#child.stdin?.write(text);
  }

  /** Types text that causes no output, and waits until `script` has written it to the terminal. */
  async typeUnseen(text: string): Promise<void> {
    const countWrittenBytes = async () =>
      Number(/wchar: (\d+)/.exec(await readFile(`/proc/${this.#child.pid}/io`, 'utf8'))?.[1]);
    const before = await countWrittenBytes();
    this.type(text);
    await until('the input to arrive', async () => (await countWrittenBytes()) >= before + text.length);
  }

  /** Waits until the screen shows this text. The search begins after the previous match. */
  async until(text: string): Promise<void> {
    const missingText = () => new Error(`no ${JSON.stringify(text)} in\n${this.screen}`);
    const search = async () => {
      for (;;) {
        const index = this.screen.indexOf(text, this.#searchOffset);
        if (index >= 0) {
          this.#searchOffset = index + text.length;
          return;
        }
        if (this.#hasEnded) throw missingText();
        const change = Promise.withResolvers<void>();
        this.#wake = change.resolve;
        await change.promise;
      }
    };
    await waitFor(search(), missingText, WAIT_TIMEOUT_MS);
  }
}
