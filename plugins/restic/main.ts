// This folder is a separate program from the daemon: a plugin for the database secrets engine of Vault and
// OpenBao. A restic repository can have several *keys*, each with its own password. The plugin adds a key for
// each lease, and removes it when the lease ends. Passwords only reach restic through its environment and
// stdin.
//
// Vault starts the plugin with HashiCorp's go-plugin protocol: the plugin prints one line with its socket and
// its certificate, and Vault then connects with gRPC and mutual TLS. Nothing else may be written to stdout.
//
// - `main.ts` starts the gRPC server. `protocol.ts` defines its messages, and `certificate.ts` creates its
//   certificate.
// - `database.ts` handles Vault's calls. `connection.ts` validates the settings, and `keys.ts` runs
//   `restic key`.

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type handleUnaryCall, Server, ServerCredentials, status } from '@grpc/grpc-js';
import { SnapshotError } from '../../src/errors.ts';
import { createTlsIdentity } from './certificate.ts';
import { Database } from './database.ts';
import { controllerService, databaseService, healthService } from './protocol.ts';

/**
 * Vault passes this value to all database plugins. It is no secret, and only keeps users from starting a
 * plugin by hand.
 */
const MAGIC_COOKIE = '926a0820-aea2-be28-51d6-83cdf00e8edb';
const HEALTH_STATUS_SERVING = 1;
const PARENT_CHECK_INTERVAL_MS = 1_000;
/**
 * These environment variables are not passed on to restic. They are meant for the plugin, or the connection's
 * settings replace them.
 */
const HIDDEN_FROM_RESTIC = /^(VAULT_|BAO_|PLUGIN_|RESTIC_(REPOSITORY|PASSWORD))/;

async function main(env: NodeJS.ProcessEnv): Promise<void> {
  if (env.VAULT_DATABASE_PLUGIN !== MAGIC_COOKIE || env.PLUGIN_CLIENT_CERT === undefined) {
    console.error(
      'This is a plugin for the database secrets engine. ' +
        'Register it in Vault or OpenBao instead of starting it: docs/restic-keys.md',
    );
    process.exitCode = 1;
    return;
  }

  const directory = mkdtempSync(join(env.PLUGIN_UNIX_SOCKET_DIR || tmpdir(), 'restic-keys-'));
  const shutDown = () => {
    rmSync(directory, { recursive: true, force: true });
    process.exit();
  };
  // SIGINT is ignored. In a terminal, Ctrl-C also reaches the plugins, but Vault still needs them while it
  // shuts down.
  process.on('SIGINT', () => undefined).on('SIGTERM', shutDown);
  const parentPid = process.ppid;
  setInterval(() => {
    // If Vault is killed, this process gets another parent. Exit then, because Vault can no longer stop the
    // plugin.
    if (process.ppid !== parentPid) shutDown();
  }, PARENT_CHECK_INTERVAL_MS);

  const { privateKey, certificate } = createTlsIdentity();
  const certificateBase64 = certificate.toString('base64');
  const chain = Buffer.from(`-----BEGIN CERTIFICATE-----\n${certificateBase64}\n-----END CERTIFICATE-----\n`);
  const credentials = ServerCredentials.createSsl(
    Buffer.from(env.PLUGIN_CLIENT_CERT),
    [{ private_key: Buffer.from(privateKey), cert_chain: chain }],
    true,
  );
  const socket = join(directory, 'socket');
  const server = createServer(env, shutDown);
  await new Promise<void>((resolve, reject) =>
    server.bindAsync(`unix:${socket}`, credentials, (error) => (error === null ? resolve() : reject(error))),
  );

  // This line tells Vault how to connect. It has the versions of go-plugin and of the database protocol, the
  // address, and our certificate.
  console.log(`1|5|unix|${socket}|grpc|${certificateBase64.replaceAll('=', '')}`);
}

function createServer(env: NodeJS.ProcessEnv, shutDown: () => void): Server {
  const database = new Database(
    Object.fromEntries(Object.entries(env).filter(([name]) => !HIDDEN_FROM_RESTIC.test(name))),
  );
  const server = new Server();
  server.addService(databaseService, {
    Initialize: toGrpcHandler(database.initialize.bind(database)),
    NewUser: toGrpcHandler(database.newUser.bind(database)),
    UpdateUser: toGrpcHandler(database.updateUser.bind(database)),
    DeleteUser: toGrpcHandler(database.deleteUser.bind(database)),
    Type: toGrpcHandler(async () => ({ type: 'restic' })),
    Close: toGrpcHandler(async () => ({})),
  });
  server.addService(healthService, { Check: toGrpcHandler(async () => ({ status: HEALTH_STATUS_SERVING })) });
  server.addService(controllerService, {
    Shutdown: toGrpcHandler(async () => {
      setImmediate(shutDown);
      return {};
    }),
  });
  return server;
}

/**
 * Adapts an async function to gRPC. Vault shows the message of its error to the user. The signal aborts if
 * Vault cancels the call, which it does when the user has disconnected.
 */
function toGrpcHandler<Request>(
  handle: (request: Request, signal: AbortSignal) => Promise<object>,
): handleUnaryCall<Request, object> {
  return (call, done) => {
    const cancellation = new AbortController();
    call.on('cancelled', () => cancellation.abort());
    handle(call.request, cancellation.signal).then(
      (response) => done(null, response),
      (error: unknown) => done({ code: status.FAILED_PRECONDITION, details: messageOf(error) }),
    );
  };
}

function messageOf(error: unknown): string {
  if (error instanceof SnapshotError) return `${error.message}: ${error.advice}`;
  return error instanceof Error ? error.message : String(error);
}

main(process.env).catch((error: unknown) => {
  console.error(messageOf(error));
  process.exit(1);
});
