// Enables an engine again and fills it, without losing any client's write. KV and transit are filled at their own path, but
// nothing there is replaced. Other engines only get their path when they have all their data. Nothing else in Vault changes.

import { randomBytes } from 'node:crypto';
import { poll } from '../base/clock.ts';
import { type Fields, fieldOf, isRecord, text } from '../base/fields.ts';
import { inParallel } from '../base/parallel.ts';
import { shellWord } from '../base/shell-word.ts';
import { ignoring, SnapshotError, toSnapshotError } from '../errors.ts';
import type { Mount } from '../snapshot/mounts.ts';
import * as kv from '../vault/kv.ts';
import type { Ask } from '../vault/server.ts';
import type { Snapshot } from './choose.ts';
import { compare, type Difference, type LiveCluster, withNamespace } from './compare.ts';
import type { SnapshotSecrets } from './read-secrets.ts';

/** A secrets engine or an auth method, as it is in a snapshot. */
export interface Engine extends Pick<SnapshotSecrets, 'secrets'> {
  /** Without its namespace. */
  readonly path: string;
  readonly mount: Mount;
  readonly snapshot: Snapshot;
  /** Decrypted, by name. Empty for KV and transit, which have `secrets`. */
  readonly records: ReadonlyMap<string, Buffer>;
}

/** Marks the temporary path of an engine that is being filled, as in `pki-incomplete-3fa9c1/`. */
export const INCOMPLETE = '-incomplete-';
const READY_MS = 60_000;
const REFRESH = { everyMs: 500, limitMs: 10_000 };
const POST = { method: 'POST', limitMs: READY_MS } as const;
/** Vault stores a token type as its index in this list, but the API expects the name. */
const TOKEN_TYPES = ['default', 'service', 'batch', 'default-service', 'default-batch'];

/** Splits the path of a secrets engine or an auth method. `table`: the API path that lists and enables it. */
export function locate(path: string) {
  const [, folder = '', name = ''] = /^(auth\/)?(.*)\/$/.exec(path) ?? [];
  return { folder, name, table: folder ? 'sys/auth' : 'sys/mounts' };
}

/** Users copy and paste this command. */
export function disableCommand({ namespace }: LiveCluster, path: string): string {
  const { folder, name } = locate(path);
  const where = namespace ? `-namespace=${shellWord(namespace)} ` : '';
  return `vault ${folder ? 'auth' : 'secrets'} disable ${where}${shellWord(name)}`;
}

/** Enables the engine with its former settings. */
export async function enable({ ask, namespace }: LiveCluster, path: string, { type, entry }: Mount) {
  const { description, options, config, local, seal_wrap, plugin_version } = entry as Fields;
  const { name, table } = locate(path);
  const settings = Object.entries(config ?? {}).map(([key, value]) => {
    if (key === 'token_type') return [key, TOKEN_TYPES[Number(value)]];
    // The server stores nanoseconds.
    return [key, key.endsWith('_ttl') ? `${Number(value) / 1e9}s` : value];
  });
  const body = {
    ...{ type, description, local, seal_wrap, options: options ?? {}, plugin_version },
    config: Object.fromEntries(settings.filter(([, value]) => !isRecord(value))),
  };
  await ask({ ...POST, path: kv.encode(`${table}/${name}`), namespace, body });
}

/** Only writes what is missing, because clients can already use the engine. */
export async function writeContents(live: LiveCluster, { path, mount, secrets, snapshot }: Engine) {
  const { server } = live;
  const folder = mount.type === 'transit' ? `${path}keys/` : path;
  await enable(live, path, mount);
  try {
    const isReady = async () => await kv.isFolder(await kv.findStore(live, folder), folder);
    const notReady = () => server.fault('vault_error', 'not ready');
    await server.until(() => ignoring(isReady(), 'vault_error'), READY_MS, notReady);
    const everything = { path: folder, to: folder, isChosen: true };
    const missing = await compare(everything, { secrets, takenAt: snapshot.takenAt }, live);
    const attempt = async ({ now, write }: Difference) =>
      now instanceof SnapshotError ? now : await write?.().then(() => undefined, toSnapshotError);
    const error = (await inParallel(missing, attempt, server.signal)).find((one) => one !== undefined);
    if (error) throw error;
  } catch (thrown) {
    const error = toSnapshotError(thrown);
    const advice = `resolve the cause, then run "vault-snapshotd recover ${folder}" to continue`;
    throw error.reworded({ message: `${path}: incomplete: ${error.message}`, advice });
  }
}

