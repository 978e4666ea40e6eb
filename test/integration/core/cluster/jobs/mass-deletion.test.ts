// A mass deletion means that a secrets engine has lost most of its entries between snapshots. The daemon then
// alerts, and pins the last snapshot before the loss: retention cannot delete it until an operator accepts
// the loss. These tests use a fake Vault, and a clock that starts on 2026-03-01 at 12:00.

import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { HOUR_MS, MINUTE_MS } from '../../../../../src/base/units.ts';
import { KEEP_ALL } from '../../../../../src/configuration/keys/retention.ts';
import { type Catalog, newCatalog } from '../../../../../src/core/catalog/catalog.ts';
import { initialState } from '../../../../../src/core/cluster/state/refresh-state.ts';
import { catalogName, timeOfFile } from '../../../../../src/core/snapshot/name.ts';
import { SnapshotError } from '../../../../../src/errors.ts';
import { findProblems } from '../../../../../src/monitoring/problems/problems.ts';
import { buildStatus } from '../../../../../src/monitoring/status.ts';
import { FakeClock } from '../../../../support/fakes/fake-clock.ts';
import { MemoryStorage } from '../../../../support/fakes/memory-storage.ts';
import { buildArchive, initializedVaultEntries } from '../../../../support/fixtures/archive.ts';
import { createCliFixture, nameHoursAgo } from '../../../../support/fixtures/cli-fixture.ts';
import {
  addSnapshot,
  type ClusterFixture,
  createClusterFixture,
  destinationOf,
  runFor,
  snapshotNamesIn,
  snapshotTimesIn,
  startLoop,
  startLoopWithRetention,
} from '../../../../support/fixtures/cluster-fixture.ts';

// These are the UUIDs of two secrets engines.
const MOUNT = '9c8a5f2e-0000-4000-8000-000000000001';
const OTHER_MOUNT = '9c8a5f2e-0000-4000-8000-000000000002';

/** Builds an archive with this many secrets in `MOUNT` and in `OTHER_MOUNT`. */
function archiveWith(secretCount: number, otherSecretCount = 0): Buffer {
  const entriesOf = (mount: string, count: number) =>
    Array.from({ length: count }, (_, index) => ({ key: `logical/${mount}/${index}`, value: 'x' }));
  return buildArchive({
    entries: [
      ...initializedVaultEntries(),
      ...entriesOf(MOUNT, secretCount),
      ...entriesOf(OTHER_MOUNT, otherSecretCount),
    ],
  });
}

/**
 * Returns the recorded losses, latest first, as "TIME MOUNT BEFORE > AFTER". TIME is that of the pinned
 * snapshot.
 */
function lossesIn({ state }: ClusterFixture): readonly string[] {
  const losses = state.destinations.flatMap(({ catalog }) => catalog?.losses ?? []);
  const lines = losses.map(({ name, mount, before, after }) => {
    const timeOfDay = new Date(timeOfFile(name)).toISOString().slice(11, 16);
    return `${timeOfDay} ${mount} ${before} > ${after}`;
  });
  return lines.sort().reverse();
}

async function runHours(fixture: ClusterFixture, hours: number): Promise<void> {
  const { stop } = startLoopWithRetention(fixture);
  await fixture.clock.advance(hours * HOUR_MS);
  await stop();
}

const topicsOf = ({ state, clock }: ClusterFixture) =>
  findProblems(state, clock.now()).map(({ topic }) => topic);

it('records a mass deletion right away, even where old catalogs cannot be deleted', async () => {
  const clock = new FakeClock();
  const aws = new MemoryStorage({ name: 'aws', now: () => clock.now() });
  aws.step = async (step) => {
    if (step === 'delete') throw new SnapshotError('storage_denied', 'access denied');
  };
  const fixture = await createClusterFixture([destinationOf(aws)], { clock });
  fixture.vault.archive = archiveWith(100);
  await runHours(fixture, 11.5);
  // By now, a catalog that only adds snapshots is no longer stored each time.
  expect([...aws.objects.keys()].filter((key) => key.includes('/catalog-'))).toHaveLength(10);

  fixture.vault.archive = archiveWith(3);
  await runHours(fixture, 1);
  expect(lossesIn(fixture)).toEqual([`23:00 ${MOUNT} 100 > 3`]);
  expect(topicsOf(fixture)).toEqual(['mass_deletion']);
});

