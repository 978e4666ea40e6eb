// SSH is encrypted, so a TCP proxy cannot see the steps of a run. This proxy accepts the SSH connection itself,
// opens another one to the real server, and passes the SFTP packets between the two.
//
// A packet has four bytes for its length, one for its type, and four for the ID of its request. In a request, a
// path or a file handle follows, which also begins with four bytes for its length.

import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import ssh2, { type Client } from 'ssh2';
import type { RunRequest } from '../program/run-requests.ts';
import { PASSWORD, type SftpServer } from '../servers/storage/file-servers.ts';
import type { Interfere, Interference } from './fault-proxy.ts';

const PACKET_TYPES = {
  init: 1,
  version: 2,
  open: 3,
  close: 4,
  read: 5,
  write: 6,
  remove: 13,
  rename: 18,
  status: 101,
  extended: 200,
};
const SYNC_EXTENSION = 'fsync@openssh.com';
const STATUS_FAILURE = 4;
const TYPE_OFFSET = 4;
const ID_OFFSET = 5;
const BODY_OFFSET = 9;
/** A transfer is well under way at this position in the file. */
const AMID_BYTES = 500_000;

/** Works like `FaultProxy`, but for an SFTP server. The status of an error response is an SFTP status. */
export class SftpFaultProxy {
  interfere: Interfere = () => undefined;
  /** Whether the server offers OpenSSH's extension for syncing a file, and each sync fails. */
  failsToSync = false;
  readonly #target: SftpServer;
  /** This key is both the proxy's host key and its login at the real server. */
  readonly #privateKey: Buffer;
  readonly #publicKey: string;
  readonly #listener = createServer({ noDelay: true }, (socket) => void this.#serve(socket));
  readonly #sockets = new Set<Socket>();
  /** Whether a snapshot has got its name, but its manifest has not. */
  #isCommitted = false;

  private constructor(target: SftpServer, privateKey: Buffer, publicKey: string) {
    this.#target = target;
    this.#privateKey = privateKey;
    this.#publicKey = publicKey;
  }

