// This folder selects a stored snapshot, downloads it and verifies it. Every recovery begins here, but nothing in
// this folder uses unseal keys. Start with `withSnapshot` in this file.
//
// Two things must stay true. Older data is never used while newer data exists or might exist, unless the
// operator has chosen that. And a snapshot that might be an old snapshot that an attacker has stored under a
// new name is only used after a confirmation.
//
// - `context.ts` has what a command passes in.
// - `timeline.ts` describes every snapshot that is known to have existed, and `read-timeline.ts` collects them,
//   with the help of `./live-canary.ts`. `candidates.ts` describes the copies that a recovery can try.
// - `expected-snapshots.ts` finds out which snapshots a destination should have.
// - `timeline-walk.ts` goes back through the timeline, and `read-snapshot.ts` downloads and verifies a copy.
// - `decide.ts` says whether to use a snapshot, to ask, or to refuse.
// - `other-nodes.ts` says whether another node might have snapshots on its own disk.
// - `warning-signs.ts` detects a snapshot that might be forged, and `clone-check.ts` one from a clone.
// - `deletion-warning.ts` detects that the latest snapshot is from after a mass deletion.
// - `missing-copies.ts` selects the snapshots that the `copy` command copies to a destination.

import { formatTime } from '../base/units.ts';
import type { Spool } from '../core/snapshot/spool.ts';
import { advise, cli, hasCode, SnapshotError } from '../errors.ts';
import type { Candidate } from './candidates.ts';
import { confirmNotFromClone } from './clone-check.ts';
import { confirmOrThrow, type SelectionContext } from './context.ts';
import { findDeletionWarning } from './deletion-warning.ts';
import { fetchCandidate, type Snapshot } from './read-snapshot.ts';
import { limitGaps, refuseOtherCluster, TimelineWalk, type WalkRequest } from './timeline-walk.ts';
import { findSignOfReplay } from './warning-signs.ts';

/**
 * Chooses a snapshot, reads it from the first destination with an intact copy, and passes it to `work`.
 * The snapshot can only be read until `work` has finished. This uses no unseal keys: see `../recovery/unlock.ts`.
 */
export async function withSnapshot<Result>(
  context: SelectionContext,
  request: WalkRequest,
  work: (snapshot: Snapshot) => Promise<Result>,
): Promise<Result> {
  const walk = await TimelineWalk.start(context, request, 'whole snapshot');
  return await withLatestIntact(context, walk, async (snapshot) => {
    const refusal = request.purpose === 'inspect' ? undefined : await walk.findRefusal(context, snapshot);
    if (!refusal) return await work(snapshot);
    // The command in the refusal names the snapshot, so it will not get this warning.
    const warning = await findDeletionWarning(snapshot, request, context.signal);
    if (warning) context.print(advise`${warning.message}: ${warning.fix}`);
    throw refusal;
  });
}

/**
 * Passes the latest snapshot that can be read to `work`, even if newer ones were skipped. So `work` must call
 * `walk.findRefusal` before it uses any data.
 */
export async function withLatestIntact<Result>(
  context: SelectionContext,
  walk: TimelineWalk,
  work: (snapshot: Snapshot) => Promise<Result>,
): Promise<Result> {
  const read = (candidate: Candidate) => download(context, candidate, walk.request);
  for await (const { snapshot, spool } of walk.readEach(context, read)) {
    try {
      const skipped = limitGaps(walk.listSkipped(snapshot));
      const checked = await confirmNotReplayed(context, walk, { ...snapshot, skipped });
      await confirmNotFromClone(context, walk, checked);
      return await work(checked);
    } finally {
      await removeSpool(context, spool);
    }
  }
  throw explainNoSnapshot(context, walk);
}

/** Downloads and verifies a copy. The caller has to remove the spool. */
async function download(context: SelectionContext, candidate: Candidate, { isSpoolOptional }: WalkRequest) {
  const fetchInto = (spool: Spool | undefined) =>
    context.progress.track(`reading ${candidate.name}`, (onProgress) =>
      fetchCandidate(candidate, context, { spool, onBytes: (bytes) => onProgress(bytes, candidate.size) }),
    );
  let spool: Spool | undefined;
  try {
    spool = await context.spools.open();
    return { snapshot: await fetchInto(spool), spool };
  } catch (error) {
    await removeSpool(context, spool);
    if (!isSpoolOptional || !hasCode(error, 'spool_failed')) throw error;
    return { snapshot: await fetchInto(undefined), spool: undefined };
  }
}

/** A failure to remove the temporary file is only printed, so that it does not hide the command's result. */
async function removeSpool({ print }: SelectionContext, spool: Spool | undefined): Promise<void> {
  await spool?.remove().catch((error: Error) => print(error.message));
}

/**
 * Throws if the snapshot might be an old one under a new name, unless the operator accepts it or only inspects
 * it. A named snapshot only gets a warning if its checksums are forged. A signed one still has its checksums
 * checked, because `verify --sign` has no unseal keys to do that.
 */
export async function confirmNotReplayed(
  context: SelectionContext,
  { request, timeline }: TimelineWalk,
  snapshot: Snapshot,
): Promise<Snapshot> {
  const { name, trust, claim } = snapshot;
  if (trust === 'unsigned') {
    context.print(`${name}: has no valid signature, so it might have been replaced`);
    refuseOtherCluster(context, timeline, claim);
  }
  if (request.snapshot) return { ...snapshot, forgeryCheck: 'warn' };

  const forgeryCheck = request.purpose === 'inspect' ? 'warn' : 'ask';
  const doubt = trust === 'signed' ? undefined : findSignOfReplay(snapshot, timeline.listed);
  if (doubt && forgeryCheck === 'warn') context.print(doubt.message);
  else if (doubt) await confirmOrThrow(context, doubt, `Use ${name}?`);
  return { ...snapshot, forgeryCheck, doubt };
}

function explainNoSnapshot({ destinations }: SelectionContext, walk: TimelineWalk): SnapshotError {
  const gaps = walk.listSkipped();
  // If a copy is in an archive tier, such as S3 Glacier, report that error first: the other copies might be
  // damaged, so the operator needs to know how to retrieve the archived copy.
  const fault =
    gaps.find(({ error }) => error.code === 'object_cold') ??
    gaps.find(({ kind }) => kind === 'damaged' || kind === 'unreadable');
  if (fault) return fault.error;
  if (gaps[0]) {
    const { fact, ...parts } = gaps[0].error.parts;
    return new SnapshotError('not_found', fact, parts);
  }

  const { snapshot, before } = walk.request;
  const when = before ? ` before ${formatTime(before)}` : '';
  const fact = snapshot ? 'no destination has this snapshot' : `no snapshot found${when}`;
  const fileHint = snapshot ? `. For a file, write ./${snapshot}` : '';
  const hasOwnDisk = destinations.some(({ storage }) => storage.definition.isLocal);
  const nodeHint = hasOwnDisk
    ? '. Local snapshots stay on the node that was the leader, so try any other nodes, too'
    : '';
  return new SnapshotError('not_found', fact, {
    advice: advise`run ${cli('list')} to see which snapshots exist${nodeHint}${fileHint}`,
  });
}
