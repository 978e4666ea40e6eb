// Hands short-lived credentials to an isolated server. Each cloud's SDK can fetch credentials from a local URL,
// as it does in a container or on a virtual machine. This service responds there, through a socket in the
// server's private directory. So the credentials are in no file, argument or environment, and the SDK asks for
// new ones before they expire. The service never forwards a request, so the server cannot choose what it gets.

import { once } from 'node:events';
import { createServer } from 'node:http';
import { unlessAborted, withTimeout } from '../../../base/async/timeout.ts';
import { MINUTE_MS } from '../../../base/units.ts';
import { advise, maskSecrets, reasonOf, SnapshotError, throwIfAborted } from '../../../errors.ts';
import { CREDENTIALS_URL } from '../isolation.ts';
import { type CloudIdentity, LOGIN_TIMEOUT_MS, type TemporaryCredentials } from './contract.ts';

/** The SDKs ask for new credentials up to five minutes before the old ones expire. */
const MIN_LIFETIME_MS = 10 * MINUTE_MS;
const MAX_REASON_LENGTH = 300;

/**
 * Logs in, and then serves the credentials at `socketPath`. Throws if that first login fails. If a later one
 * fails, it calls `onRenewalFailure`. Returns a function that stops the service.
 */
export async function startCredentialService(
  identities: readonly CloudIdentity[],
  socketPath: string,
  signal: AbortSignal,
  onRenewalFailure: (error: SnapshotError) => void,
): Promise<() => void> {
  if (identities.length === 0) return () => undefined;
  const cache = new Map<CloudIdentity, TemporaryCredentials>();
  for (const identity of identities) cache.set(identity, await logIn(identity, signal));

  const stopped = new AbortController();
  let isFailing = false;
  const renew = async (identity: CloudIdentity) => {
    try {
      cache.set(identity, await logIn(identity, stopped.signal));
      isFailing = false;
    } catch (error) {
      // The server retries, so only report the first of several failures in a row.
      if (!isFailing && !stopped.signal.aborted) onRenewalFailure(toLoginError(error, identity));
      isFailing = true;
    }
  };

  const service = createServer(async ({ url = '' }, response) => {
    const identity = identities.find(({ path }) => path === url.split('?')[0]);
    if (!identity) return void response.writeHead(404).end();
    const cached = cache.get(identity)!;
    const renewal = expiresWithin(cached, MIN_LIFETIME_MS) ? renew(identity) : undefined;
    // After a failed renewal, the old credentials can still be valid for some minutes. The server then does not
    // wait for further attempts, because it asks before each request to the KMS.
    if (!isFailing || expiresWithin(cached, 0)) await renewal;
    const credentials = cache.get(identity)!;
    if (expiresWithin(credentials, 0)) return void response.writeHead(503).end();
    response.writeHead(200, { 'Content-Type': 'application/json' }).end(JSON.stringify(credentials.reveal()));
  });
  await once(service.listen(socketPath), 'listening');
  return () => {
    stopped.abort();
    service.close();
    service.closeAllConnections();
  };
}

/** Returns the environment variables that lead the server's SDKs to the service. They contain no secret. */
export function credentialVariables(identities: readonly CloudIdentity[]): Readonly<Record<string, string>> {
  const variables = identities.map(({ path, serverVariables }) =>
    serverVariables(new URL(path, CREDENTIALS_URL)),
  );
  return Object.assign({}, ...variables);
}

function expiresWithin({ expiresAt }: TemporaryCredentials, durationMs: number): boolean {
  return expiresAt !== undefined && expiresAt.getTime() - Date.now() < durationMs;
}

async function logIn(identity: CloudIdentity, signal: AbortSignal): Promise<TemporaryCredentials> {
  const timeoutError = () => new Error(`no response within ${LOGIN_TIMEOUT_MS / 1000} s`);
  try {
    return await withTimeout(signal, LOGIN_TIMEOUT_MS, timeoutError, (loginSignal) =>
      unlessAborted(identity.logIn(loginSignal), loginSignal).catch((error: unknown) => {
        throw loginSignal.reason ?? error;
      }),
    );
  } catch (error) {
    throwIfAborted(signal);
    throw toLoginError(error, identity);
  }
}

function toLoginError(error: unknown, { kmsName, advice }: CloudIdentity): SnapshotError {
  if (error instanceof SnapshotError) return error;
  const text = error instanceof Error && error.message !== '' ? error.message : reasonOf(error);
  const [firstLine = ''] = maskSecrets(text).split('\n');
  const reason = firstLine.slice(0, MAX_REASON_LENGTH);
  return new SnapshotError('failed', `no credentials for ${kmsName}: ${reason}`, {
    advice: advise`${advice}. If the KMS is lost, add --keys FILE with the emergency kit`,
  });
}
