// The errors of this program. Every failure that an operator can see is a `SnapshotError`, and its code is
// one of those in the table below. The code decides the exit code, whether a retry can help, and the default
// advice. Callers branch on the code, never on the message.
//
// An error is made of parts: a subject, a path, a fact and advice. They only become sentences in
// `formatMessage` and `formatAdvice`. To say something differently, use the parts, and never edit a sentence.
//
// The comments call a `SnapshotError` an "expected" error. Anything else that is thrown is a bug, which
// `toSnapshotError` reports with the code `internal` and a stack trace.

import { getSystemErrorMessage } from 'node:util';

interface CodeMeaning {
  readonly exitCode: number;
  readonly isRetryable?: true;
  readonly advice: Advice;
}

export const LOST_QUORUM_ADVICE =
  'If no node is active, the cluster has lost its quorum: see docs/recover.md#3-has-a-disk-survived';

/**
 * All error codes. They are public and never change their meaning. There is a code for each case that a
 * script, a retry or an alert has to distinguish. Errors that only differ in their fix share a code.
 */
const MEANINGS = {
  failed: { exitCode: 1, advice: 'check the log lines before this one' },
  usage: { exitCode: 2, advice: 'run "vault-snapshotd help" for the commands and flags' },
  internal: { exitCode: 70, advice: 'report this bug and attach the log' },
  stopped: { exitCode: 143, advice: 'run the command again' },
  run_timeout: {
    exitCode: 75,
    isRetryable: true,
    advice: 'raise "snapshot_timeout", or check the log for the slow step',
  },
  already_running: {
    exitCode: 75,
    isRetryable: true,
    advice:
      'wait for the other process to finish, or stop it. Two daemons need separate "spool_path" directories',
  },
  refused: { exitCode: 5, advice: 'resolve the cause, then run the command again' },

  config_invalid: {
    exitCode: 78,
    advice: advise`correct the configuration, then run ${cli('check --offline')}`,
  },
  secret_unavailable: {
    exitCode: 78,
    isRetryable: true,
    advice: 'check that the file, variable or credential exists and is readable',
  },

  vault_unreachable: {
    exitCode: 69,
    isRetryable: true,
    advice: 'check that Vault is running and that "addr" points to it, not to another service',
  },
  vault_tls: {
    exitCode: 69,
    isRetryable: true,
    advice: 'set "tls.ca_cert" to the CA that signed Vault\'s certificate',
  },
  vault_sealed: { exitCode: 69, isRetryable: true, advice: 'unseal Vault' },
  vault_no_leader: {
    exitCode: 69,
    isRetryable: true,
    advice:
      'check the other nodes. If one is the leader, set "addr" to the local node, not to a load balancer. ' +
      'If no node is active, the cluster has lost its quorum: follow the recovery guide',
  },
  vault_denied: {
    exitCode: 77,
    advice: 'add this to the token\'s policy: path "sys/storage/raft/snapshot" { capabilities = ["read"] }',
  },
  vault_login_failed: {
    exitCode: 77,
    advice: 'check the credentials, and the auth mount and role in Vault',
  },
  vault_conflict: {
    exitCode: 69,
    isRetryable: true,
    advice: 'find out who else writes this secret at the same time',
  },
  vault_error: {
    exitCode: 69,
    isRetryable: true,
    advice: "check Vault's log and any proxy in between",
  },

  archive_corrupt: {
    exitCode: 65,
    isRetryable: true,
    advice:
      'check the KMS first if you use auto-unseal, and do not restart Vault until it works. ' +
      "Then check Vault's log and any proxy in between",
  },
  spool_failed: {
    exitCode: 74,
    isRetryable: true,
    advice: 'check that "spool_path" is writable, and that its disk is healthy and has free space',
  },

  // The destination rejects all requests of this host, for example because of a wrong password, a wrong clock
  // or a firewall. In contrast, `storage_denied` only means that the permission for one request is missing.
  storage_login_failed: {
    exitCode: 77,
    advice: "check this destination's credentials and this host's clock",
  },
  storage_denied: {
    exitCode: 77,
    advice: 'allow the daemon to create, read, list and delete snapshots at this destination',
  },
  storage_unavailable: {
    exitCode: 69,
    isRetryable: true,
    advice: 'check that the destination is up and reachable',
  },
  storage_no_space: {
    exitCode: 73,
    advice: advise`free up space at the destination, or lower its own "retain" and run ${cli('prune')}`,
  },
  storage_failed: {
    exitCode: 74,
    isRetryable: true,
    advice: "check the destination's disk and log",
  },
  storage_exists: {
    exitCode: 73,
    advice: 'check whether another daemon writes to the same location',
  },
  storage_mismatch: {
    exitCode: 65,
    isRetryable: true,
    advice: "check the destination's disk or storage service",
  },
  storage_misconfigured: {
    exitCode: 78,
    advice: advise`correct the settings of this destination, then run ${cli('check')}`,
  },
  storage_unprotected: {
    exitCode: 78,
    advice: 'use a bucket and a service that support this setting, or remove the setting',
  },
  // A storage driver throws this code to make `core/storage/store.ts` send the file again from the start.
  upload_restart: {
    exitCode: 69,
    isRetryable: true,
    advice: 'retry: the upload must be sent with another checksum or in larger parts',
  },
  storage_locked: {
    exitCode: 1,
    advice: 'wait: the snapshot will be deleted when its lock expires',
  },

  not_found: {
    exitCode: 1,
    advice: advise`run ${cli('list')} to see which snapshots exist`,
  },
  snapshot_missing: {
    exitCode: 3,
    advice: advise`find out what is deleting snapshots there, then run ${cli('copy')} to copy them back`,
  },
  stale: {
    exitCode: 4,
    advice: 'find out why there is no newer snapshot',
  },
  suspicious: {
    exitCode: 65,
    advice: advise`keep older snapshots until you know the cause. Run ${cli('status')} to see the fix`,
  },
  unsigned: {
    exitCode: 5,
    advice: 'find out who has write access there: an attacker might have added it',
  },
  object_cold: {
    exitCode: 5,
    advice: 'restore the object from its archive tier, or choose another snapshot',
  },
  no_identity: {
    exitCode: 77,
    advice: 'set "identity" in the recovery configuration to the file with the secret key',
  },

  restore_failed: {
    exitCode: 1,
    advice: "check the server's log to see whether the snapshot was applied, before you try again",
  },
  audit_failed: {
    exitCode: 1,
    advice:
      "check the server's log, and make one of the cluster's audit devices work there. Then run this again",
  },
  // The data in a snapshot or a restored server is not accessible, because unseal keys, the KMS or a login
  // are missing.
  not_opened: {
    exitCode: 11,
    advice: 'unseal the server with the unseal keys from when the snapshot was taken, then log in',
  },
  wrong_unseal_keys: {
    exitCode: 1,
    advice: 'use the unseal keys from when the snapshot was taken',
  },
  // Something inside a snapshot or a restored server is unusable, such as a secret or a secrets engine. This
  // code is not about the command `check`.
  check_failed: {
    exitCode: 1,
    advice: 'check whether this works in the live cluster, then take a new snapshot',
  },

  notify_failed: {
    exitCode: 69,
    isRetryable: true,
    advice:
      'check the URL, the credentials, and whether this host can reach the service. For a private CA, ' +
      'set "notify.ca_cert"',
  },
  no_daemon: {
    exitCode: 69,
    isRetryable: true,
    advice:
      'start the daemon, for example with "systemctl start vault-snapshotd". If it is running, ' +
      "pass its --config file and run this command as root or as the daemon's user",
  },
  standby: { exitCode: 5, advice: 'run this command on the leader' },
} as const satisfies Record<string, CodeMeaning>;

