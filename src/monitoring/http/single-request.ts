import { IncomingMessage } from 'node:http';
import type { Socket } from 'node:net';

const usedSockets = new WeakSet<Socket>();

/**
 * A request that closes its connection unless it is the first one there.
 *
 * A client can pipeline thousands of requests in one packet. Node parses them all and keeps them in memory, even
 * with `maxRequestsPerSocket`, and even if the socket was destroyed in the meantime. Only a protocol upgrade stops
 * its parser. So a second request claims to be an upgrade, and Node closes the connection because nothing handles it.
 */
export class SingleRequest extends IncomingMessage {
  constructor(socket: Socket) {
    super(socket);
    if (usedSockets.has(socket))
      Object.defineProperty(this, 'upgrade', { get: () => true, set: () => undefined });
    usedSockets.add(socket);
  }
}
