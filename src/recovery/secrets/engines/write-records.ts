// Recovers an engine whose API cannot write all of its data, such as PKI with its private keys. The storage
// records are copied with sys/raw into a new engine at a temporary path. The engine only gets its real path
// when it has all its data, so no client sees it half filled. Nothing else in Vault changes.

import { randomBytes } from 'node:crypto';
import * as v from 'valibot';
import { inParallel } from '../../../base/async/parallel.ts';
import { poll } from '../../../base/time/clock.ts';
import type { ClusterFacts } from '../../../core/snapshot/manifest.ts';
import * as api from '../../../core/vault/api.ts';
import { parseResponse } from '../../../core/vault/errors.ts';
import { isSafeName, requestPath, singleSegment } from '../../../core/vault/http/request-path.ts';
import type { VaultRequest } from '../../../core/vault/http/server.ts';
import { getData, getParsed, type KvAccess } from '../../../core/vault/kv-access.ts';
import { advise, quotedCommand, toSnapshotError } from '../../../errors.ts';
import type { Mount } from '../../barrier/mount-table.ts';
import * as recoveryApi from '../../recovery-api.ts';
import type { Caveat } from '../difference.ts';
import { type LiveCluster, withNamespace } from '../live-cluster.ts';
import {
  ENGINE_POST,
  ENGINE_TIMEOUT_MS,
  type Engine,
  enableEngine,
  formatDisableCommand,
  parseEnginePath,
  readEnabledMounts,
} from './engine.ts';

/** Marks the temporary path of an engine that is being filled, as in `pki-incomplete-3fa9c1/`. */
export const INCOMPLETE_INFIX = '-incomplete-';
const STANDBY_POLL = { everyMs: 500, timeoutMs: 10_000 };

const NamespaceResponse = v.object({ data: v.object({ uuid: v.string() }) });
const RecordResponse = v.object({ data: v.object({ value: v.nullish(v.string(), '') }) });
const RemountResponse = v.object({ data: v.object({ migration_id: v.string() }) });
const RemountStatusResponse = v.object({ migration_info: v.nullish(v.object({ status: v.string() })) });

export function splitRecords(stored: ReadonlyMap<string, Buffer>, product: ClusterFacts['product']) {
  const records = new Map<string, Buffer>();
  const skippedRecords: string[] = [];
  for (const [name, record] of stored) {
    // Skip a name with unprintable characters, because Vault and OpenBao do not store it. On Vault, also skip
    // a name that contains "..", because Vault could no longer disable an engine with such a record.
    const isStorable = PRINTABLE.test(name) && !(product === 'vault' && name.includes('..'));
    if (isStorable && isSafeName(name)) records.set(name, record);
    else skippedRecords.push(name);
  }
  return { records, skippedRecords };
}

const PRINTABLE = /^[\p{L}\p{M}\p{N}\p{P}\p{S} ]+$/u;

/**
 * Fills a new engine at a temporary path with sys/raw, then renames it. Returns a caveat if a standby might
 * not have loaded the engine.
 */
