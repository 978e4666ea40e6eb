// Nobody can infer which change an operator wants to undo, so `recover` lists the changes, and they choose one.
// A change is a difference between two consecutive states: two snapshots, or the latest snapshot and Vault.

import { formatCount, formatTime } from '../../../base/units.ts';
import { SnapshotError } from '../../../errors.ts';
import { listNames } from '../../../monitoring/problems/problem.ts';
import type { SecretVersion } from '../../barrier/kv-records.ts';
import type { StoredSecret } from '../../barrier/secret-reader.ts';
import { compareWithLive } from '../compare-with-live.ts';
import * as kv from '../kv.ts';
import { withNamespace } from '../live-cluster.ts';
import { findKeyLoss, parseKeyBackup } from '../transit-key.ts';
import { listItems } from './canary-paths.ts';
import type { DecryptedSnapshot, SearchContext } from './history-reader.ts';
import { splitByTime, type UndoWindow } from './split-by-time.ts';
import { readVersionsBelow } from './vault-versions.ts';
import { isSameVersion, wasServed } from './versions.ts';

export interface PathChange {
  readonly what: string;
  readonly when: string;
  /** The time that names the state before this change. */
  readonly before: Date;
  readonly events: readonly ItemEvent[];
}

type Item = Pick<StoredSecret, 'versions'> & Partial<Pick<StoredSecret, 'kind' | 'fingerprint' | 'value'>>;

/** The items at the wanted path at one time, by their paths with the namespace. */
interface State {
  readonly time: Date;
  readonly items: ReadonlyMap<string, Item>;
  readonly engineUuid?: string | undefined;
}

/** The end of a value that Vault has served. */
export interface ItemEvent extends UndoWindow {
  readonly kind: 'deleted' | 'overwritten';
  readonly path: string;
  /** Only KV version 2 records a time, and only for a write and a soft deletion. */
  readonly time?: Date | undefined;
  /** The latest time at which it can have happened. */
  readonly latestMs: number;
  /** The version that came next. After a deletion, it has created the secret again. */
  readonly next?: SecretVersion | undefined;
}

/** What has happened between a snapshot and the next state. */
interface Step {
  readonly changes: readonly PathChange[];
  /** The size of the snapshot. */
  readonly bytes: number;
  /** The secrets that have expired by the next state. An expiry does not count as a change. */
  readonly expired: readonly ExpiredSecret[];
}

export interface ExpiredSecret {
  /** The path below the wanted folder. */
  readonly name: string;
  readonly versionNumber: number;
}

const NOTHING: State = { time: new Date(0), items: new Map() };

/**
 * Returns the changes that the metadata of a single secret shows, latest first. They end at a destroyed version,
 * because only the snapshots show until when Vault served it.
 */
export function listVersionChanges(
  path: string,
  versions: Item['versions'],
  now: Date,
): readonly PathChange[] {
  const intact = versions.slice(versions.findLastIndex(({ isDestroyed }) => isDestroyed) + 1);
  return compareStates(path, NOTHING, { time: now, items: new Map([[path, { versions: intact }]]) });
}

/**
 * Goes back from Vault through the snapshots, and yields the changes since each one. Returns whether the path
 * exists in any of these states.
 */
export async function* readChanges(
  context: SearchContext,
  snapshots: AsyncIterable<DecryptedSnapshot>,
  path: string,
): AsyncGenerator<Step, boolean> {
  const { history, live } = context;
  const fullPath = withNamespace(live, path);
  let newer: State | undefined;
  let exists = false;
  for await (const contents of snapshots) {
    newer ??= await readVaultState(context, contents, path);
    const older = {
      time: contents.takenAt,
      items: listItems(context.recovery, contents.secrets, fullPath),
      engineUuid: history.findEngineUuid(fullPath, contents),
    };
    exists ||= older.items.size + newer.items.size > 0;
    yield {
      changes: compareStates(fullPath, older, newer),
      bytes: contents.snapshot.summary.meta.stateBytes,
      expired: listExpired(fullPath, newer),
    };
    newer = older;
  }
  return exists || (path.endsWith('/') && (await kv.isFolder(await kv.requireEngine(live, path), path)));
}

