// Tests the commands, without any special setting, on S3 services that lack a feature.

import { afterAll, expect, it } from 'vitest';
import { type Rule, replay, startReplayingProxy } from '../../support/fakes/s3/replaying-proxy.ts';
import { sharedVault } from '../../support/fixtures/program-fixture.ts';
import { responsesTo } from '../../support/fixtures/responses/s3.ts';
import { startGarage } from '../../support/servers/storage/garage.ts';
import { ACCESS_PROVED, createProofHost, TestBucket } from './protection/proofs.ts';

const [cluster, garage] = await Promise.all([sharedVault(), startGarage()]);
afterAll(() => garage.stop());

const NO_VERSIONS = expect.stringMatching(/^note this service cannot list versions, .* second destination$/);

/**
 * Creates a host whose service has all known limitations. Garage has an unusual region, and a proxy in front
 * of it rejects everything that other services reject.
 */
async function createHostWithWorstService() {
  const rules = responsesTo('checksum of a part', 'checksum mode', 'condition').map(replay);
  const listsNoUploads: Rule = ({ operation }) =>
    operation === 'uploads' ? { status: 501, code: 'NotImplemented' } : undefined;
  const { endpoint } = await startReplayingProxy(garage.endpoint, [...rules, listsNoUploads]);
  const bucket = await TestBucket.create(garage);
  return await createProofHost(cluster, bucket.settings({ s3_endpoint: endpoint }));
}

it('passes the check on Garage without a region, with a note for what it lacks', async () => {
  const bucket = await TestBucket.create(garage);
  const { check } = await createProofHost(cluster, bucket.settings());
  const { code, lines } = await check();
  expect(lines).toEqual([
    ACCESS_PROVED,
    expect.stringMatching(/^note cannot refuse to overwrite a file/),
    NO_VERSIONS,
  ]);
  expect(code).toBe(0);
});

it('passes the check on a service that rejects checksums and conditions, with a note for what it lacks', async () => {
  const { check } = await createHostWithWorstService();
  const { code, lines } = await check();
  expect(lines).toEqual([
    ACCESS_PROVED,
    expect.stringMatching(/^note cannot refuse to overwrite a file/),
    NO_VERSIONS,
    expect.stringMatching(/^note this service cannot list unfinished uploads, .* lifecycle rule/),
  ]);
  expect(code).toBe(0);
});

it('stores a snapshot at the first attempt, and logs each adaptation once', async () => {
  const { runCommand } = await createHostWithWorstService();
  const { code, stderr } = await runCommand('--once');
  expect(code, stderr).toBe(0);
  expect(stderr.split('\n').filter((line) => line.includes('destination_adapted'))).toEqual([
    expect.stringContaining('the bucket is in the region'),
    expect.stringContaining('rejects If-None-Match'),
    expect.stringContaining('using MD5 instead'),
  ]);
  expect(stderr).not.toContain('upload_retry');
  expect((await runCommand('verify')).code).toBe(0);
});
