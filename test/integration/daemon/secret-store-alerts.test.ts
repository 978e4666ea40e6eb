import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { MINUTE_MS } from '../../../src/base/units.ts';
import { load } from '../../../src/configuration/load.ts';
import { runDaemon } from '../../../src/daemon/daemon.ts';
import { DRIVERS } from '../../../src/storage/drivers/drivers.ts';
import { FakeClock } from '../../support/fakes/fake-clock.ts';
import { FakeHost } from '../../support/fakes/fake-host.ts';
import { FakeInfisical, infisicalReference } from '../../support/fakes/fake-infisical.ts';
import { closeConnection } from '../../support/fakes/web-receiver.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { until } from '../../support/helpers/wait.ts';

it('alerts after 15 minutes if the store of an unused secret is down, and resolves the alert', async () => {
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
  const stop = new AbortController();
  const daemon = runDaemon(
    { host, path, isWatcher: true, load: async () => loaded },
    { stop: stop.signal, abort: stop.signal, onHangup: () => undefined },
  );
  onTestFinished(async () => {
    stop.abort();
    await daemon;
  });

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

  infisical.fault = undefined;
  await advanceUntil('problem_resolved');
});
