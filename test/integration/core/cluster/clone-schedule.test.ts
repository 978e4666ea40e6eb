// A clone has the same schedule as its original. If its clock is a little ahead, its snapshot is already there
// whenever the original's becomes due.

import { expect, it, onTestFinished } from 'vitest';
import { HOUR_MS } from '../../../../src/base/units.ts';
import { findProblems } from '../../../../src/monitoring/problems/problems.ts';
import { FakeClock } from '../../../support/fakes/fake-clock.ts';
import { MemoryStorage } from '../../../support/fakes/memory-storage.ts';
import {
  addSnapshot,
  createClusterFixture,
  destinationOf,
  snapshotNamesIn,
  startLoopWithRetention,
} from '../../../support/fixtures/cluster-fixture.ts';

const CLONE_AHEAD_MS = 5_000;

it('keeps storing snapshots, and alerts, if a clone writes to the same directory a little earlier', async () => {
  const clock = new FakeClock();
  const disk = new MemoryStorage({ name: 'disk', kind: 'local', now: () => clock.now() });
  const original = await createClusterFixture([destinationOf(disk)], { clock });
  onTestFinished(startLoopWithRetention(original).stop);
  // The clone stores its snapshots a second after the hour, by its own clock.
  await clock.advance(HOUR_MS + 1_000 - CLONE_AHEAD_MS);

  const fromClone: string[] = [];
  for (let hour = 0; hour < 5; hour++) {
    const takenAt = new Date(clock.now().getTime() + CLONE_AHEAD_MS);
    fromClone.push(addSnapshot(disk, takenAt, { node: 'staging', raft_index: 1 }));
    await clock.advance(HOUR_MS);
  }

  expect(snapshotNamesIn(disk).filter((name) => !fromClone.includes(name))).toHaveLength(6);
  expect(findProblems(original.state, clock.now())).toMatchObject([{ topic: 'clone' }]);
});
