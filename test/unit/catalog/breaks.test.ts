// A *break* is a snapshot that does not continue the history of the previous one, for example because its
// raft index is lower. One break is normal after a bootstrap. If a replaced history returns, a clone of the
// cluster is storing snapshots in the same location.

import { describe, expect, it } from 'vitest';
import { HOUR_MS } from '../../../src/base/units.ts';
import { findBreaks, type HistoryBreak, selectSameHistory, showsClone } from '../../../src/catalog/breaks.ts';
import { findRestores, type StoredSnapshot } from '../../../src/snapshot/stored-snapshot.ts';
import { EXAMPLE_SUMMARY } from '../../support/fixtures/manifest.ts';

const START_MS = Date.UTC(2026, 2, 1);

/** A short description of a snapshot. Times are in hours after `START_MS`. */
interface SnapshotSpec {
  /** When the snapshot was taken, according to its name. */
  readonly hour: number;
  /** The raft index. */
  readonly index: number;
  /** The raft term, which rises with each election. */
  readonly term?: number;
  /** The raft nodes, with one letter for each node. */
  readonly nodes?: string;
  /** The addresses of the raft nodes, with one letter for each. */
  readonly addresses?: string;
  /** The sequence number, which the daemon keeps in Vault and increases with each snapshot. */
  readonly number?: number;
  /** Whether Vault had no sequence numbers before this snapshot. */
  readonly isFirst?: true;
  /** When the destination received the snapshot. The default is `hour`. */
  readonly storedHour?: number;
  readonly reason?: 'before a restore' | 'after a restore';
}

function toSnapshot({
  hour,
  index,
  term = 3,
  nodes = 'a',
  addresses = nodes,
  number,
  storedHour = hour,
  ...flags
}: SnapshotSpec): StoredSnapshot {
  const timeOf = (hours: number) => new Date(START_MS + hours * HOUR_MS);
  const manifest = {
    ...EXAMPLE_SUMMARY,
    reason: flags.reason ?? 'schedule',
    raft_index: index,
    raft_term: term,
    raft_nodes: Array.from(nodes),
    raft_addresses: Array.from(addresses),
    sequence: number ? { numbers: { bucket: number }, is_first: flags.isFirst ?? false } : null,
  } as const;
  return {
    name: `raft_snapshot-${timeOf(hour).getTime()}000000.snap`,
    taken_at: timeOf(hour).toISOString(),
    stored_at: timeOf(storedHour).toISOString(),
    size: 1,
    state: 'verified',
    manifest,
  };
}

/**
 * Adds the snapshots one by one, and updates the breaks after each, as the daemon does. `restoreHours` has
 * the times of the restores that are recorded at another destination.
 */
function replayHistory(history: readonly SnapshotSpec[], restoreHours: readonly number[] = []) {
  let breaks: readonly HistoryBreak[] = [];
  let latestFirst: readonly StoredSnapshot[] = [];
  for (const snapshot of history.map(toSnapshot)) {
    latestFirst = [snapshot, ...latestFirst].sort((a, b) => (a.name < b.name ? 1 : -1));
    const now = new Date(snapshot.stored_at);
    const restores = findRestores(
      [{ snapshots: latestFirst }, { snapshots: restoreHours.map(restoreAt) }],
      now,
    );
    const isNew = (name: string) => name === snapshot.name;
    breaks = findBreaks(latestFirst, breaks, { now, restores, isNew });
  }
  return { breaks, latestFirst };
}

function restoreAt(hour: number): StoredSnapshot {
  return toSnapshot({ hour, index: 0, reason: 'after a restore' });
}

/** Returns one snapshot per hour, from `[raft index, nodes, sequence number]`. */
function hourly(
  ...specs: readonly (readonly [index: number, nodes: string, number?: number])[]
): readonly SnapshotSpec[] {
  return specs.map(([index, nodes, number], hour) => ({ hour, index, nodes, ...(number && { number }) }));
}

/** Returns one snapshot per hour from the same nodes and without a canary, from `[raft index, raft term]`. */
function hourlyTerms(...specs: readonly (readonly [index: number, term: number])[]): readonly SnapshotSpec[] {
  return specs.map(([index, term], hour) => ({ hour, index, term }));
}

