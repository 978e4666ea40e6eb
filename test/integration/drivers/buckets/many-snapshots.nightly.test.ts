// Tests listing and retention with tens of thousands of snapshots.

import { mkdir, mkdtemp, readdir, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { inParallel } from '../../../../src/base/async/parallel.ts';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { HOUR_MS } from '../../../../src/base/units.ts';
import { KEEP_ALL } from '../../../../src/configuration/keys/retention.ts';
import { listSnapshots } from '../../../../src/core/catalog/read/listing.ts';
import { runRetention } from '../../../../src/core/cluster/jobs/retention-job.ts';
import { renderManifest } from '../../../../src/core/snapshot/manifest.ts';
import type { Driver } from '../../../../src/core/storage/contract.ts';
import { FakeClock } from '../../../support/fakes/fake-clock.ts';
import { MemoryStorage } from '../../../support/fakes/memory-storage.ts';
import { checkNow, createClusterFixture, destinationOf } from '../../../support/fixtures/cluster-fixture.ts';
import { EXAMPLE_MANIFEST } from '../../../support/fixtures/manifest.ts';
import { openStorage } from '../../../support/storage/open-storage.ts';

/** This is the maximum that the daemon lists. If there are more snapshots, it only lists the latest ones. */
const SNAPSHOT_COUNT = 50_000;
const LATEST_MS = Date.UTC(2026, 0, 1);
const nameOf = (hoursAgo: number) => `raft_snapshot-${LATEST_MS - hoursAgo * HOUR_MS}000000.snap`;

let folder: string;

beforeAll(async () => {
  folder = join(await mkdtemp(join(tmpdir(), 'many-')), 'snaps');
  await mkdir(join(folder, 'manifests'), { recursive: true });
  const write = async (hoursAgo: number) => {
    const name = nameOf(hoursAgo);
    await writeFile(join(folder, name), 'snapshot');
    const manifest = renderManifest({ ...EXAMPLE_MANIFEST, name, stored_bytes: 8 });
    await writeFile(join(folder, 'manifests', `${name}.json`), manifest);
  };
  await inParallel([...Array(SNAPSHOT_COUNT).keys()], write, NEVER_ABORTED);
});

afterAll(() => rm(join(folder, '..'), { recursive: true }));

it('lists five years of hourly snapshots, and the latest ones quickly', async () => {
  const destination = destinationOf(openStorage({ kind: 'local', block: { path: join(folder, '..') } }));
  const latest = await listSnapshots(destination, { clusterId: 'id-1', limit: 2 }, NEVER_ABORTED);
  expect(latest.snapshots.map(({ name }) => name)).toEqual([nameOf(0), nameOf(1)]);
  const { snapshots, leftovers } = await listSnapshots(destination, { clusterId: 'id-1' }, NEVER_ABORTED);
  expect(snapshots).toHaveLength(SNAPSHOT_COUNT);
  expect(snapshots.every(({ state }) => state === 'verified')).toBe(true);
  expect(snapshots.at(-1)?.name).toBe(nameOf(SNAPSHOT_COUNT - 1));
  expect(leftovers).toEqual([]);
});

it('deletes the oldest tenth, including the manifests', async () => {
  const storage = openStorage({ kind: 'local', block: { path: join(folder, '..') } });
  const destination = destinationOf(storage, { retain: { ...KEEP_ALL, last: 100 } });
  const clock = new FakeClock(new Date(LATEST_MS).toISOString());
  const fixture = await createClusterFixture([destination], { clock, id: 'id-1' });
  const state = await checkNow(fixture);
  const { removed, postponed, error } = await runRetention(
    fixture.cluster,
    destination,
    state,
    {},
    NEVER_ABORTED,
  );
  expect([removed.length, postponed, error]).toEqual([
    SNAPSHOT_COUNT / 10,
    SNAPSHOT_COUNT - SNAPSHOT_COUNT / 10 - 100,
    undefined,
  ]);
  const manifests = (await readdir(join(folder, 'manifests'))).filter((file) => file.endsWith('.snap.json'));
  expect(manifests).toHaveLength(SNAPSHOT_COUNT - SNAPSHOT_COUNT / 10);
});

it('stops if a malicious server never stops listing', async () => {
  const wrap = (driver: Driver): Driver => ({
    ...driver,
    async *list(prefix) {
      for (let index = 0; ; index++) yield { name: `${prefix}${index}`, size: 10, modifiedAt: new Date(0) };
    },
  });
  const endless = destinationOf(new MemoryStorage({ wrap }));
  await expect(listSnapshots(endless, { clusterId: 'id-1' }, NEVER_ABORTED)).rejects.toMatchObject({
    code: 'storage_failed',
    message: 'memory: snaps/manifests/: more than 10000000 files, the limit for one prefix',
  });
});
