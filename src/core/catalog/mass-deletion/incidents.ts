// A deletion that lasts for several snapshots adds several entries to the catalog. This file tells those
// entries from the ones of another *incident*, which the operator has to hear about separately.

import { MINUTE_MS } from '../../../base/units.ts';
import { timeOfFile } from '../../snapshot/name.ts';
import type { MassDeletion } from './compare-counts.ts';

/**
 * Selects the entries with which an engine lost data again: the data was still in a snapshot from after the
 * engine's earlier deletions were found. The entries must be from one destination.
 */
export function selectRepeatedDeletions(deletions: readonly MassDeletion[]): readonly MassDeletion[] {
  return deletions.filter((deletion) => {
    const { name, mount } = deletion;
    const earlier = deletions.filter((other) => other.mount === mount && foundMs(other) < foundMs(deletion));
    return earlier.length > 0 && earlier.every((other) => foundMs(other) < timeOfFile(name));
  });
}

/** Within this time, the update of an alert is sent, even if its first deliveries fail. */
export const ALERT_UPDATE_MS = 5 * MINUTE_MS;

/**
 * Selects the incidents that were added to an open alert so recently that whoever reacts to that alert cannot
 * know them.
 */
export function selectJustAdded(deletions: readonly MassDeletion[], now: Date): readonly MassDeletion[] {
  const repeated = selectRepeatedDeletions(deletions);
  return deletions.filter((deletion) => {
    const known = deletions.filter((other) => foundMs(other) < foundMs(deletion));
    const isOtherEngine = known.length > 0 && known.every(({ mount }) => mount !== deletion.mount);
    const isRecent = Math.abs(now.getTime() - foundMs(deletion)) < ALERT_UPDATE_MS;
    return isRecent && (isOtherEngine || repeated.includes(deletion));
  });
}

/** An entry without `found_at` counts as found long ago. */
function foundMs({ found_at }: MassDeletion): number {
  return found_at === undefined ? 0 : Date.parse(found_at);
}