async function readVaultState(
  context: SearchContext,
  latest: DecryptedSnapshot,
  path: string,
): Promise<State> {
  const { recovery, live, history } = context;
  const fullPath = withNamespace(live, path);
  const stored = listItems(recovery, latest.secrets, fullPath);
  const items = await recovery.progress.track('comparing with the cluster', async () => {
    const isVersioned = (await kv.requireEngine(live, path)).kind === 'versioned';
    return isVersioned
      ? await readVersionsBelow(context, path, stored)
      : await readUnversionedItems(context, path, { ...latest, secrets: stored });
  });
  return { time: recovery.host.clock.now(), items, engineUuid: history.findEngineUuid(fullPath) };
}

/** Returns those items of a snapshot that Vault still has. */
async function readUnversionedItems(
  { recovery, live }: SearchContext,
  path: string,
  latest: DecryptedSnapshot,
) {
  const items = new Map<string, Item>(latest.secrets);
  for (const { path: itemPath, state } of await compareWithLive({ path, targetPath: path }, latest, live)) {
    const fullPath = withNamespace(live, itemPath);
    const isError = state instanceof SnapshotError;
    const isOtherKey = isError && state.code === 'refused' && items.get(fullPath)?.kind === 'transit key';
    if (state === 'changed' || isOtherKey)
      items.set(fullPath, { versions: [], fingerprint: 'another value' });
    else if (state === 'missing' || state === 'expired') items.delete(fullPath);
    else if (isError) recovery.print(`skipped ${state.message}`);
  }
  return items;
}

function listExpired(wantedPath: string, { time, items }: State): readonly ExpiredSecret[] {
  return [...items]
    .filter(([, item]) => hasExpired(item, time))
    .map(([path, { versions }]) => ({
      name: path.slice(wantedPath.length),
      versionNumber: versions.at(-1)!.number,
    }));
}

function hasExpired(item: Item | undefined, time: Date): boolean {
  const { isSetToExpire = false, isDestroyed } = item?.versions.at(-1) ?? {};
  return isSetToExpire && !isDestroyed && !isServed(item, time);
}

/** Returns the changes between two states, latest first. */
function compareStates(wantedPath: string, older: State, newer: State): readonly PathChange[] {
  const paths = [...new Set([...older.items.keys(), ...newer.items.keys()])].sort();
  const events = paths.flatMap((path) => listEvents(path, older, newer));
  // An event without a recorded time would hide the times of the others in its entry.
  const byKind = Map.groupBy(events, ({ kind, time }) => (time ? kind : `${kind} at some time`));
  const groups = wantedPath.endsWith('/')
    ? [...byKind.values()].flatMap(splitByTime)
    : events.map((event) => [event]);
  const changes = groups.map((group) => toChange(wantedPath, group, older, newer));
  return changes.sort((a, b) => b.before.getTime() - a.before.getTime());
}

