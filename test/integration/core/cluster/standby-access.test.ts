// A standby lists the buckets, although it does not write to them. These tests check which errors it reports,
// so that invalid credentials are noticed before it becomes the leader.

import { expect, it } from 'vitest';
import { HOUR_MS, MINUTE_MS } from '../../../../src/base/units.ts';
import { SavedFile } from '../../../../src/core/cluster/state/saved-file.ts';
import { openStateFile } from '../../../../src/core/cluster/state/state-file.ts';
import { SnapshotError } from '../../../../src/errors.ts';
import { findProblems } from '../../../../src/monitoring/problems/problems.ts';
import { isReporter } from '../../../../src/monitoring/problems/reporter.ts';
import { FakeClock } from '../../../support/fakes/fake-clock.ts';
import { LEADER, STANDBY } from '../../../support/fakes/fake-vault.ts';
import { MemoryStorage } from '../../../support/fakes/memory-storage.ts';
import { respondWith, WebReceiver } from '../../../support/fakes/web-receiver.ts';
import {
  addSnapshot,
  type ClusterFixture,
  checkNow,
  createClusterFixture,
  destinationOf,
  runFor,
  startLoop,
} from '../../../support/fixtures/cluster-fixture.ts';
import {
  createVaultClientFixture,
  refused,
  STANDBY_RESPONSES,
  type VaultResponses,
} from '../../../support/fixtures/vault-client-fixture.ts';
import { storageForTest } from '../../../support/storage/storage-for-test.ts';

async function createStandby(isWriteOnly = false, kind = 'aws') {
  const clock = new FakeClock();
  const aws = new MemoryStorage({ name: 'aws', kind, now: () => clock.now() });
  addSnapshot(aws, clock.now());
  const fixture = await createClusterFixture([destinationOf(aws, { isWriteOnly })], {
    clock,
    node: 'vault-2',
  });
  fixture.vault.leaderships = [STANDBY];
  const failRequestsWith = (error: Error) => {
    aws.step = () => Promise.reject(error);
  };
  return { fixture, aws, failRequestsWith };
}

/** Returns the problems for which this node sends an alert. */
function alertsOf({ state, clock }: ClusterFixture): readonly string[] {
  const reported = findProblems(state, clock.now()).filter((problem) =>
    isReporter(state, problem, clock.now()),
  );
  return reported.map(({ topic, level, message }) => `${level} ${topic}: ${message}`);
}

it('reports and logs within five minutes that its credentials for a bucket were revoked', async () => {
  const { fixture, failRequestsWith } = await createStandby();
  const { loop, stop } = startLoop(fixture);
  await fixture.clock.advance(MINUTE_MS);
  failRequestsWith(new SnapshotError('storage_denied', 'access denied'));
  await fixture.clock.advance(5 * MINUTE_MS);
  await stop();
  expect(alertsOf({ ...fixture, state: loop.state })).toEqual([
    'attention access: vault-2 cannot store snapshots if it becomes the leader: access denied',
  ]);
  expect(fixture.log.of('list_failed')).toMatchObject([{ level: 'warn', fields: { destination: 'aws' } }]);
});

it.each([
  { name: 'AccessDenied', isWriteOnly: false, count: 1 },
  { name: 'AccessDenied', isWriteOnly: true, count: 0 },
  { name: 'InvalidAccessKeyId', isWriteOnly: false, count: 1 },
  { name: 'InvalidAccessKeyId', isWriteOnly: true, count: 1 },
  { name: 'RequestTimeTooSkewed', isWriteOnly: true, count: 1 },
  { name: 'AuthorizationFailure', kind: 'azure', isWriteOnly: true, count: 1 },
])('sends $count alerts if the first listing fails with $name, and "write_only" is $isWriteOnly', async ({
  name,
  kind,
  isWriteOnly,
  count,
}) => {
  const { fixture, failRequestsWith } = await createStandby(isWriteOnly, kind);
  failRequestsWith(Object.assign(new Error('forbidden'), { name, statusCode: 403 }));
  await runFor(fixture, MINUTE_MS);
  expect(alertsOf(fixture)).toHaveLength(count);
});

