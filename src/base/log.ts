// The log of the program. pino creates each line: it filters by level, adds the fields of child loggers,
// serializes `err`, and masks secrets. The rest of this file turns pino's JSON into our documented text or
// JSON format, and writes it to stderr. Like pino-pretty, it parses each line for that, because secrets are
// only masked in the JSON.

import { type Logger, pino } from 'pino';
import { type Fault, SnapshotError, toSnapshotError } from '../errors.ts';
import { type Host, isJournal } from './host.ts';
import { FaultSchema, tryParse } from './schema.ts';
import { toOneLine, toPrintableJson } from './text/one-line.ts';

/** The fields of a log line. They must not contain secrets. */
export interface LogFields {
  /** The name of the event. Users search for it, so it never changes. */
  readonly event: string;
  /** An error, which is logged as the fields `code`, `error` and `advice`, and for a bug, also `stack`. */
  readonly err?: Fault;
  readonly [field: string]: unknown;
}

/**
 * Writes log lines. The levels mean:
 * - `error`: an operator has to act.
 * - `warn`: a feature does not work, but the program continues.
 * - `info`: a normal event has happened.
 * - `debug`: the line has details for troubleshooting.
 */
export interface Log {
  debug(fields: LogFields, message: string): void;
  info(fields: LogFields, message: string): void;
  warn(fields: LogFields, message: string): void;
  error(fields: LogFields, message: string): void;
  /** Returns a log that adds these fields to each line. */
  child(fields: { readonly job?: string; readonly destination?: string }): Log;
}

type LogLevel = Exclude<keyof Log, 'child'>;

interface LogSettings {
  readonly level: LogLevel;
  readonly format: 'auto' | 'text' | 'json';
}

type Stderr = Pick<Host, 'env' | 'isStderrTerminal' | 'err'>;

const SYSLOG_PRIORITIES = { debug: 7, info: 6, warn: 4, error: 3 };

/**
 * A log that discards every line. It is for commands that show errors in their result, and for libraries that
 * would otherwise print to stderr.
 */
export const NO_LOG: Log = pino({ level: 'silent' }, { write: () => undefined });

/**
 * The log of a process. Each line goes to stderr immediately, so that nothing is lost if the process is
 * killed.
 */
export class ProcessLog {
  readonly #host: Stderr;
  readonly #logger: Logger;
  #format: LogSettings['format'];

  constructor({ level, format }: LogSettings, host: Stderr) {
    this.#host = host;
    this.#format = format;
    this.#logger = createLogger(level, (line) => this.#write(line));
  }

  /** The log for lines that are not about a single cluster. */
  get root(): Log {
    return this.#logger;
  }

  /** Applies the settings after a reload. */
  configure({ level, format }: LogSettings): void {
    this.#logger.level = level;
    this.#format = format;
  }

  /**
   * Returns a log that adds the field `cluster` to each line. If the configuration has a single cluster, pass
   * an empty string, and the field is not printed.
   */
  forCluster(cluster: string): Log {
    return this.#logger.child({ cluster });
  }

  #write({ level, time, fields: allFields, message }: LogLine): void {
    const { cluster, ...withoutCluster } = allFields;
    const fields = cluster === '' ? withoutCluster : allFields;
    const isJson = this.#format === 'json';
    const timeAndLevel = isJson ? '' : `${time} ${level.padEnd(5)} `;
    const body = isJson
      ? toPrintableJson(JSON.stringify({ level, time, ...fields, message }))
      : renderText(message, fields);
    // The journal adds the time itself, and takes the level from the prefix.
    const prefix = isJournal(this.#host) ? `<${SYSLOG_PRIORITIES[level]}>` : timeAndLevel;
    this.#host.err(`${prefix}${body}\n`);
  }
}

interface LogLine {
  readonly level: LogLevel;
  readonly fields: LogFields;
  readonly message: string;
  readonly time: string;
}

/** Returns a pino logger that passes each line to `write` as an object. */
function createLogger(level: LogLevel, write: (line: LogLine) => void): Logger {
  const options = {
    level,
    base: null,
    messageKey: 'message',
    formatters: { level: (label: string) => ({ level: label }) },
    timestamp: pino.stdTimeFunctions.isoTime,
    serializers: { err: serializeError },
    // This redaction is only a safety net. Secrets already print as `[secret]`, and none of our fields has
    // these names.
    redact: {
      paths: ['token', 'secret_id', 'password', '*.token', '*.secret_id', '*.password'],
      censor: '[secret]',
    },
  };
  return pino(options, { write: (json) => write(toLogLine(json)) });
}

/**
 * Returns the fields with which an error is logged. pino's own serializer would also copy the `cause`, which
 * can contain a request with its credentials.
 */
function serializeError(thrown: unknown) {
  // An error from the state file or from another process is plain data instead of a `SnapshotError`, so parse
  // it.
  const fault = thrown instanceof SnapshotError ? thrown : tryParse(FaultSchema, thrown);
  const { code, message, advice, trace } = fault ?? toSnapshotError(thrown);
  return { code, error: message, advice, stack: trace };
}

/** A line as pino writes it. */
interface PinoLine {
  readonly level: LogLevel;
  readonly time: string;
  readonly message: string;
  readonly event: string;
  readonly [field: string]: unknown;
}

/**
 * Parses a line from pino, and moves the fields of `err` to the top level. `event` becomes the first field,
 * or the second if a child logger has put `cluster` first.
 */
function toLogLine(json: string): LogLine {
  const { level, time, message, ...logged }: PinoLine = JSON.parse(json);
  const { cluster, event } = logged;
  const fields: { event: string; [field: string]: unknown } =
    Object.keys(logged)[0] === 'cluster' ? { cluster, event } : { event };
  for (const [name, value] of Object.entries(logged))
    Object.assign(fields, name === 'err' ? value : { [name]: value });
  return { level, time, fields, message };
}

/**
 * Formats a line as `MESSAGE name=value …`. The message comes first and unchanged, so that searches for the
 * log lines of the Lucretius agent still work. The field `error` is omitted if the message already contains
 * it.
 */
function renderText(message: string, fields: Readonly<Record<string, unknown>>): string {
  const words = Object.entries(fields)
    .filter(([name, value]) => name !== 'error' || !message.includes(String(value)))
    .map(([name, value]) => `${name}=${renderValue(value)}`);
  return toOneLine([message, ...words].join(' '));
}

function renderValue(value: unknown): string {
  if (typeof value === 'string' && /^[^\s"=\\]+$/.test(value)) return value;
  return JSON.stringify(value);
}
