import { expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../src/base/async/timeout.ts';
import { Progress } from '../../../src/base/progress.ts';
import { MINUTE_MS } from '../../../src/base/units.ts';
import type { Server } from '../../../src/core/vault/http/server.ts';
import { SnapshotError } from '../../../src/errors.ts';
import { RecoveryServer } from '../../../src/recovery/recovery-server.ts';
import type { Snapshot } from '../../../src/selection/read-snapshot.ts';
import { FakeClock } from '../../support/fakes/fake-clock.ts';
import { FakeHost } from '../../support/fakes/fake-host.ts';

it.each([
  [1e6, 'timed out'],
  [5e9, 'applied'],
])('waits an hour for a server to apply a snapshot only if it is large: %d bytes', async (stateBytes, expected) => {
  const clock = new FakeClock();
  const server = new RecoveryServer({ endpoint: {} } as Server, NEVER_ABORTED, clock);
  const snapshot = { summary: { meta: { stateBytes } } } as Snapshot;
  const check = async () => {
    clock.pass(MINUTE_MS);
    setImmediate(() => clock.finish(1_000));
    return clock.monotonicMs() >= 60 * MINUTE_MS ? 'applied' : undefined;
  };
  const timeoutError = () => new SnapshotError('restore_failed', 'timed out');

  const waiting = server.pollUntilApplied(check, timeoutError, {
    snapshot,
    progress: new Progress(new FakeHost({})),
  });

  expect(
    await waiting.then(
      () => 'applied',
      ({ message }) => message,
    ),
  ).toBe(expected);
});
