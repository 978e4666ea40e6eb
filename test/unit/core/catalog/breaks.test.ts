// A *break* is a snapshot that does not continue the history of the previous one, for example because its
// raft index is lower. One break is normal after a bootstrap. Four within two days cause an alert.

import * as v from 'valibot';
import { describe, expect, it } from 'vitest';
import { HOUR_MS } from '../../../../src/base/units.ts';
import {
  describeSign,
  findBreaks,
  type HistoryBreak,
  HistoryBreakSchema,
  hasTooManyBreaks,
} from '../../../../src/core/catalog/breaks.ts';
import type { StoredSnapshot } from '../../../../src/core/snapshot/stored-snapshot.ts';
import { EXAMPLE_SUMMARY } from '../../../support/fixtures/manifest.ts';
import { exampleBreak } from './example-break.ts';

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
  /** When the destination received the snapshot. The default is `hour`. */
  readonly storedHour?: number;
}

function toSnapshot({
  hour,
  index,
  term = 3,
  nodes = 'a',
  addresses = nodes,
  storedHour = hour,
}: SnapshotSpec): StoredSnapshot {
  const timeOf = (hours: number) => new Date(START_MS + hours * HOUR_MS);
  const manifest = {
    ...EXAMPLE_SUMMARY,
    raft_index: index,
    raft_term: term,
    raft_nodes: Array.from(nodes),
    raft_addresses: Array.from(addresses),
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

/** Adds the snapshots one by one, and updates the breaks after each, as the daemon does. */
function replayHistory(history: readonly SnapshotSpec[]) {
  let breaks: readonly HistoryBreak[] = [];
  let latestFirst: readonly StoredSnapshot[] = [];
  let alertHour: number | undefined;
  for (const spec of history) {
    const snapshot = toSnapshot(spec);
    latestFirst = [snapshot, ...latestFirst].sort((a, b) => (a.name < b.name ? 1 : -1));
    const isNew = (name: string) => name === snapshot.name;
    breaks = findBreaks(latestFirst, breaks, { now: new Date(snapshot.stored_at), isNew });
    if (hasTooManyBreaks(breaks)) alertHour ??= spec.hour;
  }
  return { breaks, latestFirst, alertHour };
}

function hourly(...specs: readonly Omit<SnapshotSpec, 'hour'>[]): readonly SnapshotSpec[] {
  return specs.map((spec, hour) => ({ ...spec, hour }));
}

function repeat(count: number, create: (round: number) => readonly SnapshotSpec[]): readonly SnapshotSpec[] {
  return Array.from({ length: count }, (_, round) => create(round)).flat();
}

const OTHER_NODES = 'the IDs or addresses of all raft nodes changed';

describe('a break', () => {
  it.each([
    [{ index: 9 }, 'the raft index went back'],
    [{ index: 11, term: 2 }, 'the raft term went back'],
    [{ index: 11, nodes: 'b', addresses: 'a' }, OTHER_NODES],
    [{ index: 11, addresses: 'x' }, OTHER_NODES],
  ])('is found in %o', (later, sign) => {
    expect(replayHistory(hourly({ index: 10 }, later)).breaks.map(describeSign)).toEqual([sign]);
  });

  it.each<[string, readonly SnapshotSpec[]]>([
    [
      'nodes are replaced one by one',
      hourly(...['abc', 'bcd', 'cde', 'def'].map((nodes) => ({ index: 10, nodes }))),
    ],
    ['new leaders are elected', hourly({ index: 10 }, { index: 20, term: 9 })],
    ['an earlier manifest has no addresses', hourly({ index: 10, addresses: '' }, { index: 20 })],
    [
      'two hosts take snapshots at the same time',
      [
        { hour: 0, index: 10 },
        { hour: 1, index: 21, storedHour: 1.1 },
        { hour: 1.01, index: 20, storedHour: 1.1 },
        { hour: 2, index: 30 },
      ],
    ],
    [
      "the former leader's clock is ahead",
      [
        { hour: 1.05, index: 10, storedHour: 1 },
        { hour: 1.02, index: 20 },
        { hour: 2, index: 30 },
      ],
    ],
  ])('is not found if %s', (_, history) => {
    expect(replayHistory(history).breaks).toEqual([]);
  });

  it('counts once if it shows again because its snapshot has not been copied to a new bucket yet', () => {
    const { latestFirst, breaks } = replayHistory(hourly({ index: 20 }, { index: 11 }));
    const next = toSnapshot({ hour: 1.1, index: 12 });
    const context = { now: new Date(next.stored_at), isNew: (name: string) => name === next.name };
    expect(findBreaks([next, ...latestFirst.slice(1)], breaks, context)).toHaveLength(1);
  });
});

describe('the alert about a clone', () => {
  it.each<[string, readonly SnapshotSpec[]]>([
    ['two bootstraps', hourly(...[5, 4, 5, 4, 5].map((term, hour) => ({ index: 10 + hour, term })))],
    ['a migration that is undone', hourly({ index: 10 }, { index: 20, nodes: 'b' }, { index: 11 })],
    [
      'a nightly refresh whose time varies',
      repeat(14, (day) => [
        { hour: 24 * day + (day % 3), index: 100 + day, addresses: day % 2 ? 'p' : 'q' },
        { hour: 24 * day + 20, index: 500 + day, addresses: day % 2 ? 'p' : 'q' },
      ]),
    ],
  ])('is not caused by %s', (_, history) => {
    expect(replayHistory(history).alertHour).toBeUndefined();
  });

  it.each([
    { clone: { index: 50, nodes: 'x' }, everyHours: 1, alertHour: 2 },
    { clone: { index: 10 }, everyHours: 1, alertHour: 3.5 },
    { clone: { index: 900 }, everyHours: 1, alertHour: 4 },
    { clone: { index: 50, term: 2 }, everyHours: 1, alertHour: 3.5 },
    { clone: { index: 10 }, everyHours: 12, alertHour: 36.5 },
    { clone: { index: 50, addresses: 'x' }, everyHours: 24, alertHour: 48 },
  ])('comes after $alertHour hours for $clone every $everyHours hours', ({
    clone,
    everyHours,
    alertHour,
  }) => {
    const history = repeat(6, (round) => [
      { hour: round * everyHours, index: 50 + round },
      { ...clone, hour: round * everyHours + 0.5, index: clone.index + round },
    ]);
    expect(replayHistory(history).alertHour).toBe(alertHour);
  });

  it('stays after the clone has stopped', () => {
    const history = hourly(...Array.from('axaxa', (nodes) => ({ index: 10, nodes })));
    expect(hasTooManyBreaks(replayHistory([...history, { hour: 500, index: 20 }]).breaks)).toBe(true);
  });
});

describe('a clone with the same nodes and the same schedule', () => {
  it.each([
    ['the uploads overlap', 0.02],
    ['its snapshots become visible first', 0],
  ])('is reported if %s', (_, uploadHours) => {
    const history = repeat(6, (hour) => [
      { hour: hour + 0.01, index: 10 + hour, storedHour: hour + 0.01 + uploadHours },
      { hour, index: 100 + hour, storedHour: hour + uploadHours },
    ]);
    expect(replayHistory(history).alertHour).toBeLessThan(5);
  });
});

it('keeps retention paused for a clone that an older catalog has recorded with a single break', () => {
  const recorded = v.parse(HistoryBreakSchema, {
    ...exampleBreak('raft_snapshot-1772366400000000000.snap'),
    shows_clone: true,
  });
  const breaks = findBreaks([], [recorded], { now: new Date('2026-06-01T00:00:00Z'), isNew: () => false });
  expect(hasTooManyBreaks(breaks)).toBe(true);
});
