import type { Agent, ClientRequest, RequestOptions } from 'node:http';
import { isIPv6 } from 'node:net';
import { createAgent } from '../base/http/agent.ts';
import { trustAuthorities } from '../base/http/authorities.ts';
import { proxyFor } from '../base/http/proxy.ts';
import type { DriverDeps } from '../core/storage/contract.ts';
import { SnapshotError } from '../errors.ts';

/** Node passes each request to this method of its agent, which Node's types do not declare. */
type AddRequest = (request: ClientRequest, options: RequestOptions) => void;

/**
 * How long connecting can take. This is long enough for TCP to send its connection request four times. It is
 * separate from the idle timeout, `idleMs`, so that an unreachable server is noticed quickly even if `idleMs`
 * is long.
 */
const CONNECT_TIMEOUT_MS = 15_000;

/**
 * Creates the HTTP agent for a cloud SDK. The agent uses HTTPS_PROXY, trusts the CAs in `caCert`, and passes
 * the date of each response to `onTime`. It aborts a request that cannot connect, or that transfers nothing
 * for `idleMs`, because the SDKs do not do that for uploads.
 *
 * NO_PROXY is applied to each request, because an SDK can use another host than `url`, such as the bucket's.
 */
export async function createSdkAgent(
  url: URL,
  { env, caCert, idleMs, onTime }: Pick<DriverDeps, 'env' | 'caCert' | 'idleMs' | 'onTime'>,
): Promise<Agent> {
  const { protocol } = url;
  const tls = { secureContext: protocol === 'http:' ? undefined : await trustAuthorities(caCert) };
  const limits = { keepAlive: true, timeout: Math.min(idleMs, CONNECT_TIMEOUT_MS) };
  // This call rejects an invalid proxy URL now, before an SDK can wrap the error.
  proxyFor(url, env);

  const agent = createAgent(url, { tls }, limits);
  const sendDirectly = addRequestOf(agent);
  const closeDirectConnections = agent.destroy.bind(agent);
  let tunnel: Agent | undefined;

  const addRequest: AddRequest = (request, options) => {
    request.setTimeout(idleMs);
    request.on('timeout', () => {
      if (isWaitingForSource(request)) return;
      // The error's code must not be ETIMEDOUT, because the SDKs would retry the request, and each retry
      // would wait for the whole timeout again.
      request.destroy(new SnapshotError('storage_unavailable', `${url.host} does not respond`));
    });
    request.once('response', ({ headers: { date = '' } }) => onTime?.(new Date(date)));
    // node-fetch, which Google's SDK uses, turns off the timeout when the response begins. Set it again after
    // that, or a stalled download would hang forever.
    request.once('response', () => queueMicrotask(() => request.setTimeout(idleMs)));

    const host = isIPv6(request.host) ? `[${request.host}]` : request.host;
    const proxy = proxyFor(new URL(`${protocol}//${host}:${options.port}`), env);
    if (!proxy) return sendDirectly(request, options);
    tunnel ??= createAgent(url, { tls, proxy }, limits);
    addRequestOf(tunnel)(request, { ...options, protocol });
  };
  const destroy = () => {
    closeDirectConnections();
    tunnel?.destroy();
  };
  return Object.assign(agent, { addRequest, destroy });
}

function addRequestOf(agent: Agent): AddRequest {
  return (agent as unknown as { addRequest: AddRequest }).addRequest.bind(agent);
}

/**
 * Whether a request is only idle because it has sent all its data so far, and waits for more. That happens if
 * Vault is slower than the destination.
 */
function isWaitingForSource({ socket, writableEnded, writableLength }: ClientRequest): boolean {
  return !socket?.connecting && !writableEnded && writableLength === 0;
}
