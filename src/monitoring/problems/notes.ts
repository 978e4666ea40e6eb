import { formatTime } from '../../base/units.ts';
import { describePolicy } from '../../configuration/keys/retention.ts';
import { BREAK_WINDOW_MS, describeSign, hasTooManyBreaks, recentBreaks } from '../../core/catalog/breaks.ts';
import { findingsOf } from '../../core/catalog/memory.ts';
import { lastSnapshot } from '../../core/cluster/due.ts';
import { describeStart } from '../../core/cluster/lower-retain.ts';
import {
  type ClusterState,
  type DestinationState,
  latestDrill,
} from '../../core/cluster/state/cluster-state.ts';
import {
  describeUnknownContents,
  UNKNOWN_CONTENTS_ADVICE,
} from '../../core/snapshot/archive/unknown-contents.ts';
import { timeOfFile } from '../../core/snapshot/name.ts';
import { type Advice, advise, cli } from '../../errors.ts';
import { addClusterFlag } from './fix.ts';

/** Says why destinations keep more snapshots than the setting `retain` asks for. That is no problem. */
export function describeExtraRetention(state: ClusterState, now: Date): readonly Advice[] {
  return state.destinations.flatMap((destination) => {
    const notes = [describeLowerRetain(destination, state), describeLatestBreak(destination, now)];
    return notes.filter((note) => note !== undefined).map((note) => advise`${destination.name}: ${note}`);
  });
}

function describeLowerRetain({ catalog }: DestinationState, state: ClusterState): Advice | undefined {
  if (!catalog?.retain || !catalog.lower_retain) return undefined;
  const { retain, node, applies_at } = catalog.lower_retain;
  const change = `"retain" on ${node} keeps ${describePolicy(retain)} instead of ${describePolicy(catalog.retain)}`;
  const command = addClusterFlag(cli('prune'), state);
  return advise`${change}. That applies ${describeStart(applies_at)}, or when you run ${command} there`;
}

function describeLatestBreak(destination: DestinationState, now: Date): string | undefined {
  const { breaks } = findingsOf(destination);
  const latest = recentBreaks(breaks, now).at(-1);
  if (!latest || hasTooManyBreaks(breaks)) return undefined;
  const takenMs = timeOfFile(latest.name);
  const sign = `${describeSign(latest)} before ${formatTime(new Date(takenMs))}`;
  return `${sign}. Retention keeps the earlier snapshots until ${formatTime(new Date(takenMs + BREAK_WINDOW_MS))}`;
}

/**
 * Says that the latest snapshot is from a newer server. This is not an alert, because the snapshots are
 * intact, and there might be no update yet that could resolve it.
 */
export function describeUncheckedContents({ destinations }: ClusterState): readonly Advice[] {
  const files = lastSnapshot(destinations)?.manifest?.unknown_contents;
  if (!files?.length) return [];
  return [`latest snapshot: ${describeUnknownContents(files)}`, advise`to do: ${UNKNOWN_CONTENTS_ADVICE}`];
}

/**
 * Says whether the latest emergency kit can decrypt the latest snapshot. Such a kit lets an operator recover
 * without the KMS that auto-unseals Vault. Returns undefined if there is no kit or no snapshot, or if the
 * cluster uses a Shamir seal.
 */
export function describeKit(state: ClusterState): Advice | undefined {
  const kit = latestDrill(state.destinations)?.kit;
  const latest = lastSnapshot(state.destinations)?.manifest;
  if (!kit || !latest || latest.seal_type === 'shamir') return undefined;
  const name = `the emergency kit from ${kit.made_at.slice(0, 10)}`;
  if (kit.seal_fingerprint === latest.seal_fingerprint) return `${name} opens the latest snapshot`;
  // Vault's encrypted root key has changed since the kit was made. If the KMS key is still the same, the root
  // key must have been rotated, and the kit no longer works. If the KMS key has changed, the same root key
  // might only have been encrypted again, so the kit might still work.
  return kit.kms_fingerprint && kit.kms_fingerprint === latest.kms_fingerprint
    ? `${name} does not open the latest snapshot, because the root key was rotated: create a new kit`
    : advise`${name} was not tested since the KMS key changed: run ${cli('drill --without-kms')}`;
}
