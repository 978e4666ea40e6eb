// A snapshot that is requested during a slow upload stores nothing. This test checks that such an empty run
// sends no heartbeat, which would claim that a snapshot was stored.

import { expect, it } from 'vitest';
import { unlessAborted } from '../../../src/base/async/timeout.ts';
import { MINUTE_MS } from '../../../src/base/units.ts';
import { snapshotJob } from '../../../src/core/cluster/jobs/snapshot-job.ts';
import { Notifier, type Ping } from '../../../src/monitoring/alerts/notifier.ts';
import { FakeClock } from '../../support/fakes/fake-clock.ts';
import { MemoryStorage } from '../../support/fakes/memory-storage.ts';
import { ownedDirectory } from '../../support/fakes/owned-directory.ts';
import {
  createClusterFixture,
  destinationOf,
  startLoopWithRunningClock,
} from '../../support/fixtures/cluster-fixture.ts';
import { untilTrue } from '../../support/helpers/wait.ts';

it.each([false, true])('sends one heartbeat per stored snapshot: with a request %s', async (isRequested) => {
  const clock = new FakeClock();
  const slow = new MemoryStorage({ name: 'slow', now: () => clock.now() });
  const uploadStarted = Promise.withResolvers<void>();
  const uploadReleased = Promise.withResolvers<void>();
  slow.step = async (step, _, signal) => {
    if (step !== 'commit') return;
    uploadStarted.resolve();
    await unlessAborted(uploadReleased.promise, signal);
  };
  const fixture = await createClusterFixture([destinationOf(slow)], { clock });
  const { cluster, directory, log } = fixture;
  const job = snapshotJob(cluster);
  const loop = startLoopWithRunningClock(fixture, [job]);

  const pings: Ping[] = [];
  const heartbeat = {
    id: 'heart',
    name: 'heart',
    clusters: new Set(['prod']),
    send: async (ping: Ping) => void pings.push(ping),
  };
  const owner = { host: 'vault-0', pid: 1, startedMs: 0 };
  const notifier = new Notifier(
    { targets: [], heartbeats: [heartbeat] },
    { ...ownedDirectory(directory), owner, log, clock },
  );

  await uploadStarted.promise;
  const requested = isRequested ? loop.request(job) : undefined;
  await clock.advance(2 * MINUTE_MS);
  if (isRequested) expect(await requested).toMatchObject({ stored: [] });
  await clock.advance(2 * MINUTE_MS);
  await notifier.notify([loop.state]);
  expect.soft(pings, 'while nothing is stored yet').toEqual([]);

  pings.length = 0;
  uploadReleased.resolve();
  await untilTrue(() => loop.state.jobs.snapshot?.total === 1);
  await clock.advance(2 * MINUTE_MS);
  await notifier.notify([loop.state]);
  expect(pings, 'after the upload').toMatchObject([{ problems: '' }]);
});
