import type { IncomingHttpHeaders } from 'node:http';
import type { HttpRequest } from '../../base/http/client.ts';
import { SnapshotError } from '../../errors.ts';
import type { StoreContext } from './contract.ts';

const MAX_RESPONSE_BYTES = 1_048_576;

export type StoreConnection = Pick<StoreContext, 'proxyEnv' | 'caCert'>;

export interface StoreResponse {
  readonly status: number;
  readonly headers: IncomingHttpHeaders;
  readonly text: string;
}

/**
 * Sends a request with the configured proxy and CAs, and reads the whole response. Does not follow redirects.
 */
export async function requestStore(
  request: HttpRequest,
  { proxyEnv, caCert }: StoreConnection,
  signal: AbortSignal,
): Promise<StoreResponse> {
  // These modules are imported lazily, because every command that reads the configuration loads this file,
  // but few commands need TLS.
  const { createRoute: routeTo } = await import('../../base/http/authorities.ts');
  const { readText, sendRequest } = await import('../../base/http/client.ts');

  const response = await sendRequest(request, await routeTo(request.url, proxyEnv, caCert), signal);
  const { text, isComplete } = await readText(response, MAX_RESPONSE_BYTES);
  if (isComplete) return { status: response.status, headers: response.headers, text };
  throw new SnapshotError('secret_unavailable', `${request.url.host}: the response is too large`, {
    advice: 'check the URL of the secret store',
  });
}
