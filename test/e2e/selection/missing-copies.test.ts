// Tests how the snapshots that a destination lacks are chosen, and how they are copied from the other
// destinations. The storage is in memory.

import { describe, expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../src/base/async/timeout.ts';
import { DAY_MS, HOUR_MS } from '../../../src/base/units.ts';
import { KEEP_ALL } from '../../../src/configuration/keys/retention.ts';
import { EMPTY_VIEW } from '../../../src/core/catalog/view.ts';
import type { Destination } from '../../../src/core/cluster/cluster.ts';
import type { StoredSnapshot } from '../../../src/core/snapshot/stored-snapshot.ts';
import { copySnapshot } from '../../../src/core/storage/snapshots/copy.ts';
import { SnapshotError } from '../../../src/errors.ts';
import { findMissingCopies } from '../../../src/selection/missing-copies.ts';
import { FakeClock } from '../../support/fakes/fake-clock.ts';
import { MemoryStorage } from '../../support/fakes/memory-storage.ts';
import {
  CLUSTER_ID,
  type ClusterFixture,
  checkNow,
  createClusterFixture,
  destinationOf,
  runFor,
  snapshotNamesIn,
} from '../../support/fixtures/cluster-fixture.ts';
import { EXAMPLE_SUMMARY } from '../../support/fixtures/manifest.ts';

const START_MS = Date.parse('2026-03-01T00:00:00Z');
const EVERY_SIX_HOURS = {
  rule: { kind: 'interval', everyMs: 6 * HOUR_MS },
  retain: { ...KEEP_ALL, last: 10 },
} as const;

/** Returns a snapshot that was taken `hour` hours after the start, and is named after that number. */
function snapshot(hour: number, changes: Partial<StoredSnapshot> = {}): StoredSnapshot {
  const taken_at = new Date(START_MS + hour * HOUR_MS).toISOString();
  const manifest = { ...EXAMPLE_SUMMARY, cluster_id: CLUSTER_ID };
  const times = { taken_at, stored_at: taken_at };
  return { name: `${hour}.snap`, ...times, size: 1, state: 'verified', manifest, ...changes };
}

function withoutManifest(hour: number): StoredSnapshot {
  const { manifest: _, ...rest } = snapshot(hour, { state: 'unverified', why: 'has no manifest' });
  return rest;
}

/** Returns the numbers from `from` to `to`, including both. */
const hours = (from: number, to: number, step = 1) =>
  Array.from({ length: Math.floor((to - from) / step) + 1 }, (_, index) => from + index * step);

interface CopyCase {
  /** The settings of the destination that receives the copies. */
  readonly to?: Partial<Destination>;
  /** The snapshots that the receiving destination already has. */
  readonly existing?: readonly StoredSnapshot[];
  /** The names of the snapshots that are reported as missing at the receiving destination. */
  readonly expected?: readonly string[];
  /** The snapshots at the source. */
  readonly offered: readonly StoredSnapshot[];
  /** The settings of the source. */
  readonly from?: Partial<Destination>;
  /** The current time, in hours after the start. */
  readonly nowHour?: number;
}

function contentsOf(name: string, changes: Partial<Destination>, snapshots: readonly StoredSnapshot[]) {
  const destination = destinationOf(new MemoryStorage({ name }), changes);
  return { ...EMPTY_VIEW, destination, retain: destination.retain, snapshots };
}

/** Returns the snapshots that would be copied, each as the hour in its name. */
function planCopies({ to = {}, existing = [], expected = [], offered, from = {}, nowHour = 100 }: CopyCase) {
  const now = new Date(START_MS + nowHour * HOUR_MS);
  const copies = findMissingCopies(
    { ...contentsOf('to', to, existing), missing: expected },
    [contentsOf('from', from, offered)],
    now,
  );
  return copies.map((copy) => Number.parseInt(copy.snapshot.name, 10));
}

describe('a copy plan', () => {
  const [first, second, third] = [snapshot(1), snapshot(2), snapshot(3)];
  const keeping = (last: number) => ({ retain: { ...KEEP_ALL, last } });

  it.each<[string, CopyCase, readonly number[]]>([
    ['missing snapshots, latest first', { existing: [second], offered: [first, second, third] }, [3, 1]],
    ['again if a killed process left no manifest', { existing: [withoutManifest(1)], offered: [first] }, [1]],
    [
      'what is reported as missing, whatever retention says',
      { to: keeping(1), existing: [third], expected: [first.name], offered: [first, second] },
      [1],
    ],
    ['only what retention would keep', { to: keeping(2), existing: [third], offered: [first, second] }, [2]],
    [
      'a missing snapshot even if a stray file without a manifest is newer',
      { to: keeping(1), existing: [withoutManifest(3)], offered: [second] },
      [2],
    ],
  ])('copies %s', (_, copyCase, copies) => {
    expect(planCopies(copyCase)).toEqual(copies);
  });

  it.each<[string, Partial<CopyCase>]>([
    ['that is unverified', { offered: [withoutManifest(1)] }],
    ['that is dated in the future', { offered: [snapshot(101)] }],
    ['over a damaged snapshot', { existing: [snapshot(1, { state: 'damaged', why: 'it is broken' })] }],
    ['to a destination with a static name', { to: { staticName: 'latest' } }],
    ['from a destination with a static name', { from: { staticName: 'latest' } }],
  ])('copies nothing %s', (_, copyCase) => {
    expect(planCopies({ offered: [first], ...copyCase })).toEqual([]);
  });

  it.each([
    { what: 'is new', existing: [], copies: hours(0, 54, 6) },
    { what: 'was down for a day', existing: [...hours(0, 24, 6), 54], copies: [30, 36, 42, 48] },
    { what: 'has everything', existing: hours(0, 54, 6), copies: [] },
  ])("only copies snapshots that match the destination's schedule if it $what", ({ existing, copies }) => {
    const planned = planCopies({
      to: EVERY_SIX_HOURS,
      existing: existing.map((hour) => snapshot(hour)),
      offered: hours(0, 59).map((hour) => snapshot(hour)),
      nowHour: 59,
    });
    expect(planned).toEqual(copies.toReversed());
  });

  it('copies safety snapshots, and everything from a destination with the same schedule', () => {
    const safety = snapshot(9, { manifest: { ...EXAMPLE_SUMMARY, reason: 'before a restore' } });
    const copyCase = {
      to: EVERY_SIX_HOURS,
      existing: [snapshot(6)],
      offered: [snapshot(7), snapshot(8), safety],
      nowHour: 10,
    };
    expect(planCopies(copyCase)).toEqual([9]);
    expect(planCopies({ ...copyCase, from: EVERY_SIX_HOURS })).toEqual([9, 8, 7]);
  });

  it('copies the whole history that retention keeps, even long after the last snapshot', () => {
    const offered = hours(0, 90).map((hour) => snapshot(hour));
    const to = { retain: { ...KEEP_ALL, within_ms: 2 * DAY_MS } };
    expect([90, 900].map((nowHour) => planCopies({ to, offered, nowHour }).length)).toEqual([49, 48]);
  });
});

describe('copying', () => {
  /** Sets up three destinations. `aws` and `gcp` have three snapshots each, and `office` has none. */
  async function createThreeDestinations() {
    const clock = new FakeClock();
    const [aws, gcp, office] = ['aws', 'gcp', 'office'].map(
      (name) => new MemoryStorage({ name, now: () => clock.now() }),
    );
    await runFor(
      await createClusterFixture([destinationOf(aws!), destinationOf(gcp!)], { clock }),
      2 * HOUR_MS,
    );
    const fixture = await createClusterFixture(
      [aws!, gcp!, office!].map((storage) => destinationOf(storage)),
      { clock },
    );
    return { aws: aws!, gcp: gcp!, office: office!, fixture };
  }

  /**
   * Copies the missing snapshots to `office`. Returns the name of the source, or the error message, for each
   * one.
   */
  async function copyToOffice(fixture: ClusterFixture) {
    const { destinations, clock } = fixture.cluster;
    const { destinations: states } = await checkNow(fixture);
    const contents = destinations.map((destination, index) => ({
      ...states[index]!,
      destination,
    }));
    const office = contents.pop()!;
    const results: string[] = [];
    const copies = findMissingCopies(office, contents, clock.now());
    for (const missing of copies) {
      const hooks = { clock, onBytes: () => undefined };
      const result = await copySnapshot(office.destination, missing, hooks, NEVER_ABORTED);
      results.push(result instanceof SnapshotError ? result.message : result.storage.name);
    }
    return results;
  }

  it('stores identical files, and uses another source if a snapshot is damaged', async () => {
    const { aws, office, fixture } = await createThreeDestinations();
    const [first] = snapshotNamesIn(aws);
    const key = `snaps/${first}`;
    const original = aws.objects.get(key)!;
    aws.objects.set(key, { ...original, bytes: Buffer.alloc(original.bytes.length) });
    expect(await copyToOffice(fixture)).toEqual(['aws', 'aws', 'gcp']);
    aws.objects.set(key, original);
    for (const [name, { bytes }] of aws.objects) expect(office.objects.get(name)?.bytes).toEqual(bytes);
    expect(await copyToOffice(fixture)).toEqual([]);
  });

  it('skips a snapshot that is damaged at every source', async () => {
    const { aws, gcp, office, fixture } = await createThreeDestinations();
    const name = snapshotNamesIn(aws)[1]!;
    for (const { objects } of [aws, gcp]) {
      const original = objects.get(`snaps/${name}`)!;
      objects.set(`snaps/${name}`, { ...original, bytes: Buffer.alloc(original.bytes.length) });
    }
    expect(await copyToOffice(fixture)).toEqual(['aws', expect.stringContaining(`aws: ${name}: `), 'aws']);
    expect(snapshotNamesIn(office)).toEqual(snapshotNamesIn(aws).filter((storedName) => storedName !== name));
  });

  it('stops if the destination itself fails', async () => {
    const { office, fixture } = await createThreeDestinations();
    office.inject({ step: 'open', nth: 3, error: new SnapshotError('storage_denied', 'no such right') });
    await expect(copyToOffice(fixture)).rejects.toMatchObject({ code: 'storage_denied' });
    expect(snapshotNamesIn(office)).toHaveLength(1);
    office.freeBytes = 1;
    await expect(copyToOffice(fixture)).rejects.toMatchObject({ code: 'storage_no_space' });
  });
});

it('leaves out the snapshots that have expired at the destination', () => {
  const source = contentsOf(
    'from',
    {},
    [3, 2, 1].map((hour) => snapshot(hour)),
  );
  const target = contentsOf('to', { expiresAfterMs: 2 * HOUR_MS }, []);
  const missing = findMissingCopies(target, [source], new Date(START_MS + 3.5 * HOUR_MS));
  expect(missing.map((copy) => copy.snapshot.name)).toEqual(['3.snap', '2.snap']);
});
