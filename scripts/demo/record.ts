// Runs the demo in a terminal, and saves its output as the animated picture of the README. It needs `script`
// and `termtosvg`. The lines are the real ones, but they appear at a pace at which people can read them.

import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { stripVTControlCharacters } from 'node:util';

const ROOT = join(import.meta.dirname, '../..');
const PICTURE = 'docs/pictures/demo.svg';
const [COLUMNS, ROWS] = [80, 18];
const FIRST_LINE = 'Three OpenBao nodes';
/** The recording ends here, because its last frame is also the still picture. */
const LAST_LINE = 'Recovered the password.';
const LAST_FRAME_MS = 3_000;
const STILL_SECONDS = 3;
/** These rows appear together, so that the screen is never almost empty. */
const OPENING_ROWS = 12;
const OPENING_SECONDS = 4;
const HIDE_CURSOR = '\x1b[?25l';
const CLEAR_SCREEN = '\x1b[2J\x1b[H';

function runDemo(): readonly string[] {
  const command = `stty cols ${COLUMNS}; node scripts/demo.ts </dev/null`;
  const env = { ...process.env, TERM: 'xterm', NO_COLOR: undefined };
  const output = execFileSync('script', ['-qec', command, '/dev/null'], { cwd: ROOT, env, encoding: 'utf8' });
  const lines = output.split('\r\n');
  const indexOf = (text: string) => lines.findIndex((line) => line.includes(text));
  return lines.slice(indexOf(FIRST_LINE), indexOf(LAST_LINE) + 1);
}

function secondsToRead(line: string): number {
  if (line === '') return 0;
  const isStepOrCommand = /^\d\. |\$ /.test(stripVTControlCharacters(line));
  return isStepOrCommand ? 1.6 : 0.45;
}

/** Returns the lines as asciicast v2. It begins with the last screen, for viewers that show no animation. */
function toAsciicast(lines: readonly string[]): string {
  const records: unknown[] = [{ version: 2, width: COLUMNS, height: ROWS }];
  records.push([0, 'o', `${HIDE_CURSOR}${lines.slice(-ROWS).join('\r\n')}`]);
  records.push([STILL_SECONDS, 'o', `${CLEAR_SCREEN}${lines.slice(0, OPENING_ROWS).join('\r\n')}`]);
  let seconds = STILL_SECONDS + OPENING_SECONDS;
  for (const line of lines.slice(OPENING_ROWS)) {
    records.push([seconds, 'o', `\r\n${line}`]);
    seconds += secondsToRead(line);
  }
  return records.map((record) => `${JSON.stringify(record)}\n`).join('');
}

const lines = runDemo();
const unfit = lines
  .map(stripVTControlCharacters)
  .find((line) => line.length > COLUMNS || /(^| )\//.test(line));
if (unfit !== undefined) throw new Error(`this line is too long, or shows a path of this host: ${unfit}`);

const directory = mkdtempSync(join(tmpdir(), 'recording-'));
try {
  const cast = join(directory, 'demo.cast');
  writeFileSync(cast, toAsciicast(['$ npm run demo', '', ...lines]));
  const flags = ['--template', 'scripts/demo/template.svg', '--loop-delay', String(LAST_FRAME_MS)];
  execFileSync('termtosvg', ['render', cast, PICTURE, ...flags], { cwd: ROOT, stdio: 'inherit' });
} finally {
  rmSync(directory, { recursive: true });
}
