// One login at an FTPS server. Neither the password nor a file is ever sent without TLS and a verified
// certificate.
//
// FTP sends commands over a control connection, and each file or listing over a data connection of its own.
// basic-ftp handles the control connection and parses listings. This file implements the data connections
// itself, for three reasons. The library holds on to chunks whose buffers we reuse. It rejects servers behind
// NAT. And if a transfer breaks, it drops the server's explanation, such as a full disk.

import { once } from 'node:events';
import { connect as connectTcp, isIP, type Socket } from 'node:net';
import { resolve as resolvePath } from 'node:path/posix';
import { connect as connectTls, type SecureContext, type TLSSocket } from 'node:tls';
import type { Client, FileInfo, FTPError, FTPResponse } from 'basic-ftp';
import { readUpTo } from '../../base/async/chunks.ts';
import { NEVER_ABORTED, timedOut, withTimeout } from '../../base/async/timeout.ts';
import { fieldOf } from '../../base/fields.ts';
import { trustAuthorities } from '../../base/http/authorities.ts';
import type { SecretSource } from '../../base/secret.ts';
import { SnapshotError, throwIfAborted } from '../../errors.ts';

type Library = typeof import('basic-ftp');

interface SessionOptions {
  readonly host: string;
  readonly port: number;
  readonly tls: 'explicit' | 'implicit';
  readonly user: string;
  readonly password: SecretSource;
  readonly caCert: string | undefined;
  readonly idleMs: number;
}

export type ListCommand = 'LIST -a' | 'LIST';

interface Transfer {
  readonly socket: TLSSocket;
  /** The server's final response on the control connection. */
  readonly completion: Promise<FTPResponse>;
}

/**
 * How long opening a data connection can take. This is long enough for TCP to send its connection request
 * four times.
 */
const DATA_CONNECT_TIMEOUT_MS = 15_000;
/**
 * The control connection needs TCP keepalives, because it is idle during a transfer, and firewalls forget
 * idle connections.
 */
const KEEPALIVE_MS = 30_000;
/** A listing is limited to about 300,000 files, because a malicious server might never stop sending. */
const MAX_LISTING_BYTES = 40 * 1024 * 1024;

/**
 * A session runs one command at a time. It has no timeout for responses: to stop waiting, close it. A failed
 * transfer also closes the session, because the next command could get a late response about that transfer.
 */
export class FtpsSession {
  readonly #library: Library;
  readonly #options: SessionOptions;
  readonly #client: Client;
  #home = '/';
  #hasMlsd = false;
  #dataSocket: Socket | undefined;

  private constructor(library: Library, options: SessionOptions) {
    this.#library = library;
    this.#options = options;
    // The argument disables the library's timeout.
    this.#client = new library.Client(0);
  }

  /** Verifies the certificate and logs in. The password and the CA file are read again for each session. */
  static async connect(library: Library, options: SessionOptions, signal: AbortSignal): Promise<FtpsSession> {
    const password = await readPassword(options.password);
    const secureContext = await trustAuthorities(options.caCert);
    throwIfAborted(signal);
    const session = new FtpsSession(library, options);
    const close = () => session.close();
    signal.addEventListener('abort', close);
    try {
      await session.#startTls(secureContext);
      await session.#logIn(password);
      await session.#configure();
      return session;
    } catch (error) {
      close();
      throw error;
    } finally {
      signal.removeEventListener('abort', close);
    }
  }

  get closed(): boolean {
    return this.#client.closed;
  }

  close(): void {
    const error = connectionLostError();
    this.#client.ftp.closeWithError(error);
    this.#dataSocket?.destroy(error);
  }

