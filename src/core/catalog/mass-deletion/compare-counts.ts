// Compares the counts in manifests, to find the secrets engines that have lost more than half of their data.
//
// A manifest has two counts for each engine. `records` has all its storage entries, and `engines` has only
// its data, without old KV versions, cubbyholes and bookkeeping.

import * as v from 'valibot';
import { Count, type Parsed, Timestamp } from '../../../base/schema.ts';
import { formatCount } from '../../../base/units.ts';
import { MAX_MOUNTS } from '../../snapshot/archive/archive-contents.ts';
import type { EngineData } from '../../snapshot/archive/engine-counter.ts';
import { findEngineKind } from '../../snapshot/engine-kind.ts';
import type { Manifest } from '../../snapshot/manifest.ts';
import { takenAt } from '../../snapshot/name.ts';
import { Id, orNull } from '../../snapshot/record-fields.ts';

/**
 * A secrets engine has lost most of the data that it had in the snapshot
 * `name`. Retention keeps that snapshot until an operator accepts the deletion.
 */
export const MassDeletionSchema = v.object({
  name: v.pipe(
    v.string(),
    v.check((name) => takenAt(name) !== undefined),
  ),
  /** The path of the secrets engine, or its UUID if the path is unknown. */
  mount: Id,
  /** The namespace with which `mount` begins, if it has one. `recover` needs the two separately. */
  namespace: v.optional(Id),
  before: Count,
  after: Count,
  /** What `before` and `after` count. Null means storage entries. */
  unit: orNull(v.picklist(['secrets', 'entries'])),
  /** Whether the engine is known to have been disabled. */
  is_disabled: v.optional(v.boolean()),
  /** Whether the engine was disabled, and is known to be of a type that needs `sys/raw` for its recovery. */
  needs_raw: v.optional(v.boolean()),
  /** When the daemon found the deletion. */
  found_at: v.optional(Timestamp),
});
export type MassDeletion = Parsed<typeof MassDeletionSchema>;

type Counts = Pick<Manifest, 'name' | 'records' | 'engines' | 'mounts' | 'namespaces' | 'transit_engines'>;

/** How messages and commands name a secrets engine. */
export type EngineLabel = Pick<MassDeletion, 'mount' | 'namespace'>;

interface Engine {
  readonly uuid: string;
  readonly type: EngineData['type'];
  /**
   * The paths at which the engine was mounted, latest first. They differ if the engine was moved. The list is
   * empty if `sys/mounts` could not be read.
   */
  readonly paths: readonly string[];
  /** The latest of these paths, with its namespace. */
  readonly label: EngineLabel | undefined;
}

/**
 * If a secrets engine had fewer records than this, losing them only counts as a mass deletion if the engine
 * was disabled. Small engines often shrink by half in normal use.
 */
const MIN_RECORDS = 20;
/**
 * This is the same threshold as `MIN_RECORDS`, but in secrets. In KV version 2, each secret has at least two
 * records.
 */
const MIN_KV_V2_SECRETS = MIN_RECORDS / 2;

/**
 * Finds the secrets engines that have less than half of the data that they had in an earlier snapshot. The
 * result has up to two entries for each engine, and each entry names a snapshot to keep: the latest snapshot
 * that still had the data, and the snapshot with the most data. `earlier` must be sorted latest first.
 */
export function findMassDeletions(
  earlier: readonly Counts[],
  current: Counts,
  ignoredEngines: readonly string[],
): readonly MassDeletion[] {
  const deletions: MassDeletion[] = [];
  // A manifest only counts the first `MAX_MOUNTS` engines, so an engine can be absent although it still
  // exists.
  const isTruncated = Object.keys(current.records).length === MAX_MOUNTS;
  for (const uuid of new Set(earlier.flatMap(({ records }) => Object.keys(records)))) {
    if (isTruncated && recordsIn(current, uuid) === 0) continue;
    const engine = identifyEngine(uuid, [current, ...earlier]);
    if (engine.type === 'cubbyhole' || isIgnored(engine, ignoredEngines)) continue;

    let latest: MassDeletion | undefined;
    let largest: MassDeletion | undefined;
    for (const manifest of earlier) {
      const deletion = compareData(engine, manifest, current);
      if (deletion === undefined) continue;
      latest ??= deletion;
      if (largest === undefined || deletion.before > largest.before) largest = deletion;
    }
    if (latest) deletions.push(latest);
    if (largest && largest !== latest) deletions.push(largest);
  }
  return deletions;
}

function identifyEngine(uuid: string, latestFirst: readonly Counts[]): Engine {
  let type: Engine['type'] = 'other';
  const paths: string[] = [];
  for (const { engines, mounts } of latestFirst) {
    if (type === 'other') type = engines?.[uuid]?.type ?? 'other';
    if (mounts[uuid] !== undefined) paths.push(mounts[uuid]);
  }
  const label = latestFirst.map((manifest) => findLabel(manifest, uuid)).find(Boolean);
  return { uuid, type, paths, label };
}

