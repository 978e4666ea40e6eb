import { writeFile } from 'node:fs/promises';
import type { ServerResponse } from 'node:http';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../src/base/async/timeout.ts';
import { MINUTE_MS } from '../../../src/base/units.ts';
import { load } from '../../../src/configuration/load.ts';
import { runDaemon } from '../../../src/daemon/daemon.ts';
import { DRIVERS } from '../../../src/drivers/drivers.ts';
import { controlSocketPath, sendControlRequest } from '../../../src/monitoring/http/control-client.ts';
import { FakeClock } from '../../support/fakes/fake-clock.ts';
import { FakeHost } from '../../support/fakes/fake-host.ts';
import { FakeInfisical, infisicalReference } from '../../support/fakes/fake-infisical.ts';
import { closeConnection } from '../../support/fakes/web-receiver.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { until } from '../../support/helpers/wait.ts';

it('alerts after 15 minutes if the store of an unused secret is down, and only resolves that after a read', async () => {
  const infisical = await FakeInfisical.start({ 'prod/SECRET_ID': 'hidden' });
  const root = await scratchDirectory();
  const path = join(root, 'snapshot.json');
  const settings = {
    drill: { role_id: 'drill', secret_id: infisicalReference('SECRET_ID') },
    local_storage: { path: root },
    spool_path: join(root, 'state'),
    log: { format: 'json' },
  };
  await writeFile(path, JSON.stringify(settings), { mode: 0o600 });

  const clock = new FakeClock();
  const host = new FakeHost({ clock });
  const loaded = await load({ path, env: infisical.env, kinds: DRIVERS, clock });
  const [secret] = loaded.clusters[0]!.cachedSecrets;
  /** Starts the daemon, and returns a function that stops it. */
  const startDaemon = () => {
    const stop = new AbortController();
    const daemon = runDaemon(
      { host, path, isWatcher: true, load: async () => loaded },
      { stop: stop.signal, abort: stop.signal, onHangup: () => undefined },
    );
    const stopDaemon = async () => {
      stop.abort();
      await daemon;
    };
    onTestFinished(stopDaemon);
    return stopDaemon;
  };
  const stopFirstDaemon = startDaemon();

  /**
   * Waits for a request to the secret store that is in progress, because it would time out if the clock
   * advanced. With an infinite age, `refresh` starts no new request.
   */
  const untilFetched = () => secret!.refresh(Number.POSITIVE_INFINITY);
  const linesOf = (event: string) =>
    host.stderr
      .split('\n')
      .filter((line) => line.includes(`"event":"${event}"`) && line.includes('secret_store'))
      .map((line) => JSON.parse(line));
  /** Advances the clock minute by minute until this event is logged, and returns the log line. */
  const advanceUntil = (event: string) =>
    until(event, async () => {
      await untilFetched();
      clock.finish(MINUTE_MS);
      return linesOf(event)[0];
    });

  await until('the first read', async () => infisical.requests.includes('read'));
  await untilFetched();

  infisical.fault = closeConnection;
  const alert = await advanceUntil('problem');
  expect(alert).toMatchObject({
    level: 'warn',
    message: expect.stringMatching(/^secret store unreachable, using cached value: infisical /),
    fix: expect.stringContaining('Do not restart the daemon'),
  });
  expect(clock.now().getTime() - Date.parse(alert.since)).toBeGreaterThanOrEqual(15 * MINUTE_MS);
  expect(linesOf('secret_store_unreachable')).toHaveLength(1);

  // The next daemon checks for alerts when it stops, while it still waits for the store's first response.
  await stopFirstDaemon();
  await untilFetched();
  const request = Promise.withResolvers<ServerResponse>();
  infisical.fault = request.resolve;
  const stopSecondDaemon = startDaemon();
  const response = await request.promise;
  const socketPath = controlSocketPath(settings.spool_path, 'watcher');
  await until('a check of the cluster', async () => {
    const status = await sendControlRequest(socketPath, 'GET', '/status', NEVER_ABORTED);
    return JSON.stringify(status)?.includes(`"at":"${clock.now().toISOString()}"`);
  });
  await stopSecondDaemon();
  expect(linesOf('problem_resolved')).toEqual([]);

  infisical.fault = undefined;
  closeConnection(response);
  await untilFetched();
  startDaemon();
  await advanceUntil('problem_resolved');
});