  /**
   * Makes a path absolute. Commands only get absolute paths, so the current directory does not matter, and no
   * name can be mistaken for an option.
   */
  resolve(path: string): string {
    return resolvePath(this.#home, path);
  }

  size(path: string): Promise<number> {
    return this.#client.size(this.resolve(path));
  }

  modifiedAt(path: string): Promise<Date> {
    return this.#client.lastMod(this.resolve(path));
  }

  async enter(path: string): Promise<void> {
    await this.#client.cd(this.resolve(path));
  }

  async makeDirectory(path: string): Promise<void> {
    await this.#client.send(`MKD ${this.resolve(path)}`);
  }

  async rename(from: string, to: string): Promise<void> {
    await this.#client.rename(this.resolve(from), this.resolve(to));
  }

  async delete(path: string): Promise<void> {
    await this.#client.remove(this.resolve(path));
  }

  /** Sends a command and returns the response, even if the server does not know or allow the command. */
  async sendOptional(command: string): Promise<string> {
    return (await this.#client.sendIgnoringError(command)).message;
  }

  /**
   * Lists the directory of the last `enter()`. The list command gets no path, because servers would expand
   * characters such as `*` in a path.
   */
  async listCurrentDirectory(fallback: ListCommand): Promise<readonly FileInfo[]> {
    const listing = await readUpTo(MAX_LISTING_BYTES, this.#receive(this.#hasMlsd ? 'MLSD' : fallback));
    if (listing.length > MAX_LISTING_BYTES)
      throw new SnapshotError('storage_failed', 'the directory has too many files', {
        advice: 'delete old snapshots and everything that does not belong there',
      });
    return parseListing(this.#library, listing.toString());
  }

  download(path: string): AsyncIterable<Buffer> {
    return this.#receive(`RETR ${this.resolve(path)}`);
  }

  async upload(path: string, source: AsyncIterable<Buffer>): Promise<void> {
    const { socket, completion } = await this.#startTransfer(`STOR ${this.resolve(path)}`);
    // Discard incoming data. The server sends nothing but TLS messages, such as session tickets.
    socket.resume();
    try {
      const isComplete = await writeAll(socket, source).finally(async () => {
        // Wait for the server even if the source has failed, because some servers cannot delete a file that
        // is still open.
        socket.end();
        await completion.catch(() => undefined);
      });
      await completion.catch(explainWriteFailure);
      if (!isComplete) throw connectionLostError();
      socket.destroy();
    } catch (error) {
      this.close();
      throw error;
    }
  }

  async #startTls(secureContext: SecureContext): Promise<void> {
    const { host, port, tls } = this.#options;
    const tlsOptions = { host, secureContext, ...(isIP(host) === 0 && { servername: host }) };
    if (tls === 'implicit') {
      await this.#client.connectImplicitTLS(host, port, tlsOptions).catch(explainHandshake);
    } else {
      await this.#client.connect(host, port);
      await this.#client.useTLS(tlsOptions).catch((error: unknown) => {
        if (!isPermanentError(error)) explainHandshake(error);
        throw new SnapshotError(
          'storage_misconfigured',
          `the server does not support TLS: ${error.message}`,
          {
            advice: 'enable TLS on the server: plain FTP would expose the password',
          },
        );
      });
    }
    this.#client.ftp.socket.setNoDelay(true).setKeepAlive(true, KEEPALIVE_MS);
  }

  async #logIn(password: string): Promise<void> {
    const { user } = this.#options;
    try {
      await this.#client.login(user, password);
    } catch (error) {
      if (isTlsError(error))
        throw new SnapshotError('storage_unavailable', 'the server has stopped using TLS during the login', {
          advice: 'check the server. vsftpd does this if the user can write to the root of their chroot',
        });
      if (!isPermanentError(error)) throw error;
      // Some servers quote a command that they reject, and the password must not appear in our message.
      const response = error.message.includes(password) ? error.code : error.message;
      throw new SnapshotError('storage_login_failed', `login failed for user "${user}": ${response}`, {
        advice: 'check "user" and "password"',
      });
    }
  }