it('finds no mass deletion in snapshots from a newer server, but in the next one that it can check', async () => {
  const clock = new FakeClock();
  const aws = new MemoryStorage({ name: 'aws', now: () => clock.now() });
  const fixture = await createClusterFixture([destinationOf(aws, { retain: { ...KEEP_ALL, last: 1 } })], {
    clock,
  });
  fixture.vault.archive = archiveWith(100);
  await runHours(fixture, 0.5);

  // The secrets are no longer in state.bin.
  fixture.vault.archive = buildArchive({ extraMembers: [{ name: 'secrets.bin', body: Buffer.from('x') }] });
  await runHours(fixture, 30);
  expect(topicsOf(fixture)).toEqual([]);
  expect(snapshotTimesIn(aws)).toEqual(['2026-03-01T12:00', expect.stringMatching(/^2026-03-02T1[78]/)]);
  expect(buildStatus([fixture.state], clock.now()).clusters[0]?.notes).toEqual([
    'latest snapshot: checksums verified, but contents not checked: unknown format in secrets.bin',
    expect.stringContaining('mass deletions are not detected'),
  ]);

  fixture.vault.archive = archiveWith(3);
  await runHours(fixture, 1);
  expect(lossesIn(fixture)).toEqual([`12:00 ${MOUNT} 100 > 3`]);
});

it('names the engine of a recorded mass deletion once sys/mounts becomes readable', async () => {
  const clock = new FakeClock();
  const aws = new MemoryStorage({ name: 'aws', now: () => clock.now() });
  const fixture = await createClusterFixture([destinationOf(aws)], { clock });
  fixture.vault.archive = archiveWith(100);
  await runHours(fixture, 0.5);
  fixture.vault.archive = archiveWith(3);
  await runHours(fixture, 1);
  expect(lossesIn(fixture)).toEqual([`12:00 ${MOUNT} 100 > 3`]);

  fixture.vault.mounts = new Map([[MOUNT, 'secret/']]);
  await runHours(fixture, 1);
  expect(lossesIn(fixture)).toEqual(['12:00 secret/ 100 > 3']);
});

