// If each node stores snapshots on its own disk, no node has the whole history. Suppose that leadership moves
// from node 1 to node 3, and back. On node 1, a search for a deleted password skips the time when node 3 was
// the leader, and finds an outdated password. Node 3 is an *unseen leader*. The raft terms in the manifests
// show where there might be one, and the canary shows which node it was.

import { JsonObject, parseJson, tryParse } from '../../base/schema.ts';
import { formatTime } from '../../base/units.ts';
import { ignoreFailure, SnapshotError } from '../../errors.ts';
import { SecretReader } from '../../snapshot/barrier/secret-reader.ts';
import type { ManifestSummary } from '../../snapshot/stored-snapshot.ts';
import { canarySibling, parseAnnouncement, withCanaryNamespace } from '../../vault/canary.ts';
import { writeAuditLog } from '../host-log.ts';
import { readAnnouncedSnapshot } from '../live-canary.ts';
import type { Recovery } from '../recovery.ts';
import type { Candidate } from './candidates.ts';
import { fetchCandidate } from './read-snapshot.ts';
import { isOnSchedule, readTimeline } from './read-timeline.ts';
import type { ListedSnapshot, Timeline } from './timeline.ts';

/** A verified snapshot, with all its copies. */
interface HistoryEntry {
  readonly manifest: ManifestSummary;
  readonly takenAt: Date;
  readonly candidates: readonly Candidate[];
  /** Whether the snapshot is at a destination that all nodes use. */
  readonly isShared: boolean;
}

/**
 * Finds the latest period between `since` and `--before` in which another node might have been the leader and
 * stored snapshots on its own disk. Returns an error that describes that period, or undefined. Nothing is
 * checked without a local destination.
 */
export async function findUnseenLeader(
  recovery: Recovery,
  timeline: Timeline,
  since: Date,
  before: Date | undefined,
): Promise<SnapshotError | undefined> {
  const hasLocalDestination = recovery.destinations.some(({ storage }) => storage.definition.isLocal);
  if (!hasLocalDestination) return undefined;

  // With `--before`, the timeline lacks the next snapshot, whose raft term shows whether the leader has changed.
  const wholeTimeline = before ? await readTimeline(recovery, {}, 'all') : timeline;
  const history = listHistory(recovery, wholeTimeline).filter(({ takenAt }) => takenAt >= since);
  for (const [index, older] of history.entries()) {
    const newer = history[index - 1];
    if (before && older.takenAt >= before) continue;
    const unseen = newer
      ? await findUnseenLeaderBetween(recovery, older, newer, before)
      : await findUnseenLeaderAfterLatest(recovery, older, before);
    if (unseen) return unseen;
  }
  return undefined;
}

function listHistory(recovery: Recovery, { entries, listed }: Timeline): readonly HistoryEntry[] {
  const candidatesByTime = new Map(entries.map(({ takenAt, candidates }) => [takenAt.getTime(), candidates]));
  const verified = listed.filter(({ state }) => state === 'verified');
  const shared = findSharedDestinations(recovery, verified);
  const history: HistoryEntry[] = [];
  for (const [time, copies] of Map.groupBy(verified, ({ taken_at }) => taken_at)) {
    const manifest = copies[0]?.manifest;
    if (manifest)
      history.push({
        manifest,
        takenAt: new Date(time),
        candidates: candidatesByTime.get(Date.parse(time)) ?? [],
        isShared: copies.some((copy) => shared.has(copy.destinationName)),
      });
  }
  return history;
}

/**
 * Returns the names of the destinations that all nodes use. A local directory counts as shared if it has
 * snapshots from several nodes.
 */
function findSharedDestinations(
  { destinations }: Recovery,
  listed: readonly ListedSnapshot[],
): ReadonlySet<string> {
  const shared = new Set<string>();
  for (const { storage } of destinations) {
    const nodes = new Set(
      listed.filter((copy) => copy.destinationName === storage.name).map(({ manifest }) => manifest?.node),
    );
    if (!storage.definition.isLocal || nodes.size > 1) shared.add(storage.name);
  }
  return shared;
}

