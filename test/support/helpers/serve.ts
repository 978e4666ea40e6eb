import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { createServer as createTlsServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import type { Certificate } from './certificates.ts';

export interface RunningServer {
  readonly address: string;
  /** Stops the server, and closes all open connections. */
  close(): Promise<void>;
}

export interface ServeOptions {
  /** With a certificate, the server uses HTTPS. */
  readonly certificate?: Certificate | undefined;
  readonly port?: number;
}

/** Starts an HTTP server on loopback. If `handle` throws, the server closes that connection. */
export async function serve(
  handle: (incoming: IncomingMessage, outgoing: ServerResponse) => unknown,
  { certificate, port = 0 }: ServeOptions = {},
): Promise<RunningServer> {
  const listener = async (incoming: IncomingMessage, outgoing: ServerResponse) => {
    try {
      await handle(incoming, outgoing);
    } catch {
      // Errors are expected here, because many tests kill the client during a request.
      outgoing.destroy();
    }
  };
  const server =
    certificate === undefined
      ? createServer(listener)
      : createTlsServer(
          { cert: await readFile(certificate.certFile), key: await readFile(certificate.keyFile) },
          listener,
        );
  // By default, Node closes a connection after five idle seconds. On a busy machine, a client can reuse it at
  // the same moment, and its request then fails.
  server.keepAliveTimeout = 0;
  server.listen(port, '127.0.0.1');
  await once(server, 'listening');
  const scheme = certificate === undefined ? 'http' : 'https';
  return {
    address: `${scheme}://127.0.0.1:${(server.address() as AddressInfo).port}`,
    async close() {
      const closed = once(server, 'close');
      server.close();
      server.closeAllConnections();
      await closed;
    },
  };
}
