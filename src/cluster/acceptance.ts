// `accept` on any node works for all nodes, if they can trust its record: a signed one at the destination, or one in Vault.
// Otherwise, an attacker could accept their own changes.

import { isDeepStrictEqual } from 'node:util';
import { anySignal, tryBriefly } from '../base/deadline.ts';
import { inParallel } from '../base/parallel.ts';
import { MINUTE_MS } from '../base/units.ts';
import { ignoreFailure, SnapshotError } from '../errors.ts';
import { needsAcceptance } from '../snapshot/hold.ts';
import { time } from '../snapshot/manifest-claims.ts';
import type { StoredSnapshot } from '../snapshot/state.ts';
import {
  describeFindings,
  type Findings,
  NO_FINDINGS,
  updateFindings,
  withMissing,
} from '../storage/findings.ts';
import { holdSnapshot } from '../storage/results.ts';
import { besideCanary } from '../vault/canary.ts';
import type { Cluster, Destination } from './cluster.ts';
import type { ClusterState, DestinationState, Time } from './cluster-state.ts';
import { decidesAt } from './record.ts';

/** The time of the last acceptance on any node. Empty if there was none, undefined if acceptances cannot be shared. */
export async function findAcceptance(
  { vault, canary }: Cluster,
  { signatures, storage }: Destination,
  { accepted_at }: Findings,
  signal: AbortSignal,
): Promise<Time | undefined> {
  if (signatures) return accepted_at ?? '';
  if (!vault || !canary) return undefined;
  const place = besideCanary(canary, 'accepted');
  const found = await tryBriefly((limited) => vault.readCanary(place, limited), signal);
  return (found instanceof SnapshotError ? undefined : time(found[storage.name])) ?? '';
}

/** Records that someone has accepted the contents of a destination. False if only this node knows about it. */
export async function shareAcceptance(
  { vault, canary }: Cluster,
  destination: Destination,
  snapshots: readonly StoredSnapshot[],
  accepted_at: Time,
  signal: AbortSignal,
): Promise<boolean> {
  const accept = ({ name, hold }: StoredSnapshot) =>
    holdSnapshot(destination, name, { ...hold, accepted_at }, signal);
  await inParallel(snapshots.filter(needsAcceptance), accept, signal);
  const { signatures, storage } = destination;
  if (signatures?.canSign) await updateFindings(destination, () => ({ ...NO_FINDINGS, accepted_at }), signal);
  else if (!signatures && vault && canary) {
    // This secret has the time of the last acceptance for each destination.
    const place = besideCanary(canary, 'accepted');
    const others = await vault.readCanary(place, signal);
    await vault.writeCanary(place, { ...others, [storage.name]: accepted_at }, signal);
  } else return false;
  return true;
}

/** Some destinations are slow, such as restic repositories. */
const SHARE_MS = MINUTE_MS;

/**
 * The leader stores its findings. Other nodes only add missing snapshots, which the leader might never have seen. The leader
 * drops those that its own "retain" would not keep. Failures are ignored: this node still reports its own findings.
 */
export async function shareFindings(
  destination: Destination,
  state: DestinationState,
  role: ClusterState['role'],
  listed: Findings,
  signal: AbortSignal,
): Promise<void> {
  // Retention might have deleted the snapshots during the last listing, so a second listing has to confirm the loss.
  if (state.missing_since && state.missing_since === state.listed_at) return;
  const own = describeFindings(state);
  const unshared = own.missing.filter(({ name }) => state.unshared?.includes(name));
  // Someone has accepted everything since the last listing.
  const isOutdated = ({ accepted_at }: Findings) =>
    destination.signatures !== undefined && (accepted_at ?? '') > (own.accepted_at ?? '');
  const change = (found: Findings) => {
    if (!decidesAt(state, role)) return withMissing(found, unshared);
    return isOutdated(found) ? found : own;
  };
  if (isDeepStrictEqual({ ...change(listed), accepted_at: listed.accepted_at }, listed)) return;
  const limited = anySignal([signal, AbortSignal.timeout(SHARE_MS)]);
  await ignoreFailure(updateFindings(destination, change, limited), signal);
}
