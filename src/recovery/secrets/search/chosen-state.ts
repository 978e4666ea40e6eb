// A snapshot or a time names one state. For a time, that is the last snapshot before it, together with the writes
// and deletions that KV version 2 has recorded up to that time. Those are in the next snapshot, or if there is
// none, in Vault.

import { toShellWord } from '../../../base/text/shell-word.ts';
import { formatTime } from '../../../base/units.ts';
import { type Advice, advise, bareCommand, SnapshotError } from '../../../errors.ts';
import type { TimelineGap } from '../../../selection/decide.ts';
import type { SecretVersion } from '../../barrier/kv-records.ts';
import type { StoredSecret } from '../../barrier/secret-reader.ts';
import { compareWithLive } from '../compare-with-live.ts';
import type { ChosenFolder, Difference, ItemPaths } from '../difference.ts';
import * as kv from '../kv.ts';
import { withNamespace } from '../live-cluster.ts';
import { listItems } from './canary-paths.ts';
import type { PathChange } from './changes.ts';
import type { DecryptedSnapshot, SearchContext } from './history-reader.ts';
import { explainNotFound, planFromSnapshot } from './last-value.ts';
import { findLaterChanges, readRecentChanges } from './later-changes.ts';
import { planFromVault, readVersionsBelow } from './vault-versions.ts';
import {
  describeVersion,
  findExpiry,
  findVersionAt,
  isSameVersion,
  mightBeTrimmed,
  wasServed,
  wasWrittenBefore,
} from './versions.ts';

export interface ChosenState {
  /** The time in `--before`. It is undefined for a snapshot. */
  readonly before?: Date | undefined;
  /** The named snapshot, or the last one before the time. It is undefined if the time is before all snapshots. */
  readonly earlier: DecryptedSnapshot | undefined;
  /** Where the changes after `earlier` are recorded. It is undefined if they do not matter. */
  readonly later?: DecryptedSnapshot | 'Vault' | undefined;
  /** If the operator has chosen the time from a list, these are its changes. */
  readonly changes?: readonly PathChange[] | undefined;
}

interface ServedItem {
  readonly fullPath: string;
  readonly version: SecretVersion | undefined;
  /** This is undefined if neither snapshot has the value of that version. */
  readonly stored: { readonly secret: StoredSecret; readonly source: DecryptedSnapshot } | undefined;
  /** This is set if a version that nothing has recorded could have been current instead. */
  readonly doubt?: TimelineGap;
}

/** Returns the items at this path that Vault served in the chosen state. */
export function listServed(
  { recovery }: SearchContext,
  { before, earlier, later }: ChosenState,
  wantedPath: string,
  inVault: ReadonlyMap<string, Pick<StoredSecret, 'versions'>> = new Map(),
): readonly ServedItem[] {
  const laterSnapshot = later === 'Vault' ? undefined : later;
  const earlierItems = listItems(recovery, earlier?.secrets ?? new Map<string, StoredSecret>(), wantedPath);
  const laterItems = laterSnapshot ? listItems(recovery, laterSnapshot.secrets, wantedPath) : inVault;
  const served: ServedItem[] = [];
  for (const fullPath of new Set([...earlierItems.keys(), ...laterItems.keys()])) {
    const secret = earlierItems.get(fullPath);
    const versions = secret?.versions ?? [];
    const laterVersions = laterItems.get(fullPath)?.versions ?? [];
    const version = before ? findVersionAt(before, versions, laterVersions) : versions.at(-1);
    if (version ? !wasServed(version, before ?? earlier!.takenAt) : !secret?.value) continue;
    if (before && version && mightBeTrimmed(before, version, laterVersions)) {
      served.push({ fullPath, version, stored: undefined, doubt: describeTrimmed(fullPath, version) });
      continue;
    }
    const stored =
      secret && (!version || isSameVersion(secret.version, version))
        ? { secret, source: earlier! }
        : findInLaterSnapshot(laterSnapshot, fullPath, version);
    served.push({ fullPath, version, stored });
  }
  return served;
}

function describeTrimmed(fullPath: string, version: SecretVersion): TimelineGap {
  const fact = `${fullPath} had versions after ${describeVersion(version)}, but max_versions has removed them`;
  const advice = 'check that the older value still works';
  return { kind: 'newer state', error: new SnapshotError('refused', fact, { advice }) };
}

