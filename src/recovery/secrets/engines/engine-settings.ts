import { isDeepStrictEqual } from 'node:util';
import * as v from 'valibot';
import type { Fields } from '../../../base/fields.ts';
import { JsonObject } from '../../../base/schema.ts';
import { getParsed } from '../../../core/vault/kv-access.ts';
import type { Caveat } from '../difference.ts';
import type { LiveCluster } from '../live-cluster.ts';
import { type Engine, parseEnginePath, toApiSettings } from './engine.ts';

const MountsResponse = v.record(v.string(), v.looseObject({ config: v.nullish(JsonObject, {}) }));

/**
 * Reads the settings of a recovered engine back, because servers silently ignore parameters that they do not
 * support. Returns a caveat for each setting that differs from the snapshot.
 */
export async function checkEngineSettings(
  live: LiveCluster,
  { path, mount }: Engine,
): Promise<readonly Caveat[]> {
  const { name, table } = parseEnginePath(path);
  const current = (await getParsed(live, table, MountsResponse))?.[`${name}/`];
  const { config, ...settings } = toApiSettings(mount.entry);
  const lost = [...listDiffering(settings, current), ...listDiffering(config, current?.config)];
  return lost.map(([key, value]) => ({
    subject: path,
    code: 'refused',
    message: `its ${key} was ${JSON.stringify(value)}, but the server has not applied that`,
    fix: 'tune the engine by hand, and check that the server supports this setting',
  }));
}

function listDiffering(wanted: Fields, current: Fields = {}) {
  // The API takes a TTL with a unit, and returns it as a number of seconds.
  const readCurrent = (key: string) => (key.endsWith('_ttl') ? `${current[key]}s` : current[key]);
  return Object.entries(wanted).filter(([key, value]) => !isDeepStrictEqual(readCurrent(key), value));
}
