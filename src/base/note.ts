import {
  type Advice,
  type ErrorCode,
  type Fault,
  formatMessage,
  partsOf,
  type StackTrace,
  type TextPart,
} from '../errors.ts';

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
  /** Only a problem of a cluster has a level. */
  readonly level?: 'failing' | 'attention';
  readonly message: string;
  /** Further lines below the message. They are only for people, so no result for `--json` has them. */
  readonly details?: readonly string[];
  readonly since?: string;
  readonly fix: Advice;
  /** The parts of a `fix` that is already a plain string, as in a problem from the daemon. */
  readonly fix_parts?: readonly TextPart[] | undefined;
  /** The URL or the installed path of the guide that has the other cases. */
  readonly guide?: string | undefined;
  /** The stack trace, which only an internal error has. */
  readonly stack?: StackTrace;
}

/** If the error has the same subject as the note, the message leaves it out, so that it is printed once. */
export function toNote(subject: string | undefined, fault: Fault): Note {
  const { code, trace } = fault;
  const parts = partsOf(fault);
  const message = formatMessage(parts, subject);
  return { ...(subject && { subject }), code, message, fix: parts.advice, ...(trace && { stack: trace }) };
}

/** Returns the public fields of a fix. One that is only words has no parts. */
export function toFixFields(fix: Advice): { readonly fix: string; readonly fix_parts?: readonly TextPart[] } {
  return typeof fix === 'string' ? { fix } : { fix: String(fix), fix_parts: fix.parts };
}

export function toDestinationNote(destination: string, fault: Fault): Note {
  const { subject: _, ...note } = toNote(destination, fault);
  return { destination, ...note };
}