describe('the breaks in a history', () => {
  it.each<[string, readonly SnapshotSpec[], readonly string[]]>([
    ['nodes are replaced one by one', hourly([10, 'abc'], [20, 'bcd'], [30, 'cde'], [40, 'def']), []],
    ['all nodes are replaced, with a canary', hourly([10, 'a', 1], [20, 'b', 2], [30, 'a', 3]), []],
    [
      'all nodes are replaced, and then return',
      hourly([10, 'a'], [20, 'b'], [30, 'a']),
      ['other nodes', 'clone'],
    ],
    [
      'all nodes are replaced after a bootstrap, and then return',
      hourly([20, 'a'], [11, 'a'], [30, 'b'], [40, 'a']),
      ['rolled back', 'other nodes', 'clone'],
    ],
    [
      'all nodes are replaced twice, and the second ones return',
      hourly([10, 'a'], [20, 'b'], [30, 'c'], [40, 'b']),
      ['other nodes', 'other nodes', 'clone'],
    ],
    [
      'it is bootstrapped onto new nodes, and then from one of their snapshots',
      hourly([20, 'a'], [11, 'b'], [12, 'b'], [30, 'b'], [13, 'b']),
      ['rolled back', 'rolled back'],
    ],
    [
      'all nodes are replaced twice, and then it is bootstrapped',
      hourly([10, 'a'], [20, 'b'], [30, 'c'], [40, 'c'], [31, 'c']),
      ['other nodes', 'other nodes', 'rolled back'],
    ],
    [
      'a clone has the same node IDs at other addresses',
      [
        { hour: 0, index: 10, addresses: 'p' },
        { hour: 1, index: 50, addresses: 's' },
        { hour: 2, index: 51, addresses: 'p' },
      ],
      ['other nodes', 'clone'],
    ],
    [
      'an earlier manifest has no addresses',
      [
        { hour: 0, index: 10, addresses: '' },
        { hour: 1, index: 20 },
      ],
      [],
    ],
    [
      'staging is rebuilt every night, and gets one of its earlier addresses again',
      ['pqr', 'stu', 'pvw'].flatMap((addresses, day) => [
        { hour: 24 * day, index: 100 * day + 10, addresses },
        { hour: 24 * day + 23, index: 100 * day + 20, addresses },
      ]),
      ['other nodes', 'other nodes'],
    ],
    [
      'a clone has other addresses, and both take one snapshot a day',
      [
        { hour: 0, index: 10 },
        { hour: 7, index: 11, addresses: 'x' },
        { hour: 24, index: 12 },
      ],
      ['other nodes', 'clone'],
    ],
    [
      'there are two clones',
      hourly([10, 'a'], [11, 'x'], [12, 'y'], [13, 'a']),
      ['other nodes', 'other nodes', 'clone'],
    ],
    ['the cluster is bootstrapped', hourly([10, 'a'], [20, 'a'], [11, 'a'], [12, 'a']), ['rolled back']],
    [
      'it is bootstrapped twice from the same snapshot',
      hourly([20, 'a', 5], [11, 'a', 2], [12, 'a', 3], [11, 'a', 2]),
      ['rolled back', 'rolled back'],
    ],
    [
      'it is restored by hand twice, the second time to a later snapshot',
      hourly([10, 'a', 20], [11, 'a', 10], [12, 'a', 11], [13, 'a', 12], [14, 'a', 11]),
      ['rolled back', 'rolled back'],
    ],
    ['a clone has other nodes', hourly([10, 'a'], [50, 'x'], [11, 'a']), ['other nodes', 'clone']],
    [
      'a clone has other nodes, and the raft index only grows',
      hourly([10, 'a'], [11, 'x'], [12, 'a'], [13, 'x']),
      ['other nodes', 'clone', 'clone'],
    ],
    [
      'a clone has a lower raft index',
      hourly([50, 'a'], [10, 'a'], [51, 'a'], [11, 'a']),
      ['rolled back', 'clone'],
    ],
    [
      'only the canary shows a clone',
      hourly([10, 'a', 7], [50, 'a', 7], [51, 'a', 8], [11, 'a', 8]),
      ['rolled back', 'clone'],
    ],
    ['new leaders are elected', hourlyTerms([10, 3], [20, 4], [30, 9]), []],
    ['it is bootstrapped from its latest snapshot', hourlyTerms([10, 9], [11, 4], [12, 5]), ['lower term']],
    [
      'it is bootstrapped twice, with an election in between',
      hourlyTerms([10, 9], [11, 4], [12, 5], [13, 4]),
      ['lower term', 'lower term'],
    ],
    [
      'it is bootstrapped twice, and reaches its former term in between',
      hourlyTerms([10, 5], [11, 4], [12, 5], [13, 4]),
      ['lower term', 'clone'],
    ],
    [
      'it is migrated, and the old cluster is started again',
      hourlyTerms([10, 9], [50, 4], [11, 9]),
      ['lower term', 'clone'],
    ],
    [
      'it is bootstrapped onto new nodes, and the old nodes return',
      [
        { hour: 0, index: 10, term: 9, nodes: 'a' },
        { hour: 1, index: 11, term: 4, nodes: 'b' },
        { hour: 2, index: 12, term: 10, nodes: 'a' },
      ],
      ['lower term', 'clone'],
    ],
    [
      'a clone has a lower raft term and a higher raft index',
      hourlyTerms([10, 9], [50, 4], [11, 9], [51, 4], [12, 9]),
      ['lower term', 'clone', 'clone', 'clone'],
    ],
    [
      'a destination only sees a refresh after a day without snapshots, and a bootstrap follows',
      [
        { hour: 0, index: 10, number: 2 },
        { hour: 25, index: 20, number: 1 },
        { hour: 31, index: 40, number: 8 },
        { hour: 32, index: 21, number: 2 },
      ],
      ['rolled back', 'rolled back'],
    ],
    [
      'a clone has the same nodes, and takes snapshots much more often than the original',
      [
        { hour: 0, index: 10, number: 5 },
        { hour: 1, index: 11, number: 5 },
        { hour: 11, index: 40, number: 15 },
        { hour: 12, index: 20, number: 6 },
      ],
      ['rolled back', 'clone'],
    ],
    [
      'a clone has a lower raft index, and both take a snapshot every eight hours',
      [
        { hour: 0, index: 50 },
        { hour: 7.5, index: 10 },
        { hour: 8, index: 51 },
        { hour: 15.5, index: 11 },
      ],
      ['rolled back', 'clone'],
    ],
    [
      'staging is refreshed every night',
      [0, 1, 2].flatMap((day) => [
        { hour: 24 * day, index: 100 + day },
        { hour: 24 * day + 23, index: 500 + day },
      ]),
      ['rolled back', 'rolled back'],
    ],
    [
      '"restore" rolls back the sequence numbers',
      [
        { hour: 0, index: 10, number: 9 },
        { hour: 0.5, index: 11, reason: 'before a restore' },
        { hour: 0.6, index: 12, number: 10 },
        { hour: 0.7, index: 13, number: 3, reason: 'after a restore' },
        { hour: 1, index: 14, number: 4 },
      ],
      [],
    ],
    [
      'the sequence numbers go back after a safety snapshot, but no restore is recorded',
      [
        { hour: 0.5, index: 11, number: 9, reason: 'before a restore' },
        { hour: 0.6, index: 12, number: 3 },
      ],
      ['rolled back'],
    ],
    [
      'two hosts take snapshots at the same time',
      [
        { hour: 0, index: 10, number: 1 },
        { hour: 1, index: 21, number: 2, storedHour: 1.1 },
        { hour: 1.01, index: 20, number: 2, storedHour: 1.1 },
        { hour: 2, index: 30, number: 3 },
      ],
      [],
    ],
    [
      "the former leader's clock is ahead",
      [
        { hour: 1.05, index: 10, storedHour: 1 },
        { hour: 1.02, index: 20 },
        { hour: 2, index: 30 },
      ],
      [],
    ],
  ])('are as expected if %s', (_, history, expected) => {
    expect(
      replayHistory(history).breaks.map(({ sign, shows_clone }) => (shows_clone ? 'clone' : sign)),
    ).toEqual(expected);
  });
});

