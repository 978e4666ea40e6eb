import type { Manifest } from './manifest.ts';

/** KV and transit engines can be recovered through their own API. All other types need `sys/raw`. */
export type EngineKind = 'KV or transit' | 'other' | 'unknown';

/** Returns what a manifest knows about the type of a secrets engine. */
export function findEngineKind(
  manifest: Pick<Manifest, 'records' | 'engines' | 'mounts' | 'transit_engines'>,
  uuid: string,
): EngineKind {
  const { records, engines, mounts, transit_engines } = manifest;
  const type = engines?.[uuid]?.type;
  if (type === 'kv-v1' || type === 'kv-v2' || transit_engines?.includes(uuid)) return 'KV or transit';
  // An engine of another type is only listed if it has bookkeeping records, which transit does not write.
  if (type === 'other') return 'other';
  // Older manifests do not list the transit engines, and an engine without records can be an empty KV engine.
  const isTypeRecorded =
    transit_engines !== undefined && mounts[uuid] !== undefined && Boolean(records[uuid]);
  return isTypeRecorded ? 'other' : 'unknown';
}