/** Fills a new engine at a temporary path with sys/raw, then renames it. Returns caveats. */
export async function writeRecords(live: LiveCluster, engine: Engine) {
  const { path, mount, records } = engine;
  const { ask, namespace, server } = live;
  // Without the random part, one recovery could rename the incomplete engine of another.
  const temporary = `${path.slice(0, -1)}${INCOMPLETE}${randomBytes(3).toString('hex')}/`;
  const readTerm = async () => {
    const { is_self, active_time } = await server.call({ path: 'sys/leader' });
    return `${is_self} ${active_time}`;
  };
  const term = await readTerm();
  const root = await findStorage(live);
  try {
    await enable(live, temporary, mount);
    const uuid = await readUuid(live, temporary);
    if (!uuid) throw server.fault('vault_error', `does not list ${temporary}`);
    const folder = `${root}${locate(path).folder || 'logical/'}${uuid}/`;
    // Unfinished operations, such as the rotation of a password, are outdated.
    const current = [...records].filter(([key]) => !key.startsWith('wal/'));
    await inParallel(current, ([key, value]) => writeRecord(live, `${folder}${key}`, value), server.signal);
    // The engine might have cached that it is empty.
    await ask({ ...POST, path: 'sys/plugins/reload/backend', namespace, body: { mounts: [temporary] } });
    // A new leader would have started the engine with only some of its records, and the engine might have changed them.
    if ((await readTerm()) !== term) throw server.fault('vault_no_leader', 'the leader has changed');
    await rename(live, temporary, path);
    return await refreshStandbys(live, engine, root, uuid);
  } catch (thrown) {
    const advice = `resolve the cause, run "${disableCommand(live, temporary)}", then run this again`;
    throw toSnapshotError(thrown).reworded({ advice });
  }
}

/** The path of the namespace in sys/raw. Asks the cluster, because the namespace might have been deleted and created again. */
async function findStorage(live: LiveCluster): Promise<string> {
  const [, parent, name] = /^(?:(.*)\/)?([^/]+)\/$/.exec(withNamespace(live, '')) ?? [];
  if (name === undefined) return 'sys/raw/';
  const { data } = await live.ask({ path: `sys/namespaces/${name}`, namespace: parent });
  return `sys/raw/namespaces/${fieldOf(data, 'uuid')}/`;
}

/** Empty if this node has no such engine. */
async function readUuid(access: kv.KvAccess, path: string): Promise<string> {
  const { name, table } = locate(path);
  return text(fieldOf(fieldOf(await kv.get(access, table), `${name}/`), 'uuid'));
}

/** Reads the record back, because servers silently ignore parameters that they do not support. */
async function writeRecord({ ask, server }: LiveCluster, name: string, record: Buffer): Promise<void> {
  const path = kv.encode(name);
  const value = record.toString('base64');
  await ask({ ...POST, path, body: { value, encoding: 'base64', compression_type: '' } });
  const { data } = await ask({ path: `${path}?encoding=base64&compressed=false`, limitMs: READY_MS });
  if (text(fieldOf(data, 'value')) !== value) throw server.fault('vault_error', `altered ${name}`);
}

async function rename(live: LiveCluster, from: string, to: string): Promise<void> {
  const { ask, namespace, server } = live;
  const { data } = await ask({ ...POST, path: 'sys/remount', namespace, body: { from, to } });
  const readStatus = async () => {
    const move = await kv.get(live, `sys/remount/status/${fieldOf(data, 'migration_id')}`);
    const status = fieldOf(move?.migration_info, 'status');
    return status === 'in-progress' ? undefined : (status ?? 'unknown');
  };
  const failed = () => server.fault('vault_error', `did not confirm that it renamed ${from}`);
  if ((await server.until(readStatus, READY_MS, failed)) !== 'success') throw failed();
}

/**
 * OpenBao's standbys notice a new or a deleted mount, but not a renamed one. So they have to forget the engine and load it
 * again. Vault's standbys forward all requests. Failures only result in a caveat, because the engine is already recovered.
 */
async function refreshStandbys(live: LiveCluster, { path, mount }: Engine, root: string, uuid: string) {
  const { ask, namespace, server, token } = live;
  const { folder, name, table } = locate(path);
  const { local, description = '' } = mount.entry as Fields;
  let unsure: readonly string[] = ['the standbys'];
  const hasEngine = async (url: string) => {
    const standby = server.server.peer(url);
    const ask: Ask = (call) => standby.call({ ...call, token, limitMs: 2_000 }, server.signal);
    const found = await readUuid({ ask, namespace }, path).catch(toSnapshotError);
    standby.close();
    return found === uuid;
  };
  const refresh = async () => {
    if ((await server.describe()).product !== 'openbao') return true;
    // The engine is not in this table, so nothing is deleted. But the standbys conclude that it is gone.
    const absent = `${root}core/${local ? '' : 'local-'}${folder ? 'auth' : 'mounts'}/${uuid}`;
    if (await kv.get({ ask, namespace: undefined }, absent)) return false;
    await ask({ method: 'DELETE', path: absent });
    const load = async () => {
      // Rewrites the engine's entry unchanged. Repeated, because a standby might process the deletion after this write.
      await ask({ ...POST, path: kv.encode(`${table}/${name}/tune`), namespace, body: { description } });
      const { nodes } = await ask({ path: 'sys/ha-status' });
      const urls = (nodes as Fields[]).flatMap((one) => (one.active_node ? [] : text(one.api_address)));
      const areReady = await Promise.all(urls.map(hasEngine));
      unsure = urls.filter((_, at) => !areReady[at]);
      return unsure.length === 0 || undefined;
    };
    return await poll(load, REFRESH, server.signal);
  };
  if ((await refresh().catch(toSnapshotError)) === true) return [];
  const message = `cannot confirm that it is available on ${unsure.join(', ')}`;
  return [{ subject: path, message, fix: 'restart each standby that responds with 404 for this path' }];
}
