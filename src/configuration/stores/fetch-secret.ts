import * as v from 'valibot';
import { explainConnectionError, toConnectionError } from '../../base/http/connection-error.ts';
import { JsonObject, parseJson, tryParse } from '../../base/schema.ts';
import { Secret } from '../../base/secret.ts';
import { type Clock, waitFor } from '../../base/time/clock.ts';
import { SnapshotError } from '../../errors.ts';
import { type FetchFailure, type FetchResult, outage, type RemoteSecret, refused } from './contract.ts';

/** The time for fetching one secret, including the login and all retries. */
const FETCH_TIMEOUT_MS = 15_000;

/** Fetches a secret from its store, with a timeout. Never rejects. */
export async function fetchSecret(remote: RemoteSecret, clock: Clock): Promise<FetchResult> {
  // This does not use `withTimeout`, because the time must pass on `clock`, which tests control.
  const finished = new AbortController();
  const timeout = waitFor(FETCH_TIMEOUT_MS, clock, finished.signal).then(() =>
    outage(`no response within ${FETCH_TIMEOUT_MS / 1000} s`),
  );
  try {
    return await Promise.race([remote.fetch(finished.signal).catch(explainError), timeout]);
  } finally {
    // Stop whichever has lost the race: the timer, or the request that has timed out.
    finished.abort();
  }
}

/**
 * Turns a thrown error into an outage. For an error from a library, only the code is used, because the
 * message can quote a secret.
 */
function explainError(error: unknown): FetchFailure {
  if (error instanceof SnapshotError) return outage(error.message, error.parts.advice);
  const { message, advice } = explainConnectionError(toConnectionError(error), 'ca_cert');
  return outage(message, advice);
}

/**
 * The value of a key in a JSON secret: a string, or a list whose items are joined into lines. An example of a
 * list is the unseal keys from `vault operator init -format=json`.
 */
const LinesSchema = v.union([v.string(), v.array(v.string())]);

/**
 * Returns the value of `jsonKey` in a fetched secret or, without a key, the whole secret. As with a file, a
 * final line break is removed.
 */
export function selectValue(wholeSecret: Secret, jsonKey: string | undefined): FetchResult {
  if (jsonKey === undefined) return unlessEmpty(wholeSecret.reveal());
  const json = tryParse(JsonObject, parseJson(wholeSecret.reveal()));
  if (!json) return refused('is not a JSON object', 'remove "key" to use the whole secret');
  const value = tryParse(LinesSchema, json[jsonKey]);
  if (value === undefined)
    return refused(`has no key "${jsonKey}" with a string`, 'correct "key", or add that key to the secret');
  const lines = [value].flat();
  if (lines.length === 0) return refused(`has an empty list in "${jsonKey}"`, 'correct "key"');
  return unlessEmpty(lines.join('\n'));
}

function unlessEmpty(text: string): FetchResult {
  const value = text.replace(/\r?\n$/, '');
  if (value === '') return refused('is empty', 'set its value in the secret store');
  return { kind: 'found', value: new Secret(value) };
}

export function toSecretError(name: string, { reason, advice }: FetchFailure): SnapshotError {
  return new SnapshotError('secret_unavailable', reason, { subject: name, advice });
}
