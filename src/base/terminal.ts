import { spawnSync } from 'node:child_process';
import { readSync } from 'node:fs';
import { tryOrUndefined } from '../errors.ts';

/** Controls the terminal on stdin while people type keys and tokens. */
export interface TerminalControl {
  /** Shows or hides what is typed. Returns false if that is impossible. */
  setEcho(isOn: boolean): boolean;
  /** Returns the input that is still waiting in the terminal, such as the rest of a pasted text. */
  readBufferedInput(): string;
}

const STDIN = 0;

export const systemTerminal: TerminalControl = {
  setEcho: (isOn) => runStty(isOn ? 'echo' : '-echo'),
  readBufferedInput() {
    // In this mode, the terminal passes on incomplete lines, and a read ends after 0.2 seconds without input.
    if (!runStty('-icanon', 'min', '0', 'time', '2')) return '';
    const buffer = Buffer.alloc(4096);
    let text = '';
    for (;;) {
      const length = tryOrUndefined(() => readSync(STDIN, buffer));
      if (!length) break;
      text += buffer.toString('latin1', 0, length);
    }
    runStty('icanon', 'min', '1', 'time', '0');
    return text;
  },
};

/** Changes settings of the terminal, and returns whether that has worked. */
function runStty(...settings: readonly string[]): boolean {
  return spawnSync('stty', settings, { stdio: ['inherit', 'ignore', 'ignore'] }).status === 0;
}
