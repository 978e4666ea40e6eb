// The *catalog* is a file at each destination that lists which files must exist there, and which snapshots
// retention must keep. These tests run the loops of several nodes against one bucket in memory, with a fake
// Vault and a fake clock. The clock starts on 2026-03-01 at 12:00, and the leader takes a snapshot every
// hour.

import { describe, expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../src/base/async/timeout.ts';
import { baseName } from '../../../src/base/object-key.ts';
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../../src/base/units.ts';
import { KEEP_ALL } from '../../../src/configuration/keys/retention.ts';
import type { Catalog } from '../../../src/core/catalog/catalog.ts';
import type { Destination } from '../../../src/core/cluster/cluster.ts';
import type { Task } from '../../../src/core/cluster/jobs/job.ts';
import { planPrune, runRetention } from '../../../src/core/cluster/jobs/retention-job.ts';
import type { DestinationState } from '../../../src/core/cluster/state/cluster-state.ts';
import { renderManifest } from '../../../src/core/snapshot/manifest.ts';
import { catalogName, drillRecordName, revisionOf } from '../../../src/core/snapshot/name.ts';
import { type RecordType, Signatures } from '../../../src/core/snapshot/signature.ts';
import { SnapshotError } from '../../../src/errors.ts';
import { describeExtraRetention } from '../../../src/monitoring/problems/notes.ts';
import { findProblems } from '../../../src/monitoring/problems/problems.ts';
import { FakeClock } from '../../support/fakes/fake-clock.ts';
import { EXAMPLE_FACTS, LEADER, STANDBY } from '../../support/fakes/fake-vault.ts';
import { MemoryStorage } from '../../support/fakes/memory-storage.ts';
import { buildArchive, initializedVaultEntries } from '../../support/fixtures/archive.ts';
import {
  addSnapshot,
  CLUSTER_ID,
  type ClusterFixture,
  checkNow,
  createClusterFixture,
  destinationOf,
  snapshotNamesIn,
  snapshotTimesIn,
  startLoop,
  startLoopWithRetention,
} from '../../support/fixtures/cluster-fixture.ts';
import { exampleDrillRecord } from '../../support/fixtures/manifest.ts';
import { createKeyPair } from '../../support/fixtures/signing-keys.ts';

const keepLast = (count: number) => ({ retain: { ...KEEP_ALL, last: count } });
const DENIED = new SnapshotError('storage_denied', 'no such right');
const IN_ARCHIVE_TIER = new SnapshotError('object_cold', 'is in an archive tier');

/** Makes each read of the affected keys fail with this error. */
function failReading(aws: MemoryStorage, error: SnapshotError, isAffected: (key: string) => boolean): void {
  aws.step = async (step, key) => {
    if (step === 'read' && isAffected(key)) throw error;
  };
}

/** Builds an archive with one secrets engine that has this many secrets. */
function archiveWithSecrets(secrets: number): Buffer {
  const mount = '9c8a5f2e-0000-4000-8000-000000000001';
  const records = Array.from({ length: secrets }, (_, index) => ({
    key: `logical/${mount}/${index}`,
    value: 'x',
  }));
  return buildArchive({ entries: [...initializedVaultEntries(), ...records] });
}

/** Returns the record type under which a file is signed. */
function recordTypeOf(file: string, content: object): RecordType {
  if (file.startsWith('drill-') || ('record' in content && content.record === 'drill')) return 'drill';
  return file.startsWith('catalog-') ? 'catalog' : 'marker';
}

/** Creates a leader and a standby that share the bucket `aws`. `changes` applies to their destination. */
async function createCluster(changes: Partial<Destination> = {}, isSigned = false) {
  const clock = new FakeClock();
  const aws = new MemoryStorage({ name: 'aws', now: () => clock.now() });
  const { signingKey } = createKeyPair();
  const signatures = isSigned ? new Signatures({ cluster: 'prod', signingKey }) : undefined;

  /**
   * Creates a node with an empty state. `vault-0` is the leader, `watcher` has no Vault, and all others are
   * standbys.
   */
  const addNode = async (node: string, storage = aws) => {
    const destinations = [destinationOf(storage, { signatures, ...changes })];
    const fixture = await createClusterFixture(destinations, {
      clock,
      node,
      ...(node === 'watcher' && { vault: undefined }),
    });
    if (node !== 'vault-0') fixture.vault.leaderships = [STANDBY];
    return fixture;
  };

  /** Stores a JSON file in manifests/, with a signature if there is a signer. */
  const putRecord = async (file: string, content: object, signer = signatures) => {
    const signed = await signer?.sign(recordTypeOf(file, content), { ...content });
    const bytes = renderManifest(signed ?? content);
    aws.objects.set(`snaps/manifests/${file}`, { bytes, modifiedAt: clock.now() });
  };

  const leader = await addNode('vault-0');
  const standby = await addNode('vault-1');
  return { clock, aws, leader, standby, addNode, put: putRecord };
}

/** Until the last hour of a run of days, the daemons only wake this often, which saves thousands of checks. */
const LONG_RUN_STEP_MS = 15 * MINUTE_MS;

/** Starts the daemons of these nodes, advances their shared clock by `ms`, and stops them again. */
async function runDaemons(fixtures: readonly ClusterFixture[], ms: number): Promise<void> {
  const { clock } = fixtures[0]!;
  const daemons = fixtures.map((fixture) =>
    fixture.cluster.vault ? startLoopWithRetention(fixture) : startLoop(fixture, []),
  );
  const longSteps = ms < DAY_MS ? 0 : Math.floor((ms - HOUR_MS) / LONG_RUN_STEP_MS);
  for (let step = 0; step < longSteps; step++) {
    await clock.advance(0, fixtures.length);
    clock.finish(LONG_RUN_STEP_MS);
  }
  await clock.advance(ms - longSteps * LONG_RUN_STEP_MS, fixtures.length);
  for (const { stop } of daemons) await stop();
}

/** Runs `prune` on a node, and returns the catalog that it has stored. */
async function prune({ cluster, state }: ClusterFixture): Promise<Catalog | undefined> {
  let recorded: DestinationState | undefined;
  const record: Task['record'] = (_, change) => {
    recorded = change({ ...state.destinations[0]!, catalog: undefined });
  };
  await runRetention(cluster, cluster.destinations[0]!, state, { record }, NEVER_ABORTED);
  return recorded?.catalog;
}

/** Returns the sorted topics of the problems that a node reports. */
const topicsOf = ({ state, clock }: ClusterFixture) =>
  findProblems(state, clock.now())
    .map(({ topic }) => topic)
    .sort();

const catalogsIn = ({ objects }: MemoryStorage) =>
  [...objects.keys()].filter((key) => key.includes('/catalog-')).sort();

const revisionsIn = (storage: MemoryStorage) =>
  catalogsIn(storage).map((key) => revisionOf(key.replace('snaps/manifests/', '')));

const revisionKnownTo = ({ state }: ClusterFixture) => state.destinations[0]?.catalog?.revision;

/** Returns the times of the stored snapshots without their dates, such as "13:00". */
const timesOfDayIn = (storage: MemoryStorage) => snapshotTimesIn(storage).map((time) => time.slice(11));

/** Deletes all objects whose key contains this text. */
function deleteMatching({ objects }: MemoryStorage, keyPart: string): void {
  for (const key of [...objects.keys()]) if (key.includes(keyPart)) objects.delete(key);
}

/**
 * Creates a cluster with three problems: Vault has lost most of its secrets, the snapshot `lost` is missing,
 * and the drill record `drill` is missing. `pinned` is the last snapshot from before the mass deletion.
 */
async function createDamagedCluster(isSigned: boolean) {
  const cluster = await createCluster({}, isSigned);
  const { clock, aws, leader, standby, put: putRecord } = cluster;
  const times = [3, 2, 1].map((hours) => new Date(clock.now().getTime() - hours * HOUR_MS));
  const drills = times.map(drillRecordName);
  for (const [index, file] of drills.entries()) await putRecord(file, exampleDrillRecord(times[index]!));

  leader.vault.archive = archiveWithSecrets(100);
  await runDaemons([leader, standby], 0.5 * HOUR_MS);
  leader.vault.archive = archiveWithSecrets(3);
  await runDaemons([leader, standby], 3 * HOUR_MS);

  const [pinned = '', lost = ''] = snapshotNamesIn(aws);
  aws.objects.delete(`snaps/${lost}`);
  deleteMatching(aws, drills[1]!);
  await runDaemons([leader, standby], 20 * MINUTE_MS);
  return { ...cluster, pinned, lost, drill: drills[1]! };
}

/** The topics of the three problems from `createDamagedCluster`. */
const ALL_TOPICS = ['drill_records', 'mass_deletion', 'missing'];

describe.each([true, false])('with signatures: %s', (isSigned) => {
  it('resolves an alert on all nodes if one of them accepts it, and no other alert', async () => {
    const { clock, leader, standby, lost, drill } = await createDamagedCluster(isSigned);
    expect([leader, standby].map(topicsOf)).toEqual([ALL_TOPICS, ALL_TOPICS]);
    const daemons = [leader, standby].map(startLoopWithRetention);
    await clock.advance(MINUTE_MS, 2);
    const { loop } = daemons[1]!;

    const missing = await loop.accept('aws', { what: 'missing', confirm: 'all' });
    expect(missing.items).toEqual([`${lost} is missing`, `${drill} is missing`]);
    await clock.advance(5 * MINUTE_MS, 2);
    expect([leader, standby].map(topicsOf)).toEqual([['mass_deletion'], ['mass_deletion']]);

    const deletion = await loop.accept('aws', { what: 'mass-deletion', confirm: 'all' });
    expect(deletion.items).toEqual([expect.stringContaining('lost 97 of 100')]);
    for (const ms of [15 * MINUTE_MS, 2 * HOUR_MS]) {
      await clock.advance(ms, 2);
      expect([leader, standby].map(topicsOf)).toEqual([[], []]);
    }
    for (const { stop } of daemons) await stop();
  });

  it('reports everything on new nodes, after a lost state directory, and under another name', async () => {
    const { aws, addNode } = await createDamagedCluster(isSigned);
    const renamed = new MemoryStorage({ name: 's3', objects: aws.objects });
    const nodes = [await addNode('vault-0'), await addNode('watcher'), await addNode('vault-2', renamed)];
    for (const node of nodes) {
      await checkNow(node);
      expect(topicsOf(node)).toEqual(ALL_TOPICS);
    }
  });

  it('stores the catalog again after someone has deleted it', async () => {
    const { aws, leader, standby, addNode } = await createDamagedCluster(isSigned);
    deleteMatching(aws, '/catalog-');
    await runDaemons([leader, standby], HOUR_MS);
    const newNode = await addNode('vault-2');
    await checkNow(newNode);
    expect([leader, standby, newNode].map(topicsOf)).toEqual([ALL_TOPICS, ALL_TOPICS, ALL_TOPICS]);
  });
});

describe('an attacker who can write to a destination with signatures', () => {
  it('changes nothing with a catalog that is unsigned, old, or from another destination', async () => {
    const { aws, leader, standby, clock, put: putRecord } = await createDamagedCluster(true);
    const { catalog } = leader.state.destinations[0]!;
    const emptyCatalog = {
      ...catalog!,
      record: 'catalog',
      files: [],
      losses: [],
      missing_accepted_at: clock.now().toISOString(),
    };
    const untrustedSigner = new Signatures({ cluster: 'prod', signingKey: createKeyPair().signingKey });

    await putRecord(catalogName(1), { ...emptyCatalog, revision: 1 });
    await putRecord(catalogName(50), { ...emptyCatalog, revision: 1 });
    await putRecord(catalogName(51), { ...emptyCatalog, revision: 51, id: 'other', destination: 'gcp' });
    await putRecord(catalogName(52), { ...emptyCatalog, revision: 52, record: 'drill' });
    await putRecord(
      catalogName(catalog!.revision + 1),
      { ...emptyCatalog, revision: catalog!.revision + 1 },
      untrustedSigner,
    );

    for (const ms of [5 * MINUTE_MS, 2 * HOUR_MS]) {
      await runDaemons([leader, standby], ms);
      expect([leader, standby].map(topicsOf)).toEqual([ALL_TOPICS, ALL_TOPICS]);
    }
    expect(catalogsIn(aws)).toHaveLength(2);
  });

  it('cannot suppress an alert by corrupting the manifests first, or by adding files', async () => {
    const { aws, leader, clock } = await createCluster(keepLast(9), true);
    await runDaemons([leader], 2.5 * HOUR_MS);
    const [victim = ''] = snapshotNamesIn(aws);
    const junk = { bytes: Buffer.from('{}'), modifiedAt: clock.now() };
    aws.objects.set(`snaps/manifests/${victim}.json`, junk);
    await runDaemons([leader], HOUR_MS);
    deleteMatching(aws, victim);
    for (let ms = 1; ms < 12; ms++)
      aws.objects.set(`snaps/raft_snapshot-${+clock.now() - ms}000000.snap`, junk);
    await runDaemons([leader], HOUR_MS);
    expect(leader.state.destinations[0]?.missing).toEqual([victim]);
  });

  it('cannot silence a watcher by deleting everything, even if the leader has no state', async () => {
    const { aws, leader, clock, addNode } = await createCluster({}, true);
    const watcher = await addNode('watcher');
    await runDaemons([leader, watcher], 2.5 * HOUR_MS);
    aws.objects.clear();
    const newNode = await addNode('vault-0');
    await runDaemons([newNode], 5 * HOUR_MS);
    await runDaemons([watcher], MINUTE_MS);
    expect(watcher.state.destinations[0]?.missing).toHaveLength(3);
    const { loop, stop } = startLoop(watcher, []);
    await clock.advance(MINUTE_MS);
    await loop.accept('aws', { what: 'missing', confirm: 'all' });
    await stop();
    await runDaemons([watcher], MINUTE_MS);
    expect(topicsOf(watcher)).toEqual([]);
  });
});

describe.each([true, false])('junk named like a catalog, with signatures: %s', (isSigned) => {
  /** Runs a leader until it has stored revision 1, and then adds junk with the names of these revisions. */
  async function addJunk(revisions: readonly number[]) {
    const cluster = await createCluster({}, isSigned);
    const { aws, leader, standby, clock } = cluster;
    await runDaemons([leader, standby], 0.5 * HOUR_MS);
    const junk = { bytes: Buffer.from('{}'), modifiedAt: clock.now() };
    const keys = revisions.map((revision) => `snaps/manifests/${catalogName(revision)}`);
    for (const key of keys) aws.objects.set(key, junk);
    return { ...cluster, keys };
  }

  it('does not raise the revision', async () => {
    const { aws, leader } = await addJunk([900_000, 1_800_000, 9_999_999_999]);
    await runDaemons([leader], HOUR_MS);
    expect(revisionsIn(aws)).toEqual([1, 2]);
  });

  it('does not block the next revision, even if it cannot be deleted', async () => {
    const { aws, leader, standby, keys } = await addJunk([2, 3, 4, 5, 500]);
    for (const key of keys) aws.locked.add(key);
    await runDaemons([leader, standby], 2 * HOUR_MS);
    expect([leader, standby].map(revisionKnownTo)).toEqual([7, 7]);
    expect([leader, standby].map(topicsOf)).toEqual([[], []]);
  });

  it('does not block the next revision if it appears during each upload', async () => {
    const { aws, leader, clock } = await addJunk([]);
    let remaining = 5;
    aws.step = async (step, key) => {
      if (step === 'open' && key.includes('/catalog-') && remaining-- > 0)
        aws.objects.set(key, { bytes: Buffer.from('{}'), modifiedAt: clock.now() });
    };
    expect(await prune(leader)).toMatchObject({ revision: 7 });
  });

  it('is not mistaken for old revisions that cannot be deleted', async () => {
    const { aws, leader, put: putRecord } = await addJunk([]);
    await runDaemons([leader], 11 * HOUR_MS);
    for (let revision = 1; revision <= 10; revision++) await putRecord(catalogName(revision), {});
    await runDaemons([leader], HOUR_MS);
    expect(revisionsIn(aws)).toEqual([12, 13]);
  });

  it('is only downloaded once', async () => {
    const { aws, standby, keys } = await addJunk([500]);
    await runDaemons([standby], 10 * MINUTE_MS);
    expect(aws.steps.splice(0)).toContain(`read ${keys[0]}`);
    await runDaemons([standby], 10 * MINUTE_MS);
    expect(aws.steps).toContain('list snaps/manifests/');
    expect(aws.steps).not.toContain(`read ${keys[0]}`);
  });

  it('is removed even if there is too much of it to read at once', async () => {
    const { aws, leader, standby } = await addJunk(Array.from({ length: 115 }, (_, index) => 500 + index));
    await runDaemons([leader, standby], 2 * HOUR_MS);
    expect(revisionsIn(aws)).toEqual([2, 3]);
    expect([leader, standby].map(topicsOf)).toEqual([[], []]);
  });

  it('does not hide missing snapshots if it makes the catalog unreadable', async () => {
    const { aws, leader, standby, clock, keys } = await addJunk([500]);
    failReading(aws, IN_ARCHIVE_TIER, (key) => keys.includes(key));
    const [lost = ''] = snapshotNamesIn(aws);
    deleteMatching(aws, lost);
    await runDaemons([leader, standby], 20 * MINUTE_MS);
    expect([leader, standby].map(({ state }) => state.destinations[0]?.missing)).toEqual([[lost], [lost]]);
    expect(findProblems(standby.state, clock.now())).toMatchObject([
      { topic: 'missing', fix: expect.stringContaining('retention on another node') },
      { topic: 'unreadable' },
    ]);
  });

  it('does not raise the revision to its end if you accept that it is unreadable', async () => {
    const { aws, leader, clock, keys } = await addJunk([9_999_999_999]);
    failReading(aws, IN_ARCHIVE_TIER, (key) => keys.includes(key));
    const { loop, stop } = startLoopWithRetention(leader);
    await clock.advance(MINUTE_MS);
    await loop.accept('aws', { what: 'missing', confirm: 'all' });
    await stop();
    expect(revisionsIn(aws)).toEqual([1, 2]);
  });
});

it('reports missing snapshots although forged files look as if the leader had a new signing key', async () => {
  const { aws, leader, standby, clock, put: putRecord } = await createCluster({}, true);
  await runDaemons([leader, standby], 2.5 * HOUR_MS);
  const lost = snapshotNamesIn(aws).slice(0, 2);
  const forger = new Signatures({ cluster: 'prod', signingKey: createKeyPair().signingKey });
  await putRecord(catalogName(4), { ...leader.state.destinations[0]!.catalog!, revision: 4 }, forger);
  addSnapshot(aws, clock.now());
  for (const name of lost) deleteMatching(aws, name);

  await runDaemons([leader, standby], 20 * MINUTE_MS);

  for (const node of [leader, standby]) {
    expect(node.state.destinations[0]?.missing).toEqual(lost.toReversed());
    expect(topicsOf(node)).toEqual(['missing', 'unreadable', 'unsigned']);
  }
});

describe('junk at a destination with signatures', () => {
  const addJunk = ({ objects }: MemoryStorage, key: string, modifiedAt: Date) =>
    objects.set(`snaps/${key}`, { bytes: Buffer.from('{}'), modifiedAt });

  // S3 answers with status 400 if the attacker has encrypted the object with their own key (SSE-C).
  it.each([
    catalogName(500),
    'raft_snapshot-1700000000000000000.snap.json',
    'drill-20260301T120000Z-aaaaaa.json',
  ])('does not hide a missing snapshot if the server refuses to send %s', async (file) => {
    const { aws, leader, standby, clock } = await createCluster({}, true);
    await runDaemons([leader, standby], 2.5 * HOUR_MS);
    const [lost = ''] = snapshotNamesIn(aws);
    deleteMatching(aws, lost);
    addJunk(aws, 'raft_snapshot-1700000000000000000.snap', clock.now());
    addJunk(aws, `manifests/${file}`, clock.now());
    const error = new SnapshotError('storage_misconfigured', 'InvalidArgument: provide the customer key');
    failReading(aws, error, (key) => key.endsWith(file));
    await runDaemons([leader, standby], HOUR_MS);
    expect(standby.state.destinations[0]?.missing).toEqual([lost]);
  });

  it('does not make real drill records count as missing', async () => {
    const { aws, leader, standby, clock, put: putRecord } = await createCluster({}, true);
    await putRecord(drillRecordName(clock.now()), exampleDrillRecord(clock.now()));
    await runDaemons([leader, standby], 2.5 * HOUR_MS);
    for (let ageMs = 0; ageMs < 10; ageMs++)
      addJunk(aws, `manifests/${drillRecordName(new Date(clock.now().getTime() - ageMs))}`, clock.now());
    await runDaemons([leader, standby], HOUR_MS);
    expect([leader, standby].map(topicsOf)).toEqual([[], []]);
  });
});

it('reads a rejected catalog again after the file with the signing key was replaced', async () => {
  const clock = new FakeClock();
  const aws = new MemoryStorage({ name: 'aws', now: () => clock.now() });
  const [oldKey, newKey] = [createKeyPair().signingKey, createKeyPair().signingKey];
  const keyFiles = [oldKey, oldKey];
  const addNode = async (index: number) => {
    const signingKey = { origin: 'file', read: () => keyFiles[index]!.read() };
    const signatures = new Signatures({ cluster: 'prod', signingKey });
    return await createClusterFixture([destinationOf(aws, { signatures })], {
      clock,
      node: `vault-${index}`,
    });
  };
  const [first, second] = [await addNode(0), await addNode(1)];
  second.vault.leaderships = [STANDBY];
  await runDaemons([first, second], 2.5 * HOUR_MS);
  keyFiles[0] = newKey;
  await runDaemons([first, second], 2 * HOUR_MS);
  keyFiles[1] = newKey;
  first.vault.leaderships = [STANDBY];
  second.vault.leaderships = [LEADER];
  await runDaemons([first, second], 5 * HOUR_MS);
  expect(topicsOf(second)).not.toContain('unreadable');
});

describe('a forged catalog with the highest revision, without signatures,', () => {
  async function forgeCatalog(changes: Partial<Catalog> = {}) {
    const cluster = await createCluster(keepLast(1));
    const { leader, addNode, put: putRecord } = cluster;
    const watcher = await addNode('watcher');
    await runDaemons([leader, watcher], 0.5 * HOUR_MS);
    const forged = { ...leader.state.destinations[0]!.catalog!, revision: 9_999_999_999, ...changes };
    await putRecord(catalogName(forged.revision), { ...forged, record: 'catalog' });
    await runDaemons([watcher], 20 * MINUTE_MS);
    expect(revisionKnownTo(watcher)).toBe(9_999_999_999);
    return { ...cluster, watcher };
  }

  it.each([
    '2026-03-01T12:00:00.000Z',
    '9999-01-01T00:00:00.000Z',
  ])('is forgotten by a watcher once it is gone, if it is dated %s', async (stored_at) => {
    const { aws, leader, watcher } = await forgeCatalog({ stored_at });
    deleteMatching(aws, catalogName(9_999_999_999));
    await runDaemons([leader, watcher], 2 * HOUR_MS);
    expect([revisionKnownTo(watcher), topicsOf(watcher)]).toEqual([3, []]);
  });

  it('makes the leader count from the beginning again, and the watcher follow it', async () => {
    const { aws, leader, watcher } = await forgeCatalog();
    await runDaemons([leader, watcher], 2 * HOUR_MS);
    expect(revisionsIn(aws)).toEqual([2, 3]);
    expect([leader, watcher].map(revisionKnownTo)).toEqual([3, 3]);
    expect([leader, watcher].map(topicsOf)).toEqual([[], []]);
  });
});

describe('a destination that was rolled back', () => {
  async function rollBack(isSigned: boolean) {
    const cluster = await createCluster({}, isSigned);
    const { aws, leader, standby } = cluster;
    await runDaemons([leader, standby], 0.5 * HOUR_MS);
    const earlier = new Map(aws.objects);
    await runDaemons([leader, standby], 3 * HOUR_MS);
    aws.objects.clear();
    for (const [key, object] of earlier) aws.objects.set(key, object);
    return cluster;
  }

  it('is reported even without signatures', async () => {
    const { standby } = await rollBack(false);
    await runDaemons([standby], 20 * MINUTE_MS);
    expect(standby.state.destinations[0]?.missing).toHaveLength(3);
  });

  it('is still reported with signatures after a leader without state has stored a lower revision', async () => {
    const { standby, addNode } = await rollBack(true);
    await runDaemons([await addNode('vault-0'), standby], 20 * MINUTE_MS);
    expect(standby.state.destinations[0]?.missing).toHaveLength(3);
  });
});

it('keeps nothing of a forged manifest that has far more raft nodes than a cluster', async () => {
  const { aws, standby, clock } = await createCluster();
  const createServers = (length: number) =>
    Array.from({ length }, (_, index) => ({
      id: `9c8a5f2e-0000-4000-8000-${String(index).padStart(12, '0')}`,
      address: `vault-${index}.vault-internal.vault.svc.cluster.local:8201`,
      voter: true,
    }));
  addSnapshot(aws, new Date(+clock.now() - MINUTE_MS), { raft_servers: createServers(50) });
  addSnapshot(aws, clock.now(), { raft_servers: createServers(1000) });
  const [forged, real] = (await checkNow(standby)).destinations[0]!.snapshots;
  expect([forged?.state, forged?.manifest, real?.state]).toEqual(['suspicious', undefined, 'verified']);
});

it('refuses an acceptance before the first check, which would lose it', async () => {
  const { loop, stop } = startLoop((await createCluster()).leader);
  await expect(loop.accept('aws', { what: 'missing' })).rejects.toThrow('aws was not checked yet');
  await stop();
});

describe('a missing snapshot', () => {
  it('is reported until retention would have deleted it, unlike those that retention deletes', async () => {
    const { aws, leader, standby } = await createCluster(keepLast(3));
    await runDaemons([leader, standby], 5.5 * HOUR_MS);
    expect([leader, standby].map(topicsOf)).toEqual([[], []]);
    deleteMatching(aws, snapshotNamesIn(aws).at(-2)!);
    await runDaemons([leader, standby], HOUR_MS);
    expect([leader, standby].map(topicsOf)).toEqual([['missing'], ['missing']]);
    await runDaemons([leader, standby], HOUR_MS);
    expect([leader, standby].map(topicsOf)).toEqual([[], []]);
  });

  it('is still reported after days without "retain", and the fix names "expires_after"', async () => {
    const { aws, leader, clock } = await createCluster();
    await runDaemons([leader], 3.5 * HOUR_MS);
    deleteMatching(aws, snapshotNamesIn(aws)[0]!);
    await runDaemons([leader], 30 * HOUR_MS);
    expect(findProblems(leader.state, clock.now())).toMatchObject([
      { topic: 'missing', level: 'attention', fix: expect.stringContaining('"expires_after"') },
    ]);
  });

  it('is reported with all others if only the latest one is left', async () => {
    const { aws, leader, clock } = await createCluster();
    await runDaemons([leader], 5.5 * HOUR_MS);
    for (const name of snapshotNamesIn(aws).slice(0, -1)) deleteMatching(aws, name);
    await runDaemons([leader], 4 * HOUR_MS);
    expect(findProblems(leader.state, clock.now())).toMatchObject([
      { topic: 'missing', level: 'attention', count: 5 },
    ]);
  });

  it('is reported if it is the oldest one, but younger than "expires_after"', async () => {
    const { aws, leader, clock } = await createCluster({ expiresAfterMs: 30 * DAY_MS });
    await runDaemons([leader], 3.5 * HOUR_MS);
    deleteMatching(aws, snapshotNamesIn(aws)[0]!);
    await runDaemons([leader], 20 * MINUTE_MS);
    expect(findProblems(leader.state, clock.now())).toMatchObject([{ topic: 'missing', level: 'attention' }]);
  });

  it('is not reported if it has expired, in whatever order, unless it is pinned', async () => {
    const { aws, leader, clock } = await createCluster({ expiresAfterMs: 30 * DAY_MS });
    const keep = { until: '2027-01-01T00:00:00.000Z', also: [] };
    const [, expired, kept, young] = [33, 32, 31, 29].map((days) =>
      addSnapshot(aws, new Date(+clock.now() - days * DAY_MS), days === 31 ? { keep } : {}),
    );
    await runDaemons([leader], MINUTE_MS);
    for (const name of [expired, kept, young]) deleteMatching(aws, name!);
    await runDaemons([leader], 2 * HOUR_MS);
    expect(leader.state.destinations[0]?.missing).toEqual([young, kept]);
  });

  it.each([
    {
      when: 'a new rule deletes many old snapshots at once',
      retain: { daily: 30, monthly: 24 },
      expiresAfterMs: 30 * DAY_MS,
      expiredMs: [31, 60, 90, 365].map((days) => days * DAY_MS),
    },
    {
      when: 'a script keeps the last 12',
      retain: {},
      expiresAfterMs: 10 * HOUR_MS,
      expiredMs: [11, 12, 13].map((hours) => hours * HOUR_MS),
    },
    {
      when: 'a rule of 30 days is faster than "within: 30d"',
      retain: { within_ms: 30 * DAY_MS },
      expiresAfterMs: 30 * DAY_MS,
      expiredMs: [30 * DAY_MS - 10 * MINUTE_MS],
    },
  ])('is not reported with "expires_after" if $when', async ({ retain, expiresAfterMs, expiredMs }) => {
    const { aws, leader, clock, addNode } = await createCluster({ retain: { ...KEEP_ALL, ...retain } });
    const watcher = await addNode('watcher');
    const expired = expiredMs.map((ageMs) => addSnapshot(aws, new Date(+clock.now() - ageMs)));
    await runDaemons([leader, watcher], 20 * MINUTE_MS);
    expect(leader.state.destinations[0]?.catalog?.files).toEqual(expect.arrayContaining(expired));

    for (const { cluster } of [leader, watcher]) Object.assign(cluster.destinations[0]!, { expiresAfterMs });
    for (const name of expired) deleteMatching(aws, name);
    await runDaemons([leader, watcher], 20 * MINUTE_MS);
    expect([leader, watcher].map(topicsOf)).toEqual([[], []]);
  });

  it('is not reported if retention deletes it during a listing', async () => {
    const { aws, leader, standby, clock } = await createCluster(keepLast(1));
    await runDaemons([leader, standby], 0.5 * HOUR_MS);
    const slowStorage = new MemoryStorage({ name: 'aws', objects: aws.objects });
    let hasRun = false;
    // While the reader lists the snapshots, the leader takes a new one and deletes the old one.
    slowStorage.step = async (step, key) => {
      if (step !== 'list' || key !== 'snaps/' || hasRun) return;
      hasRun = true;
      await runDaemons([leader], HOUR_MS);
    };
    const reader = await createClusterFixture([destinationOf(slowStorage)], {
      clock,
      vault: undefined,
    });
    expect((await checkNow(reader)).destinations).toMatchObject([{ missing: [], catalog: { revision: 2 } }]);
  });

  it('stays in the catalog if it disappears during an update', async () => {
    const { aws, leader } = await createCluster();
    await runDaemons([leader], 2.5 * HOUR_MS);
    const [first = '', second = ''] = snapshotNamesIn(aws);
    deleteMatching(aws, first);
    // The second snapshot disappears after the update has listed the snapshots, but before it lists the
    // manifests.
    aws.step = async (step, key) => {
      if (step === 'list' && key === 'snaps/manifests/' && aws.steps.includes('list snaps/'))
        deleteMatching(aws, second);
      aws.steps.push(`${step} ${key}`);
    };
    aws.steps.length = 0;
    const catalog = await prune(leader);
    expect([snapshotNamesIn(aws).length, catalog?.files.length]).toEqual([1, 3]);
  });

  it('is reported by a watcher even if the leader cannot store a catalog', async () => {
    const { aws, clock, addNode } = await createCluster();
    const watcher = await addNode('watcher');
    const [lost] = [2, 1].map((minutes) => addSnapshot(aws, new Date(+clock.now() - minutes * MINUTE_MS)));
    await runDaemons([watcher], MINUTE_MS);
    deleteMatching(aws, lost!);
    await runDaemons([watcher], 20 * MINUTE_MS);
    expect(watcher.state.destinations[0]?.missing).toEqual([lost]);
  });
});

describe('an update of the catalog', () => {
  it.each([
    ['open', ['mass_deletion', 'retention']],
    ['read', ['retention']],
  ])('deletes nothing if it fails to %s, and still finds the mass deletion', async (failingStep, topics) => {
    const { aws, leader } = await createCluster(keepLast(1));
    leader.vault.archive = archiveWithSecrets(100);
    await runDaemons([leader], 0.5 * HOUR_MS);
    const [beforeDeletion = ''] = snapshotNamesIn(aws);
    leader.vault.archive = archiveWithSecrets(3);
    const failingKey = failingStep === 'open' ? '/catalog-' : beforeDeletion;
    aws.step = async (step, key) => {
      if (step === failingStep && key.includes(failingKey))
        throw new SnapshotError('storage_unavailable', 'status 503');
    };
    await runDaemons([leader], 2 * HOUR_MS);
    expect([snapshotNamesIn(aws).length, topicsOf(leader)]).toEqual([3, topics]);

    aws.step = async () => undefined;
    await runDaemons([leader], 15 * MINUTE_MS);
    expect([snapshotNamesIn(aws)[0], snapshotNamesIn(aws).length, topicsOf(leader)]).toEqual([
      beforeDeletion,
      2,
      ['mass_deletion'],
    ]);
  });

  it('does not lose an acceptance that another node stores at the same time', async () => {
    const { aws, leader, standby, clock, pinned } = await createDamagedCluster(false);
    const { loop, stop } = startLoopWithRetention(standby);
    await clock.advance(MINUTE_MS);
    let hasAccepted = false;
    // The standby stores its acceptance just as the leader begins to upload its catalog.
    aws.step = async (step, key) => {
      if (step !== 'open' || !key.includes('/catalog-') || hasAccepted) return;
      hasAccepted = true;
      await loop.accept('aws', { what: 'mass-deletion', confirm: 'all' });
    };
    const catalog = await prune(leader);
    await stop();
    expect(catalog).toMatchObject({ losses: [], deletion_accepted_at: expect.any(String) });
    expect(catalog?.files).toContain(pinned);
  });

  it('keeps the snapshots that a manifest pins, even after that manifest is gone', async () => {
    const { aws, leader, clock } = await createCluster(keepLast(1));
    const source = addSnapshot(aws, new Date(+clock.now() - 3 * HOUR_MS));
    const keep = { until: '2026-03-01T15:30:00.000Z', also: [source] };
    const safety = addSnapshot(aws, new Date(+clock.now() - 2 * HOUR_MS), { keep });
    await runDaemons([leader], 0.5 * HOUR_MS);
    deleteMatching(aws, `${safety}.json`);
    await runDaemons([leader], 2 * HOUR_MS);
    expect([snapshotNamesIn(aws).slice(0, -1), topicsOf(leader)]).toEqual([[source, safety], ['missing']]);
    await runDaemons([leader], 2 * HOUR_MS);
    expect([snapshotNamesIn(aws).length, topicsOf(leader)]).toEqual([1, []]);
  });
});

describe('credentials that cannot read', () => {
  const denyReading = (aws: MemoryStorage) => {
    aws.step = async (step) => {
      if (step === 'read' || step === 'stat') throw DENIED;
    };
  };

  it('take one snapshot per interval, and delete none', async () => {
    const { aws, leader, standby, clock } = await createCluster(keepLast(2));
    addSnapshot(aws, new Date(+clock.now() - DAY_MS));
    denyReading(aws);
    await runDaemons([leader, standby], 4.5 * HOUR_MS);
    expect(leader.log.of('snapshot_delivered')).toHaveLength(5);
    expect(timesOfDayIn(aws)).toEqual(['12:00', '12:00', '13:00', '14:00', '15:00', '16:00']);
    expect([leader, standby].map(topicsOf)).toEqual([['unreadable'], ['unreadable']]);
  });

  it('let a new leader continue the schedule, even if a file is dated in the future', async () => {
    const { aws, leader, standby } = await createCluster();
    failReading(aws, DENIED, () => true);
    await runDaemons([leader], 0.5 * HOUR_MS);
    addSnapshot(aws, new Date('2027-01-01T00:00:00Z'));
    standby.vault.leaderships = [LEADER];
    await runDaemons([standby], HOUR_MS);
    expect(snapshotTimesIn(aws)).toEqual(['2026-03-01T12:00', '2026-03-01T13:00', '2027-01-01T00:00']);
  });

  it('name the permission that they lack, store no catalog, and resume retention once they have it', async () => {
    const { aws, leader, standby, clock } = await createCluster(keepLast(2));
    denyReading(aws);
    await runDaemons([leader, standby], 3.5 * HOUR_MS);
    expect(findProblems(leader.state, clock.now())).toMatchObject([
      {
        level: 'attention',
        message:
          'retention is paused, so the destination will fill up: ' +
          'cannot read the catalog and the manifests without the permission s3:GetObject',
      },
    ]);
    expect(catalogsIn(aws)).toEqual([]);
    aws.step = async () => undefined;
    await runDaemons([leader, standby], 20 * MINUTE_MS);
    expect([leader, standby].map(topicsOf)).toEqual([[], []]);
    await runDaemons([leader, standby], HOUR_MS);
    expect(timesOfDayIn(aws)).toEqual(['15:00', '16:00']);
    expect([leader, standby].map(topicsOf)).toEqual([[], []]);
  });

  it('cause no warning about retention if "retain" keeps everything anyway', async () => {
    const { aws, leader, clock } = await createCluster({ retain: KEEP_ALL });
    denyReading(aws);
    await runDaemons([leader], 1.5 * HOUR_MS);
    expect(findProblems(leader.state, clock.now())).toMatchObject([
      { message: 'cannot read the catalog and the manifests without the permission s3:GetObject' },
    ]);
  });

  it('still report that a snapshot of this node is missing, until you accept that', async () => {
    const { aws, leader, clock } = await createCluster();
    denyReading(aws);
    const { loop, stop } = startLoopWithRetention(leader);
    await clock.advance(2.5 * HOUR_MS);
    deleteMatching(aws, snapshotNamesIn(aws)[1]!);
    await clock.advance(20 * MINUTE_MS);
    expect(topicsOf(leader)).toEqual(['missing', 'unreadable']);
    await loop.accept('aws', { what: 'missing', confirm: 'all' });
    await clock.advance(MINUTE_MS);
    await stop();
    expect(topicsOf(leader)).toEqual(['unreadable']);
  });

  it('delete nothing, even with a remembered catalog', async () => {
    const { aws, leader, standby } = await createCluster(keepLast(2));
    await runDaemons([leader, standby], 2.5 * HOUR_MS);
    denyReading(aws);
    await runDaemons([leader, standby], 4 * HOUR_MS);
    expect(timesOfDayIn(aws)).toEqual(['13:00', '14:00', '15:00', '16:00', '17:00', '18:00']);
    expect([leader, standby].map(topicsOf)).toEqual([['unreadable'], ['unreadable']]);
  });
});

describe.each([
  { what: 'is denied', error: DENIED },
  { what: 'is in an archive tier', error: IN_ARCHIVE_TIER },
  { what: 'is not trusted', error: undefined },
])('a catalog that $what', ({ error }) => {
  /**
   * Stores a catalog that pins the snapshot from before a mass deletion, and makes that catalog unusable.
   * Then runs a new leader, which has no state, for three hours.
   */
  async function startNewLeader() {
    const { aws, leader, clock, addNode } = await createCluster(keepLast(1), true);
    leader.vault.archive = archiveWithSecrets(100);
    await runDaemons([leader], 0.5 * HOUR_MS);
    leader.vault.archive = archiveWithSecrets(3);
    await runDaemons([leader], HOUR_MS);

    const catalogs = catalogsIn(aws);
    if (error) {
      failReading(aws, error, (key) => catalogs.includes(key));
    } else {
      for (const key of catalogs) aws.objects.set(key, { bytes: Buffer.from('{}'), modifiedAt: clock.now() });
    }

    const newNode = await addNode('vault-0');
    await runDaemons([newNode], 3 * HOUR_MS);
    return { aws, clock, fresh: newNode, catalogs };
  }

  it('is not replaced, and neither a new leader nor "prune" deletes anything', async () => {
    const { aws, clock, fresh: newNode, catalogs } = await startNewLeader();
    const { cluster, state } = newNode;
    const options = { isRetainConfirmed: true };
    const { pauseReason } = await runRetention(
      cluster,
      cluster.destinations[0]!,
      state,
      options,
      NEVER_ABORTED,
    );

    expect(catalogsIn(aws)).toEqual(catalogs);
    expect(timesOfDayIn(aws)).toEqual(['12:00', '13:00', '14:00', '15:00', '16:00']);
    const problems = findProblems(state, clock.now());
    expect(problems).toMatchObject([
      { topic: 'unreadable', message: expect.stringContaining('the destination will fill up') },
    ]);
    expect(pauseReason?.message).toContain(problems[0]!.message);
    expect(pauseReason?.advice?.includes('accept missing')).toBe(error === undefined);
  });

  it('is only replaced by "accept", and not if a permission is missing', async () => {
    const { aws, clock, fresh: newNode } = await startNewLeader();
    const [{ message = '', fix = '' } = {}] = findProblems(newNode.state, clock.now());
    expect(message.includes('s3:GetObject')).toBe(error === DENIED);
    expect(fix.includes('accept missing')).toBe(error === undefined);
    const { loop, stop } = startLoopWithRetention(newNode);
    await clock.advance(MINUTE_MS);
    await loop.accept('aws', { what: 'missing', confirm: 'all' });
    await clock.advance(MINUTE_MS);
    expect(topicsOf(newNode)).toEqual(error === DENIED ? ['unreadable'] : []);
    await clock.advance(HOUR_MS);
    await stop();
    expect(timesOfDayIn(aws).includes('13:00')).toBe(error === DENIED);
  });

  if (error)
    it('has its pins again as soon as it can be read', async () => {
      const { aws, fresh: newNode } = await startNewLeader();
      aws.step = async () => undefined;
      await runDaemons([newNode], HOUR_MS);
      expect([timesOfDayIn(aws), topicsOf(newNode)]).toEqual([['12:00', '17:00'], ['mass_deletion']]);
    });
});

describe('two nodes that disagree about the catalog', () => {
  it('keep the pins of a new catalog, even if "accept" brings the deleted one back', async () => {
    const { aws, leader, standby, clock, addNode } = await createCluster(keepLast(1));
    leader.vault.archive = archiveWithSecrets(100);
    await runDaemons([leader, standby], 0.5 * HOUR_MS);

    deleteMatching(aws, '/catalog-');
    const newNode = await addNode('vault-0');
    newNode.vault.archive = archiveWithSecrets(100);
    await runDaemons([newNode], HOUR_MS);
    newNode.vault.archive = archiveWithSecrets(3);
    await runDaemons([newNode], DAY_MS + 2 * HOUR_MS);

    const { loop, stop } = startLoopWithRetention(standby);
    await clock.advance(MINUTE_MS);
    await loop.accept('aws', { what: 'missing', confirm: 'all' });
    await stop();

    await runDaemons([newNode, standby], 2 * HOUR_MS);
    expect(snapshotTimesIn(aws)[0]).toBe('2026-03-01T13:00');
    expect([newNode, standby].map(topicsOf)).toEqual([['mass_deletion'], ['mass_deletion']]);
  });

  it('do not replace a catalog that is signed with a key which only the other one knows', async () => {
    const { aws, leader, standby, clock } = await createCluster(keepLast(1), true);
    await runDaemons([leader, standby], 0.5 * HOUR_MS);

    const signatures = new Signatures({ cluster: 'prod', signingKey: createKeyPair().signingKey });
    const rotated = await createClusterFixture([destinationOf(aws, { signatures, ...keepLast(1) })], {
      clock,
    });
    rotated.state = leader.state;
    await runDaemons([rotated], 2 * HOUR_MS);

    const catalogs = catalogsIn(aws);
    standby.vault.leaderships = [LEADER];
    await runDaemons([standby], HOUR_MS);
    expect([catalogsIn(aws), topicsOf(standby)]).toEqual([catalogs, ['unreadable', 'unsigned']]);
  });

  it('continue if one of them gets its first signing key before it has read the latest catalog', async () => {
    const { aws, leader, standby, clock } = await createCluster(keepLast(1));
    await runDaemons([leader, standby], 0.5 * HOUR_MS);
    await runDaemons([leader], HOUR_MS);

    const signatures = new Signatures({ cluster: 'prod', signingKey: createKeyPair().signingKey });
    const signing = await createClusterFixture([destinationOf(aws, { signatures, ...keepLast(1) })], {
      clock,
    });
    signing.state = standby.state;
    await runDaemons([signing], 2 * HOUR_MS);
    expect(topicsOf(signing)).toEqual(['unsigned']);
  });

  it('delete nothing on the node that cannot read it', async () => {
    const { aws, leader, clock, addNode } = await createCluster(keepLast(1));
    const denied = new MemoryStorage({ name: 'aws', objects: aws.objects, now: () => clock.now() });
    failReading(denied, DENIED, () => true);
    const restricted = await addNode('vault-0', denied);
    restricted.vault.archive = archiveWithSecrets(100);
    await runDaemons([restricted], 0.5 * HOUR_MS);

    leader.vault.archive = archiveWithSecrets(3);
    await runDaemons([leader], HOUR_MS);
    await runDaemons([restricted], 2 * HOUR_MS);
    expect(timesOfDayIn(aws)).toEqual(['12:00', '13:00', '13:30', '14:00', '15:00']);
  });
});

describe('files in an archive tier', () => {
  it('do not keep a snapshot that was locked when retention tried to delete it', async () => {
    const { aws, leader, addNode } = await createCluster(keepLast(1));
    await runDaemons([leader], 0.5 * HOUR_MS);
    const [locked = ''] = snapshotNamesIn(aws);
    aws.locked.add(`snaps/${locked}`);
    await runDaemons([leader], 2 * HOUR_MS);

    aws.locked.clear();
    failReading(aws, IN_ARCHIVE_TIER, (key) => key.includes(locked));
    const newNode = await addNode('vault-0');
    await runDaemons([newNode], HOUR_MS);
    expect([snapshotTimesIn(aws), topicsOf(newNode)]).toEqual([['2026-03-01T15:00'], []]);
  });

  it.each([
    'the manifest',
    'the manifest and the marker',
  ])('do not hide damage from a new node: %s', async (archivedFiles) => {
    const { aws, leader, clock, addNode, put: putRecord } = await createCluster(keepLast(3));
    await runDaemons([leader], 2.5 * HOUR_MS);
    const [name = ''] = snapshotNamesIn(aws);
    const error = new SnapshotError('archive_corrupt', 'is damaged');

    await putRecord(`${name}.damaged.json`, { name, at: clock.now().toISOString(), by: 'vault-0', error });
    failReading(aws, IN_ARCHIVE_TIER, (key) =>
      key.includes(archivedFiles === 'the manifest' ? `${name}.json` : name),
    );
    const newNode = await addNode('vault-0');
    await checkNow(newNode);
    expect(topicsOf(newNode)).toEqual(['damaged']);
    await runDaemons([newNode], HOUR_MS);
    expect([snapshotNamesIn(aws).length, topicsOf(newNode)]).toEqual([3, []]);
  });

  it('keep the earlier snapshot for a week if they prevent the check for a mass deletion', async () => {
    const { aws, leader } = await createCluster({
      ...keepLast(1),
      rule: { kind: 'interval', everyMs: DAY_MS },
    });
    await runDaemons([leader], HOUR_MS);
    const [earlier = ''] = snapshotNamesIn(aws);
    failReading(aws, IN_ARCHIVE_TIER, (key) => key.includes(earlier));
    await runDaemons([leader], 7 * DAY_MS);
    expect([snapshotNamesIn(aws)[0], topicsOf(leader)]).toEqual([earlier, []]);
    expect(leader.log.of('records_not_compared')).toMatchObject([{ fields: { name: earlier } }]);
    await runDaemons([leader], DAY_MS);
    expect(snapshotNamesIn(aws)).toHaveLength(1);
  });
});

describe('storing a catalog', () => {
  const WRITE_FAILURE = new SnapshotError('storage_failed', 'failed without a reason');

  it('comes after the deletions if the destination is full', async () => {
    const { aws, leader, standby, clock } = await createCluster(keepLast(2));
    for (const hours of [4, 3, 2, 1]) addSnapshot(aws, new Date(+clock.now() - hours * HOUR_MS));
    aws.step = async (step, key) => {
      if (step === 'open' && key.includes('/catalog-') && snapshotNamesIn(aws).length > 2)
        throw new SnapshotError('storage_no_space', 'full');
    };
    await runDaemons([leader, standby], 0.5 * HOUR_MS);
    expect([snapshotNamesIn(aws).length, catalogsIn(aws).length]).toEqual([2, 1]);
    expect([leader, standby].map(topicsOf)).toEqual([[], []]);
  });

  it.each<[string, (storage: MemoryStorage) => void, number]>([
    ['has no limit, like a bucket', () => undefined, 5],
    ['fails to report its free space', (aws) => (aws.freeSpace = () => Promise.reject(WRITE_FAILURE)), 5],
    ['has free space', (aws) => (aws.freeBytes = 1e9), 5],
    ['has almost no free space', (aws) => (aws.freeBytes = 900_000), 2],
  ])('only lets deletions go first if it fails for lack of space: a destination that %s', async (_what, prepare, count) => {
    const { aws, leader, clock } = await createCluster(keepLast(2));
    for (const hours of [4, 3, 2, 1]) addSnapshot(aws, new Date(+clock.now() - hours * HOUR_MS));
    prepare(aws);
    aws.step = async (step, key) => {
      if (step === 'open' && key.includes('/catalog-')) throw WRITE_FAILURE;
    };
    await runDaemons([leader], 0.5 * HOUR_MS);
    expect([snapshotNamesIn(aws).length, catalogsIn(aws).length]).toEqual([count, 0]);
  });

  it('can fail at a full destination without the leader reporting its own deletions as missing', async () => {
    const { aws, leader } = await createCluster(keepLast(2));
    await runDaemons([leader], 1.5 * HOUR_MS);
    const oldest = snapshotNamesIn(aws)[0];
    aws.step = async (step, key) => {
      if (step === 'open' && key.includes('/catalog-')) throw new SnapshotError('storage_no_space', 'full');
    };
    await runDaemons([leader], 3 * HOUR_MS);
    expect(snapshotNamesIn(aws)).not.toContain(oldest);
    expect(topicsOf(leader)).toEqual(['retention']);
  });

  it('deletes nothing if another process has overwritten it right away', async () => {
    const { aws, leader } = await createCluster(keepLast(1));
    await runDaemons([leader], 0.5 * HOUR_MS);
    const [first = ''] = catalogsIn(aws);
    const read = aws.read.bind(aws);
    // Whenever the leader reads a catalog back, another process has just replaced it with the first one's
    // content.
    aws.read = (key, signal) => {
      const overwriting = JSON.parse(`${aws.objects.get(first)?.bytes}`);
      const revision = revisionOf(baseName(key));
      if (revision)
        aws.objects.set(key, {
          bytes: renderManifest({ ...overwriting, revision }),
          modifiedAt: new Date(0),
        });
      return read(key, signal);
    };
    await runDaemons([leader], 31 * MINUTE_MS);
    expect([snapshotNamesIn(aws).length, topicsOf(leader)]).toEqual([2, ['retention']]);
  });

  it('happens once a day if old revisions cannot be deleted, and a loss is still reported', async () => {
    const { aws, leader, standby } = await createCluster();
    aws.step = async (step) => {
      if (step === 'delete') throw DENIED;
    };
    await runDaemons([leader, standby], 2.5 * DAY_MS);
    expect([catalogsIn(aws).length, topicsOf(leader)]).toEqual([12, []]);
    deleteMatching(aws, snapshotNamesIn(aws).at(-2)!);
    await runDaemons([leader, standby], 20 * MINUTE_MS);
    expect([leader, standby].map(topicsOf)).toEqual([['missing'], ['missing']]);
  });

  it('leaves out forged drill records', async () => {
    const { leader, clock, put: putRecord } = await createCluster({}, true);
    const [forged, real] = [2, 1].map((hours) => new Date(+clock.now() - hours * HOUR_MS)) as [Date, Date];
    const name = drillRecordName(real);
    await putRecord(drillRecordName(forged), {});
    await putRecord(name, exampleDrillRecord(real));
    await runDaemons([leader], MINUTE_MS);
    expect(leader.state.destinations[0]?.catalog?.files.slice(1)).toEqual([name]);
  });
});

describe('accept', () => {
  it('refuses an item that the operator has not seen', async () => {
    const { aws, leader, clock } = await createDamagedCluster(false);
    const { loop, stop } = startLoopWithRetention(leader);
    await clock.advance(MINUTE_MS);
    const { digest } = await loop.accept('aws', { what: 'missing' });
    deleteMatching(aws, snapshotNamesIn(aws)[1]!);
    await expect(loop.accept('aws', { what: 'missing', confirm: digest })).rejects.toThrow(
      'the list has changed',
    );
    await stop();
    expect(topicsOf(leader)).toEqual(ALL_TOPICS);
  });

  it('keeps a released snapshot for one more day', async () => {
    const { aws, leader, clock } = await createCluster(keepLast(1));
    leader.vault.archive = archiveWithSecrets(100);
    await runDaemons([leader], 0.5 * HOUR_MS);
    leader.vault.archive = archiveWithSecrets(3);
    const { loop, stop } = startLoopWithRetention(leader);
    await clock.advance(HOUR_MS);
    await loop.accept('aws', { what: 'mass-deletion', confirm: 'all' });
    await clock.advance(DAY_MS);
    expect([snapshotTimesIn(aws)[0], topicsOf(leader)]).toEqual(['2026-03-01T12:00', []]);
    await clock.advance(HOUR_MS);
    await stop();
    expect([snapshotNamesIn(aws).length, topicsOf(leader)]).toEqual([1, []]);
  });
});

describe('the latest snapshot', () => {
  it('is replaced only once per interval, however often it is deleted', async () => {
    const { aws, leader, clock } = await createCluster(keepLast(1));
    const { stop } = startLoopWithRetention(leader);
    await clock.advance(MINUTE_MS);
    for (let round = 0; round < 11; round++) {
      deleteMatching(aws, 'raft_snapshot-');
      await clock.advance(5 * MINUTE_MS);
    }
    await stop();
    expect(leader.log.of('snapshot_delivered')).toHaveLength(2);
  });

  it('does not make a standby report that no daemon takes snapshots, if it is deleted', async () => {
    const { aws, leader, standby } = await createCluster(keepLast(3));
    await runDaemons([leader, standby], 1.6 * HOUR_MS);
    deleteMatching(aws, snapshotNamesIn(aws).at(-1)!);
    await runDaemons([standby], 20 * MINUTE_MS);
    expect(topicsOf(standby)).toEqual(['missing']);
  });

  it('is still reported as missing after it was replaced, even with "retain: 1"', async () => {
    const { aws, leader, clock } = await createCluster(keepLast(1));
    await runDaemons([leader], 0.5 * HOUR_MS);
    deleteMatching(aws, 'raft_snapshot-');
    await runDaemons([leader], 20 * MINUTE_MS);
    expect(snapshotNamesIn(aws)).toHaveLength(1);
    expect(findProblems(leader.state, clock.now())).toMatchObject([{ topic: 'missing', level: 'failing' }]);
  });
});

it('takes one snapshot per interval even if the listing rejects each of them', async () => {
  const { aws, leader } = await createCluster(keepLast(2));
  leader.vault.archive = buildArchive({ entries: [{ key: 'sys/token', value: 'x' }] });
  await runDaemons([leader], 2.5 * HOUR_MS);
  expect(timesOfDayIn(aws)).toEqual(['12:00', '13:00', '14:00']);
  expect(topicsOf(leader)).toContain('suspicious');
});

it("counts another leader's snapshot for the schedule after a pause of this leader's daemon", async () => {
  const { aws, leader, clock } = await createCluster();
  await runDaemons([leader], 0.5 * HOUR_MS);
  clock.pass(0.5 * HOUR_MS);
  addSnapshot(aws, clock.now());
  clock.pass(MINUTE_MS);
  // Simulate a restart, after which the role is unknown, because the state file does not contain it.
  leader.state = { ...leader.state, role: 'unknown' };
  await runDaemons([leader], HOUR_MS);
  expect(timesOfDayIn(aws)).toEqual(['12:00', '13:00', '14:00']);
});

it('counts the snapshots at a destination for the schedule when it is added to the configuration again', async () => {
  const { aws, leader } = await createCluster();
  await runDaemons([leader], 1.5 * HOUR_MS);
  leader.state = { ...leader.state, destinations: [], jobs: {} };
  await runDaemons([leader], HOUR_MS);
  expect(timesOfDayIn(aws)).toEqual(['12:00', '13:00', '14:00']);
});

it('stores a valid manifest for a server with an unusual version', async () => {
  const { aws, leader, standby } = await createCluster(keepLast(2));
  leader.vault.facts = { ...EXAMPLE_FACTS, cluster_id: CLUSTER_ID, server_version: '1.21.0 (acme)' };
  await runDaemons([leader, standby], 2.5 * HOUR_MS);
  expect(timesOfDayIn(aws)).toEqual(['13:00', '14:00']);
  expect([leader, standby].map(topicsOf)).toEqual([[], []]);
});

it('applies a "retain" that keeps more at once', async () => {
  const { aws, leader } = await createCluster(keepLast(2));
  await runDaemons([leader], 2.5 * HOUR_MS);
  Object.assign(leader.cluster.destinations[0]!, keepLast(3));
  await runDaemons([leader], 2 * HOUR_MS);
  expect(timesOfDayIn(aws)).toEqual(['14:00', '15:00', '16:00']);
});

describe('a "retain" that keeps less', () => {
  const hourly = (count: number) => ({ retain: { ...KEEP_ALL, hourly: count } });

  it('still keeps what only the new rule keeps', async () => {
    const { aws, leader } = await createCluster(keepLast(2));
    await runDaemons([leader], 1.5 * HOUR_MS);
    Object.assign(leader.cluster.destinations[0]!, hourly(4));
    await runDaemons([leader], 4 * HOUR_MS);
    expect(timesOfDayIn(aws)).toEqual(['14:00', '15:00', '16:00', '17:00']);
  });

  it.each([
    { when: 'a standby keeps more', standbyRule: keepLast(3), topics: ['lower_retain'] },
    { when: 'the standby agrees', standbyRule: keepLast(1), topics: [] },
  ])('applies after two days on the leader, with the problems $topics if $when', async ({
    standbyRule,
    topics,
  }) => {
    const { aws, leader, standby } = await createCluster(keepLast(3));
    await runDaemons([leader], 2.5 * HOUR_MS);
    Object.assign(leader.cluster.destinations[0]!, keepLast(1));
    Object.assign(standby.cluster.destinations[0]!, standbyRule);
    await runDaemons([leader, standby], 2 * DAY_MS);
    expect(snapshotNamesIn(aws)).toHaveLength(3);
    await runDaemons([leader, standby], 2 * HOUR_MS);
    expect(snapshotNamesIn(aws)).toHaveLength(1);
    expect([leader, standby].map(topicsOf)).toEqual([[], topics]);
  });

  it('deletes all that it no longer keeps in one run, once an operator has confirmed it', async () => {
    const { aws, leader } = await createCluster();
    await runDaemons([leader], 15.5 * HOUR_MS);
    const destination = { ...leader.cluster.destinations[0]!, ...keepLast(1) };
    await runRetention(leader.cluster, destination, leader.state, {}, NEVER_ABORTED);
    expect(snapshotNamesIn(aws)).toHaveLength(16);
    await runRetention(leader.cluster, destination, leader.state, { isRetainConfirmed: true }, NEVER_ABORTED);
    expect(snapshotNamesIn(aws)).toHaveLength(1);
  });
});

describe('a clone', () => {
  const CLONE = {
    node: 'clone',
    reason: 'on request',
    raft_servers: [{ id: 'staging', voter: true }],
  } as const;

  it.each([
    { what: 'other nodes', changes: CLONE },
    { what: 'a lower raft index', changes: { node: 'clone', raft_index: 1, raft_servers: [] } },
    { what: 'a lower raft term', changes: { node: 'clone', raft_term: 1, raft_servers: [] } },
  ])('with $what displaces no snapshot, and causes an alert when it alternates with the cluster', async ({
    changes,
  }) => {
    const { aws, leader, standby, clock } = await createCluster(keepLast(2));
    await runDaemons([leader], 1.5 * HOUR_MS);
    const original = snapshotNamesIn(aws);

    for (let run = 0; run < 4; run++) {
      clock.pass(MINUTE_MS);
      addSnapshot(aws, clock.now(), changes);
    }

    const { plan } = await planPrune(
      leader.cluster,
      leader.cluster.destinations[0]!,
      leader.state,
      {},
      NEVER_ABORTED,
    );
    const reasons = [
      expect.stringMatching(/^from before a break in the history, kept until 2026-03-03T13:31/),
    ];
    expect(plan.keep.slice(-2)).toEqual(original.toReversed().map((name) => ({ name, reasons })));

    for (let turn = 0; turn < 3; turn++) {
      await runDaemons([leader], HOUR_MS);
      addSnapshot(aws, clock.now(), changes);
    }
    await runDaemons([leader], HOUR_MS);
    leader.vault.leaderships = [STANDBY];
    standby.vault.leaderships = [LEADER];
    await runDaemons([leader, standby], HOUR_MS);
    expect(snapshotNamesIn(aws)).toEqual(expect.arrayContaining([...original]));
    expect([leader, standby].map(topicsOf)).toEqual([['clone'], ['clone']]);
  });

  it('with more secrets also looks like a mass deletion, until both are accepted', async () => {
    const { aws, leader, clock } = await createCluster();
    leader.vault.archive = archiveWithSecrets(100);
    for (let hour = 0; hour < 2; hour++) {
      await runDaemons([leader], 70 * MINUTE_MS);
      addSnapshot(aws, clock.now(), { ...CLONE, records: { 'engine-of-the-clone': 100 } });
    }
    await runDaemons([leader], HOUR_MS);
    expect(topicsOf(leader)).toEqual(['clone', 'mass_deletion']);

    const { loop, stop } = startLoopWithRetention(leader);
    await clock.advance(MINUTE_MS);
    await loop.accept('aws', { what: 'clone', confirm: 'all' });
    await loop.accept('aws', { what: 'mass-deletion', confirm: 'all' });
    await clock.advance(3 * HOUR_MS);
    await stop();
    expect(topicsOf(leader)).toEqual([]);

    leader.vault.archive = archiveWithSecrets(3);
    await runDaemons([leader], HOUR_MS);
    expect(topicsOf(leader)).toEqual(['mass_deletion']);
  });

  it('does not hide a mass deletion in the original', async () => {
    const { aws, leader, clock } = await createCluster(keepLast(1));
    leader.vault.archive = archiveWithSecrets(100);
    await runDaemons([leader], 0.5 * HOUR_MS);
    const [lastGood] = snapshotNamesIn(aws);
    addSnapshot(aws, clock.now(), { ...CLONE, raft_servers: [], raft_index: 1 });
    leader.vault.archive = archiveWithSecrets(3);

    await runDaemons([leader], 3 * DAY_MS);

    expect(topicsOf(leader)).toEqual(['mass_deletion']);
    expect(snapshotNamesIn(aws)).toContain(lastGood);
  });

  it('cannot make the leader skip its snapshots by being a little earlier', async () => {
    const { aws, leader, clock } = await createCluster();
    const { stop } = startLoopWithRetention(leader);
    for (let hour = 0; hour < 3; hour++) {
      await clock.advance(59 * MINUTE_MS);
      addSnapshot(aws, new Date(+clock.now() + 2 * MINUTE_MS), CLONE);
      await clock.advance(MINUTE_MS);
    }
    await stop();
    expect(snapshotTimesIn(aws).filter((time) => time.endsWith(':00'))).toHaveLength(4);
  });

  it('is not suspected after a bootstrap: the earlier snapshots only stay for two days', async () => {
    const { aws, leader, clock } = await createCluster({ retain: { ...KEEP_ALL, last: 2, monthly: 2 } });
    for (const hours of [24, 2, 1])
      addSnapshot(aws, new Date(+clock.now() - hours * HOUR_MS), { raft_index: 1_000_000 });
    await runDaemons([leader], 47.5 * HOUR_MS);
    expect([snapshotNamesIn(aws).length, topicsOf(leader)]).toEqual([6, []]);
    expect(describeExtraRetention(leader.state, clock.now()).map(String)).toEqual([
      'aws: the raft index went back before 2026-03-01 12:00:00Z. Retention keeps the earlier snapshots until 2026-03-03 12:00:00Z',
    ]);
    await runDaemons([leader], 8 * HOUR_MS);
    expect([snapshotNamesIn(aws).length, topicsOf(leader)]).toEqual([3, []]);
  });
});

it('finds the latest drill record even behind files from the future', async () => {
  const { clock, leader, put: putRecord } = await createCluster({}, true);
  await putRecord(drillRecordName(clock.now()), exampleDrillRecord(clock.now()));
  for (let second = 10; second < 30; second++)
    await putRecord(`drill-99991231T2359${second}Z-000000.json`, {});
  const { destinations } = await checkNow(leader);
  expect(destinations[0]?.last_drill?.at).toBe(clock.now().toISOString());
});