  static async start(target: SftpServer): Promise<SftpFaultProxy> {
    const publicKey = await readFile(`${target.privateKey}.pub`, 'utf8');
    const proxy = new SftpFaultProxy(target, await readFile(target.privateKey), publicKey.trim());
    await once(proxy.#listener.listen(0, '127.0.0.1'), 'listening');
    return proxy;
  }

  /** The settings of `sftp_storage` that lead to this proxy. */
  get settings(): Readonly<Record<string, string>> {
    const { port } = this.#listener.address() as AddressInfo;
    return {
      host: `127.0.0.1:${port}`,
      host_key: this.#publicKey,
      user: this.#target.user,
      password: PASSWORD,
    };
  }

  /** Closes all connections and refuses new ones. */
  stop(): void {
    this.#listener.close();
    for (const socket of this.#sockets) socket.destroy();
  }

  async #serve(socket: Socket): Promise<void> {
    const upstream = new ssh2.Client();
    const cut = () => void (socket.destroyed || socket.resetAndDestroy());
    this.#sockets.add(socket);
    socket.on('error', cut).on('close', () => upstream.destroy());
    upstream.on('error', cut);
    try {
      if ((await this.interfere(undefined, 'before')) === 'cut') return cut();
      const [client, server] = await Promise.all([this.#accept(socket), this.#connect(upstream)]);
      const pending = new Map<number, RunRequest>();
      const end = await Promise.race([
        this.#relayRequests(client, server, pending),
        this.#relayResponses(client, server, pending),
      ]);
      if (end !== 'silence') cut();
    } catch {
      cut();
    }
  }

  /** Accepts any login, and returns the client's SFTP channel. */
  #accept(socket: Socket): Promise<Duplex> {
    return new Promise((resolve, reject) => {
      const server = new ssh2.Server({ hostKeys: [this.#privateKey] }, (connection) => {
        connection.on('error', reject);
        connection.on('authentication', (login) => login.accept());
        connection.on('session', (acceptSession) =>
          acceptSession().on('subsystem', (accept) => resolve(accept())),
        );
      });
      server.injectSocket(socket);
    });
  }

  /** Logs in at the real server, and returns its SFTP channel. */
  #connect(upstream: Client): Promise<Duplex> {
    const { port, user: username } = this.#target;
    return new Promise((resolve, reject) => {
      upstream.on('ready', () =>
        upstream.subsys('sftp', (error, channel) => (error ? reject(error) : resolve(channel))),
      );
      upstream.connect({ host: '127.0.0.1', port, username, privateKey: this.#privateKey, readyTimeout: 0 });
      upstream.setNoDelay(true);
    });
  }

  /** Returns the interference that ends the connection. `pending` gets the requests whose response ends a step. */
  async #relayRequests(
    client: Duplex,
    server: Duplex,
    pending: Map<number, RunRequest>,
  ): Promise<Interference> {
    // The program only has one open file on each connection.
    let openPath = '';
    for await (const packet of packetsOf(client)) {
      const parsed = parseRequest(packet);
      const { type, id, subject, position } = parsed;
      if (this.failsToSync && type === PACKET_TYPES.extended && subject === SYNC_EXTENSION) {
        client.write(statusPacket(id, STATUS_FAILURE));
        continue;
      }
      if (type === PACKET_TYPES.open) openPath = subject;
      const request = this.#classify(parsed, openPath);
      if (type === PACKET_TYPES.close) openPath = '';

      const isWrite = type === PACKET_TYPES.write;
      let interference = await this.interfere(request, 'before');
      if (isWrite && position >= AMID_BYTES) interference ??= await this.interfere(request, 'amid');
      if (typeof interference === 'string') return interference;
      if (interference !== undefined) {
        client.write(statusPacket(id, interference.status));
        continue;
      }
      if (request !== undefined && !isWrite) pending.set(id, request);
      server.write(packet);
    }
    return 'cut';
  }

  async #relayResponses(
    client: Duplex,
    server: Duplex,
    pending: Map<number, RunRequest>,
  ): Promise<Interference> {
    for await (const packet of packetsOf(server)) {
      const request = pending.get(packet.readUInt32BE(ID_OFFSET));
      if (request?.upload === 'commit') this.#isCommitted = request.step === 'commit';
      const interference = await this.interfere(request, 'after');
      if (interference !== undefined) return interference;
      const isVersion = packet.readUInt8(TYPE_OFFSET) === PACKET_TYPES.version;
      client.write(isVersion && this.failsToSync ? withSyncExtension(packet) : packet);
    }
    return 'cut';
  }

  /** Returns undefined for a request that belongs to no step, such as a listing. */
  #classify({ type, subject, position }: RequestPacket, openPath: string): RunRequest | undefined {
    switch (type) {
      case PACKET_TYPES.open:
        return classifyUpload('open', subject);
      case PACKET_TYPES.write:
      case PACKET_TYPES.close:
        return classifyUpload('write', openPath);
      case PACKET_TYPES.rename:
        return classifyUpload('commit', subject);
      case PACKET_TYPES.read:
        // The first reads pass, so that a retry has to continue a download.
        return this.#isCommitted && position >= AMID_BYTES ? { step: 'readback' } : undefined;
      case PACKET_TYPES.remove:
        return isPartial(subject) ? undefined : { step: 'prune' };
      default:
        return undefined;
    }
  }
}

function classifyUpload(upload: 'open' | 'write' | 'commit', path: string): RunRequest | undefined {
  if (!isPartial(path)) return undefined;
  return { step: path.includes('/manifests/') ? 'manifest' : upload, upload };
}

function isPartial(path: string): boolean {
  return path.includes('/.partial-');
}

/** Yields whole packets. The channel stays open if the caller stops early, so that a connection can hang. */
async function* packetsOf(channel: Duplex): AsyncGenerator<Buffer, void, undefined> {
  let unread = Buffer.alloc(0);
  for await (const chunk of channel.iterator({ destroyOnReturn: false })) {
    unread = Buffer.concat([unread, chunk]);
    while (unread.length >= TYPE_OFFSET) {
      const end = TYPE_OFFSET + unread.readUInt32BE(0);
      if (unread.length < end) break;
      yield unread.subarray(0, end);
      unread = unread.subarray(end);
    }
  }
}

interface RequestPacket {
  readonly type: number;
  readonly id: number;
  /** The path or the file handle. */
  readonly subject: string;
  /** Where in the file a read or a write begins. */
  readonly position: number;
}

function parseRequest(packet: Buffer): RequestPacket {
  const type = packet.readUInt8(TYPE_OFFSET);
  const id = packet.readUInt32BE(ID_OFFSET);
  if (type === PACKET_TYPES.init) return { type, id, subject: '', position: 0 };
  const start = BODY_OFFSET + 4;
  const end = start + packet.readUInt32BE(BODY_OFFSET);
  const isTransfer = type === PACKET_TYPES.read || type === PACKET_TYPES.write;
  const position = isTransfer ? Number(packet.readBigUInt64BE(end)) : 0;
  return { type, id, subject: packet.toString('utf8', start, end), position };
}

/** Adds the extension's name and version to the server's first packet, which ends with a list of those. */
function withSyncExtension(versionPacket: Buffer): Buffer {
  const fields = [SYNC_EXTENSION, '1'].map((text) => withLength(Buffer.from(text)));
  return withLength(Buffer.concat([versionPacket.subarray(TYPE_OFFSET), ...fields]));
}

function withLength(bytes: Buffer): Buffer {
  const length = Buffer.alloc(4);
  length.writeUInt32BE(bytes.length);
  return Buffer.concat([length, bytes]);
}

/** Returns a response with this status. Its message and its language, which follow the status, are empty. */
function statusPacket(id: number, status: number): Buffer {
  const packet = Buffer.alloc(BODY_OFFSET + 12);
  packet.writeUInt32BE(packet.length - TYPE_OFFSET);
  packet.writeUInt8(PACKET_TYPES.status, TYPE_OFFSET);
  packet.writeUInt32BE(id, ID_OFFSET);
  packet.writeUInt32BE(status, BODY_OFFSET);
  return packet;
}
