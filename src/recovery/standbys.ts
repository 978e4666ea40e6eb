// OpenBao's standbys notice a new or a deleted mount, but not a new path. So they have to forget a renamed engine, and
// then load it again. Vault's standbys forward all requests.

import { poll } from '../base/clock.ts';
import { type Fields, text } from '../base/fields.ts';
import { toSnapshotError } from '../errors.ts';
import * as kv from '../vault/kv.ts';
import type { Ask } from '../vault/server.ts';
import type { Caveat, LiveCluster } from './compare.ts';
import { type Engine, locate, readUuid } from './write-engine.ts';

const REFRESH = { everyMs: 500, limitMs: 10_000 };

/** Resolves when all standbys have the engine, or with those that might not. Never rejects: the engine is recovered. */
export async function refreshStandbys(
  live: LiveCluster,
  { path, mount }: Engine,
  { root, uuid }: { readonly root: string; readonly uuid: string },
): Promise<readonly Caveat[]> {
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
    const otherTable = `core/${local ? '' : 'local-'}${folder ? 'auth' : 'mounts'}`;
    await ask({ method: 'DELETE', path: `${root}${otherTable}/${uuid}` });
    const load = async () => {
      // Stores the same entry again. Repeated, because a standby can notice both changes in any order.
      await ask({
        method: 'POST',
        path: kv.encode(`${table}/${name}/tune`),
        namespace,
        body: { description },
      });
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
