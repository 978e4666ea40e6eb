// The log lines about the outcome of a snapshot run. The run writes them, and so does `--once` after a daemon has
// done the run. Users search their logs for the wording of the Lucretius agent, so never change it.

import type { Log } from '../../../base/log.ts';
import type { Fault } from '../../../errors.ts';
import { describeUnknownContents, UNKNOWN_CONTENTS_ADVICE } from '../../snapshot/archive/unknown-contents.ts';
import type { Manifest } from '../../snapshot/manifest.ts';
import { hasUnknownContents } from '../../snapshot/stored-snapshot.ts';
import { lastSnapshot } from '../due.ts';
import type { ClusterState } from '../state/cluster-state.ts';

interface Place {
  readonly kind: string;
  readonly location: string | undefined;
}

export function logStored(log: Log, { kind, location }: Place, fields: { key?: string; size: number }): void {
  log.info(
    { event: 'snapshot_delivered', ...fields },
    `Successfully created ${kind} snapshot to ${location}`,
  );
}

export function logNotStored(log: Log, destination: string, { kind, location }: Place, err: Fault): void {
  const message = `Failed to generate ${kind} snapshot to ${location}: ${err.message}`;
  log.error({ event: 'destination_failed', destination, err }, message);
}

export function logUnprotected(log: Log, fields: { key?: string; err: Fault }): void {
  log.error({ event: 'snapshot_unprotected', ...fields }, 'snapshot stored, but not protected');
}

export function logOutdatedAlias(log: Log, fields: { key?: string; err: Fault }): void {
  log.error({ event: 'alias_failed', ...fields }, 'snapshot stored, but an alias is outdated');
}

export function logRunResult(
  log: Log,
  result: { snapshot?: Manifest; stored: readonly unknown[]; errors: object },
): void {
  const { snapshot, stored, errors } = result;
  const { name, archive_bytes: size, unknown_contents, stands_in_for } = snapshot ?? {};
  const fields = {
    name,
    size,
    delivered: stored.length,
    failed: Object.keys(errors),
    ...(unknown_contents && { unknown_contents }),
    ...(stands_in_for && { stands_in_for }),
  };
  if (stored.length > 0) log.info({ event: 'run_done', ...fields }, 'run done');
  else log.error({ event: 'run_failed', ...fields }, 'no destination received the snapshot');
}

/** Warns about the first snapshot with unknown contents. Later runs only have a field in their last line. */
export function logUnknownContents(log: Log, snapshot: Manifest | undefined, before: ClusterState): void {
  const previous = lastSnapshot(before.destinations);
  if (!snapshot?.unknown_contents || (previous && hasUnknownContents(previous))) return;
  const fields = { event: 'contents_not_checked', name: snapshot.name, advice: UNKNOWN_CONTENTS_ADVICE };
  log.warn(fields, describeUnknownContents(snapshot.unknown_contents));
}

export function logRunFailure(log: Log, err: Fault): void {
  log.error({ event: 'run_failed', err }, `Unable to generate snapshot ${err.message}`);
}

/** Logs why this node takes no snapshot. Returns false if there is no such reason, as on the leader. */
export function logSkippedRun(
  log: Log,
  { role, reason, vault }: Pick<ClusterState, 'role' | 'reason' | 'vault'>,
): boolean {
  if (vault.failure)
    log.error(
      { event: 'vault_failed', err: vault.failure },
      `Unable to determine leader instance: ${reason}`,
    );
  else if (role === 'standby')
    log.info({ event: 'standby', reason }, 'Not running on leader node, skipping.');
  else return false;
  return true;
}
