// Enables a KV or transit engine again, and fills it through its own API. Clients can use the engine as soon
// as it is enabled, so only missing items are written, and a client's new value is never replaced. Other
// engines need `write-records.ts`.

import { inParallel } from '../../../base/async/parallel.ts';
import {
  advise,
  bareCommand,
  formatMessage,
  ignoreCodes,
  SnapshotError,
  toSnapshotError,
} from '../../../errors.ts';
import type { Recovery } from '../../recovery.ts';
import { compareWithLive } from '../compare-with-live.ts';
import type { Caveat, Difference } from '../difference.ts';
import * as kv from '../kv.ts';
import { isNameRejected, type LiveCluster } from '../live-cluster.ts';
import { ENGINE_TIMEOUT_MS, type Engine, enableEngine } from './engine.ts';

export async function writeEngine(
  { formatCommand }: Recovery,
  live: LiveCluster,
  { path, mount, secrets, snapshot }: Engine,
) {
  const { server } = live;
  const folder = mount.type === 'transit' ? `${path}keys/` : path;
  await enableEngine(live, path, mount);
  try {
    const isReady = async () => await kv.isFolder(await kv.requireEngine(live, folder), folder);
    const notReady = () => server.makeError('vault_error', 'not ready');
    await server.pollUntil(() => ignoreCodes(isReady(), 'vault_error'), ENGINE_TIMEOUT_MS, notReady);

    const everything = { path: folder, targetPath: folder };
    const differences = await compareWithLive(everything, { secrets, takenAt: snapshot.takenAt }, live);
    const outcomes = await inParallel(differences, writeIfMissing, server.signal);

    const error = outcomes
      .map(({ state }) => state)
      .find((state) => state instanceof SnapshotError && !isPermanent(state));
    if (error) throw error;
    return outcomes.flatMap(describeSkipped);
  } catch (thrown) {
    const error = toSnapshotError(thrown);
    const advice = advise`resolve the cause, then continue with:
      ${bareCommand(formatCommand(snapshot.name, folder))}`;
    throw error.reworded({ subject: path, message: `incomplete: ${error.message}`, advice });
  }
}

async function writeIfMissing(difference: Difference): Promise<Difference> {
  const { path, state, write } = difference;
  if (state !== 'missing' || !write) return difference;
  return { path, state: await write().then(() => 'same' as const, toSnapshotError) };
}

/** Whether the item itself has caused the error, so that a retry would not help. */
function isPermanent(error: SnapshotError): boolean {
  return error.code === 'refused' || error.code === 'check_failed' || isNameRejected(error);
}

function describeSkipped({ path, state, caveats = [] }: Difference): readonly Caveat[] {
  if (state === 'same' || state === 'expired') return caveats;
  if (state instanceof SnapshotError) return [toSkippedCaveat(path, state)];
  const message = 'skipped, because a client has written to it during the recovery';
  return [{ subject: path, code: 'refused', message, fix: 'check its current value' }];
}

export function toSkippedCaveat(subject: string, error: SnapshotError): Caveat {
  return { subject, code: 'refused', message: formatMessage(error, subject), fix: error.parts.advice };
}
