// Tests what a reload costs a daemon with several clusters, and that those clusters keep their credentials apart.

import { rename } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../src/base/async/timeout.ts';
import { controlSocketPath, sendControlRequest } from '../../../src/monitoring/http/control-client.ts';
import { ShiftedClock } from '../../support/fakes/shifted-clock.ts';
import {
  type CliFixture,
  createCliFixture,
  nameHoursAgo,
  runJson,
  startFakeLeader,
} from '../../support/fixtures/cli-fixture.ts';
import type { Status } from '../../support/fixtures/example-states.ts';
import { serve } from '../../support/helpers/serve.ts';
import { onTestFinished } from '../../support/helpers/test-end.ts';
import { hasRunningJob, readStatusWhileAsleep } from '../../support/program/idle.ts';

function startDaemon(fixture: CliFixture) {
  const clock = new ShiftedClock();
  const { host, ended, until } = fixture.start([], { clock });
  onTestFinished(async () => {
    host.send('SIGTERM');
    host.send('SIGTERM');
    await ended.catch(() => undefined);
  });

  /** Whether the cluster has stored a snapshot, and has nothing left to do. */
  const isIdle = async (name: string) => {
    const socket = controlSocketPath(join(fixture.home, 'state'));
    const readStatus = () => sendControlRequest(socket, 'GET', '/status', NEVER_ABORTED) as Promise<Status>;
    const status = await readStatusWhileAsleep('daemon', clock, readStatus);
    const { snapshot, retention } = status.clusters.find(({ key }) => key === name)?.jobs ?? {};
    const hasRetained = snapshot && retention && retention.started_at >= snapshot.started_at;
    return hasRetained && !hasRunningJob(status);
  };
  return { host, until, untilIdle: (name: string) => until(`the jobs of ${name}`, () => isIdle(name)) };
}

it('sends no request for a healthy cluster if a reload adds another one', async () => {
  const [vaultOne, vaultTwo] = [await startFakeLeader(), await startFakeLeader()];
  const fixture = await createCliFixture({ destinations: ['one', 'two'] });
  await fixture.configureCluster('one', { addr: vaultOne.address });
  const { host, untilIdle } = startDaemon(fixture);
  await untilIdle('one');
  const earlierRequests = vaultOne.requests.length;

  await fixture.configureCluster('two', { addr: vaultTwo.address });
  host.send('SIGHUP');
  await untilIdle('two');

  // Each listing of a destination begins with a request to Vault.
  expect(vaultOne.requests.slice(earlierRequests).map(({ path }) => path)).toEqual([]);
});

it('checks a cluster with a problem again in a reload, even if no job has failed', async () => {
  const fixture = await createCliFixture({ destinations: ['one'] });
  await fixture.configureCluster('one', { addr: (await startFakeLeader()).address });
  await fixture.put(5);
  const { host, until, untilIdle } = startDaemon(fixture);
  await untilIdle('one');
  const [stored, moved] = [join(fixture.folderOf('one'), nameHoursAgo(5)), join(fixture.home, 'moved')];
  await rename(stored, moved);
  await fixture.call(['snapshot']);
  await untilIdle('one');
  expect((await runJson(fixture, 'status')).problems).toMatchObject([{ topic: 'missing' }]);

  await rename(moved, stored);
  host.send('SIGHUP');

  await until('the end of the problem', async () => (await fixture.call(['status'])).code === 0);
});

it('never shares credentials between clusters, even with the same servers and bucket', async () => {
  const uses = new Set<string>();
  const bucket = await serve(({ url = '', headers }, response) => {
    const [, cluster] = /prefix=(\w+)/.exec(url) ?? [];
    if (cluster) uses.add(`${cluster}: ${/Credential=([\w-]+)/.exec(headers.authorization ?? '')?.[1]}`);
    response.end('<ListBucketResult></ListBucketResult>');
  });
  onTestFinished(bucket.close);
  const vault = await startFakeLeader();
  const fixture = await createCliFixture({ destinations: ['one', 'two'] });
  for (const name of ['one', 'two']) {
    const login = { access_key_id: `key-of-${name}`, secret_access_key: `secret-of-${name}` };
    const aws_storage = { s3_endpoint: bucket.address, s3_bucket: 'shared', s3_key_prefix: name, ...login };
    await fixture.configureCluster(name, {
      addr: `${vault.address}/${name}`,
      token: `token-of-${name}`,
      aws_storage,
    });
  }

  const { until } = startDaemon(fixture);
  const downloads = () => vault.requests.filter(({ path }) => path === 'sys/storage/raft/snapshot');
  await until('both snapshots', async () => downloads().length >= 2);

  expect([...uses].sort()).toEqual(['one: key-of-one', 'two: key-of-two']);
  const tokens = new Set(downloads().map(({ headers }) => headers['x-vault-token']));
  expect(tokens).toEqual(new Set(['token-of-one', 'token-of-two']));
});
