// An archive states how many unseal keys open it (its *threshold*), and nothing proves that number. So a few
// key holders could forge an archive that opens with only their keys, and it would look authentic. This file
// detects that by comparing the archive's threshold with the running cluster's.

import { formatCount } from '../../base/units.ts';
import type { ClusterFacts } from '../../core/snapshot/manifest.ts';
import { SnapshotError } from '../../errors.ts';
import { confirmOrThrow } from '../../selection/context.ts';
import type { Snapshot } from '../../selection/read-snapshot.ts';
import { distinctShares } from '../barrier/barrier.ts';
import type { Recovery } from '../recovery.ts';

export interface ThresholdRules {
  readonly allowLowerThreshold?: boolean;
  readonly dryRun?: boolean;
}

/**
 * Throws if the snapshot needs fewer unseal keys than the running cluster, because a few key holders could
 * have forged such a snapshot. The operator can accept the snapshot at a prompt, or with
 * `--allow-lower-threshold`.
 */
export async function confirmThreshold(
  recovery: Recovery,
  { name, summary: { seal }, kit }: Snapshot,
  cluster: ClusterFacts,
  { allowLowerThreshold, dryRun }: ThresholdRules,
): Promise<void> {
  // With an emergency kit or auto-unseal, the threshold does not matter. The root key then comes from the
  // operator's kit or is encrypted by the KMS, so key holders cannot forge it.
  if (kit || (seal && seal.type !== 'shamir')) return;
  // If the archive does not state its threshold, use the number of keys that the operator has provided. If no
  // key has been typed yet, assume the cluster's threshold, so that the check passes for now.
  const threshold =
    seal?.threshold ?? (distinctShares(recovery.unseal.keys).length || cluster.seal_threshold);
  if (threshold >= cluster.seal_threshold) return;

  const keys = formatCount(threshold, 'unseal key');
  const message =
    `${name}: opens with ${keys}, but the cluster needs ${cluster.seal_threshold}, ` +
    'so key holders could have forged it';
  if (allowLowerThreshold || dryRun) return recovery.print(message);
  const advice =
    'if a rekey has raised the threshold since then, add --allow-lower-threshold. ' +
    'Otherwise, find out who can write to the destination';
  const question = `Did the cluster need only ${keys} when ${name} was taken?`;
  await confirmOrThrow(recovery, new SnapshotError('refused', message, { advice }), question);
}
