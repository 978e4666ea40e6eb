// An alias is a second copy of the latest snapshot under a fixed name, such as `latest.snap`. These tests
// check when the snapshot job updates it, with a fake Vault and a destination in memory.

import { generateIdentity, identityToRecipient } from 'age-encryption';
import { describe, expect, it } from 'vitest';
import { HOUR_MS, MINUTE_MS } from '../../../../../src/base/units.ts';
import { snapshotJob } from '../../../../../src/core/cluster/jobs/snapshot-job.ts';
import type { Driver } from '../../../../../src/core/storage/contract.ts';
import { SnapshotError } from '../../../../../src/errors.ts';
import { findProblems } from '../../../../../src/monitoring/problems/problems.ts';
import { FakeClock } from '../../../../support/fakes/fake-clock.ts';
import { STANDBY } from '../../../../support/fakes/fake-vault.ts';
import { MemoryStorage } from '../../../../support/fakes/memory-storage.ts';
import { buildArchive, initializedVaultEntries } from '../../../../support/fixtures/archive.ts';
import {
  type ClusterFixture,
  checkNow,
  createClusterFixture,
  destinationOf,
  runFor,
  snapshotNamesIn,
  taskOf,
} from '../../../../support/fixtures/cluster-fixture.ts';

const FIRST_ARCHIVE = buildArchive({ index: 1_000 });
const SECOND_ARCHIVE = buildArchive({ index: 2_000 });

/** Creates a cluster with the alias `latest.snap`, and runs it until the first snapshot is stored. */
async function startWithAlias() {
  const clock = new FakeClock();
  const faults = { refusesAlias: false };
  const wrap = (driver: Driver): Driver => ({
    ...driver,
    async put(key, ...rest) {
      if (faults.refusesAlias && key.includes('latest')) throw new SnapshotError('storage_denied', 'denied');
      return await driver.put(key, ...rest);
    },
  });

  const storage = new MemoryStorage({ name: 'aws', now: () => clock.now(), wrap });
  const fixture = await createClusterFixture([destinationOf(storage, { alias: 'latest.snap' })], { clock });
  fixture.vault.archive = FIRST_ARCHIVE;
  await runFor(fixture, MINUTE_MS);
  const readAlias = () => storage.objects.get('snaps/latest.snap')?.bytes;
  expect(readAlias()).toEqual(Buffer.from(FIRST_ARCHIVE));
  return { fixture, storage, faults, readAlias };
}

function problemsOf({ state, clock }: ClusterFixture): readonly string[] {
  return findProblems(state, clock.now()).map(({ level, message }) => `${level}: ${message}`);
}

describe('the alias', () => {
  it('follows each snapshot, gets no lock, and does not count as a snapshot', async () => {
    const { fixture, storage, readAlias } = await startWithAlias();

    fixture.vault.archive = SECOND_ARCHIVE;
    await runFor(fixture, HOUR_MS);

    expect(readAlias()).toEqual(Buffer.from(SECOND_ARCHIVE));
    expect(storage.objects.get('snaps/latest.snap')?.role).toBe('other');
    expect(fixture.state.destinations[0]?.snapshots).toHaveLength(2);
    expect(problemsOf(fixture)).toEqual([]);
  });

  const withoutMounts = initializedVaultEntries().filter(({ key }) => key !== 'core/mounts');

  it.each([
    { what: 'damaged', archive: SECOND_ARCHIVE.subarray(0, -20) },
    { what: 'suspicious', archive: buildArchive({ entries: withoutMounts, index: 2_000 }) },
  ])('is not replaced by a $what snapshot', async ({ archive }) => {
    const { fixture, readAlias } = await startWithAlias();

    fixture.vault.archive = archive;
    await runFor(fixture, HOUR_MS);

    expect(fixture.log.of('run_started').length).toBeGreaterThan(1);
    expect(readAlias()).toEqual(Buffer.from(FIRST_ARCHIVE));
  });

  it('is not replaced by the state that a restore discards', async () => {
    const { fixture, readAlias } = await startWithAlias();

    fixture.vault.archive = SECOND_ARCHIVE;
    const task = taskOf(await checkNow(fixture), { reason: 'before a restore' });
    const { stored } = await snapshotJob(fixture.cluster).run(task);

    expect(stored).toHaveLength(1);
    expect(readAlias()).toEqual(Buffer.from(FIRST_ARCHIVE));
  });

  it('changes its name when encryption is turned on, and leaves no unencrypted alias behind', async () => {
    const { fixture, storage } = await startWithAlias();
    const recipient = await identityToRecipient(await generateIdentity());
    const cluster = { ...fixture.cluster, recipients: { read: async () => [recipient] } };

    await runFor({ ...fixture, cluster }, HOUR_MS);

    expect(snapshotNamesIn(storage).filter((name) => name.startsWith('latest'))).toEqual(['latest.snap.age']);
  });

  it('names the former alias if that cannot be deleted', async () => {
    const { fixture, storage } = await startWithAlias();
    storage.locked.add('snaps/latest.snap');
    const recipient = await identityToRecipient(await generateIdentity());
    const encryptingFixture = {
      ...fixture,
      cluster: { ...fixture.cluster, recipients: { read: async () => [recipient] } },
    };

    await runFor(encryptingFixture, HOUR_MS);

    expect(problemsOf(encryptingFixture)).toEqual([
      expect.stringContaining('cannot delete the former alias latest.snap:'),
    ]);
  });

  it('is a problem until it is updated again, and causes no extra snapshots', async () => {
    const { fixture, storage, faults, readAlias } = await startWithAlias();

    faults.refusesAlias = true;
    fixture.vault.archive = SECOND_ARCHIVE;
    await runFor(fixture, 2 * HOUR_MS);

    expect(problemsOf(fixture)).toEqual(['attention: cannot update the alias latest.snap: denied']);
    expect(snapshotNamesIn(storage).filter((name) => name.startsWith('raft_snapshot'))).toHaveLength(3);
    expect(readAlias()).toEqual(Buffer.from(FIRST_ARCHIVE));

    faults.refusesAlias = false;
    await runFor(fixture, HOUR_MS);

    expect(problemsOf(fixture)).toEqual([]);
    expect(readAlias()).toEqual(Buffer.from(SECOND_ARCHIVE));
  });

  it('is no longer a problem of a node that has become a standby', async () => {
    const { fixture, faults } = await startWithAlias();
    faults.refusesAlias = true;
    await runFor(fixture, HOUR_MS);
    expect(problemsOf(fixture)).toHaveLength(1);

    fixture.vault.leaderships = [STANDBY];
    await runFor(fixture, 20 * MINUTE_MS);

    expect(problemsOf(fixture)).toEqual([]);
  });
});
