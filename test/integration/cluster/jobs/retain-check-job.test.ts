import { expect, it } from 'vitest';
import { HOUR_MS } from '../../../../src/base/units.ts';
import { KEEP_ALL } from '../../../../src/configuration/keys/retention.ts';
import { SnapshotError } from '../../../../src/errors.ts';
import { describeExtraRetention } from '../../../../src/monitoring/problems/notes.ts';
import { findProblems } from '../../../../src/monitoring/problems/problems.ts';
import { FakeClock } from '../../../support/fakes/fake-clock.ts';
import { STANDBY } from '../../../support/fakes/fake-vault.ts';
import { MemoryStorage } from '../../../support/fakes/memory-storage.ts';
import {
  type ClusterFixture,
  createClusterFixture,
  destinationOf,
  snapshotNamesIn,
  startLoopWithRetention,
} from '../../../support/fixtures/cluster-fixture.ts';

/** Creates a bucket that has recorded `retain: 3`, a leader with `retain: 1`, and a standby with `retain: 3`. */
async function createNodes() {
  const clock = new FakeClock();
  const storage = new MemoryStorage({ name: 'aws', now: () => clock.now() });
  const createNode = (node: string, last: number) =>
    createClusterFixture([destinationOf(storage, { retain: { ...KEEP_ALL, last } })], { clock, node });
  const run = async (node: ClusterFixture, ms: number) => {
    const { stop } = startLoopWithRetention(node);
    await clock.advance(ms);
    await stop();
  };
  const [original, leader, standby] = [
    await createNode('vault-1', 3),
    await createNode('vault-1', 1),
    await createNode('vault-2', 3),
  ];
  standby.vault.leaderships = [STANDBY];
  await run(original, HOUR_MS / 2);
  await run(leader, HOUR_MS);
  return { clock, storage, original, leader, standby, run };
}

it('names the standby that holds back a lower "retain", instead of announcing it again', async () => {
  const { clock, storage, leader, standby, run } = await createNodes();
  for (let round = 0; round < 3; round++) {
    await run(standby, 1_000);
    await run(leader, HOUR_MS);
  }
  expect(leader.log.of('retain_lowered')).toHaveLength(1);
  await run(standby, 1_000);
  expect(describeExtraRetention(standby.state, clock.now())).toEqual([
    'aws: "retain" on vault-1 keeps last 1 instead of last 3. That does not apply while vault-2 keeps more: set the same on all nodes',
  ]);

  await run(leader, 48 * HOUR_MS);
  expect(snapshotNamesIn(storage)).toHaveLength(3);
  await run(leader, 2 * HOUR_MS);
  expect(snapshotNamesIn(storage)).toHaveLength(1);
});

it('reports that a standby cannot contradict a lower "retain", until that rule is gone', async () => {
  const { clock, storage, original, standby, run } = await createNodes();
  const problems = () => findProblems(standby.state, clock.now()).map(({ message }) => message);
  storage.inject({ step: 'open', error: new SnapshotError('storage_denied', 'access denied') });
  await run(standby, 1_000);
  expect(problems()).toEqual([
    expect.stringMatching(/^vault-2 cannot stop a lower "retain" from applying: .*access denied/),
  ]);

  await run(original, HOUR_MS);
  await run(standby, 1_000);
  expect(problems()).toEqual([]);
});
