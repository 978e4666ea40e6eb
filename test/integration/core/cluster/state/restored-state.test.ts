// After a restore, the latest snapshot holds the state that was discarded. These tests check that a snapshot
// of the restored state follows, whenever the restore happens.

import { expect, it } from 'vitest';
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../../../../src/base/units.ts';
import { latestVerified } from '../../../../../src/core/snapshot/stored-snapshot.ts';
import { findProblems } from '../../../../../src/monitoring/problems/problems.ts';
import { FakeClock } from '../../../../support/fakes/fake-clock.ts';
import { MemoryStorage } from '../../../../support/fakes/memory-storage.ts';
import { buildArchive, initializedVaultEntries } from '../../../../support/fixtures/archive.ts';
import {
  addSnapshot,
  createClusterFixture,
  destinationOf,
  snapshotTimesIn,
  startLoop,
  startLoopWithRetention,
} from '../../../../support/fixtures/cluster-fixture.ts';

// The tests recognize the two states of Vault by their Raft index.
const DISCARDED_INDEX = 50;
const RESTORED_INDEX = 60;
const MOUNT = '9c8a5f2e-0000-4000-8000-000000000001';

const CASES = [
  { what: 'between two checks', minute: 20, everyMs: HOUR_MS },
  { what: 'when the next snapshot is due', minute: 58, everyMs: HOUR_MS },
  { what: 'when the destinations are listed', minute: 28, everyMs: HOUR_MS },
  { what: 'long before the next snapshot is due', minute: 20, everyMs: DAY_MS },
];

// `restore` first saves the current state at one destination. At its end, it requests a snapshot of the
// restored state, unless it is killed before that. The next scheduled snapshot then has that state.
it.each([
  ...CASES.map((timing) => ({ ...timing, end: 'that succeeds' })),
  ...CASES.map((timing) => ({ ...timing, end: 'that is killed' })),
])('stores the restored state at every destination after a restore $end, $what', async ({
  minute,
  everyMs,
  end,
}) => {
  const clock = new FakeClock();
  const [first, second] = ['one', 'two'].map((name) => new MemoryStorage({ name, now: () => clock.now() }));
  const rule = { kind: 'interval', everyMs } as const;
  const fixture = await createClusterFixture(
    [destinationOf(first!, { rule }), destinationOf(second!, { rule })],
    {
      clock,
    },
  );
  fixture.vault.archive = buildArchive({ index: DISCARDED_INDEX });
  const { loop, snapshots, stop } = startLoop(fixture);
  await clock.advance(minute * MINUTE_MS);
  addSnapshot(first!, clock.now(), { reason: 'before a restore', node: 'vault-0' });
  await clock.advance(4 * MINUTE_MS);
  fixture.vault.archive = buildArchive({ index: RESTORED_INDEX });
  if (end === 'that succeeds') await snapshots.request('after a restore');
  await clock.advance(end === 'that succeeds' ? MINUTE_MS : everyMs);
  await stop();
  const latest = loop.state.destinations.map(({ snapshots }) => latestVerified(snapshots, clock.now()));
  expect(latest.map((snapshot) => snapshot?.manifest?.raft_index)).toEqual([RESTORED_INDEX, RESTORED_INDEX]);
  expect(findProblems(loop.state, clock.now())).toEqual([]);
});

it('takes no extra snapshot because of a safety snapshot, which proves no restore', async () => {
  const clock = new FakeClock();
  const aws = new MemoryStorage({ name: 'aws', now: () => clock.now() });
  const { stop } = startLoop(await createClusterFixture([destinationOf(aws)], { clock }));
  await clock.advance(20 * MINUTE_MS);
  addSnapshot(aws, clock.now(), { reason: 'before a restore' });
  await clock.advance(2 * HOUR_MS);
  await stop();
  expect(snapshotTimesIn(aws).map((time) => time.slice(11))).toEqual(['12:00', '12:20', '13:00', '14:00']);
});

it.each([
  20, 58,
])('reports no mass deletion if the restored state has fewer secrets: minute %i', async (minute) => {
  const clock = new FakeClock();
  const aws = new MemoryStorage({ name: 'aws', now: () => clock.now() });
  const fixture = await createClusterFixture([destinationOf(aws)], { clock });
  const archiveWith = (secretCount: number) => {
    const entries = Array.from({ length: secretCount }, (_, index) => ({
      key: `logical/${MOUNT}/${index}`,
      value: 'x',
    }));
    return buildArchive({ entries: [...initializedVaultEntries(), ...entries] });
  };
  fixture.vault.archive = archiveWith(100);
  const { loop, snapshots, stop } = startLoopWithRetention(fixture);
  await clock.advance(minute * MINUTE_MS);
  addSnapshot(aws, clock.now(), { reason: 'before a restore' });
  await clock.advance(4 * MINUTE_MS);
  fixture.vault.archive = archiveWith(3);
  await snapshots.request('after a restore');
  await clock.advance(2 * HOUR_MS);
  expect(findProblems(loop.state, clock.now())).toEqual([]);
  await stop();
});