function findInLaterSnapshot(
  source: DecryptedSnapshot | undefined,
  fullPath: string,
  wanted: SecretVersion | undefined,
): ServedItem['stored'] {
  const secret = source?.secrets.get(fullPath);
  if (!source || !secret?.version || !isSameVersion(secret.version, wanted)) return undefined;
  // A deletion after the chosen time must not look like an expiry.
  const expiry = findExpiry(secret, source.takenAt);
  const version = { ...secret.version, deletedAt: expiry, isSetToExpire: expiry !== undefined };
  return { secret: { ...secret, version }, source };
}

/** Compares an item or a folder in the chosen state with the cluster. */
export async function planChosenState(
  context: SearchContext,
  state: ChosenState,
  request: ItemPaths,
): Promise<readonly Difference[]> {
  const { recovery, live, sources } = context;
  const { before, earlier, later } = state;
  const { path, targetPath } = request;
  const fullPath = withNamespace(live, path);
  const isFolder = path.endsWith('/');
  // A named secret also comes back if it was deleted in the named snapshot. That can be its only trace.
  if (!isFolder && !before && earlier?.secrets.get(fullPath)?.value)
    return [
      await planFromSnapshot(context, request, earlier, earlier.secrets.get(fullPath)!.versions.at(-1)),
    ];

  const asksVault = later === 'Vault' && (await kv.requireEngine(live, path)).kind === 'versioned';
  const inVault = asksVault ? await readVersionsBelow(context, path, []) : undefined;
  const served = listServed(context, state, fullPath, inVault);
  if (served.length === 0)
    return [await explainNotFound(context, targetPath, earlier, describeAbsence(state))];

  const bySource = Map.groupBy(served, ({ stored }) => stored?.source);
  const isNewPath = listServed(context, { earlier }, fullPath).length === 0;
  // A refusal offers the snapshot that was checked. So if only the later one has anything, it takes over the gaps.
  const isOnlyLater = !bySource.has(undefined) && isNewPath;
  const gaps = isOnlyLater && earlier ? await sources.walk.findGaps(recovery, earlier.snapshot) : [];
  let refusal: SnapshotError | undefined;
  for (const source of isOnlyLater ? bySource.keys() : new Set([earlier, ...bySource.keys()]))
    if (source) refusal ??= await sources.findRefusal(recovery, live, source.snapshot, { path, gaps });
  if (isFolder && isNewPath && !isOnlyLater)
    refusal = refusal?.reworded({
      advice: advise`accept that in a terminal without --yes, or ${adviseListingVersions(path)}`,
    });
  if (refusal) return [{ path: targetPath, state: refusal, takenAt: earlier?.takenAt }];

  const differences: Difference[] = [];
  for (const [source, items] of bySource) {
    const compare = () =>
      source ? compareStored(context, request, source, items) : planUnstored(context, request, state, items);
    for (const difference of await recovery.progress.track('comparing with the cluster', compare))
      differences.push(difference);
  }
  if (!isFolder) return differences;

  const folder = await describeFolder(context, state, request, served, differences);
  return differences
    .map((difference) => protectNewerValue(context, folder, { ...difference, folder }))
    .sort((a, b) => (a.path < b.path ? -1 : 1));
}

async function describeFolder(
  context: SearchContext,
  { before, earlier, later, changes }: ChosenState,
  { path, targetPath }: ItemPaths,
  served: readonly ServedItem[],
  differences: readonly Difference[],
): Promise<ChosenFolder> {
  // Without versions, any time stands for the last snapshot before it.
  const hasExactTime = before && later && served.some(({ version }) => version);
  const folder = {
    path,
    targetPath,
    state: before ?? earlier!.snapshot.name,
    description: hasExactTime
      ? `state before ${formatTime(before)}`
      : `snapshot from ${formatTime(earlier!.takenAt)}`,
    snapshot: earlier?.snapshot,
    hasOnlySecrets: served.every(({ stored }) => !stored || stored.secret.kind === 'KV secret'),
  };
  if (!context.recovery.confirm || !earlier || path !== targetPath) return folder;
  const allChanges = changes ?? (await readRecentChanges(context, earlier, path));
  const time = before ?? new Date(earlier.takenAt.getTime() + 1);
  const since = await findLaterChanges(context, path, time, allChanges, differences);
  return { ...folder, since };
}

