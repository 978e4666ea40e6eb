// Translates what the library of a driver throws into a `SnapshotError` with a code and a fix, and without
// secrets. Each driver has `ErrorRules` for the errors of its own service. This file only knows what all have
// in common: the errors of the operating system, and HTTP statuses. Any other error counts as a failed
// connection.

import { retryAfterMs } from '../../base/async/retry.ts';
import { fieldOf } from '../../base/fields.ts';
import { guideLink } from '../../base/guide.ts';
import { explainConnectionError, toConnectionError } from '../../base/http/connection-error.ts';
import { toOneLine } from '../../base/text/one-line.ts';
import { type Advice, advise, type ErrorCode, SnapshotError } from '../../errors.ts';

export interface ErrorRules {
  /** Returns the facts that this library does not keep in the usual fields: `code`, `statusCode`, `message`. */
  read?(error: unknown): ErrorFacts;
  /** The first entry that matches an error's name applies. If none does, its HTTP status is looked up. */
  readonly meanings: readonly Meaning[];
}

export interface ErrorFacts {
  /** The most specific name of the error, such as `NoSuchBucket`, `ENOSPC` or `sftp 2`. */
  readonly name?: string | undefined;
  /** The HTTP status. */
  readonly status?: number | undefined;
  /** The message, which can still contain secrets. */
  readonly text?: string | undefined;
  /** Whether the text needs no name in front of it. */
  readonly isSelfExplanatory?: boolean;
  /** The HTTP response, with its `headers`. */
  readonly response?: unknown;
  /** Whether an immediate retry is pointless, usually because the library has already retried the request. */
  readonly isPersistent?: boolean;
  /** The SDK reports that it has not retried the request. */
  readonly wasSentOnce?: boolean;
}

interface Meaning {
  readonly name: RegExp;
  /** Some services use one name for different causes, which only their message tells apart. */
  readonly text?: RegExp;
  readonly code: ErrorCode;
  /** The fix, if the code's default fix is too general. */
  readonly advice?: Advice;
}

/** These come after the driver's own meanings. */
const COMMON_MEANINGS: readonly Meaning[] = [
  { name: /^(ENOENT|ELOOP|ENXIO|404)$/, code: 'not_found' },
  { name: /^(EEXIST|412)$/, code: 'storage_exists' },
  { name: /^(ENOSPC|EDQUOT|507)$/, code: 'storage_no_space' },
  { name: /^EIO$/, code: 'storage_failed' },
  { name: /^401$/, code: 'storage_login_failed' },
  { name: /^(EACCES|EPERM|403)$/, code: 'storage_denied' },
  {
    name: /^EROFS$/,
    code: 'storage_denied',
    advice: advise`create the directory for the daemon's user, and add "path" to ReadWritePaths= in the systemd unit
      (${guideLink('docs/disk-and-file-servers.md#a-directory')}). If it worked before, run "dmesg" to check for a
      disk error`,
  },
  { name: /^ENOTDIR$/, code: 'storage_misconfigured', advice: 'correct "path": it must be a directory' },
  { name: /^ENAMETOOLONG$/, code: 'storage_misconfigured' },
  { name: /^(408|409|423|429|5\d\d)$/, code: 'storage_unavailable' },
  { name: /^[34]\d\d$/, code: 'storage_misconfigured' },
];

/** The codes of a server that is unreachable or hangs. A retry would only delay the report. */
const UNREACHABLE = /^(ECONNREFUSED|E(HOST|NET)(UNREACH|DOWN)|ETIMEDOUT|TimeoutError)$/;

/** The causes of the transient errors. An error keeps its cause when it is reworded. */
const transientCauses = new WeakSet<Error>();
/** The causes of the errors whose request was only sent once. */
const firstResponses = new WeakSet<Error>();

/** The result does not refer to the original error, because that can contain the request with its secrets. */
export function toStorageError(error: unknown, rules: ErrorRules | undefined): SnapshotError {
  if (error instanceof SnapshotError) return error;
  const { name, status, text, isSelfExplanatory, response, isPersistent, wasSentOnce } = readFacts(
    error,
    rules,
  );
  const details = toOneLine(withoutSecrets(text), 300);
  const cause = Object.assign(new Error(details), { name, status });
  if (wasSentOnce) firstResponses.add(cause);
  // An SDK has wrapped the error of our own HTTP agent.
  if (name === 'storage_unavailable') return new SnapshotError(name, details, { cause });

  const meanings = [...(rules?.meanings ?? []), ...COMMON_MEANINGS];
  const lookUp = (key: string) =>
    meanings.find((entry) => entry.name.test(key) && (entry.text?.test(text) ?? true));
  const meaning = lookUp(name) ?? lookUp(`${status}`);
  if (meaning) {
    const fact = isSelfExplanatory || details.includes(name) ? details : `${name}: ${details}`;
    const delayMs = retryAfterMs(headerOf(response, 'retry-after'), new Date());
    const isTemporary = meaning.code === 'storage_unavailable' || meaning.code === 'storage_failed';
    if (isTemporary && !isPersistent) transientCauses.add(cause);
    return new SnapshotError(meaning.code, fact, { cause, advice: meaning.advice, retryAfterMs: delayMs });
  }
  const failure = toConnectionError(rootCause(error));
  const { message: explanation, advice } = explainConnectionError(failure, 'ca_cert');
  // An error with its own advice, such as an expired certificate, needs an operator.
  if (advice === undefined && !UNREACHABLE.test(failure.code) && !isPersistent) transientCauses.add(cause);
  return new SnapshotError('storage_unavailable', failure.code === 'Error' ? details : explanation, {
    cause,
    advice,
  });
}

