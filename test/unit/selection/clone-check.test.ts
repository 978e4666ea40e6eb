import { expect, it } from 'vitest';
import { HOUR_MS } from '../../../src/base/units.ts';
import { findSignOfClone } from '../../../src/selection/clone-check.ts';
import type { ListedSnapshot } from '../../../src/selection/timeline.ts';
import { EXAMPLE_SUMMARY } from '../../support/fixtures/manifest.ts';

function snapshotFrom(node: string, hour: number, raft_index = 50): ListedSnapshot {
  const time = new Date(Date.UTC(2026, 2, 1) + hour * HOUR_MS);
  return {
    name: `raft_snapshot-${time.getTime()}000000.snap`,
    taken_at: time.toISOString(),
    stored_at: time.toISOString(),
    size: 1,
    state: 'verified',
    destinationName: 'aws',
    manifest: { ...EXAMPLE_SUMMARY, node, raft_index, raft_nodes: [node] },
  };
}

it("does not suggest a clone's snapshot after the original has stored one again", () => {
  const [before, latest] = [snapshotFrom('production', 0), snapshotFrom('production', 2)];

  const sign = findSignOfClone(latest.name, [latest, snapshotFrom('staging', 1), before], undefined);

  expect(sign?.advice).toBe(
    `if you have bootstrapped this cluster, add --snapshot ${latest.name} (from production). Otherwise, add --snapshot ${before.name} (from production)`,
  );
});

it('names a bootstrap as the usual cause of a break, unless the running cluster rules that out', () => {
  const [lost, latest] = [snapshotFrom('old', 0), snapshotFrom('new', 1)];
  const running = { raft_index: 60, raft_nodes: ['old'], raft_addresses: [] };

  expect(findSignOfClone(latest.name, [latest, lost], undefined)?.message).toBe(
    `${latest.name}: the IDs or addresses of all raft nodes changed between ${lost.name} and ${latest.name} from new, which is normal after a bootstrap. Otherwise, a clone has stored snapshots here`,
  );
  expect(findSignOfClone(latest.name, [latest, lost], running)?.message).toContain('might be from a clone');
});

// Each history has the raft node and the raft index of its hourly snapshots. The running cluster is `a`, at index 60.
it.each([
  { what: 'no break', history: 'a50 a55', doubtful: [] },
  { what: 'a bootstrap', history: 'a90 a10 a55', doubtful: ['a90'] },
  { what: 'a bootstrap onto other nodes', history: 'b50 a51 a55', doubtful: ['b50'] },
  { what: 'a clone with other nodes', history: 'a50 x51 x52 a55', doubtful: ['x51', 'x52'] },
  {
    what: 'a clone with the same nodes that it has overtaken',
    history: 'a50 a10 a55 a11',
    doubtful: ['a50', 'a10', 'a55', 'a11'],
  },
  { what: 'a clone with the same nodes that is ahead', history: 'a50 a90', doubtful: ['a90'] },
])('doubts $doubtful after $what', ({ history, doubtful }) => {
  const labels = history.split(' ');
  const snapshots = labels.map((label, hour) => snapshotFrom(label[0]!, hour, Number(label.slice(1))));
  const live = { raft_index: 60, raft_nodes: ['a'], raft_addresses: [] };
  expect(
    labels.filter((_, hour) => findSignOfClone(snapshots[hour]!.name, snapshots.toReversed(), live)),
  ).toEqual(doubtful);
});