export async function writeRecords(live: LiveCluster, engine: Engine) {
  const { path, mount, records } = engine;
  const { ask, namespace, server } = live;
  // The temporary path has a random part. Otherwise, two recoveries of the same engine would share the path,
  // and one of them could rename the other's half-filled engine.
  const temporaryPath = `${path.slice(0, -1)}${INCOMPLETE_INFIX}${randomBytes(3).toString('hex')}/`;
  const readLeadership = async () => {
    const { is_self, active_time } = await server.run(api.leader());
    return `${is_self} ${active_time}`;
  };
  const leadership = await readLeadership();
  const rawRoot = await findRawRoot(live);
  try {
    await enableEngine(live, temporaryPath, mount);
    const uuid = await readUuid(live, temporaryPath);
    if (!uuid) throw server.makeError('vault_error', `does not list ${temporaryPath}`);

    const folder = `${rawRoot}${parseEnginePath(path).prefix || 'logical/'}${singleSegment(uuid)}/`;
    // Skip the engine's write-ahead log. Its unfinished operations, such as the rotation of a password, are
    // outdated.
    const withoutWal = [...records].filter(([key]) => !key.startsWith('wal/'));
    await inParallel(withoutWal, ([key, value]) => writeRecord(live, folder, key, value), server.signal);
    // Reload the engine, because it might have cached that it is empty.
    await ask({
      ...ENGINE_POST,
      path: 'sys/plugins/reload/backend',
      namespace,
      body: { mounts: [temporaryPath] },
    });

    // Fail if the leader has changed during the writes. A new leader would have started the engine with only
    // some of its records, and the half-filled engine might have changed those records.
    if ((await readLeadership()) !== leadership)
      throw server.makeError('vault_no_leader', 'the leader has changed');
    await renameEngine(live, temporaryPath, path);
    if ((await readUuid(live, path)) !== uuid)
      throw server.makeError('vault_error', `does not list it as ${path}`);
    return await refreshStandbys(live, engine, rawRoot, uuid);
  } catch (thrown) {
    const advice = advise`resolve the cause, run
      ${quotedCommand(formatDisableCommand(live, temporaryPath))}, then run this again`;
    throw toSnapshotError(thrown).reworded({ advice });
  }
}

/**
 * Returns the path of the namespace in sys/raw. That path contains the namespace's UUID. The UUID is read
 * from the running cluster, not from the snapshot, because the namespace might have been deleted and created
 * again.
 */
async function findRawRoot(live: LiveCluster): Promise<string> {
  const [, parent, name] = /^(?:(.*)\/)?([^/]+)\/$/.exec(withNamespace(live, '')) ?? [];
  if (name === undefined) return 'sys/raw/';
  const path = requestPath('sys/namespaces/', name);
  const { data } = parseResponse(NamespaceResponse, await live.ask({ path, namespace: parent }), path);
  return `sys/raw/namespaces/${singleSegment(data.uuid)}/`;
}

/**
 * Returns the UUID of the engine at this path, or undefined if the node that is asked has no engine at this
 * path.
 */
async function readUuid(access: KvAccess, path: string): Promise<string | undefined> {
  const mounts = await readEnabledMounts(access, path);
  return mounts[`${parseEnginePath(path).name}/`]?.uuid;
}

/**
 * Writes one record and reads it back, because servers silently ignore parameters that they do not support.
 */
async function writeRecord({ ask, server }: LiveCluster, folder: string, name: string, record: Buffer) {
  const path = requestPath(folder, name);
  const value = record.toString('base64');
  await ask({ ...ENGINE_POST, path, body: { value, encoding: 'base64', compression_type: '' } });
  const query = { encoding: 'base64', compressed: 'false' };
  const response = await ask({ path: requestPath(folder, name, query), timeoutMs: ENGINE_TIMEOUT_MS });
  if (parseResponse(RecordResponse, response, path).data.value !== value)
    throw server.makeError('vault_error', `altered ${folder}${name}`);
}

async function renameEngine(live: LiveCluster, from: string, to: string): Promise<void> {
  const { ask, namespace, server } = live;
  const response = await ask({ ...ENGINE_POST, path: 'sys/remount', namespace, body: { from, to } });
  const { migration_id: id } = parseResponse(RemountResponse, response, 'sys/remount').data;
  const readStatus = async () => {
    const path = requestPath('sys/remount/status/', singleSegment(id));
    const status = (await getParsed(live, path, RemountStatusResponse))?.migration_info?.status;
    return status === 'in-progress' ? undefined : (status ?? 'unknown');
  };
  const failed = () => server.makeError('vault_error', `did not confirm that it renamed ${from}`);
  if ((await server.pollUntil(readStatus, ENGINE_TIMEOUT_MS, failed)) !== 'success') throw failed();
}

/**
 * Makes OpenBao's standbys load the engine under its final path. They notice a new or a deleted mount, but
 * not a renamed mount, so they would keep the temporary path. The workaround has two steps:
 *
 * 1. `makeStandbysForget` makes it look to the standbys as if the engine was deleted.
 * 2. `reloadOnStandbys` saves the engine's mount entry again, so that they load it as a new mount.
 *
 * Vault's standbys forward all requests to the leader, so they need none of this. The engine is already
 * recovered at this point, so a failure is only returned as a warning (a caveat).
 */