/**
 * Whether the setting `mass_deletion.ignore` covers an engine. Every path that the engine has had must match,
 * so that moving an engine to an ignored path does not hide its deletion.
 */
function isIgnored({ paths }: Engine, patterns: readonly string[]): boolean {
  return paths.length > 0 && paths.every((path) => patterns.some((pattern) => matchesPath(pattern, path)));
}

/**
 * Whether a pattern matches the path of a secrets engine or a parent of that path. So a pattern for a
 * namespace covers all engines in that namespace. `*` does not match a slash.
 */
function matchesPath(pattern: string, path: string): boolean {
  const literals = pattern.replace(/^\/|\/$/g, '').split('*');
  const escaped = literals.map((literal) => literal.replace(/[^\w/]/g, '\\$&'));
  return new RegExp(`^${escaped.join('[^/]*')}/`).test(path);
}

function compareData(engine: Engine, earlier: Counts, current: Counts): MassDeletion | undefined {
  const { uuid, type } = engine;
  const before = dataIn(earlier, uuid);
  const after = dataIn(current, uuid);
  if (before <= 2 * after) return undefined;

  // An engine keeps its internal bookkeeping records until it is disabled. So if even those records are gone,
  // the engine was disabled. This works without permission to read `sys/mounts`.
  const hasLostBookkeeping = recordsIn(earlier, uuid) > before && recordsIn(current, uuid) === 0;
  const isDisabled = hasLostBookkeeping || isUnmounted(engine, current);
  const isSmall = before < (type === 'kv-v2' ? MIN_KV_V2_SECRETS : MIN_RECORDS);
  if (isSmall && !isDisabled) return undefined;

  const unit = type === 'kv-v1' || type === 'kv-v2' ? 'secrets' : 'entries';
  const deletion = { name: earlier.name, ...labelOf(engine, earlier), before, after, unit } as const;
  // Without any paths in the current manifest, an empty engine only seems to be unmounted.
  const isCertain = hasLostBookkeeping || Object.keys(current.mounts).length > 0;
  if (!isDisabled || !isCertain) return deletion;
  const needsRaw = findEngineKind(earlier, uuid) === 'other';
  return { ...deletion, is_disabled: true, ...(needsRaw && { needs_raw: true }) };
}

/**
 * Whether an engine is empty and no longer mounted. If `sys/mounts` could not be read for the current
 * snapshot, every empty engine with a former path counts as unmounted. That can keep a snapshot by mistake,
 * which does no harm.
 */
function isUnmounted({ uuid, paths }: Engine, current: Counts): boolean {
  return recordsIn(current, uuid) === 0 && paths.length > 0 && current.mounts[uuid] === undefined;
}

function recordsIn({ records }: Counts, uuid: string): number {
  return records[uuid] ?? 0;
}

function dataIn(manifest: Counts, uuid: string): number {
  return manifest.engines?.[uuid]?.count ?? recordsIn(manifest, uuid);
}

/**
 * Returns the name of an engine for messages. It prefers the path that the engine had in the snapshot from
 * before the deletion, because the `recover` command needs that path.
 */
function labelOf({ uuid, label }: Engine, pinned: Counts): EngineLabel {
  return findLabel(pinned, uuid) ?? label ?? { mount: uuid };
}

/** Returns undefined if the manifest has no path for this engine. */
export function findLabel({ mounts, namespaces }: Counts, uuid: string): EngineLabel | undefined {
  const mount = mounts[uuid];
  const namespace = namespaces?.[uuid];
  return mount === undefined ? undefined : { mount, ...(namespace && { namespace }) };
}

/** Describes each secrets engine once, largest deletion first. */
export function describeMassDeletions(deletions: readonly MassDeletion[]): readonly string[] {
  const descriptions: { readonly lost: number; readonly text: string }[] = [];
  for (const [mount, deletionsOfMount] of Map.groupBy(deletions, (deletion) => deletion.mount)) {
    // KV version 1 is only counted in secrets while `sys/mounts` can be read, so the deletions of one engine
    // can have different units. Prefer the number of secrets, which means more to an operator.
    const inSecrets = deletionsOfMount.filter(({ unit }) => unit === 'secrets');
    const described = inSecrets.length > 0 ? inSecrets : deletionsOfMount;
    const before = Math.max(...described.map((deletion) => deletion.before));
    const lost = before - Math.min(...described.map((deletion) => deletion.after));
    const total = inSecrets.length > 0 ? formatCount(before, 'secret') : countEntries(before);
    const wasDisabled = deletionsOfMount.some(({ is_disabled }) => is_disabled);
    const text = wasDisabled
      ? `${mount} was disabled and lost ${total}`
      : `${mount} lost ${lost} of ${total}`;
    descriptions.push({ lost, text });
  }
  return descriptions.sort((a, b) => b.lost - a.lost).map(({ text }) => text);
}

export function countEntries(entries: number): string {
  return `${entries} storage ${entries === 1 ? 'entry' : 'entries'}`;
}