  async #configure(): Promise<void> {
    const client = this.#client;
    await client.sendIgnoringError('PBSZ 0');
    await client.send('PROT P').catch((error: unknown) => {
      if (!isPermanentError(error)) throw error;
      const message = `the server does not encrypt data connections: ${error.message}`;
      throw new SnapshotError('storage_misconfigured', message, { advice: 'allow "PROT P" on the server' });
    });
    await client.send('TYPE I');
    await client.sendIgnoringError('OPTS UTF8 ON');
    // A server announces MLSD with the feature MLST.
    this.#hasMlsd = (await client.features()).has('MLST');
    // The response to PWD doubles each quote in the directory's name.
    this.#home = resolvePath('/', (await client.pwd()).replaceAll('""', '"'));
  }

  async *#receive(command: string): AsyncGenerator<Buffer, void, undefined> {
    const { socket, completion } = await this.#startTransfer(command);
    let response: FTPResponse | undefined;
    try {
      // Do not let the iterator destroy the socket after the last byte. Some servers wait for a clean end of
      // TLS, which `socket.end()` sends.
      yield* socket.iterator({ destroyOnReturn: false });
      socket.end();
      response = await completion;
    } finally {
      socket.destroy();
      if (!response) this.close();
    }
    // vsftpd reports a directory that it cannot read as a success.
    if (response.message.includes('failed to open directory'))
      throw new SnapshotError('storage_denied', `cannot list the directory: ${response.message}`);
  }

  /** Resolves when the server has accepted the command, and the data connection is encrypted and verified. */
  async #startTransfer(command: string): Promise<Transfer> {
    const socket = this.#encrypt(await this.#openDataConnection());
    const handshake = once(socket, 'secureConnect');
    const accepted = Promise.withResolvers<void>();
    const completion = this.#client.ftp.handle(command, (response, task) => {
      if (response instanceof Error) task.reject(response);
      else if (response.code >= 200) task.resolve(response);
      else accepted.resolve();
    });
    // These two handlers prevent unhandled rejections. No error is lost: a failed command destroys the socket
    // with its error, so whoever waits for the socket gets that error.
    handshake.catch(() => undefined);
    completion.catch((error: Error) => socket.destroy(error));
    try {
      // Some servers only start the handshake after they have accepted the command.
      await Promise.race([accepted.promise, completion]);
      await handshake;
    } catch (error) {
      this.close();
      throw error;
    }
    return { socket, completion };
  }

  /**
   * Opens a data connection, always to the host of the control connection. The address that the server
   * announces is ignored: behind NAT we could not reach it, and a malicious server could send us to any host
   * in our network.
   */
  async #openDataConnection(): Promise<Socket> {
    const port = await this.#requestPassivePort();
    const host = this.#client.ftp.socket.remoteAddress;
    if (host === undefined || this.closed) throw connectionLostError();
    const socket = connectTcp({ host, port, noDelay: true });
    this.#dataSocket = socket.on('error', () => undefined);
    // Time out before the caller does, so that the operator gets the error below, which names the blocked
    // port.
    const timeoutMs = Math.min(DATA_CONNECT_TIMEOUT_MS, this.#options.idleMs / 2);
    const timeoutError = () => timedOut('no response');
    try {
      await withTimeout(NEVER_ABORTED, timeoutMs, timeoutError, (signal) => {
        signal.addEventListener('abort', () => socket.destroy(signal.reason));
        return once(socket, 'connect');
      });
      return socket;
    } catch (error) {
      this.close();
      const message = `login succeeded, but the data connection to port ${port} failed (${fieldOf(error, 'code')})`;
      throw new SnapshotError('storage_unavailable', message, {
        advice: "open the server's passive ports in all firewalls",
      });
    }
  }

  /**
   * Asks the server for the port of the next data connection. The responses look like
   * `229 Extended Passive Mode (|||50000|)` and `227 Passive Mode (10,0,0,5,195,80)`.
   */
  async #requestPassivePort(): Promise<number> {
    const [, extendedPort] = /^229.*\(\D{3}(\d+)\D\)/s.exec(await this.sendOptional('EPSV')) ?? [];
    if (extendedPort) return Number(extendedPort);
    const { message } = await this.#client.send('PASV').catch((error: unknown) => {
      if (!isPermanentError(error)) throw error;
      throw noPassiveModeError(error.message);
    });
    const [, highByte, lowByte] = /(?:\d{1,3},){4}(\d{1,3}),(\d{1,3})/.exec(message) ?? [];
    if (!highByte || !lowByte) throw noPassiveModeError(message);
    return Number(highByte) * 256 + Number(lowByte);
  }

  /**
   * Starts TLS on a data connection, and resumes the TLS session of the control connection. Many servers
   * require that, as proof that it is the same client.
   */
  #encrypt(plainSocket: Socket): TLSSocket {
    const { ftp } = this.#client;
    const socket = connectTls({ ...ftp.tlsOptions, socket: plainSocket, session: ftp.tlsSessionStore });
    // Keep the latest session ticket, because in TLS 1.3 a server might accept each ticket only once.
    socket.on('session', (session: Buffer) => {
      ftp.tlsSessionStore = session;
    });
    this.#dataSocket = socket.on('error', () => undefined);
    return socket;
  }
}

