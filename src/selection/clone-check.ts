// Keeps a recovery from using the data of a clone that stores its snapshots in the same location. Signatures do
// not help here, because a clone has the same signing key.
//
// A single break within two days of a snapshot makes it doubtful, because either side could be the clone. The
// running cluster can settle that, because it only continues its own side.

import {
  BREAK_WINDOW_MS,
  continues,
  describeBreak,
  findBreaksAmong,
  type Position,
} from '../core/catalog/breaks.ts';
import { timeOfFile } from '../core/snapshot/name.ts';
import * as api from '../core/vault/api.ts';
import { getSealStatus } from '../core/vault/cluster-facts.ts';
import { type Advice, SnapshotError } from '../errors.ts';
import { confirmOrThrow, type SelectionContext } from './context.ts';
import type { Snapshot } from './read-snapshot.ts';
import type { ListedSnapshot, Timeline } from './timeline.ts';
import type { TimelineWalk } from './timeline-walk.ts';
import { isTooOldToCompare } from './warning-signs.ts';

/** Warns if the snapshot might be from a clone of the cluster. A recovery then needs a confirmation. */
export async function confirmNotFromClone(
  context: SelectionContext,
  { request, timeline }: TimelineWalk,
  snapshot: Snapshot,
): Promise<void> {
  const { listed, seesAllSnapshots } = timeline;
  // The operator has already chosen or confirmed this snapshot.
  if (request.snapshot || snapshot.doubt) return;
  // The running cluster names this snapshot as its own.
  if (snapshot.name === timeline.announcedName) return;
  const sign = findSignOfClone(snapshot.name, listed, await readLivePosition(context, snapshot, timeline));
  if (sign === undefined) return;
  const usesData = request.purpose === 'use data' || request.purpose === 'pod bootstrap';
  // A cluster that is lost again soon after a bootstrap has the same sign, and must still come back unattended.
  const hasNoWayToCheck = !context.live && !context.confirm && seesAllSnapshots;
  if (usesData && !hasNoWayToCheck) await confirmOrThrow(context, sign, `Use ${snapshot.name}?`);
  else context.print(sign.message);
}

/** Returns why a snapshot might be from a clone. `live` is the position of the running cluster, if there is one. */
export function findSignOfClone(
  name: string,
  listed: readonly ListedSnapshot[],
  live: Position | undefined,
): SnapshotError | undefined {
  const snapshot = listed.find((candidate) => candidate.name === name && candidate.manifest);
  if (!snapshot?.manifest) return undefined;
  const { manifest } = snapshot;
  const takenMs = Date.parse(snapshot.taken_at);
  const compared = listed.filter((candidate) => !isTooOldToCompare(candidate, new Date(takenMs)));
  const breaks = findBreaksAmong(
    compared,
    (other) => Math.abs(timeOfFile(other) - takenMs) < BREAK_WINDOW_MS,
  );

  const mightBeOwn = !live || continues(live, manifest);
  // With the same nodes, the running cluster can have overtaken both sides of a break, and so proves nothing.
  const isAmbiguous =
    !live || breaks.some((later) => continues(live, later) && continues(live, later.previous));
  if (mightBeOwn && !isAmbiguous) return undefined;

  const addSnapshot = (chosen: string) =>
    `add --snapshot ${chosen} (from ${listed.find((other) => other.name === chosen)?.manifest?.node ?? 'an unknown host'})`;
  const doubt = (fact: string, advice: Advice) =>
    new SnapshotError('refused', fact, { subject: name, advice });
  const cloneError = (fact: string, alternative = '') =>
    doubt(
      `might be from a clone of this cluster: ${fact}`,
      `choose a snapshot from a host of this cluster. ${alternative}To use this one, ${addSnapshot(name)}`,
    );

  // Only the first break is named. Before a later one, the snapshots can already be from the clone.
  const [firstBreak] = breaks;
  if (!firstBreak) {
    // A clone that is ahead causes no break until the running cluster takes its next snapshot.
    if (!live || live.raft_index >= manifest.raft_index) return undefined;
    return cloneError(
      `its raft index is ${manifest.raft_index}, but this cluster has only reached ${live.raft_index}`,
    );
  }
  const fact = describeBreak(firstBreak);
  if (firstBreak.name > name) return cloneError(fact);
  const useEarlier = addSnapshot(firstBreak.previous.name);
  if (!mightBeOwn) return cloneError(fact, `For the data from before that change, ${useEarlier}. `);
  // A clone is made by a bootstrap, too, so only the operator knows which of the two has happened.
  return doubt(
    `${fact}, which is normal after a bootstrap. Otherwise, a clone has stored snapshots here`,
    `if you have bootstrapped this cluster, ${addSnapshot(name)}. Otherwise, ${useEarlier}`,
  );
}

/** Returns undefined if there is no running cluster, or if it has another cluster ID than the snapshot. */
async function readLivePosition(
  context: SelectionContext,
  { manifest }: Snapshot,
  { listed, announcedName }: Timeline,
): Promise<Position | undefined> {
  const { live, signal } = context;
  if (!live) return undefined;
  const { server } = live.server;
  const [{ cluster_id }, { raft_applied_index, leader_cluster_address }] = await Promise.all([
    getSealStatus(server, signal),
    server.run(api.leader(), signal),
  ]);
  if (cluster_id !== manifest?.cluster_id || raft_applied_index === undefined) return undefined;
  // The canary names a snapshot from the cluster's own history, which shows its term and its nodes.
  const own = listed.find(({ name }) => name === announcedName)?.manifest;
  return {
    raft_index: raft_applied_index,
    raft_term: own?.raft_term,
    raft_nodes: own?.raft_nodes ?? [],
    raft_addresses: own?.raft_addresses ?? [leader_cluster_address.replace(/^\w+:\/\//, '')],
  };
}