async function refreshStandbys(
  live: LiveCluster,
  { path, mount }: Engine,
  rawRoot: string,
  uuid: string,
): Promise<readonly Caveat[]> {
  const { ask, namespace, server, token } = live;
  const { name, table } = parseEnginePath(path);
  const description = mount.entry.description ?? '';
  let unconfirmed: readonly string[] = ['the standbys'];

  /** Returns undefined while a standby still lacks the engine, so that `poll` calls it again. */
  const reloadOnStandbys = async () => {
    // Tune the engine with its current description. That changes nothing, but saves its mount entry again,
    // which makes the standbys load it. Do this in every attempt, because a standby might process the
    // deletion from `makeStandbysForget` after an earlier tune, and unload the engine again.
    await ask({
      ...ENGINE_POST,
      path: requestPath(`${table}/`, `${name}/tune`),
      namespace,
      body: { description },
    });
    const { nodes } = await server.run({ ...recoveryApi.haStatus(), token });
    // The list of nodes should at least contain the leader. If it is empty, the standbys are unknown and
    // cannot be checked.
    if (nodes.length === 0) return 'unknown';
    const urls = nodes.flatMap((node) => (node.active_node ? [] : node.api_address));
    const hasEngine = await Promise.all(urls.map((url) => standbyHasEngine(live, url, path, uuid)));
    unconfirmed = urls.filter((_, index) => !hasEngine[index]);
    return unconfirmed.length === 0 ? 'confirmed' : undefined;
  };

  try {
    if ((await server.describe()).product !== 'openbao') return [];
    if (await makeStandbysForget(live, path, mount, rawRoot, uuid)) {
      if ((await poll(reloadOnStandbys, STANDBY_POLL, server.signal)) === 'confirmed') return [];
    }
  } catch {
    // Ignore the error. The warning below tells the operator that the standbys could not be confirmed.
  }
  const message = `cannot confirm that it is available on ${unconfirmed.join(', ')}`;
  return [{ subject: path, message, fix: 'restart each standby that responds with 404 for this path' }];
}

/**
 * Makes OpenBao's standbys unload the engine, without deleting any data. Returns whether it has done so.
 *
 * OpenBao stores the entry of each mount under its UUID, in one of two tables: `core/local-mounts/` for a
 * local mount, and `core/mounts/` for any other (`core/local-auth/` and `core/auth/` for auth methods). This
 * deletes the engine's UUID from the table that the engine is NOT in. That key does not exist, so the storage
 * stays as it is. But the standbys see the deletion, and conclude that the engine with this UUID is gone.
 *
 * Never send the deletion to the engine's own table: that would remove the engine's real entry.
 */
async function makeStandbysForget(
  { ask }: LiveCluster,
  path: string,
  mount: Mount,
  rawRoot: string,
  uuid: string,
): Promise<boolean> {
  const sharedTable = parseEnginePath(path).isAuthMethod ? 'auth' : 'mounts';
  const localTable = `local-${sharedTable}`;
  const tableWithoutEngine = mount.entry.local ? sharedTable : localTable;
  const absentEntry = requestPath(`${rawRoot}core/${tableWithoutEngine}/`, uuid);

  // If the key exists after all, deleting it would remove a real mount entry. So do nothing.
  if (await getData({ ask, namespace: undefined }, absentEntry)) return false;
  await ask({ method: 'DELETE', path: absentEntry });
  return true;
}

async function standbyHasEngine(
  { server, token, namespace }: LiveCluster,
  url: string,
  path: string,
  uuid: string,
): Promise<boolean> {
  const standby = server.server.peer(url);
  const ask: VaultRequest = (call) => standby.call({ ...call, token, timeoutMs: 2_000 }, server.signal);
  const uuidOnStandby = await readUuid({ ask, namespace }, path).catch(() => undefined);
  standby.close();
  return uuidOnStandby === uuid;
}
