// Tests when the daemon warns that a local destination will run out of space. Each disk has room for about 50
// more snapshots, which is less than three days of hourly snapshots.

import { expect, it } from 'vitest';
import { DAY_MS, HOUR_MS } from '../../../../src/base/units.ts';
import { KEEP_ALL } from '../../../../src/configuration/keys/retention.ts';
import type { Destination } from '../../../../src/core/cluster/cluster.ts';
import { retentionJob } from '../../../../src/core/cluster/jobs/retention-job.ts';
import type { Manifest } from '../../../../src/core/snapshot/manifest.ts';
import { SnapshotError } from '../../../../src/errors.ts';
import { FakeClock } from '../../../support/fakes/fake-clock.ts';
import { STANDBY } from '../../../support/fakes/fake-vault.ts';
import { MemoryStorage } from '../../../support/fakes/memory-storage.ts';
import {
  addSnapshot,
  type ClusterFixture,
  checkNow,
  createClusterFixture,
  destinationOf,
  taskOf,
} from '../../../support/fixtures/cluster-fixture.ts';

interface History {
  readonly everyMs: number;
  readonly reason: Manifest['reason'];
}

const HOURLY: History = { everyMs: HOUR_MS, reason: 'schedule' };

async function createFixture({ everyMs, reason }: History, settings: Partial<Destination> = {}) {
  const clock = new FakeClock();
  const local = new MemoryStorage({ name: 'local', now: () => clock.now() });
  const disk = { id: 'backups', freeBytes: 500, reserveBytes: 0 };
  local.measureDisk = async () => disk;
  for (let age = 1; age <= 10; age++)
    addSnapshot(local, new Date(clock.now().getTime() - age * everyMs), { reason });
  return { disk, local, fixture: await createClusterFixture([destinationOf(local, settings)], { clock }) };
}

/** Returns the same node after a reload with `retain: last`. */
function withRetain(fixture: ClusterFixture, last: number): ClusterFixture {
  const { cluster, state } = fixture;
  const destinations = [{ ...cluster.destinations[0]!, retain: { ...KEEP_ALL, last } }];
  const outdated = state.destinations.map((destination) => ({ ...destination, is_outdated: true }));
  return { ...fixture, cluster: { ...cluster, destinations }, state: { ...state, destinations: outdated } };
}

async function hasWarning(fixture: ClusterFixture): Promise<boolean> {
  const { disks = [] } = await checkNow(fixture);
  return disks.some(({ destination, shortage }) => destination === 'local' && shortage);
}

it('warns until there is more space, even after a failover', async () => {
  const { disk, fixture } = await createFixture(HOURLY);
  expect(await hasWarning(fixture)).toBe(true);
  fixture.vault.leaderships = [STANDBY];
  expect(await hasWarning(fixture)).toBe(true);
  disk.freeBytes = 1000;
  expect(await hasWarning(fixture)).toBe(false);
});

it('still warns after "retain" was lowered, because the recorded rule applies for two more days', async () => {
  const { disk, fixture } = await createFixture(HOURLY);
  disk.freeBytes = 300;
  await retentionJob(fixture.cluster).run(taskOf(await checkNow(fixture)));

  const lowered = withRetain(fixture, 5);
  expect(await hasWarning(lowered)).toBe(true);
  await retentionJob(lowered.cluster).run(taskOf(lowered.state));
  expect(await hasWarning(withRetain(lowered, 5))).toBe(true);
});

it('does not warn if the space lasts until a lower "retain" applies', async () => {
  const { disk, fixture } = await createFixture(HOURLY);
  disk.freeBytes = 600;
  await retentionJob(fixture.cluster).run(taskOf(await checkNow(fixture)));
  expect(await hasWarning(fixture)).toBe(true);
  expect(await hasWarning(withRetain(fixture, 5))).toBe(false);
});

it('warns although "retain" fits if retention is paused, because the catalog cannot be read', async () => {
  const { local, fixture } = await createFixture(HOURLY, { retain: { ...KEEP_ALL, last: 10 } });
  await retentionJob(fixture.cluster).run(taskOf(await checkNow(fixture)));
  expect(await hasWarning(fixture)).toBe(false);

  local.step = async (operation, key) => {
    if (operation === 'read' && key.includes('catalog-')) throw new SnapshotError('storage_denied', 'denied');
  };
  const newNode = await createClusterFixture(fixture.cluster.destinations, { clock: fixture.clock });
  expect(await hasWarning(newNode)).toBe(true);
});

it('does not warn if a script deletes the old snapshots in time', async () => {
  const { fixture } = await createFixture(HOURLY, { expiresAfterMs: DAY_MS });
  expect(await hasWarning(fixture)).toBe(false);
});

it('does not expect hourly snapshots from a timer that runs every night', async () => {
  const retain = { ...KEEP_ALL, within_ms: 10 * DAY_MS };
  const { fixture } = await createFixture({ everyMs: DAY_MS, reason: 'on request' }, { retain });
  expect(await hasWarning(fixture)).toBe(false);
});