it('sees no clone if a break shows again because its snapshot has not been copied to a new bucket yet', () => {
  const bootstrapped = replayHistory(hourly([20, 'a'], [11, 'a']));
  const next = toSnapshot({ hour: 1.1, index: 12 });
  const copied = [next, ...bootstrapped.latestFirst.slice(1)];
  const context = {
    now: new Date(next.stored_at),
    restores: [],
    isNew: (name: string) => name === next.name,
  };
  expect(showsClone(findBreaks(copied, bootstrapped.breaks, context))).toBe(false);
});

it('finds no break after two restores that are recorded at another destination', () => {
  const history = hourly([10, 'a', 9], [20, 'a', 3], [30, 'a', 4], [40, 'a', 4]);
  expect(replayHistory(history, [0.5, 2.5]).breaks).toEqual([]);
});

it('finds a break from before a restore, even if the catalog is only updated after it', () => {
  const latestFirst = hourly([10, 'a', 7], [20, 'a', 7]).map(toSnapshot).reverse();
  const restored = new Date(START_MS + 2 * HOUR_MS);
  const breaks = findBreaks(latestFirst, [], { now: restored, restores: [restoreAt(2)], isNew: () => true });
  expect(breaks).toMatchObject([{ sign: 'rolled back' }]);
});

describe('the snapshots that can show a mass deletion', () => {
  it.each<[string, readonly SnapshotSpec[], readonly number[]]>([
    ['exclude those from before a bootstrap', hourly([50, 'a'], [10, 'a'], [60, 'a']), [60, 10]],
    ['exclude those of a clone', hourly([10, 'a'], [50, 'x'], [11, 'a']), [11, 10]],
    [
      'include the earlier ones if the sequence numbers were deleted, too',
      [
        { hour: 0, index: 10, number: 7 },
        { hour: 1, index: 20, number: 1, isFirst: true },
      ],
      [20, 10],
    ],
  ])('%s', (_, history, indexes) => {
    const { latestFirst, breaks } = replayHistory(history);
    expect(selectSameHistory(latestFirst, breaks).map(({ manifest }) => manifest?.raft_index)).toEqual(
      indexes,
    );
  });
});
