import { once } from 'node:events';
import { connect, createServer, type Socket } from 'node:net';
import { onTestFinished } from '../helpers/test-end.ts';

/** What happens to a connection after it has carried this many bytes in either direction. */
export interface ConnectionFault {
  readonly afterBytes: number;
  /** With `end`, the client sees an ordinary end of the connection, while the server can send the rest. */
  readonly action: 'reset' | 'stall' | 'end';
  /** Whether the fault is removed from all ports as soon as it has happened. */
  readonly isOnce?: boolean;
}

/**
 * Forwards ports of another loopback address to the same ports of 127.0.0.1, like a router in front of a
 * server.
 */
export class NatGateway {
  readonly host = '127.0.0.2';
  /** The fault for each port. A change only affects new connections. */
  readonly faults = new Map<number, ConnectionFault>();
  /** Whether one side stays connected after the other has disconnected, like a server that is slow to notice. */
  hidesDisconnects = false;
  readonly #sockets = new Set<Socket>();

  async forward(port: number): Promise<void> {
    const server = createServer({ allowHalfOpen: true }, (client) => this.#pass(client, port));
    await once(server.listen(port, this.host), 'listening');
    onTestFinished(async () => {
      this.resetAll();
      await once(server.close(), 'close');
    });
  }

  resetAll(): void {
    for (const socket of this.#sockets) socket.destroy();
  }

  /** Stops forwarding the data of the current connections. */
  stallAll(): void {
    for (const socket of this.#sockets) socket.pause();
  }

  #pass(client: Socket, port: number): void {
    const upstream = connect({ port, host: '127.0.0.1', allowHalfOpen: true });
    const fault = this.faults.get(port);
    let bytes = 0;
    const relay = (from: Socket, to: Socket) => {
      this.#sockets.add(from);
      from.on('error', () => this.hidesDisconnects || to.destroy());
      from.on('close', () => this.#sockets.delete(from));
      from.on('end', () => this.hidesDisconnects || to.end());
      from.on('data', (chunk: Buffer) => {
        bytes += chunk.length;
        if (fault?.isOnce && bytes > fault.afterBytes) this.faults.clear();
        if (!fault || bytes <= fault.afterBytes) to.write(chunk);
        else if (fault.action === 'stall') from.pause();
        else if (fault.action === 'end') to.end();
        else for (const socket of [from, to]) socket.resetAndDestroy();
      });
    };
    relay(client, upstream);
    relay(upstream, client);
  }
}
