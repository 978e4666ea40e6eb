import { expect, it } from 'vitest';
import { HOUR_MS, MINUTE_MS } from '../../../../src/base/units.ts';
import { KEEP_ALL } from '../../../../src/configuration/keys/retention.ts';
import { findProblems } from '../../../../src/monitoring/problems/problems.ts';
import { FakeClock } from '../../../support/fakes/fake-clock.ts';
import { EXAMPLE_FACTS } from '../../../support/fakes/fake-vault.ts';
import { MemoryStorage } from '../../../support/fakes/memory-storage.ts';
import {
  addSnapshot,
  createClusterFixture,
  destinationOf,
  snapshotNamesIn,
  startLoopWithRetention,
} from '../../../support/fixtures/cluster-fixture.ts';

it('never deletes the snapshots of another cluster with the same prefix, and reports how to fix it', async () => {
  const clock = new FakeClock();
  const storage = new MemoryStorage({ name: 'aws', now: () => clock.now() });
  for (const hours of [5, 4, 3, 2, 1])
    for (const [minutes, cluster] of ['prod', 'shop'].entries()) {
      const takenAt = new Date(clock.now().getTime() - hours * HOUR_MS + minutes * MINUTE_MS);
      addSnapshot(storage, takenAt, { cluster_id: `id-${cluster}` });
    }
  // The Lucretius agent wrote no manifests, so this snapshot could belong to either cluster.
  const withoutManifest = addSnapshot(storage, new Date(clock.now().getTime() - 9 * HOUR_MS));
  storage.objects.delete(`snaps/manifests/${withoutManifest}.json`);

  const daemons = await Promise.all(
    ['prod', 'shop'].map(async (name) => {
      const destination = destinationOf(storage, { retain: { ...KEEP_ALL, last: 3 } });
      const fixture = await createClusterFixture([destination], { clock, name, node: name });
      fixture.vault.facts = { ...EXAMPLE_FACTS, cluster_id: `id-${name}` };
      return { fixture, ...startLoopWithRetention(fixture) };
    }),
  );

  await clock.advance(3.5 * HOUR_MS, 2);
  for (const { stop } of daemons) await stop();

  expect(snapshotNamesIn(storage)).toContain(withoutManifest);
  const manifests = snapshotNamesIn(storage).map(
    (name) => `${storage.objects.get(`snaps/manifests/${name}.json`)?.bytes}`,
  );
  const countOf = (id: string) => manifests.filter((manifest) => manifest.includes(`"${id}"`)).length;
  expect([countOf('id-prod'), countOf('id-shop')]).toEqual([3, 3]);
  for (const [index, otherClusterId] of ['id-shop', 'id-prod'].entries())
    expect(findProblems(daemons[index]!.fixture.state, clock.now())).toMatchObject([
      {
        message: expect.stringContaining(`belongs to another cluster, ${otherClusterId}`),
        fix: expect.stringContaining('prefix'),
      },
    ]);
});
