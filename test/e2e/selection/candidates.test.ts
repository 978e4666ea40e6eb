// Tests the order in which a recovery considers the snapshots at its destinations. The storage is in memory.

import { expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../src/base/async/timeout.ts';
import { keyPrefix } from '../../../src/base/object-key.ts';
import { HOUR_MS, MINUTE_MS } from '../../../src/base/units.ts';
import type { Destination } from '../../../src/core/cluster/cluster.ts';
import type { Recovery } from '../../../src/recovery/recovery.ts';
import { readTimeline } from '../../../src/selection/read-timeline.ts';
import { FakeHost } from '../../support/fakes/fake-host.ts';
import { MemoryStorage } from '../../support/fakes/memory-storage.ts';
import { addSnapshot, destinationOf, snapshotNamesIn } from '../../support/fixtures/cluster-fixture.ts';

const recoveryFrom = (destinations: readonly Destination[]) =>
  ({
    destinations,
    deleted: [],
    host: new FakeHost({}),
    recallMemories: async () => ({ memories: [], failures: [] }),
    loaded: { values: { cluster: {} }, destinations },
    print: () => undefined,
    signal: NEVER_ABORTED,
  }) as unknown as Recovery;

async function findCandidates(destinations: readonly Destination[]) {
  const { entries } = await readTimeline(recoveryFrom(destinations), {});
  return entries.flatMap(({ candidates }) => candidates);
}

/** Returns a destination with snapshots of another tool, which stores no manifests. */
function foreignDestination(names: readonly string[], staticName?: string): Destination {
  const object = { bytes: Buffer.from('archive'), modifiedAt: new Date() };
  const objects = new Map(names.map((name) => [name, object]));
  const storage = new MemoryStorage({ objects });
  return destinationOf(storage, { prefix: keyPrefix(''), staticName });
}

it('prefers a snapshot with a time to one whose age is unknown', async () => {
  const [old, recent] = [1, 2].map((hour) => `raft_snapshot-${Date.UTC(2026, 0, 1, hour)}000000.snap`);
  const destinations = [
    foreignDestination([old!]),
    foreignDestination(['static.snap'], 'static'),
    foreignDestination([recent!]),
  ];
  const candidates = await findCandidates(destinations);
  expect(candidates.map(({ name }) => name)).toEqual([recent, old, 'static.snap']);
});

/**
 * Returns a storage with 200 hourly snapshots that have manifests, and with a file that has none for each of
 * these times.
 */
function createStorage(timesWithoutManifest: readonly Date[]): MemoryStorage {
  const storage = new MemoryStorage({ pageSize: 100_000 });
  const latestMs = Date.now() - HOUR_MS;
  for (let index = 0; index < 200; index++) addSnapshot(storage, new Date(latestMs - index * HOUR_MS));
  for (const time of timesWithoutManifest) {
    const name = `snaps/raft_snapshot-${time.getTime()}000000.snap`;
    storage.objects.set(name, { bytes: Buffer.alloc(10), modifiedAt: time });
  }
  return storage;
}

it.each([49_800, 49_801])('finds the latest snapshot among 200 and %i older files', async (count) => {
  const firstMs = Date.now() - 300 * HOUR_MS;
  const storage = createStorage(
    Array.from({ length: count }, (_, index) => new Date(firstMs - index * HOUR_MS)),
  );
  const candidates = await findCandidates([destinationOf(storage)]);
  expect(candidates[0]?.name).toBe(snapshotNamesIn(storage).at(-1));
});

it('finds the latest snapshot even if an attacker has added 60,000 newer files', async () => {
  const firstMs = Date.now() - 2 * MINUTE_MS;
  const storage = createStorage(Array.from({ length: 60_000 }, (_, index) => new Date(firstMs + index)));
  const candidates = await findCandidates([destinationOf(storage)]);
  expect(candidates[0]?.name).toBe(snapshotNamesIn(storage).at(-60_001));
});

it('leaves out none of the many snapshots that another tool has stored', async () => {
  const names = Array.from(
    { length: 300 },
    (_, hour) => `raft_snapshot-${Date.UTC(2026, 0, 1, hour)}000000.snap`,
  );
  expect(await findCandidates([foreignDestination(names)])).toHaveLength(300);
});
