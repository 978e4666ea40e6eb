import type { Agent, ClientRequest } from 'node:http';
import { createAgent } from '../../base/http/agent.ts';
import { createRoute } from '../../base/http/authorities.ts';
import { SnapshotError } from '../../errors.ts';
import type { DriverDeps } from '../contract.ts';

type AddRequest = (request: ClientRequest, ...options: readonly unknown[]) => void;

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
 */
export async function createSdkAgent(
  url: URL,
  { env, caCert, idleMs, onTime }: Pick<DriverDeps, 'env' | 'caCert' | 'idleMs' | 'onTime'>,
): Promise<Agent> {
  const route = await createRoute(url, env, caCert);
  const agent = createAgent(url, route, {
    keepAlive: true,
    timeout: Math.min(idleMs, CONNECT_TIMEOUT_MS),
  });

  // Node passes each request to the agent's `addRequest`, a method that Node's types do not declare. Wrap
  // that method to add the timeout and the listeners to every request.
  const agentInternals = agent as unknown as { addRequest: AddRequest };
  const addRequest = agentInternals.addRequest.bind(agent);
  agentInternals.addRequest = (request, ...options) => {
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
    addRequest(request, ...options);
  };
  return agent;
}

/**
 * Whether a request is only idle because it has sent all its data so far, and waits for more. That happens if
 * Vault is slower than the destination.
 */
function isWaitingForSource({ socket, writableEnded, writableLength }: ClientRequest): boolean {
  return !socket?.connecting && !writableEnded && writableLength === 0;
}
