import { expect, it } from 'vitest';
import { MINUTE_MS } from '../../../src/base/units.ts';
import { logTarget, Notifier } from '../../../src/monitoring/alerts/notifier.ts';
import { summarizeCluster } from '../../../src/monitoring/problems/problems.ts';
import { FakeClock } from '../../support/fakes/fake-clock.ts';
import { STANDBY } from '../../support/fakes/fake-vault.ts';
import { MemoryStorage } from '../../support/fakes/memory-storage.ts';
import { ownedDirectory } from '../../support/fakes/owned-directory.ts';
import { createClusterFixture, destinationOf, startLoop } from '../../support/fixtures/cluster-fixture.ts';

// This tests a promise in README.md: "If one is overdue or goes missing, you get an alert within one
// interval."
it('alerts on a standby if the daemon on the leader has stopped, even if snapshots are only on its disk', async () => {
  const clock = new FakeClock();
  const storage = new MemoryStorage({ name: 'disk', kind: 'local', now: () => clock.now() });
  const canary = { mount: 'secret', path: 'canary', required: false };
  const fixture = await createClusterFixture([destinationOf(storage)], { clock, canary });
  fixture.vault.leaderships = [STANDBY];
  // The leader's daemon has written its latest snapshot to Vault, and then stopped.
  fixture.vault.secrets.set('canary-latest', {
    name: 'a.snap',
    node: 'vault-1',
    taken_at: clock.now().toISOString(),
  });

  const { directory, log } = fixture;
  const owner = { host: 'vault-0', pid: 1, startedMs: 0 };
  const receivers = { targets: [logTarget(log)], heartbeats: [] };
  const notifier = new Notifier(receivers, {
    ...ownedDirectory(directory),
    owner,
    log,
    clock,
  });

  const { loop, stop } = startLoop(fixture);
  for (let minute = 0; minute < 24 * 60; minute += 10) {
    await clock.advance(10 * MINUTE_MS);
    await notifier.notify([loop.state]);
  }
  const { level, sentence } = summarizeCluster(loop.state, clock.now());
  expect.soft(level, sentence).toBe('failing');
  expect(log.of('problem')).toHaveLength(1);

  // The leader's daemon is back, and has stored a new snapshot.
  fixture.vault.secrets.set('canary-latest', {
    name: 'b.snap',
    node: 'vault-1',
    taken_at: clock.now().toISOString(),
  });
  await clock.advance(20 * MINUTE_MS);
  await notifier.notify([loop.state]);
  await stop();
  expect(log.of('problem_resolved').map(({ fields }) => fields.reason)).toEqual([undefined]);
});
