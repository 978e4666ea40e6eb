import { expect, it } from 'vitest';
import { HOUR_MS } from '../../../src/base/units.ts';
import type { ListedSnapshot } from '../../../src/recovery/select/timeline.ts';
import { findSignOfClone } from '../../../src/recovery/select/warning-signs.ts';
import { EXAMPLE_SUMMARY } from '../../support/fixtures/manifest.ts';

function snapshotFrom(node: string, hour: number): ListedSnapshot {
  const time = new Date(Date.UTC(2026, 2, 1) + hour * HOUR_MS);
  return {
    name: `raft_snapshot-${time.getTime()}000000.snap`,
    taken_at: time.toISOString(),
    stored_at: time.toISOString(),
    size: 1,
    state: 'verified',
    destinationName: 'aws',
    manifest: { ...EXAMPLE_SUMMARY, node, raft_nodes: [node] },
  };
}

it("does not suggest a clone's snapshot after the original has stored one again", () => {
  const [before, latest] = [snapshotFrom('production', 0), snapshotFrom('production', 2)];
  const chosen = { name: latest.name, takenAt: new Date(latest.taken_at) };

  const sign = findSignOfClone(chosen, [latest, snapshotFrom('staging', 1), before]);

  expect(sign?.advice).toBe(
    `choose a snapshot from a host of this cluster. For the data from before that change, add --snapshot ${before.name} (from production). For later data, add --snapshot ${latest.name} (from production)`,
  );
});