export type ErrorCode = keyof typeof MEANINGS;
export const ERROR_CODES: Readonly<Record<ErrorCode, CodeMeaning>> = MEANINGS;

export function isErrorCode(code: string): code is ErrorCode {
  return Object.hasOwn(MEANINGS, code);
}

/** An unknown code, which another version might have written, counts as `failed`. */
export function meaningOf(code: string): CodeMeaning {
  return isErrorCode(code) ? MEANINGS[code] : MEANINGS.failed;
}

/**
 * How to fix something. Our own commands are kept apart from the words around them, because an alert adds
 * `--cluster` to each. Write it as: advise`unseal Vault, then run ${cli('snapshot')}`.
 */
export type Advice = string | readonly (string | { readonly command: string })[];

/** A command of this program, such as `cli('verify --all')`. */
export function cli(command: string): Advice {
  return [{ command }];
}

/** A line break in the template stands for a space. */
export function advise(words: TemplateStringsArray, ...values: readonly (Advice | number)[]): Advice {
  const pieces = words.flatMap((word, index) => {
    const value = values[index] ?? '';
    return [word.replace(/\n */g, ' '), ...(typeof value === 'object' ? value : [String(value)])];
  });
  const isPlain = pieces.every((piece) => typeof piece === 'string');
  return isPlain ? pieces.join('') : pieces.filter((piece) => piece !== '');
}

