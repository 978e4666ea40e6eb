import { type ErrorCode, type Fault, formatMessage, partsOf, type StackTrace } from '../errors.ts';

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

/** If the error has the same subject as the note, the message leaves it out, so that it is printed once. */
export function toNote(subject: string | undefined, fault: Fault): Note {
  const { code, advice: fix, trace } = fault;
  const message = formatMessage(partsOf(fault), subject);
  return { ...(subject && { subject }), code, message, fix, ...(trace && { stack: trace }) };
}

export function toDestinationNote(destination: string, fault: Fault): Note {
  const { subject: _, ...note } = toNote(destination, fault);
  return { destination, ...note };
}
