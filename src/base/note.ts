import type { ErrorCode, Fault, StackTrace } from '../errors.ts';

/**
 * An error or a warning that does not end a command. The command prints it with its result. The field names
 * appear in the output of `--json`.
 */
export interface Note {
  /** The cluster that has the problem. It is only set if the configuration has several. */
  readonly cluster?: string | undefined;
  readonly destination?: string;
  /**
   * What has the problem, if it is not a destination: a secret, a file or a configuration key, for example.
   */
  readonly subject?: string;
  /** The error code. A note without a code is a warning, which does not change the exit code. */
  readonly code?: ErrorCode;
  readonly message: string;
  readonly since?: string;
  readonly fix: string;
  /** The stack trace, which only an internal error has. */
  readonly stack?: StackTrace;
}

/**
 * Turns an error into a note about this subject. If the message begins with the subject, the subject is
 * removed from the message, so that it is not printed twice.
 */
export function toNote(subject: string | undefined, { code, message, advice: fix, trace }: Fault): Note {
  const prefix = `${subject}: `;
  const fact = message.startsWith(prefix) ? message.slice(prefix.length) : message;
  return { ...(subject && { subject }), code, message: fact, fix, ...(trace && { stack: trace }) };
}

export function toDestinationNote(destination: string, fault: Fault): Note {
  const { subject: _, ...note } = toNote(destination, fault);
  return { destination, ...note };
}