/** `cluster` must be quoted for the shell. */
export function formatAdvice(advice: Advice, cluster?: string): string {
  if (typeof advice === 'string') return advice;
  const flag = cluster === undefined ? '' : ` --cluster ${cluster}`;
  return advice
    .map((piece) => (typeof piece === 'string' ? piece : `"vault-snapshotd ${piece.command}${flag}"`))
    .join('');
}

export interface MessageParts {
  /** The affected thing, such as a destination, a file or `vault`. */
  readonly subject?: string | undefined;
  /** Where in the subject, such as the key of an object or the path of a request. */
  readonly path?: string | undefined;
  readonly fact: string;
}

/** Returns "subject: path: fact", without the subject or the path if the reader already knows it. */
export function formatMessage(parts: MessageParts, knownSubject?: string, knownPath?: string): string {
  const { subject, path, fact } = parts;
  const location = [subject !== knownSubject && subject, path !== knownPath && path].filter(Boolean);
  return [...location, fact].join(': ');
}

export interface ErrorParts extends MessageParts {
  readonly advice: Advice;
}

/** An error that an operator can see. Its `message` and `advice` are only for printing: see `parts`. */
export class SnapshotError extends Error {
  readonly code: ErrorCode;
  readonly subject: string | undefined;
  readonly path: string | undefined;
  readonly fact: string;
  readonly advice: string;
  /** How long the server has asked us to wait with a `Retry-After` header, or 0 if it has not. */
  readonly retryAfterMs: number;
  readonly trace?: StackTrace;
  readonly #advice: Advice;