async function findUnseenLeaderBetween(
  recovery: Recovery,
  older: HistoryEntry,
  newer: HistoryEntry,
  before: Date | undefined,
): Promise<SnapshotError | undefined> {
  if (older.isShared && newer.isShared) return undefined;
  const { node, raft_nodes: members } = older.manifest;
  const nodes = [...new Set([...members, ...newer.manifest.raft_nodes])];
  if (nodes.length < 2 || !hasTermWithUnknownLeader(older.manifest, newer.manifest)) return undefined;

  const previous = await readPreviousSnapshot(recovery, newer);
  if (previous?.name === older.manifest.name) return undefined;
  // A recovery does not record its snapshot in Vault. So if `older` is such a snapshot and no daemon has
  // taken one since, `previous` is from before it.
  const isPreviousOlder = previous !== undefined && new Date(previous.taken_at) < older.takenAt;
  if (older.manifest.is_saved_by_recovery && isPreviousOlder) return undefined;
  const fromOtherNode = previous && previous.node !== node ? previous : undefined;

  // If `--before` is between the two snapshots, only the period from the older snapshot until `--before` has
  // to be checked.
  const endsEarly = before !== undefined && before < newer.takenAt;
  const end = endsEarly ? before : newer.takenAt;
  const hasUnseenSnapshot = fromOtherNode !== undefined && new Date(fromOtherNode.taken_at) < end;
  if (endsEarly && !hasUnseenSnapshot && isOnSchedule(recovery, older.takenAt, end)) return undefined;

  if (fromOtherNode)
    return unseenLeaderError(`${fromOtherNode.node} was the leader`, `on ${fromOtherNode.node}`, older, end);
  const otherNodes = nodes.filter((id) => id !== node).join(', ');
  return unseenLeaderError(
    `another node (one of ${otherNodes}) might have been the leader`,
    'on the other nodes',
    older,
    end,
  );
}

/**
 * Whether the period between two snapshots has a raft term in which another node might have been the leader.
 * Each term has one leader, and a daemon's snapshot shows that its node was the leader in that term. A
 * snapshot that a recovery has saved does not show this, because a recovery can run on any host.
 */
function hasTermWithUnknownLeader(older: ManifestSummary, newer: ManifestSummary): boolean {
  const firstTerm = older.is_saved_by_recovery ? older.raft_term : older.raft_term + 1;
  const lastTerm = newer.is_saved_by_recovery ? newer.raft_term : newer.raft_term - 1;
  return firstTerm <= lastTerm;
}

/**
 * Returns an error if another node might have taken snapshots between this host's latest snapshot and the
 * time in `--before`. Without that flag, this returns undefined, because `readTimeline` does the check.
 */
async function findUnseenLeaderAfterLatest(
  recovery: Recovery,
  latest: HistoryEntry,
  before: Date | undefined,
) {
  if (before === undefined || latest.isShared || latest.manifest.raft_nodes.length < 2) return undefined;
  const announced = await readAnnouncedSnapshot(recovery);
  if (announced && new Date(announced.taken_at) <= latest.takenAt) return undefined;
  if (announced && new Date(announced.taken_at) < before)
    return unseenLeaderError(`${announced.node} was the leader`, `on ${announced.node}`, latest, before);
  if (isOnSchedule(recovery, latest.takenAt, before)) return undefined;
  return unseenLeaderError('another node might have been the leader', 'on the other nodes', latest, before);
}

/**
 * Returns the name, node and time of the snapshot that the cluster took before the given snapshot. The daemon
 * records its latest snapshot in a KV secret next to the canary, so each snapshot contains these facts about
 * its predecessor. Returns undefined if no canary is configured, or if that secret cannot be read.
 */
async function readPreviousSnapshot(recovery: Recovery, { candidates }: HistoryEntry) {
  const { loaded, unseal, host, signal } = recovery;
  const { canary } = loaded.values;
  if (!canary || unseal.keys.length === 0) return undefined;
  const path = withCanaryNamespace(canarySibling(canary, 'latest'));
  for (const candidate of candidates) {
    const { name, size } = candidate;
    writeAuditLog(`reads ${path} from ${name}`, host);
    const reader = new SecretReader({ unseal, paths: [path] });
    const reading = recovery.progress.track(`reading ${name}`, (onProgress) =>
      fetchCandidate(candidate, recovery, { reader, onBytes: (bytes) => onProgress(bytes, size) }),
    );
    if (!(await ignoreFailure(reading, signal))) continue;
    const fields = tryParse(JsonObject, parseJson(reader.found.get(path)?.value?.reveal() ?? ''));
    return fields && parseAnnouncement(fields);
  }
  return undefined;
}

function unseenLeaderError(fact: string, where: string, { takenAt }: HistoryEntry, end: Date): SnapshotError {
  const message = `${fact} between ${formatTime(takenAt)} and ${formatTime(end)}, and its snapshots are not here`;
  return new SnapshotError('refused', message, {
    advice: `run this ${where}, with --before ${end.toISOString()}`,
  });
}
