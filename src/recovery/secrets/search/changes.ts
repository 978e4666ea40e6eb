// Nobody can infer which change an operator wants to undo, so `recover` lists the changes, and they choose one.
// A change is a difference between two consecutive states: two snapshots, or the latest snapshot and Vault.

import { formatCount, formatTime } from '../../../base/units.ts';
import { SnapshotError } from '../../../errors.ts';
import { listNames } from '../../../monitoring/problems/problem.ts';
import type { StoredSecret } from '../../barrier/secret-reader.ts';
import { compareWithLive } from '../compare-with-live.ts';
import * as kv from '../kv.ts';
import { withNamespace } from '../live-cluster.ts';
import { findKeyLoss, parseKeyBackup } from '../transit-key.ts';
import { listItems } from './canary-paths.ts';
import type { DecryptedSnapshot, SearchContext } from './history-reader.ts';
import { readVersionsBelow } from './vault-versions.ts';
import { isSameVersion, wasServed } from './versions.ts';

export interface PathChange {
  readonly what: string;
  readonly when: string;
  /** The time that names the state before this change. */
  readonly before: Date;
}

type Item = Pick<StoredSecret, 'versions'> & Partial<Pick<StoredSecret, 'kind' | 'fingerprint' | 'value'>>;

/** The items at the wanted path at one time, by their paths with the namespace. */
interface State {
  readonly time: Date;
  readonly items: ReadonlyMap<string, Item>;
  readonly engineUuid?: string | undefined;
}

interface ItemEvent {
  readonly kind: 'deleted' | 'overwritten';
  readonly path: string;
  /** Only KV version 2 records a time, and only for a write and a soft deletion. */
  readonly time?: Date | undefined;
  readonly versionNumber?: number;
  /** This is set if the overwritten version was already deleted. Only a time before that names its value. */
  readonly servedUntil?: Date | undefined;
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
 * Goes back from Vault through the snapshots, and yields the changes of each step that has any. Returns whether
 * the path exists in any of these states.
 */
export async function* readChanges(
  context: SearchContext,
  first: DecryptedSnapshot,
  path: string,
): AsyncGenerator<readonly PathChange[], boolean> {
  const { history, live } = context;
  const fullPath = withNamespace(live, path);
  let newer = await readVaultState(context, first, path);
  let exists = newer.items.size > 0;
  for await (const contents of history.readFrom(first)) {
    const older = {
      time: contents.takenAt,
      items: listItems(context.recovery, contents.secrets, fullPath),
      engineUuid: history.findEngineUuid(fullPath, contents),
    };
    exists ||= older.items.size > 0;
    const changes = compareStates(fullPath, older, newer);
    if (changes.length > 0) yield changes;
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

/** Returns the changes between two states, latest first. A folder has at most one of each kind. */
function compareStates(wantedPath: string, older: State, newer: State): readonly PathChange[] {
  const paths = [...new Set([...older.items.keys(), ...newer.items.keys()])].sort();
  const events = paths.flatMap((path) => listEvents(path, older, newer));
  const groups = wantedPath.endsWith('/')
    ? [...Map.groupBy(events, ({ kind }) => kind).values()]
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

  const events: ItemEvent[] = [];
  for (const version of written) {
    const previous = versions[versions.indexOf(version) - 1];
    // If the previous version was already gone in the older state, this write has replaced nothing.
    if (!wasThere && !(previous && written.includes(previous))) continue;
    const { createdAt: time, number: versionNumber } = version;
    const servedUntil = previous?.deletedAt && previous.deletedAt < time ? previous.deletedAt : undefined;
    events.push({ kind: 'overwritten', path, time, versionNumber, servedUntil });
  }
  if (wasThere && isThere && written.length === 0 && hasOtherValue(oldItem!, newItem!))
    events.push({ kind: 'overwritten', path });

  const { deletedAt, isSetToExpire, isDestroyed } = versions.at(-1) ?? {};
  const hasExpired = isSetToExpire && !isDestroyed;
  if (!isThere && !hasExpired && (wasThere || written.length > 0)) {
    const isRecorded = deletedAt && deletedAt > older.time && deletedAt < newer.time;
    events.push({ kind: 'deleted', path, time: isRecorded ? deletedAt : undefined });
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

function toChange(wantedPath: string, events: readonly ItemEvent[], older: State, newer: State): PathChange {
  // Without a recorded time, a secret was overwritten as early as possible, so that the state before has its old
  // value. It was deleted as late as possible, so that the state before has its last value.
  const assumedMs = events[0]!.kind === 'deleted' ? newer.time.getTime() : older.time.getTime() + 1;
  const timesMs = events.map(({ time }) => time?.getTime() ?? assumedMs).sort((a, b) => a - b);
  const earliest = new Date(timesMs[0]!);
  const before = events.reduce(
    (time, { servedUntil = time }) => (servedUntil < time ? servedUntil : time),
    earliest,
  );

  const isRecorded = events.every(({ time }) => time !== undefined);
  const [start, end] = (isRecorded ? [earliest, new Date(timesMs.at(-1)!)] : [older.time, newer.time]).map(
    formatTime,
  );
  const when = start === end ? `at ${start}` : `between ${start} and ${end}`;
  const isNewEngine = older.engineUuid && newer.engineUuid && older.engineUuid !== newer.engineUuid;
  const cause = isNewEngine ? '; the engine was replaced' : '';
  return { what: `${describeEvents(wantedPath, events, older)}${cause}`, when, before };
}

function describeEvents(wantedPath: string, events: readonly ItemEvent[], older: State): string {
  const { kind, path, versionNumber } = events[0]!;
  if (!wantedPath.endsWith('/')) return versionNumber ? `version ${versionNumber} written` : kind;
  const names = [...new Set(events.map((event) => event.path.slice(wantedPath.length)))];
  const { kind: itemKind = 'KV secret' } = older.items.get(path) ?? {};
  return `${formatCount(names.length, itemKind === 'KV secret' ? 'secret' : 'item')} ${kind} (${listNames(names)})`;
}
