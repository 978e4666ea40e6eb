// Creates the clusters that the benchmark large.ts measures. Each is a real OpenBao server. Filling one takes minutes, so its
// data stays in its directory, and the next run starts the server from there.

import { createCipheriv, createHmac, createSecretKey, hash, hkdfSync, randomBytes } from 'node:crypto';
import { existsSync } from 'node:fs';
import { mkdir, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { NEVER_ABORTED } from '../../../src/base/async/timeout.ts';
import { poll } from '../../../src/base/time/clock.ts';
import { MINUTE_MS } from '../../../src/base/units.ts';
import { encodeProtobufField } from '../../../src/recovery/sandbox/replace-records.ts';
import { varint } from '../fixtures/archive.ts';
import { freePorts } from '../helpers/ports.ts';
import { OPENBAO, serverBinary } from '../servers/install/binaries.ts';
import { VaultNode } from '../servers/vault/vault-node.ts';
import { ForgedArchive } from './forged-archive.ts';

/** Starts the server in this directory. If it is new, `fill` gives it its data. */
export async function openCluster(
  directory: string,
  fill: (node: VaultNode) => Promise<void>,
): Promise<VaultNode> {
  const keysFile = join(directory, 'keys.json');
  const isFilled = existsSync(keysFile);
  if (!isFilled) await rm(directory, { recursive: true, force: true });
  await mkdir(directory, { recursive: true });
  const [port = 0, clusterPort = 0] = await freePorts('127.0.0.1', 2);
  const node = new VaultNode({
    binary: await serverBinary(OPENBAO),
    dir: directory,
    nodeId: 'node',
    ip: '127.0.0.1',
    port,
    clusterPort,
    // By default, raft's log keeps a second copy of the last 10,000 writes.
    storage: 'trailing_logs = "100"\nsnapshot_threshold = "100"\nsnapshot_interval = "2s"',
    listener: 'max_request_duration = "1h"\nhttp_read_timeout = "1h"\nmax_request_size = -1',
    env: { BAO_RAFT_AUTOPILOT_DISABLE: '1', BAO_CLIENT_TIMEOUT: '1h' },
  });
  await node.start();
  if (isFilled) Object.assign(node, JSON.parse(await readFile(keysFile, 'utf8')));
  else await node.init(1, 1);
  await node.unseal();
  if (isFilled) return node;

  await fill(node);
  const { rootToken, keys, threshold } = node;
  await writeFile(keysFile, JSON.stringify({ rootToken, keys, threshold }), { mode: 0o600 });
  return node;
}

const SECRETS_PER_FOLDER = 1000;

/**
 * Adds a KV version 2 engine at `secret/` with this many small secrets, each of which has two records. The API
 * is too slow for that. So this encrypts the records with the cluster's own keys, adds them to a snapshot, and
 * lets the server restore it. The server then has to list and read the secrets, which proves that they are real.
 */
export async function fillWithSecrets(node: VaultNode, count: number): Promise<void> {
  await node.write('sys/mounts/secret', { type: 'kv', options: { version: '2' } });
  // The first write creates the engine's salt and its key for paths.
  await node.write('secret/data/first', { data: { password: 'first' } });
  const file = join(node.settings.dir, 'filled.snap');
  await writeFile(file, await node.snapshot());
  const archive = await ForgedArchive.from(file, node);

  const engine = new KvEngine(archive);
  const folderCount = count / SECRETS_PER_FOLDER;
  for (let folder = 0; folder < folderCount; folder += 1) engine.addFolder(`team-${folder}`);

  await writeFile(file, archive.build());
  await node.cli(['operator', 'raft', 'snapshot', 'restore', file]);
  await rm(file);

  const read = (path: string) => node.request('GET', path, undefined, node.rootToken).catch(() => undefined);
  const lastFolder = `team-${folderCount - 1}`;
  const isServed = async () =>
    (await read(`secret/data/${lastFolder}/app-0`))?.status === 200 &&
    (await read(`secret/metadata/${lastFolder}?list=true`))?.text.includes('"app-999"');
  const limits = { everyMs: 1000, timeoutMs: 10 * MINUTE_MS };
  if (!(await poll(async () => (await isServed()) || undefined, limits, NEVER_ABORTED)))
    throw new Error(`the server does not serve the restored secrets: see ${node.logFile}`);
}

/** Writes the records of the only KV version 2 engine in an archive. */
class KvEngine {
  readonly #archive: ForgedArchive;
  /** `logical/<UUID of the mount>/<UUID of the engine>/`. */
  readonly #prefix: string;
  readonly #salt: string;
  readonly #pathKey: Buffer;

  constructor(archive: ForgedArchive) {
    const policyKey = archive.findKey('/policy/metadata');
    this.#archive = archive;
    this.#prefix = policyKey.slice(0, -'policy/metadata'.length);
    this.#salt = String(archive.get(`${this.#prefix}salt`));
    this.#pathKey = Buffer.from(JSON.parse(String(archive.get(policyKey))).keys[1].key, 'base64');
  }

  addFolder(folder: string): void {
    const context = `${this.#prefix.split('/')[2]}/metadata`;
    const folderKey = `${this.#prefix}metadata/${this.#nameEncrypter(context)(folder)}`;
    const encryptName = this.#nameEncrypter(`${context}/${folder}`);
    const now = Buffer.concat([Buffer.of(8), varint(Math.floor(Date.now() / 1000))]);
    const version = Buffer.concat([Buffer.of(8, 1), encodeProtobufField(2, encodeProtobufField(1, now))]);
    // These fields say that there is one version, that it is the current one, and when it was written.
    const history = Buffer.concat([
      encodeProtobufField(2, version),
      Buffer.of(24, 1),
      encodeProtobufField(5, now),
      encodeProtobufField(6, now),
    ]);
    for (let number = 0; number < SECRETS_PER_FOLDER; number += 1) {
      const path = `${folder}/app-${number}`;
      const metadata = Buffer.concat([encodeProtobufField(1, Buffer.from(path)), history]);
      this.#archive.set(`${folderKey}/${encryptName(`app-${number}`)}`, metadata);

      const json = Buffer.from(JSON.stringify({ password: randomBytes(24).toString('base64') }));
      const value = Buffer.concat([encodeProtobufField(1, json), encodeProtobufField(2, now)]);
      const id = hash('sha256', `${this.#salt}${path}|1`);
      this.#archive.set(`${this.#prefix}versions/${id.slice(0, 3)}/${id.slice(3)}`, value);
    }
  }

  /**
   * Returns a function that encrypts the names in one folder. The key is derived from the folder, and the nonce
   * from the name, so a name always has the same ciphertext.
   */
  #nameEncrypter(context: string): (name: string) => string {
    const keys = Buffer.from(hkdfSync('sha256', this.#pathKey, '', context, 64));
    const cipherKey = createSecretKey(keys.subarray(0, 32));
    const nonceKey = createSecretKey(keys.subarray(32));
    return (name) => {
      const nonce = createHmac('sha256', nonceKey).update(name).digest().subarray(0, 12);
      const cipher = createCipheriv('aes-256-gcm', cipherKey, nonce);
      const encrypted = Buffer.concat([nonce, cipher.update(name), cipher.final(), cipher.getAuthTag()]);
      return toBase62(Buffer.from(`1:${encrypted.toString('base64')}`));
    };
  }
}

const BASE62_DIGITS = '0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ';
const EIGHT_DIGITS = 62n ** 8n;

/** Converts eight digits at a time, because dividing a bigint is slow. */
function toBase62(bytes: Buffer): string {
  const digits: string[] = [];
  for (let rest = BigInt(`0x${bytes.toString('hex')}`); rest > 0n; rest /= EIGHT_DIGITS)
    for (
      let part = Number(rest % EIGHT_DIGITS), count = 0;
      count < 8;
      part = Math.floor(part / 62), count += 1
    )
      digits.push(BASE62_DIGITS[part % 62]!);
  return digits.reverse().join('').replace(/^0+/, '');
}
