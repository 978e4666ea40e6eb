import { randomInt } from 'node:crypto';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { connect, createServer, type ListenOptions, type Server } from 'node:net';

/**
 * This range is below the ephemeral ports. The kernel could give one of those to an outgoing connection
 * before the server listens on it.
 */
const [MIN_PORT, MAX_PORT] = [10_000, 32_000] as const;

/**
 * Returns free ports. Other test processes do not get them until this one exits, even if nothing listens yet.
 */
export async function freePorts(address: string, count: number): Promise<number[]> {
  const ports: number[] = [];
  while (ports.length < count) {
    const port = randomInt(MIN_PORT, MAX_PORT);
    if (!(await reserve(port))) continue;
    const server = await listen({ port, host: address });
    if (server === undefined) continue;
    await new Promise((closed) => server.close(closed));
    ports.push(port);
  }
  return ports;
}

/**
 * Reserves a TCP port by binding the UDP port of the same number, which the kernel frees when this process ends.
 * Returns false if it is already reserved.
 */
async function reserve(port: number): Promise<boolean> {
  const socket = createSocket('udp4').unref();
  const listening = once(socket, 'listening');
  try {
    socket.bind(port, '127.0.0.1');
    await listening;
    return true;
  } catch (error) {
    socket.close();
    if ((error as NodeJS.ErrnoException).code === 'EADDRINUSE') return false;
    throw error;
  }
}

/** Starts a server that listens at this address. Returns undefined if the address is in use. */
export async function listen(options: ListenOptions): Promise<Server | undefined> {
  const server = createServer().listen(options);
  try {
    await once(server, 'listening');
    return server;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'EADDRINUSE') return undefined;
    throw error;
  }
}

export async function isListening(port: number): Promise<boolean> {
  const socket = connect(port, '127.0.0.1');
  const event = await Promise.race([once(socket, 'connect'), once(socket, 'close')]).catch(() => undefined);
  socket.destroy();
  return event !== undefined;
}
