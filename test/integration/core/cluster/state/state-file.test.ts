import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { HOUR_MS } from '../../../../../src/base/units.ts';
import { SavedFile } from '../../../../../src/core/cluster/state/saved-file.ts';
import { openStateFile } from '../../../../../src/core/cluster/state/state-file.ts';
import { findProblems } from '../../../../../src/monitoring/problems/problems.ts';
import { MemoryStorage } from '../../../../support/fakes/memory-storage.ts';
import {
  checkNow,
  createClusterFixture,
  destinationOf,
} from '../../../../support/fixtures/cluster-fixture.ts';
import { ACCESS_DENIED, exampleJob } from '../../../../support/fixtures/example-states.ts';
import { collectGarbage } from '../../../../support/helpers/garbage.ts';

it('loads a state of version 2.2.0, and forgets its failed job "retain_check"', async () => {
  const fixture = await createClusterFixture([destinationOf(new MemoryStorage({ name: 'aws' }))]);
  const { cluster, directory, log } = fixture;
  const path = async () => join(directory, 'state.json');
  const owner = { host: 'vault-2', pid: 1, startedMs: 0 };
  const file = openStateFile(cluster, '', new SavedFile({ path, owner, log }));
  const retain_check = exampleJob({ failures: 1, errors: { aws: ACCESS_DENIED } });
  await file.save({ ...(await checkNow(fixture)), jobs: { retain_check, cleanup: exampleJob({}) } });

  expect(Object.keys((await file.load()).jobs)).toEqual(['cleanup']);
});

// The code of version 2.3.0 has written this file, after a snapshot was deleted at `aws`, and the write-only
// credentials for `gcp` were revoked. Never write it again with newer code.
it('loads a state file of version 2.3.0, and still reports its problems', async () => {
  const { cluster, clock, log } = await createClusterFixture([
    destinationOf(new MemoryStorage({ name: 'aws' })),
    destinationOf(new MemoryStorage({ name: 'gcp' }), { isWriteOnly: true }),
  ]);
  clock.pass(2.5 * HOUR_MS);
  const path = join(import.meta.dirname, 'state-2.3.0.json');
  const owner = { host: 'vault-0', pid: 1, startedMs: 0 };

  const state = await openStateFile(
    cluster,
    '',
    new SavedFile({ path: async () => path, owner, log }),
  ).load();

  const saved = JSON.parse(await readFile(path, 'utf8')).state;
  // Version 2.3.0 writes these two fields, but does not load them either.
  for (const { last } of saved.destinations) {
    delete last.state;
    delete last.stored_at;
  }
  expect(state).toMatchObject(saved);
  const problems = findProblems({ ...state, at: clock.now().toISOString(), role: 'leader' }, clock.now());
  expect(problems.map(({ destination, topic }) => `${destination}: ${topic}`)).toEqual([
    'gcp: snapshots',
    'aws: missing',
  ]);
});

// The code of version 2.4.0 has written this file on a standby with a canary.
it("loads a state file of version 2.4.0, and only forgets the leader's last attempt", async () => {
  const { cluster, log } = await createClusterFixture([
    destinationOf(new MemoryStorage({ name: 'aws' }), { isWriteOnly: true }),
  ]);
  const path = join(import.meta.dirname, 'state-2.4.0.json');
  const file = new SavedFile({
    path: async () => path,
    owner: { host: 'vault-1', pid: 1, startedMs: 0 },
    log,
  });

  const state = await openStateFile(cluster, '', file).load();

  expect(state.destinations).toMatchObject([{ last: { taken_at: '2026-03-01T12:00:00.000Z' } }]);
  expect(state).not.toHaveProperty('leader_tried_at');
  expect(log.lines).toEqual([]);
});

it.each([
  { when: 'once', job: { failures: 0, pending: ['aws'] }, expected: [] },
  { when: 'after its upload', job: { failures: 1, pending: [] }, expected: [] },
  {
    when: 'again',
    job: { failures: 1, pending: ['aws'] },
    expected: ['failing: no snapshot yet: the daemon was killed during a snapshot'],
  },
])('reports $expected.length problems if a snapshot run was killed $when', async ({ job, expected }) => {
  const fixture = await createClusterFixture([destinationOf(new MemoryStorage({ name: 'aws' }))]);
  const { cluster, clock, directory, log } = fixture;
  const owner = { host: 'vault-0', pid: 1, startedMs: 0 };
  const file = openStateFile(
    cluster,
    '',
    new SavedFile({ path: async () => join(directory, 'state.json'), owner, log }),
  );
  await file.save({
    ...(await checkNow(fixture)),
    jobs: { snapshot: exampleJob({ ...job, ended_at: undefined }) },
  });

  const problems = findProblems(await checkNow({ ...fixture, state: await file.load() }), clock.now());

  expect(problems.map(({ level, message }) => `${level}: ${message}`)).toEqual(expected);
});

it('needs less than 2 kB for each loaded snapshot, so that many clusters fit after a restart', async () => {
  const { cluster, directory, log } = await createClusterFixture([
    destinationOf(new MemoryStorage({ name: 'aws' })),
  ]);
  const { sum: _, ...content } = JSON.parse(
    await readFile(join(import.meta.dirname, 'state-2.3.0.json'), 'utf8'),
  );
  const [destination] = content.state.destinations;
  const [snapshot] = destination.snapshots;
  // As after a restart, V8 must not have seen a manifest with exactly these fields yet.
  snapshot.manifest.stands_in_for = 'https://vault-1:8200';
  destination.snapshots = Array.from({ length: 5_000 }, () => snapshot);
  const owner = { host: 'vault-0', pid: 1, startedMs: 0 };
  const file = new SavedFile({ path: async () => join(directory, 'state.json'), owner, log });
  await file.save(content);
  await collectGarbage();
  const bytesBefore = process.memoryUsage().heapUsed;

  const state = await openStateFile(cluster, '', file).load();

  await collectGarbage();
  expect((process.memoryUsage().heapUsed - bytesBefore) / 5_000).toBeLessThan(2_000);
  expect(state.destinations[0]?.snapshots).toHaveLength(5_000);
});
