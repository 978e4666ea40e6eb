// Requests cost time and money, so a command only reads what its question needs.

import { expect, it } from 'vitest';
import { HOUR_MS } from '../../../src/base/units.ts';
import { Bucket } from '../../support/catalog/bucket.ts';
import { ProgramHost } from '../../support/catalog/program-host.ts';
import { sharedVault } from '../../support/fixtures/program-fixture.ts';
import { sharedSeaweedfs } from '../../support/servers/storage/seaweedfs.ts';
import { RequestBreaker } from './request-breaker.ts';

const s3 = await sharedSeaweedfs();
const { vault } = await sharedVault();

async function createFixture() {
  const breaker = new RequestBreaker();
  const storage = (await Bucket.create(s3)).settings().aws_storage as { s3_endpoint: string };
  const aws_storage = { ...storage, s3_endpoint: await breaker.proxy('bucket', storage.s3_endpoint) };
  const createHost = () => ProgramHost.create(vault, { aws_storage, retain: 10 });
  const countRequests = async (host: ProgramHost, ...args: readonly string[]) => {
    const run = async () => expect(await host.run(...args)).toMatchObject({ code: 0 });
    return (await breaker.record({ fault: undefined, names: {} }, run)).length;
  };
  return { leader: await createHost(), otherHost: await createHost(), countRequests };
}

it('sends at most 34 requests with --once, if ten snapshots are stored', async () => {
  const { leader, countRequests } = await createFixture();
  // The check for mass deletions reads one manifest from each hour, so the test starts on the hour.
  leader.clock.offsetMs = -(Date.now() % HOUR_MS);
  await leader.takeSnapshots(12);
  expect(await countRequests(leader, '--once')).toBeLessThanOrEqual(34);
});

it('verifies a snapshot with as many requests in a long history as in a short one', async () => {
  const { leader, otherHost, countRequests } = await createFixture();
  const name = (await leader.takeSnapshots(5)).at(-1)!;
  const countBoth = async () => [
    await countRequests(otherHost, 'verify'),
    await countRequests(otherHost, 'verify', name),
  ];
  const inShortHistory = await countBoth();
  await leader.takeSnapshots(5);
  expect(await countBoth()).toEqual(inShortHistory);
});