  constructor(
    code: ErrorCode,
    fact: string,
    options: {
      readonly subject?: string | undefined;
      readonly path?: string | undefined;
      readonly cause?: unknown;
      readonly advice?: Advice | undefined;
      readonly retryAfterMs?: number;
      readonly trace?: StackTrace | undefined;
    } = {},
  ) {
    const { subject, path } = options;
    super(formatMessage({ subject, path, fact }), 'cause' in options ? { cause: options.cause } : undefined);
    this.name = 'SnapshotError';
    this.code = code;
    this.subject = subject;
    this.path = path;
    this.fact = fact;
    this.#advice = options.advice ?? ERROR_CODES[code].advice;
    this.advice = formatAdvice(this.#advice);
    this.retryAfterMs = options.retryAfterMs ?? 0;
    if (options.trace) this.trace = options.trace;
  }

  /** Returns the error that another process has sent or saved. */
  static from(fault: Fault): SnapshotError {
    const { fact, ...parts } = partsOf(fault);
    return new SnapshotError(fault.code, fact, { ...parts, trace: fault.trace });
  }

  get parts(): ErrorParts {
    const { subject, path, fact } = this;
    return { ...(subject && { subject }), ...(path && { path }), fact, advice: this.#advice };
  }

  get hasDefaultAdvice(): boolean {
    return this.#advice === ERROR_CODES[this.code].advice;
  }

  get exitCode(): number {
    return ERROR_CODES[this.code].exitCode;
  }

  get isRetryable(): boolean {
    return ERROR_CODES[this.code].isRetryable ?? false;
  }

  /** Returns a copy of this error with other parts. A `message` replaces the subject, path and fact. */
  reworded({ message, ...wording }: Partial<ErrorParts> & { readonly message?: string }): SnapshotError {
    const parts: MessageParts = message === undefined ? this : { fact: message };
    const { subject = parts.subject, path = parts.path, fact = parts.fact } = wording;
    const { advice = this.#advice } = wording;
    const { code, cause, retryAfterMs, trace } = this;
    return new SnapshotError(code, fact, { subject, path, cause, advice, retryAfterMs, trace });
  }

  /** Returns this error with the subject and path in front. Another subject becomes part of the fact. */
  about(subject: string, path?: string): SnapshotError {
    return subject === this.subject ? this : this.reworded({ subject, path, message: this.message });
  }

  /** The status of the HTTP response that caused this error, if there was one. */
  get httpStatus(): number | undefined {
    const status: unknown = Reflect.get(Object(this.cause), 'status');
    return typeof status === 'number' ? status : undefined;
  }

  toJSON(): Fault {
    return toFault(this);
  }
}

export function hasCode(error: unknown, ...codes: readonly ErrorCode[]): error is SnapshotError {
  return error instanceof SnapshotError && codes.includes(error.code);
}

export async function ignoreCodes<Result>(
  operation: Promise<Result>,
  ...codes: readonly ErrorCode[]
): Promise<Result | undefined> {
  try {
    return await operation;
  } catch (error) {
    if (hasCode(error, ...codes)) return undefined;
    throw error;
  }
}

/**
 * Returns the result of `create`, or undefined if it throws. The error is dropped, because many libraries
 * quote the invalid value, which can be a secret.
 */
export function tryOrUndefined<Value>(create: () => Value): Value | undefined {
  try {
    return create();
  } catch {
    return undefined;
  }
}

/** An error as plain data, which can be shown to an operator, saved, or sent to another process. */
export interface Fault {
  readonly code: ErrorCode;
  readonly message: string;
  readonly advice: string;
  /** Missing if `message` and `advice` say it all. Use `partsOf`. */
  readonly parts?: ErrorParts | undefined;
  /** The stack trace of a bug. Only errors with the code `internal` have one. */
  readonly trace?: StackTrace | undefined;
}

export function toFault({ code, message, advice, parts, trace }: Fault): Fault {
  const hasParts = parts !== undefined && (parts.fact !== message || parts.advice !== advice);
  return { code, message, advice, ...(hasParts && { parts }), ...(trace && { trace }) };
}

export function partsOf({ message, advice, parts }: Fault): ErrorParts {
  return parts ?? { fact: message, advice };
}

/**
 * Where a bug has happened, as lines such as `at takeSnapshot (file:1:2)`. It contains no error message and
 * no arguments, which could be secrets.
 */
export type StackTrace = readonly string[];

/**
 * Describes a low-level error for use in a message. A system error becomes a text such as
 * `no such file or directory (ENOENT)`. Any other error becomes its code or, if it has none, its text.
 */
export function reasonOf(error: unknown): string {
  if (!(error instanceof Error && 'code' in error)) return String(error).replace(/^Error: /, '');
  const { code, errno }: NodeJS.ErrnoException = error as NodeJS.ErrnoException;
  // Node's error numbers are negative, except those from calls such as `setuid`.
  return errno === undefined ? String(code) : `${getSystemErrorMessage(-Math.abs(errno))} (${code})`;
}

export function toSnapshotError(thrown: unknown): SnapshotError {
  if (thrown instanceof SnapshotError) return thrown;
  const message = thrown instanceof Error ? `${thrown.name}: ${thrown.message}` : String(thrown);
  const trace = thrown instanceof Error ? traceOf(thrown) : undefined;
  return new SnapshotError('internal', maskSecrets(message), { cause: thrown, trace });
}

/**
 * Returns the frames of an error's stack. It leaves out the message above them, which can contain secrets and
 * have several lines.
 */
function traceOf({ stack = '', message }: Error): StackTrace {
  const lines = stack.replace(message, '').split('\n');
  return lines.filter((line) => /^\s+at /.test(line)).map((line) => line.trim());
}

const SECRET_PATTERNS: readonly RegExp[] = [
  // The first two patterns match the tokens of Vault and OpenBao, and passwords in URLs.
  /\b(?:hv[sbr]|[sbr])\.[\w-]{20,}/g,
  /(?<=:\/\/[^\s/:@]*:)[^\s/]+(?=@)/g,
  // The other two patterns match input that error messages quote: the text that `JSON.parse` could not parse,
  // and the invalid argument of one of Node's functions.
  /(?<=^SyntaxError: ).*(?= is not valid JSON$)/gs,
  /(?<=\bReceived (?:type string \()?)['"`].*['"`]/gs,
];

/** Replaces what looks like a secret in a text that another program or a library has written. */
export function maskSecrets(text: string): string {
  let masked = text;
  for (const pattern of SECRET_PATTERNS) masked = masked.replace(pattern, '[secret]');
  return masked;
}

export function abortReason(signal: AbortSignal): SnapshotError {
  const { reason } = signal;
  if (reason instanceof SnapshotError) return reason;
  if (reason instanceof Error && reason.name === 'TimeoutError')
    return new SnapshotError('run_timeout', 'timed out', { cause: reason });
  return new SnapshotError('stopped', 'stopped before it finished', { cause: reason });
}

export function throwIfAborted(signal: AbortSignal): void {
  if (signal.aborted) throw abortReason(signal);
}

/**
 * Returns the result of the operation, or undefined if it fails with a `SnapshotError`. Any other error is a
 * bug, and is thrown. A failure after the signal has aborted is thrown, too.
 */
export async function ignoreFailure<Result>(operation: Promise<Result>, signal: AbortSignal) {
  return await operation.catch((error: unknown) => void toExpectedError(error, signal));
}

/**
 * Returns a caught `SnapshotError`, so that the caller can handle it. Throws instead if the signal has
 * aborted, or if the error is of another class, which is a bug.
 */
export function toExpectedError(error: unknown, signal: AbortSignal): SnapshotError {
  throwIfAborted(signal);
  if (error instanceof SnapshotError) return error;
  throw error;
}