/** Whether the server has rejected a command permanently. Codes below 500 mean that a retry might work. */
export function isPermanentError(error: unknown): error is FTPError {
  return fieldOf(error, 'name') === 'FTPError' && Number(fieldOf(error, 'code')) >= 500;
}

async function readPassword(source: SecretSource): Promise<string> {
  const password = (await source.read()).reveal();
  // Reject a password with a line break, because the server would take its second line for a command.
  if (/[\r\n\0]/.test(password))
    throw new SnapshotError('storage_misconfigured', `password (${source.origin}): must be a single line`);
  return password;
}

/**
 * Parses each line of a directory listing separately. Otherwise, one file with a line break in its name could
 * make the whole listing unreadable.
 */
function parseListing({ parseList }: Library, listing: string): readonly FileInfo[] {
  const lines = listing.split(/\r?\n/).filter((line) => line.trim() !== '' && !line.startsWith('total'));
  const entries: FileInfo[] = [];
  let unknownLineCount = 0;
  for (const line of lines) {
    try {
      entries.push(...parseList(line));
    } catch {
      unknownLineCount++;
    }
  }
  if (unknownLineCount === 0 || unknownLineCount < lines.length) return entries;
  throw new SnapshotError('storage_misconfigured', 'the server lists files in an unknown format', {
    advice: 'enable MLSD or Unix-style listings on the server',
  });
}

/**
 * Writes the source to a socket. Returns false if the connection breaks. Each chunk is sent completely before
 * the source can reuse it.
 */
async function writeAll(socket: Socket, source: AsyncIterable<Buffer>): Promise<boolean> {
  for await (const chunk of source) {
    const error = await new Promise((resolve) => socket.write(chunk, resolve));
    if (error) return false;
  }
  return true;
}

/** Reports the code 451 as a full disk, because vsftpd gives no reason if it cannot write to an open file. */
function explainWriteFailure(error: Error): never {
  if (fieldOf(error, 'code') !== 451) throw error;
  throw new SnapshotError('storage_no_space', `disk or quota probably full: ${error.message}`);
}

/**
 * Gives a failed TLS handshake advice that fits FTPS, because the default advice is about URLs. Rethrows
 * other errors unchanged, including those about the certificate.
 */
function explainHandshake(error: unknown): never {
  if (!isTlsError(error)) throw error;
  throw new SnapshotError('storage_unavailable', `TLS handshake failed (${fieldOf(error, 'code')})`, {
    advice: 'check that "tls" matches the port, and that the server supports TLS 1.2 or later',
  });
}

function isTlsError(error: unknown): boolean {
  return /^(EPROTO$|ERR_SSL_)/.test(String(fieldOf(error, 'code')));
}

function noPassiveModeError(response: string): SnapshotError {
  return new SnapshotError('storage_misconfigured', `the server does not offer passive mode: ${response}`, {
    advice: 'enable passive mode on the server',
  });
}

function connectionLostError(): Error {
  return Object.assign(new Error('connection lost'), { code: 'ECONNRESET' });
}