function adviseListingVersions(path: string): Advice {
  return advise`to list the other versions, run:
    ${bareCommand(`vault-snapshotd recover ${toShellWord(path)} --versions`)}`;
}

function describeAbsence({ before, earlier }: ChosenState): string {
  return before ? `not found at ${formatTime(before)}` : `not found in ${earlier!.snapshot.name}`;
}

async function compareStored(
  { live, sources }: SearchContext,
  request: ItemPaths,
  { takenAt, snapshot }: DecryptedSnapshot,
  items: readonly ServedItem[],
): Promise<readonly Difference[]> {
  const secrets = new Map(items.map(({ fullPath, stored }) => [fullPath, stored!.secret]));
  // Vault records no time for a change of metadata, so naming a snapshot is the way to undo one.
  const options = sources.walk.request.snapshot ? { comparesAllSettings: true } : {};
  const differences = await compareWithLive(request, { takenAt, secrets }, live, options);
  return differences.map((difference) => ({ ...difference, takenAt, source: snapshot }));
}

/** Plans the versions that are in neither snapshot. If Vault lacks one, too, an older version needs a choice. */
async function planUnstored(
  context: SearchContext,
  request: ItemPaths,
  { earlier }: ChosenState,
  items: readonly ServedItem[],
): Promise<readonly Difference[]> {
  const { recovery, live } = context;
  const plan = async ({ fullPath, version, doubt }: ServedItem): Promise<Difference> => {
    const name = fullPath.slice(withNamespace(live, request.path).length);
    const item = { path: `${request.path}${name}`, targetPath: `${request.targetPath}${name}` };
    const path = item.targetPath;
    const fromVault = !doubt && (await planFromVault(live, item, version!));
    if (fromVault) return fromVault;

    const lost =
      doubt?.error.message ?? `its ${describeVersion(version!)} is in no snapshot, and no longer in Vault`;
    const advice = adviseListingVersions(item.path);
    const isInFolder = request.path.endsWith('/');
    if (isInFolder && !recovery.confirm && (await kv.read(await kv.requireEngine(live, path), path)))
      return {
        path,
        state: 'changed',
        caveats: [{ subject: path, code: 'refused', message: `overwritten: ${lost}`, fix: advice }],
      };
    const older =
      earlier?.secrets.get(fullPath)?.value &&
      (await planFromSnapshot(context, item, earlier, version, () => (doubt ? [doubt] : [])));
    if (older && older.state !== 'same') return older;
    return {
      path,
      state: new SnapshotError(isInFolder ? 'refused' : 'not_found', lost, { subject: path, advice }),
    };
  };
  const differences: Difference[] = [];
  // The items are planned one after the other, because each can lead to a question.
  for (const item of items) differences.push(await plan(item));
  return differences;
}

/** Holds back the write of an item in a folder if it would replace a value, or hide a newer version. */
function protectNewerValue(
  { recovery }: SearchContext,
  folder: ChosenFolder,
  difference: Difference,
): Difference {
  const { path, state, version, liveVersion, write, caveats = [] } = difference;
  const sourcePath = `${folder.path}${path.slice(folder.targetPath.length)}`;
  const formatCommand = () => recovery.formatCommand(folder.state, sourcePath);
  if (state === 'expired') return { ...difference, caveats: caveats.map(({ code: _, ...note }) => note) };
  const held = { ...difference, write: undefined, heldBack: { write } };
  if (state === 'changed' || difference.alternativePath) return write ? { ...held, caveats: [] } : held;

  const isNewer = path !== sourcePath || !version || wasWrittenBefore(version, liveVersion);
  if (state !== 'deleted' || !write || !liveVersion || !isNewer) return difference;
  const fact = `has the newer ${describeVersion(liveVersion)}, which is deleted`;
  const advice = advise`undelete that by recovering this path without a time. Or for the older value, run:
    ${bareCommand(formatCommand())}`;
  return { ...held, refusal: new SnapshotError('refused', fact, { advice }) };
}
