// Finds out from the output of an isolated server why it has failed. That output mixes a banner, log lines with a
// time and a level, and plain text. A server that cannot start, or crashes, prints its error as plain text.

import { toOneLine } from '../../base/text/one-line.ts';
import { maskSecrets } from '../../errors.ts';

const MAX_LOG_LENGTH = 64 * 1024;
/** Real errors are far shorter than this. */
const MAX_ERROR_LENGTH = 4_000;

/** Go prints this line when it crashes, followed by the stack of every goroutine. */
const CRASH = /^(?:panic|fatal error): .*(?=\n)/m;
const LOG_LINE = /^\d{4}-\d\d-\d\dT\S+ \[(?<level>[A-Z]+)\] +(?<text>.*)/;
/** After this error, a server logs others that are only its consequences. */
export const SETUP_FAILURE = 'core: post-unseal setup failed';

interface Entry {
  /** The level of a log line, `BANNER`, or `PLAIN` for any other text. */
  readonly level: string;
  text: string;
}

/** Adds new output to the log, and drops the oldest lines if it gets too long. The log ends with a crash. */
export function appendToLog(log: string, output: string): string {
  const text = `${log}${output}`;
  const crash = CRASH.exec(text);
  if (crash) return `${crash[0]}\n`;
  if (text.length <= MAX_LOG_LENGTH) return text;
  return text.slice(-MAX_LOG_LENGTH).replace(/^.*\n(?:\s.*\n)*/, '');
}

/** Returns the server's last error as one line, without the secrets that the server was given. */
export function findServerError(
  log: string,
  stanzas: string,
  variables: Readonly<Record<string, string>> = {},
): string {
  const errors = splitEntries(log).filter(({ level }) => level === 'ERROR' || level === 'PLAIN');
  const error = errors.findLast(({ text }) => text.startsWith(SETUP_FAILURE)) ?? errors.at(-1);
  if (!error) return 'stopped without an error message';

  let text = error.level === 'ERROR' ? unquoteErrorField(error.text) : error.text;
  for (const secret of listSecrets(stanzas, variables)) text = text.replaceAll(secret, '[secret]');
  // The parser of the configuration quotes a value that lacks its quotation marks.
  text = maskSecrets(text).replace(/(?<= IDENT )\S+/g, '[secret]');
  return toOneLine(text.replace(/\s+/g, ' ').trim(), MAX_ERROR_LENGTH);
}

/** An empty or indented line continues any entry. Plain text also continues until the next log line. */
function splitEntries(log: string): readonly Entry[] {
  const entries: Entry[] = [];
  for (const line of log.split('\n')) {
    const previous = entries.at(-1);
    const { level, text = '' } = LOG_LINE.exec(line)?.groups ?? {};
    if (level) entries.push({ level, text });
    else if (line.startsWith('==> ')) entries.push({ level: 'BANNER', text: line });
    else if (previous && (previous.level === 'PLAIN' || !/^\S/.test(line))) previous.text += `\n${line}`;
    else if (line.trim()) entries.push({ level: 'PLAIN', text: line });
  }
  return entries;
}

/** The log writes an error as `error="…"` with escapes, or if it has several lines, behind vertical bars. */
function unquoteErrorField(text: string): string {
  return text
    .replace(/:?(?<!\s)\s+err(?:or)?=(?:"((?:[^"\\]|\\.)*)")?/, ': $1')
    .replace(/^ +\|/gm, '')
    .replace(/\\([nt"\\])/g, (_, character: string) => ('nt'.includes(character) ? ' ' : character));
}

/** Matches the names of the settings and variables of a seal that are secret. */
const SECRET_NAME = /(?:token|secret|password|pin|(?:access|secret|current|previous)_key)$/i;

function listSecrets(stanzas: string, variables: Readonly<Record<string, string>>): readonly string[] {
  const settings = [...stanzas.matchAll(/(\w+)"?\s*=\s*"([^"\n]*)"/g)].map((match) => match.slice(1));
  return [...settings, ...Object.entries(variables)].flatMap(([name = '', value]) =>
    SECRET_NAME.test(name) && value && !value.startsWith('file://') ? [value] : [],
  );
}