describe('the last snapshot before a mass deletion', () => {
  it.each([
    { hours: 2, isStateLost: false },
    { hours: 8, isStateLost: false },
    // The state is lost in a new pod with an emptyDir, for example.
    { hours: 2, isStateLost: true },
  ])('stays until you accept it: $hours hours, lost state $isStateLost', async ({ hours, isStateLost }) => {
    const clock = new FakeClock();
    const aws = new MemoryStorage({ name: 'aws', now: () => clock.now() });
    const fixture = await createClusterFixture([destinationOf(aws, { retain: { ...KEEP_ALL, last: 2 } })], {
      clock,
    });
    const emptyState = fixture.state;

    fixture.vault.archive = archiveWith(100);
    await runHours(fixture, 0.5);
    fixture.vault.archive = archiveWith(3);
    await runHours(fixture, 1);
    expect(topicsOf(fixture)).toEqual(['mass_deletion']);

    if (isStateLost) fixture.state = emptyState;
    await runHours(fixture, hours - 1);
    const first = snapshotTimesIn(aws)[0];
    expect({ first, topics: topicsOf(fixture) }).toEqual({
      first: '2026-03-01T12:00',
      topics: ['mass_deletion'],
    });
  });

  it.each([
    { what: 'with the same schedule', everyHours: 1, isDown: false },
    { what: 'with a longer interval', everyHours: 2, isDown: false },
    { what: 'that refused snapshots at that time', everyHours: 1, isDown: true },
  ])('stays at a destination $what', async ({ everyHours, isDown }) => {
    const clock = new FakeClock();
    const [hourlyStorage, testedStorage] = ['often', 'other'].map(
      (name) => new MemoryStorage({ name, now: () => clock.now() }),
    );
    const rule = { kind: 'interval', everyMs: everyHours * HOUR_MS } as const;
    const retain = { ...KEEP_ALL, last: 1 };
    const fixture = await createClusterFixture(
      [destinationOf(hourlyStorage!), destinationOf(testedStorage!, { rule, retain })],
      { clock },
    );

    fixture.vault.archive = archiveWith(100);
    await runHours(fixture, 0.5);
    fixture.vault.archive = archiveWith(3);
    const fail = async () => {
      throw new SnapshotError('storage_denied', 'other: denied');
    };
    if (isDown) testedStorage!.step = fail;
    await runHours(fixture, 1);
    testedStorage!.step = async () => undefined;
    await runHours(fixture, 3);

    const times = snapshotTimesIn(testedStorage!);
    expect(times[0]).toBe('2026-03-01T12:00');
    expect(times).toHaveLength(2);
  });

  async function createHourlyCluster(clock = new FakeClock()) {
    const aws = new MemoryStorage({ name: 'aws', now: () => clock.now() });
    return { aws, fixture: await createClusterFixture([destinationOf(aws)], { clock }) };
  }

  /** Lets Vault send these archives, one for each hourly run. */
  async function takeHourly(fixture: ClusterFixture, archives: readonly Buffer[]): Promise<void> {
    for (const archive of archives) {
      fixture.vault.archive = archive;
      // Runs are due on the hour. The first step is half an hour, so that each step includes exactly one run.
      const hasRunBefore = fixture.state.destinations.length > 0;
      await runHours(fixture, hasRunBefore ? 1 : 0.5);
    }
  }

  it('names all secrets engines, even disabled ones, whose paths Vault has forgotten', async () => {
    const { fixture } = await createHourlyCluster();
    const paths = [
      [MOUNT, 'secret/'],
      [OTHER_MOUNT, 'team/'],
    ] as const;
    fixture.vault.mounts = new Map(paths);
    await takeHourly(fixture, [archiveWith(100, 900)]);
    fixture.vault.mounts = new Map(paths.slice(0, 1));
    await takeHourly(fixture, [archiveWith(3)]);
    expect(findProblems(fixture.state, fixture.clock.now()).map(({ message }) => message)).toEqual([
      'mass deletion in Vault: team/ was disabled and lost 900 secrets, secret/ lost 97 of 100 secrets',
    ]);
  });

  it.each([
    { what: 'disabled', enabled: [OTHER_MOUNT], losses: ['13:00 transit/ 4 > 0'] },
    { what: 'emptied', enabled: [MOUNT, OTHER_MOUNT], losses: [] },
    { what: 'sys/mounts fails', enabled: [], losses: ['13:00 transit/ 4 > 0'] },
  ])('is pinned for a small secrets engine if it might be disabled: $what', async ({ enabled, losses }) => {
    const { fixture } = await createHourlyCluster();
    fixture.vault.mounts = new Map([[MOUNT, 'transit/']]);
    await takeHourly(fixture, [archiveWith(2), archiveWith(4)]);
    fixture.vault.mounts = new Map(enabled.map((uuid) => [uuid, 'any/']));
    await takeHourly(fixture, [archiveWith(0), archiveWith(0)]);
    expect(lossesIn(fixture)).toEqual(losses);
  });

  it('is found even if each snapshot has at least half of the records of the last one', async () => {
    const { fixture } = await createHourlyCluster();
    // The other secrets engine shrinks as much, but it is too small to count.
    const archives = [100, 50, 36, 36, 36].map((secrets) => archiveWith(secrets, secrets / 10));
    await takeHourly(fixture, archives);
    expect(lossesIn(fixture)).toEqual([`12:00 ${MOUNT} 100 > 36`]);
  });

  it('is found even if a recovery has saved a snapshot since the deletion', async () => {
    const { aws, fixture } = await createHourlyCluster();
    await takeHourly(fixture, [archiveWith(0)]);
    addSnapshot(aws, new Date('2026-03-01T12:10:00Z'), { records: { [MOUNT]: 40 } });
    addSnapshot(aws, new Date('2026-03-01T12:20:00Z'), { reason: 'on request' });
    await takeHourly(fixture, [archiveWith(0)]);
    expect(lossesIn(fixture)).toEqual([`12:10 ${MOUNT} 40 > 0`]);
  });

  it('is pinned for each secrets engine separately', async () => {
    const { fixture } = await createHourlyCluster();
    await takeHourly(fixture, [archiveWith(100, 100), archiveWith(3, 100), archiveWith(3, 3)]);
    expect(lossesIn(fixture)).toEqual([`13:00 ${OTHER_MOUNT} 100 > 3`, `12:00 ${MOUNT} 100 > 3`]);
  });

  it('is not looked for in snapshots from before the loss was accepted', async () => {
    const { fixture } = await createHourlyCluster();
    await takeHourly(fixture, [archiveWith(100), archiveWith(3)]);
    const { loop, stop } = startLoopWithRetention(fixture);
    await fixture.clock.advance(MINUTE_MS);
    await loop.accept('aws', { what: 'mass-deletion', confirm: 'all' });
    await stop();
    await takeHourly(fixture, [archiveWith(3), archiveWith(3)]);
    expect(lossesIn(fixture)).toEqual([]);
  });

  it('is still looked for in those snapshots at a destination where nothing was accepted', async () => {
    const clock = new FakeClock();
    const storages = ['aws', 'other'].map((name) => new MemoryStorage({ name, now: () => clock.now() }));
    const destinations = storages.map((storage) => destinationOf(storage));
    const fixture = await createClusterFixture(destinations, { clock });
    await takeHourly(fixture, [archiveWith(100, 100), archiveWith(3, 100)]);
    const { loop, stop } = startLoopWithRetention(fixture);
    await clock.advance(MINUTE_MS);
    await loop.accept('aws', { what: 'mass-deletion', confirm: 'all' });
    await stop();
    await takeHourly(fixture, [archiveWith(3, 60), archiveWith(3, 40)]);
    expect(lossesIn(fixture)).toEqual([`13:00 ${OTHER_MOUNT} 100 > 40`, `12:00 ${MOUNT} 100 > 3`]);
  });

  it.each([
    { what: 'is not looked for across a restore', restored: 30, isRecorded: true, losses: [] },
    {
      what: 'is found after a safety snapshot alone',
      restored: 30,
      isRecorded: false,
      losses: ['13:00 100 > 30'],
    },
    {
      what: 'is found between a restore and its record',
      restored: 3,
      isRecorded: true,
      losses: ['12:00 30 > 3'],
    },
  ])('$what', async ({ restored, isRecorded, losses }) => {
    const { aws, fixture } = await createHourlyCluster();
    await takeHourly(fixture, [archiveWith(30), archiveWith(100)]);
    const [source] = snapshotNamesIn(aws);
    const { snapshots, stop } = startLoopWithRetention(fixture);
    await fixture.clock.advance(MINUTE_MS);
    addSnapshot(aws, fixture.clock.now(), { reason: 'before a restore' });
    fixture.vault.archive = archiveWith(restored);
    await fixture.clock.advance(5 * MINUTE_MS);
    await snapshots.request(isRecorded ? 'after a restore' : 'on request', { ms: HOUR_MS, also: [source!] });
    await fixture.clock.advance(MINUTE_MS);
    await stop();
    expect(lossesIn(fixture).map((line) => line.replace(` ${MOUNT}`, ''))).toEqual(losses);
  });

  it('is still reported after someone has deleted that snapshot', async () => {
    const { aws, fixture } = await createHourlyCluster();
    await takeHourly(fixture, [archiveWith(100), archiveWith(3)]);
    const [heldName] = snapshotNamesIn(aws);
    for (const key of [...aws.objects.keys()]) if (key.includes(heldName!)) aws.objects.delete(key);
    await takeHourly(fixture, [archiveWith(3)]);
    expect(topicsOf(fixture)).toEqual(['missing', 'mass_deletion']);
  });

  it('is not reported again after the snapshot that you have accepted was deleted', async () => {
    const { aws, fixture } = await createHourlyCluster();
    await takeHourly(fixture, [archiveWith(100), archiveWith(100), archiveWith(3)]);
    expect(topicsOf(fixture)).toEqual(['mass_deletion']);
    const { loop, stop } = startLoop(fixture);
    await fixture.clock.advance(MINUTE_MS);
    await loop.accept('aws', { what: 'mass-deletion', confirm: 'all' });
    await fixture.clock.advance(MINUTE_MS);
    await stop();
    const [, heldName] = snapshotNamesIn(aws);
    for (const key of [...aws.objects.keys()]) if (key.includes(heldName!)) aws.objects.delete(key);
    await takeHourly(fixture, [archiveWith(3)]);
    expect(topicsOf(fixture)).not.toContain('mass_deletion');
  });

  it('is found later if earlier manifests cannot be read, and the new snapshot is still stored', async () => {
    const { aws, fixture } = await createHourlyCluster();
    await takeHourly(fixture, [archiveWith(100)]);
    const read = aws.read.bind(aws);
    aws.read = (key, signal) => {
      if (key.endsWith('.json')) throw new Error('a bug in a library');
      return read(key, signal);
    };
    fixture.vault.archive = archiveWith(3);
    const { snapshots, stop } = startLoop(fixture);
    await snapshots.request();
    aws.read = read;
    await stop();
    expect(snapshotTimesIn(aws)).toHaveLength(2);
    await takeHourly(fixture, [archiveWith(3)]);
    expect(lossesIn(fixture)).toEqual([`12:00 ${MOUNT} 100 > 3`]);
  });

  /** Refuses all new catalogs, and returns the function that ends this. */
  function refuseCatalogs(storage: MemoryStorage): () => void {
    storage.step = async (step, key) => {
      if (step === 'open' && key.includes('catalog-')) throw new SnapshotError('storage_denied', 'denied');
    };
    return () => {
      storage.step = async () => undefined;
    };
  }

  it('is reported while the catalog cannot be stored, and is recorded afterwards', async () => {
    const { aws, fixture } = await createHourlyCluster();
    await takeHourly(fixture, [archiveWith(100)]);
    const repair = refuseCatalogs(aws);
    await takeHourly(fixture, [archiveWith(3)]);
    expect(topicsOf(fixture)).toContain('mass_deletion');
    repair();
    await takeHourly(fixture, [archiveWith(100)]);
    expect(lossesIn(fixture)).toEqual([`12:00 ${MOUNT} 100 > 3`]);
  });

  /** Takes one snapshot, and adds a newer catalog with these changes, which is unreadable until the repair. */
  async function createClusterWithArchivedCatalog(changes: Partial<Catalog> = {}) {
    const clock = new FakeClock();
    const aws = new MemoryStorage({ name: 'aws', now: () => clock.now() });
    const destination = destinationOf(aws, { retain: { ...KEEP_ALL, last: 1 } });
    const fixture = await createClusterFixture([destination], { clock });
    await takeHourly(fixture, [archiveWith(100)]);

    const first = aws.objects.get(`snaps/manifests/${catalogName(1)}`)!;
    const archived = { ...JSON.parse(first.bytes.toString()), revision: 2, ...changes };
    const archivedKey = `snaps/manifests/${catalogName(2)}`;
    aws.objects.set(archivedKey, { ...first, bytes: Buffer.from(JSON.stringify(archived)) });
    const read = aws.read.bind(aws);
    aws.read = (key, signal) => {
      if (key === archivedKey) throw new SnapshotError('object_cold', 'archived');
      return read(key, signal);
    };
    const repair = () => {
      aws.read = read;
    };
    return { aws, fixture, repair };
  }

  it('stays and is reported while the catalog cannot be read, and is recorded afterwards', async () => {
    const { aws, fixture, repair } = await createClusterWithArchivedCatalog();
    await takeHourly(fixture, [archiveWith(120), archiveWith(3), archiveWith(3)]);
    expect(snapshotTimesIn(aws)).toHaveLength(4);
    expect(topicsOf(fixture).sort()).toEqual(['mass_deletion', 'unreadable']);

    repair();
    await takeHourly(fixture, [archiveWith(3)]);
    expect(lossesIn(fixture)).toEqual([`13:00 ${MOUNT} 120 > 3`]);
    expect(snapshotTimesIn(aws)).toEqual(['2026-03-01T13:00', '2026-03-01T16:00']);
    expect(topicsOf(fixture)).toEqual(['mass_deletion']);
  });

  it('is still reported when a new node finds an old acceptance in the repaired catalog', async () => {
    const { fixture, repair } = await createClusterWithArchivedCatalog({
      deletion_accepted_at: '2026-01-01T00:00:00.000Z',
    });
    fixture.state = initialState(fixture.cluster);
    await takeHourly(fixture, [archiveWith(120), archiveWith(3)]);
    repair();
    // Retention does not run here, because it would find the deletion again.
    await runFor(fixture, 2 * HOUR_MS);
    expect(fixture.state.destinations[0]?.catalog?.revision).toBe(2);
    expect(topicsOf(fixture)).toEqual(['mass_deletion']);
  });

  it('is not reported again if it is accepted right after a late repair of the catalog', async () => {
    const { fixture, repair } = await createClusterWithArchivedCatalog();
    await takeHourly(fixture, [archiveWith(120), ...Array(27).fill(archiveWith(3))]);
    repair();
    const { loop, stop } = startLoop(fixture, []);
    await fixture.clock.advance(MINUTE_MS);
    await loop.accept('aws', { what: 'mass-deletion', confirm: 'all' });
    await stop();
    await takeHourly(fixture, [archiveWith(3)]);
    expect(topicsOf(fixture)).toEqual([]);
  });

  it('is found across a break, which is also reported while the catalog cannot be stored', async () => {
    const { aws, fixture } = await createHourlyCluster();
    await takeHourly(fixture, [archiveWith(100)]);
    refuseCatalogs(aws);
    addSnapshot(aws, new Date('2026-03-01T12:10:00Z'), { raft_index: 1 });
    await takeHourly(fixture, [archiveWith(3)]);
    expect(topicsOf(fixture)).toContain('mass_deletion');
    expect(buildStatus([fixture.state], fixture.clock.now()).clusters[0]?.notes).toContainEqual(
      expect.stringContaining('Retention keeps the earlier snapshots'),
    );
  });

  it('is found in any of several new snapshots, even if the engine was filled again', async () => {
    const { aws, fixture } = await createHourlyCluster();
    await takeHourly(fixture, [archiveWith(100)]);
    addSnapshot(aws, new Date('2026-03-01T12:10:00Z'), { records: { [MOUNT]: 3 } });
    await takeHourly(fixture, [archiveWith(100)]);
    expect(lossesIn(fixture)).toEqual([`12:00 ${MOUNT} 100 > 3`]);
  });

  it.each([
    { what: 'a second deletion after a recovery', counts: [100, 3, 100, 3], since: '14:00' },
    { what: 'a later deletion of the rest', counts: [100, 40, 40, 3], since: '14:00' },
    { what: 'one slow deletion', counts: [100, 60, 40, 25, 3], since: '12:00' },
  ])('dates the problem, so that only a new deletion updates the alert: $what', async ({ counts, since }) => {
    const { fixture } = await createHourlyCluster();
    await takeHourly(
      fixture,
      counts.map((count) => archiveWith(count)),
    );
    const problems = findProblems(fixture.state, fixture.clock.now());
    expect(problems.map((problem) => problem.since.slice(11, 16))).toEqual([since]);
  });

  it('keeps its manifest while it is missing, so that it is verified when it comes back', async () => {
    const clock = new FakeClock();
    const aws = new MemoryStorage({ name: 'aws', now: () => clock.now() });
    const destination = destinationOf(aws, { retain: { ...KEEP_ALL, last: 2 } });
    const fixture = await createClusterFixture([destination], { clock });
    await takeHourly(fixture, [archiveWith(100), archiveWith(3)]);
    const [key, object] = [...aws.objects].find(([candidate]) => candidate.endsWith('.snap'))!;
    aws.objects.delete(key);
    await takeHourly(fixture, [archiveWith(3)]);
    aws.objects.set(key, object);
    await takeHourly(fixture, [archiveWith(3)]);
    expect(topicsOf(fixture)).toEqual(['mass_deletion']);
  });

  it('stays if another host runs "prune"', async () => {
    const host = await createCliFixture({ settings: { retain: 2, cluster: { id: 'id-1' } } });
    for (const hours of [4, 3, 2, 1]) await host.put(hours);
    // This catalog is what the daemon writes when it detects the loss.
    const losses = [{ name: nameHoursAgo(4), mount: 'secret/', before: 900, after: 30 }];
    const catalog = {
      ...newCatalog('local'),
      record: 'catalog',
      revision: 1,
      files: [nameHoursAgo(4)],
      losses,
    };
    await writeFile(join(host.folderOf('local'), 'manifests', catalogName(1)), JSON.stringify(catalog));
    expect((await host.call(['prune'])).code).toBe(0);
    expect(await host.stored()).toContain(nameHoursAgo(4));
  });
});