function listEvents(path: string, older: State, newer: State): readonly ItemEvent[] {
  const oldItem = older.items.get(path);
  const newItem = newer.items.get(path);
  const wasThere = isServed(oldItem, older.time);
  const isThere = isServed(newItem, newer.time);
  const versions = newItem?.versions ?? [];
  const written = versions.filter(
    (version) =>
      version.createdAt > older.time && !oldItem?.versions.some((old) => isSameVersion(old, version)),
  );

  // These versions were current one after the other. The first is undefined if the item had no versions.
  const oldVersion = oldItem?.versions.at(-1);
  const updated = versions.find((version) => isSameVersion(version, oldVersion));
  const served = [...(wasThere ? [updated ?? oldVersion] : []), ...written];

  const events: ItemEvent[] = [];
  for (const [index, version] of served.entries()) {
    const next = served[index + 1];
    const startMs = Math.max(older.time.getTime(), version?.createdAt.getTime() ?? 0);
    // Without a recorded time, a secret was deleted as late as possible, so that the state before has its last
    // value.
    const latestEnd = next?.createdAt ?? newer.time;
    const { deletedAt } = version ?? {};
    const recordedEnd = deletedAt && deletedAt > older.time && deletedAt <= latestEnd ? deletedAt : undefined;
    const endMs = (recordedEnd ?? latestEnd).getTime();
    const add = (kind: ItemEvent['kind'], untilMs: number, time?: Date) =>
      events.push({
        kind,
        path,
        time,
        next,
        afterMs: Math.min(startMs, untilMs - 1),
        untilMs,
        latestMs: endMs,
      });
    if (next) {
      // If the numbers begin again, the secret was purged before this write.
      const wasPurged = version !== undefined && next.number <= version.number;
      if (wasPurged || (recordedEnd && !version?.isSetToExpire)) add('deleted', endMs, recordedEnd);
      else add('overwritten', endMs, next.createdAt);
    } else if (!isThere && !hasExpired(newItem, newer.time)) add('deleted', endMs, recordedEnd);
    else if (isThere && written.length === 0 && hasOtherValue(oldItem!, newItem!))
      // Without a recorded time, assume that the secret was overwritten as early as possible, so that the state
      // before has its old value.
      add('overwritten', startMs + 1);
  }
  return events;
}

function isServed(item: Item | undefined, time: Date): boolean {
  const current = item?.versions.at(-1);
  return current ? wasServed(current, time) : item !== undefined;
}

function hasOtherValue(older: Item, newer: Item): boolean {
  if (older.versions.length > 0 && newer.versions.length > 0)
    return !isSameVersion(older.versions.at(-1), newer.versions.at(-1));
  if (older.fingerprint === newer.fingerprint) return false;
  // Rotating a transit key loses nothing, but trimming it or creating it again does.
  const [olderKey, newerKey] = [older, newer].map(({ kind, value }) =>
    kind === 'transit key' && value ? parseKeyBackup(value.reveal()) : undefined,
  );
  return !olderKey || !newerKey || findKeyLoss(olderKey, newerKey) !== undefined;
}

/** `events` must be sorted, so that the time before the first one undoes them all. */
function toChange(wantedPath: string, events: readonly ItemEvent[], older: State, newer: State): PathChange {
  // If all secrets have a new value, the writes are what the operator has noticed.
  const isRewritten = events.every(({ next }) => next);
  const times = events.map(({ time, next }) => (isRewritten ? next?.createdAt : time));
  const recorded = times.filter((time) => time !== undefined).sort((a, b) => a.getTime() - b.getTime());
  const range =
    recorded.length === events.length ? [recorded[0]!, recorded.at(-1)!] : [older.time, newer.time];
  const [start, end] = range.map(formatTime);
  const when = start === end ? `at ${start}` : `between ${start} and ${end}`;
  const isNewEngine = older.engineUuid && newer.engineUuid && older.engineUuid !== newer.engineUuid;
  const cause = isNewEngine ? '; the engine was replaced' : '';
  const what = describeEvents(wantedPath, isRewritten ? 'overwritten' : events[0]!.kind, events, older);
  return { what: `${what}${cause}`, when, before: new Date(events[0]!.untilMs), events };
}

function describeEvents(
  wantedPath: string,
  kind: ItemEvent['kind'],
  events: readonly ItemEvent[],
  older: State,
): string {
  const { path, next } = events[0]!;
  if (!wantedPath.endsWith('/')) return next ? `version ${next.number} written` : kind;
  const names = [...new Set(events.map((event) => event.path.slice(wantedPath.length)))].sort();
  const { kind: itemKind = 'KV secret' } = older.items.get(path) ?? {};
  return `${formatCount(names.length, itemKind === 'KV secret' ? 'secret' : 'item')} ${kind} (${listNames(names)})`;
}
