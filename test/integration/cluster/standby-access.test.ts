// A standby lists the buckets, although it does not write to them. These tests check which errors it reports,
// so that invalid credentials are noticed before it becomes the leader.

import { expect, it } from 'vitest';
import { MINUTE_MS } from '../../../src/base/units.ts';
import { SnapshotError } from '../../../src/errors.ts';
import { findProblems } from '../../../src/monitoring/problems/problems.ts';
import { isReporter } from '../../../src/monitoring/problems/reporter.ts';
import { FakeClock } from '../../support/fakes/fake-clock.ts';
import { STANDBY } from '../../support/fakes/fake-vault.ts';
import { MemoryStorage } from '../../support/fakes/memory-storage.ts';
import {
  addSnapshot,
  type ClusterFixture,
  createClusterFixture,
  destinationOf,
  runFor,
  startLoop,
} from '../../support/fixtures/cluster-fixture.ts';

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
  return { fixture, failRequestsWith };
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

it('leaves the alert about an outage of the bucket to the leader', async () => {
  const { fixture, failRequestsWith } = await createStandby();
  await runFor(fixture, MINUTE_MS);
  failRequestsWith(new SnapshotError('storage_unavailable', 'status 503'));
  await runFor(fixture, 20 * MINUTE_MS);
  expect(alertsOf(fixture)).toEqual([]);
});
