import { expect, it } from 'vitest';
import { HOUR_MS } from '../../../../../src/base/units.ts';
import { FakeClock } from '../../../../support/fakes/fake-clock.ts';
import { MemoryStorage } from '../../../../support/fakes/memory-storage.ts';
import {
  addSnapshot,
  createClusterFixture,
  destinationOf,
  runFor,
} from '../../../../support/fixtures/cluster-fixture.ts';

it('reports no snapshot as missing, even if there are 10,000', async () => {
  const clock = new FakeClock();
  const storage = new MemoryStorage({ now: () => clock.now(), pageSize: 20_000 });
  for (let hoursAgo = 1; hoursAgo < 10_020; hoursAgo++)
    addSnapshot(storage, new Date(clock.now().getTime() - hoursAgo * HOUR_MS));
  const fixture = await createClusterFixture([destinationOf(storage)], { clock });
  await runFor(fixture, 2.2 * HOUR_MS);
  const { snapshots, missing } = fixture.state.destinations[0]!;
  expect([snapshots.length, missing]).toEqual([10_022, []]);
});