/**
 * Whether an immediate retry is likely to work. A `SnapshotError` that a driver creates itself, such as a
 * timeout, is only transient if it comes from `transientError()`.
 */
export function isTransient(error: unknown): error is SnapshotError {
  return error instanceof SnapshotError && error.cause instanceof Error && transientCauses.has(error.cause);
}

/** Whether it is certain that the SDK has not retried the request, so that no earlier response can be lost. */
export function isFirstResponse({ cause }: SnapshotError): boolean {
  return cause instanceof Error && firstResponses.has(cause);
}

export function transientError(fact: string): SnapshotError {
  const cause = new Error(fact);
  transientCauses.add(cause);
  return new SnapshotError('storage_unavailable', fact, { cause });
}

function readFacts(error: unknown, rules: ErrorRules | undefined) {
  const facts = rules?.read?.(error) ?? {};
  const response = facts.response ?? fieldOf(error, 'response');
  const statuses = [facts.status, fieldOf(error, 'statusCode'), fieldOf(response, 'status')];
  const status = statuses.find((value): value is number => typeof value === 'number' && value >= 100);
  const className = fieldOf(error, 'name');
  const generalName = className === 'Error' && status !== undefined ? `status ${status}` : className;
  const name = firstText(facts.name, fieldOf(error, 'code'), generalName) ?? 'unknown';
  const text = firstText(facts.text, fieldOf(error, 'message')) ?? String(error);
  return { ...facts, name, status, text, response };
}

/** Depending on the library, the headers of a response have a `get` method or are a plain object. */
export function headerOf(response: unknown, name: string): string | undefined {
  const headers = fieldOf(response, 'headers');
  const hasGetter = typeof fieldOf(headers, 'get') === 'function';
  return firstText(hasGetter ? (headers as Headers).get(name) : fieldOf(headers, name));
}

export function firstText(...values: readonly unknown[]): string | undefined {
  return values.find((value): value is string => typeof value === 'string' && value !== '');
}

const SECRET_FIELDS =
  'sig|signature|credential|token|secret|password|assertion|(?:account|access)_?key|customer-key|upload_?id';

/**
 * Patterns for the secret parts of a request, which storage services, proxies and libraries can quote in
 * their errors.
 */
const SECRET_PATTERNS: readonly RegExp[] = [
  /(?<=:\/\/)[^/\s@]+(?=@)/g,
  /(?<=\b(?:Bearer|Basic|SharedKey|SharedKeyLite) )\S+/gi,
  /(?<=\bcookie: ?)[^\n<"]+/gi,
  new RegExp(String.raw`(?<=\b[\w-]*(?:${SECRET_FIELDS})"?[=:] ?"?)[^&\s<",;]+`, 'gi'),
  /\b(?:AKIA|ASIA)[A-Z0-9]{12,}/g,
  // The last three patterns match hashes and keys. They should not mask file paths, which are shorter or
  // contain other characters.
  /\b[0-9a-f]{64}\b/g,
  /(?=[\w+/]*\d)(?=[\w+/]*[A-Z])(?=[\w+/]*[a-z])[\w+/]{40,}={0,2}/g,
  /[\w+/=.-]{100,}/g,
];

function withoutSecrets(text: string): string {
  let masked = text;
  for (const secret of SECRET_PATTERNS) masked = masked.replace(secret, '[…]');
  return masked;
}

/** Some libraries wrap connection errors. */
function rootCause(error: unknown): unknown {
  return error instanceof Error && error.cause instanceof Error ? rootCause(error.cause) : error;
}

/**
 * Adds the other possible cause to the error of a denied listing: the credentials are write-only on purpose,
 * but the configuration does not declare that. Returns any other error unchanged.
 */
export function suggestWriteOnly(error: SnapshotError): SnapshotError {
  if (error.code !== 'storage_denied') return error;
  const declare =
    'If its credentials are meant to be write-only, set "write_only": true for this destination';
  return error.reworded({ advice: advise`${error.parts.advice}. ${declare}` });
}

/**
 * Returns the error for a successful response that is not from the storage service, such as a proxy's login
 * page.
 */
export function invalidResponseError(message: string): SnapshotError {
  return new SnapshotError('storage_failed', message, {
    advice: 'check the endpoint and any proxy in between',
  });
}

export function existsError(): SnapshotError {
  return new SnapshotError('storage_exists', 'already exists');
}
