import type { Agent } from 'node:http';
import type { OnReadOpts, Socket } from 'node:net';
import type { SecureContext } from 'node:tls';
import { SOCKET_READ_BYTES } from '../../../base/async/double-buffer.ts';
import { createAgent, type HttpRoute, IDLE_CONNECTION_MS } from '../../../base/http/agent.ts';
import {
  exchange,
  type HttpRequest,
  type HttpResponse,
  openRequest,
  sendRequest,
} from '../../../base/http/client.ts';
import { toConnectionError } from '../../../base/http/connection-error.ts';
import { loadSecureContext, type TlsSettings } from './tls.ts';

/**
 * How many connections a client uses:
 * - `several`: the client opens a connection for each concurrent request.
 * - `single`: all requests share one connection, and fail after it has closed. The client does not reconnect,
 *   because behind a load balancer, a new connection could reach a different node.
 */
export type ConnectionCount = 'several' | 'single';

/** Keeps connections to one server open for a few seconds, so that the next requests can reuse them. */
export class HttpConnections {
  readonly #endpoint: HttpRoute;
  readonly #tls: TlsSettings;
  readonly #isSingle: boolean;
  #agent: Agent | undefined;
  #secureContext: SecureContext | undefined;

  constructor(endpoint: HttpRoute, tls: TlsSettings, count: ConnectionCount) {
    this.#endpoint = endpoint;
    this.#tls = tls;
    this.#isSingle = count === 'single';
  }

  async send(request: HttpRequest, signal: AbortSignal): Promise<HttpResponse> {
    const { skip_verify, server_name: servername } = this.#tls;
    // The certificates are read for each request, so that renewed ones are used.
    const secureContext = request.url.protocol === 'https:' ? await loadSecureContext(this.#tls) : undefined;
    const route = { ...this.#endpoint, tls: { secureContext, rejectUnauthorized: !skip_verify, servername } };
    signal.throwIfAborted();

    // A write gets a new connection. A reused connection is more likely to break, and a write cannot be
    // retried, because Vault might already have processed it. PUT counts as a write, because Vault treats it
    // like POST.
    const isWrite = request.method === 'POST' || request.method === 'PUT';
    if (isWrite && !this.#isSingle) return await sendOnNewConnection(request, route, signal);

    const isFirstRequest = this.#agent === undefined;
    const outgoing = openRequest(request, this.#getAgent(request.url, route, secureContext));
    // A client with a single connection must not reconnect, because it could reach a different node. The
    // `socket` event comes before anything is sent, so the request can still be canceled here.
    outgoing.once('socket', () => {
      if (this.#isSingle && !isFirstRequest && !outgoing.reusedSocket)
        outgoing.destroy(Object.assign(new Error('the connection was closed'), { code: 'ECONNRESET' }));
    });
    try {
      return await exchange(outgoing, request.body, signal);
    } catch (error) {
      const isReset = /^(ECONNRESET|EPIPE)$/.test(toConnectionError(error).code);
      if (this.#isSingle || !outgoing.reusedSocket || !isReset) throw error;
      // The server has probably closed the idle connection before the request arrived, so retry on a new
      // connection.
      return await sendOnNewConnection(request, route, signal);
    }
  }

  /**
   * Returns the agent that keeps the connections open. Creates a new agent if the certificates have changed.
   */
  #getAgent(url: URL, route: HttpRoute, secureContext: SecureContext | undefined): Agent {
    // The previous agent is not destroyed, because its connections might still be in use. They close when
    // they are idle.
    if (this.#agent === undefined || this.#secureContext !== secureContext)
      this.#agent = createAgent(url, route, {
        keepAlive: true,
        timeout: IDLE_CONNECTION_MS,
        ...(this.#isSingle && { maxSockets: 1, onread: readIntoOneBuffer() }),
      });
    this.#secureContext = secureContext;
    return this.#agent;
  }

  close(): void {
    this.#agent?.destroy();
  }
}

/**
 * Sends a request over a connection that we close after the response. If Vault closed it first, our last TLS
 * message could cause a reset, and a single reset ends `kubectl port-forward`.
 */
function sendOnNewConnection(
  request: HttpRequest,
  route: HttpRoute,
  signal: AbortSignal,
): Promise<HttpResponse> {
  return sendRequest(
    { ...request, headers: { ...request.headers, Connection: 'keep-alive' } },
    route,
    signal,
  );
}

/**
 * Makes a socket reuse one buffer for all reads. Otherwise, Node allocates memory for each read, and 40 MB
 * accumulate before the garbage collector runs.
 */
function readIntoOneBuffer(): OnReadOpts {
  return {
    buffer: Buffer.allocUnsafeSlow(SOCKET_READ_BYTES),
    callback(this: Socket, bytes: number, buffer: Uint8Array) {
      // The buffer can be reused, because Node's HTTP parser makes its own copy.
      this.emit('data', buffer.subarray(0, bytes));
      return true;
    },
  };
}
