// This folder has proxies that stand between the program and a real server, so that a test can watch, delay,
// change or break their traffic. This file is the HTTP proxy that most of them build on. fault-proxy.ts
// breaks a chosen step of a run, and protecting-proxy.ts adds locks and encryption keys to emulators.
// nat-gateway.ts and upload-gate.ts work on TCP connections, and sftp-fault-proxy.ts on SFTP packets.

import { once } from 'node:events';
import { type IncomingMessage, request, type ServerResponse } from 'node:http';
import { pipeline } from 'node:stream/promises';
import { type RunningServer, type ServeOptions, serve } from '../helpers/serve.ts';

type Body = AsyncIterable<Uint8Array> | Iterable<Uint8Array>;
type Headers = Readonly<Record<string, string>>;

/** One request to a proxy, and the response that the client is waiting for. */
export class Exchange {
  readonly method: string;
  readonly path: string;
  readonly query: URLSearchParams;
  readonly incoming: IncomingMessage;
  readonly outgoing: ServerResponse;
  readonly #target: URL;

  constructor(incoming: IncomingMessage, outgoing: ServerResponse, target: URL) {
    const [path = '', query = ''] = (incoming.url ?? '').split('?');
    this.method = incoming.method ?? '';
    this.path = path;
    this.query = new URLSearchParams(query);
    this.incoming = incoming;
    this.outgoing = outgoing;
    this.#target = target;
  }

  /** Sends the request to the real server, and returns the response. */
  async forward(body: Body = this.incoming): Promise<IncomingMessage> {
    const { hostname: host, port } = this.#target;
    const { method, url: path, headers } = this.incoming;
    const upstream = request({ host, port, method, path, headers, agent: false });
    this.outgoing.once('close', () => upstream.destroy());
    let hasResponse = false;
    const responding = once(upstream, 'response').finally(() => {
      hasResponse = true;
    }) as Promise<[IncomingMessage]>;
    const send = async () => {
      // A server can respond before it has read the whole body. The rest is then dropped.
      for await (const chunk of body)
        if (!hasResponse && !upstream.write(chunk)) await Promise.race([once(upstream, 'drain'), responding]);
      upstream.end();
    };
    const [[response]] = await Promise.all([responding, send()]);
    return response;
  }

  /** Sends the server's response to the client, optionally with another body or changed headers. */
  async relay(response: IncomingMessage, body: Body = response, changes: Headers = {}): Promise<void> {
    const { 'transfer-encoding': _framing, connection: _connection, ...headers } = response.headers;
    this.outgoing.writeHead(response.statusCode ?? 502, { ...headers, ...changes });
    await pipeline(body, this.outgoing);
  }

  /** Responds instead of the real server. */
  async respond(status: number, headers: Headers = {}, body = ''): Promise<void> {
    // Read the whole body first, as real servers do. Closing the connection earlier could lose the response.
    for await (const _ of this.incoming);
    this.outgoing.writeHead(status, headers).end(body);
  }

  /** Closes the client's connection without a response. */
  cut(): void {
    this.incoming.socket.destroy();
  }
}

type Handler = (exchange: Exchange) => unknown;

/** Forwards the request and relays the response, without changing either. */
export const passThrough: Handler = async (exchange) => await exchange.relay(await exchange.forward());

/** Starts a proxy in front of a real server. `handle` decides what happens to each request. */
export async function startProxy(
  target: string,
  handle: Handler,
  options: ServeOptions = {},
): Promise<RunningServer> {
  const url = new URL(target);
  return await serve((incoming, outgoing) => handle(new Exchange(incoming, outgoing, url)), options);
}
