import { once } from 'node:events';
import { chmod, lstat, readFile, rename, rm } from 'node:fs/promises';
import { createServer, type RequestListener } from 'node:http';
import { createServer as createTlsServer } from 'node:https';
import type { Server } from 'node:net';
import { dirname } from 'node:path';
import { createSecureContext, type SecureContextOptions } from 'node:tls';
import { ignoreMissing, STICKY_BIT, unlessFileSystemHangs } from '../../base/file-system.ts';
import { isRootProcess, protectsRootsFiles } from '../../base/users/path-owner.ts';
import type { GeneralSettings } from '../../configuration/keys/keys.ts';
import { type Advice, reasonOf, SnapshotError } from '../../errors.ts';

import { limitConnections } from './limit-connections.ts';
import { SingleRequest } from './single-request.ts';

const ADDRESS_ADVICE =
  'another program uses the port, or the address does not belong to this host: change "listen"';
const FILES_ADVICE = "check that both files are PEM, belong together, and can be read by the daemon's user";

const IDLE_TIMEOUT_MS = 30_000;

/**
 * This limit bounds the memory that clients can use, because each connection holds at most one request and one
 * response. Node limits the headers of a request to 16 KiB, and the time to send them to a minute.
 */
const MAX_CONNECTIONS = 500;

/**
 * Starts an HTTP server at `host:port` or `unix:PATH`. `clients` is `owner` if only the daemon's own user may
 * connect. Resolves with a function that stops the server.
 */
export async function startServer(
  address: string,
  clients: 'owner' | 'others',
  certificate: SecureContextOptions | undefined,
  handle: RequestListener,
): Promise<() => void> {
  const options = { IncomingMessage: SingleRequest };
  const server = certificate ? createTlsServer({ ...options, ...certificate }) : createServer(options);
  server.on('request', (request, response) => {
    response.setHeader('connection', 'close');
    // No request has a meaningful body, so discard it instead of buffering it.
    request.resume();
    handle(request, response);
  });
  server.timeout = IDLE_TIMEOUT_MS;
  // At the connection limit, the control server (`owner`) refuses new connections. Unlike the public server,
  // it must not close old connections, because their commands might still be waiting for a snapshot.
  if (clients === 'owner') server.maxConnections = MAX_CONNECTIONS;
  else limitConnections(server, MAX_CONNECTIONS);
  // An error of one connection must not end the process, because the next connection can work.
  server.on('error', () => undefined);
  const close = () => {
    server.close();
    server.closeAllConnections();
  };
  const [, path] = /^unix:(?:\/\/)?(.*)$/.exec(address) ?? [];
  const [, host, port] = /^\[?(.*?)\]?:(\d+)$/.exec(address) ?? [];
  try {
    if (path !== undefined) await listenAtSocket(server, path, clients === 'owner' ? 0o600 : 0o660);
    else await once(server.listen({ host: host || '127.0.0.1', port: Number(port) }), 'listening');
    return close;
  } catch (cause) {
    close();
    if (cause instanceof SnapshotError) throw cause;
    throw listenError(`${address}: ${reasonOf(cause)}`, ADDRESS_ADVICE, cause);
  }
}

/** Listens at a Unix socket. It replaces the socket of an earlier process, but no other kind of file. */
async function listenAtSocket(server: Server, path: string, mode: number): Promise<void> {
  // Another user could replace the socket with a link, which `chmod` would follow.
  if ((await isRootProcess()) && !(await protectsRootsFiles(dirname(path))))
    throw listenError(
      `${path}: another user can change its directory`,
      'set "listen" to a socket in one of root\'s directories',
    );
  const existing = await ignoreMissing(lstat(path));
  if (existing && !existing.isSocket())
    throw listenError(`${path}: is not a socket`, 'remove it, or change "listen"');
  // Create the socket under a temporary name, and rename it after `chmod`. Otherwise, other users could
  // connect before its permissions are set.
  const temporaryPath = `${path}.new`;
  await rm(temporaryPath, { force: true });
  await once(server.listen(temporaryPath), 'listening');
  await chmod(temporaryPath, mode | STICKY_BIT);
  await rename(temporaryPath, path);
}

export async function readCertificate({
  tls,
}: GeneralSettings['listen']): Promise<SecureContextOptions | undefined> {
  if (tls === undefined) return undefined;
  const read = (path: string) => unlessFileSystemHangs(path, () => readFile(path, 'utf8'));
  try {
    const certificate = { cert: await read(tls.cert), key: await read(tls.key) };
    createSecureContext(certificate);
    return certificate;
  } catch (cause) {
    // The error does not have to name a missing file, because the message of the cause already has its path.
    throw listenError(`listen.tls: ${(cause as Error).message}`, FILES_ADVICE, cause);
  }
}

function listenError(message: string, advice: Advice, cause?: unknown): SnapshotError {
  return new SnapshotError('failed', message, { cause, advice });
}