it.each([
  STANDBY,
  LEADER,
])('tests credentials with "write_only" at the start, after a reload, and daily: $role', async (leadership) => {
  const { fixture, aws } = await createStandby(true);
  fixture.vault.leaderships = [leadership];
  let listings = 0;
  aws.step = async (step) => {
    if (step !== 'list') return;
    listings++;
    throw new SnapshotError('storage_denied', 'access denied');
  };
  const { loop, stop } = startLoop(fixture);
  await fixture.clock.advance(2 * HOUR_MS);
  expect(listings).toBe(1);
  loop.retryNow([]);
  await fixture.clock.advance(23 * HOUR_MS);
  expect(listings).toBe(2);
  await fixture.clock.advance(2 * HOUR_MS);
  expect(listings).toBe(3);
  await stop();
});

it('reports invalid credentials with "write_only" until they work, even after its election', async () => {
  const { fixture, aws, failRequestsWith } = await createStandby(true);
  failRequestsWith(Object.assign(new Error('forbidden'), { name: 'InvalidAccessKeyId', statusCode: 403 }));
  await checkNow(fixture);

  fixture.vault.leaderships = [LEADER];
  await checkNow(fixture);
  expect(alertsOf(fixture)).toEqual([expect.stringContaining('InvalidAccessKeyId')]);

  aws.step = async () => undefined;
  await checkNow(fixture);
  expect(alertsOf(fixture)).toEqual([]);
});

it('leaves the alert about an outage of the bucket to the leader', async () => {
  const { fixture, failRequestsWith } = await createStandby();
  await runFor(fixture, MINUTE_MS);
  failRequestsWith(new SnapshotError('storage_unavailable', 'status 503'));
  await runFor(fixture, 20 * MINUTE_MS);
  expect(alertsOf(fixture)).toEqual([]);
});

it('reports that it cannot assume its role, even with "write_only"', async () => {
  const sts = await WebReceiver.start();
  const denial =
    '<ErrorResponse><Error><Code>AccessDenied</Code><Message>not authorized</Message></Error></ErrorResponse>';
  sts.replies = [respondWith(403, {}, denial)];
  const block = {
    s3_bucket: 'snapshots',
    s3_endpoint: sts.address,
    access_key_id: 'id',
    secret_access_key: 'secret',
    s3_role: { RoleArn: 'arn:aws:iam::123456789012:role/snapshots', endpoint: sts.address },
  };
  const fixture = await createClusterFixture([
    destinationOf(storageForTest({ kind: 'aws', block }), { isWriteOnly: true }),
  ]);
  fixture.vault.leaderships = [STANDBY];
  await checkNow(fixture);
  expect(alertsOf(fixture)).toEqual([
    'attention access: vault-0 cannot store snapshots if it becomes the leader: no credentials: AccessDenied: not authorized',
  ]);
});

it('reports a failed login until one succeeds, even after a restart', async () => {
  const denied = { ...STANDBY_RESPONSES, 'auth/approle/login': refused(400, 'invalid role or secret ID') };
  const { fixture } = await createStandby();
  const { cluster, directory, log } = fixture;
  const owner = { host: 'vault-2', pid: 1, startedMs: 0 };
  const file = openStateFile(
    cluster,
    '',
    new SavedFile({ path: async () => `${directory}/state.json`, owner, log }),
  );
  fixture.vault.tokenError = new SnapshotError('vault_login_failed', 'invalid role or secret ID');
  await file.save(await checkNow(fixture));

  const topicsAfterRestart = async (responses: VaultResponses) => {
    const { client, clock } = await createVaultClientFixture(responses);
    client.keepAlive();
    await clock.untilAsleep();
    const state = await checkNow({
      ...fixture,
      cluster: { ...cluster, vault: client },
      state: await file.load(),
    });
    return findProblems(state, clock.now()).map(({ topic }) => topic);
  };
  expect(await topicsAfterRestart(denied)).toContain('token');
  expect(await topicsAfterRestart(STANDBY_RESPONSES)).not.toContain('token');
});
