// Tests what `check` and a run prove about a lock, on SeaweedFS. The slower tests that import proofs.ts cover
// the other settings, credentials and services.

import { expect, it } from 'vitest';
import { sharedVault } from '../../../support/fixtures/program-fixture.ts';
import { sharedSeaweedfs } from '../../../support/servers/storage/seaweedfs.ts';
import { ACCESS_PROVED, createProofHost, OVERWRITE_PROVED, TestBucket } from './proofs.ts';

const [cluster, seaweedfs] = await Promise.all([sharedVault(), sharedSeaweedfs()]);

it('proves a lock that the service enforces, and stores a snapshot without a problem', async () => {
  const bucket = await TestBucket.create(seaweedfs, { hasLocks: true });
  const settings = bucket.settings({ s3_object_lock: '30d', s3_options: { ObjectLockMode: 'COMPLIANCE' } });
  const { check, runCommand } = await createProofHost(cluster, settings);

  expect(await check()).toMatchObject({
    code: 0,
    lines: [
      ACCESS_PROVED,
      OVERWRITE_PROVED,
      'ok s3_object_lock: refuses to delete a probe with a lock in COMPLIANCE mode',
    ],
  });
  expect(await runCommand('--once')).toMatchObject({ code: 0, problems: [] });
});

it('fails the check and reports the run if nothing is locked, but stores the snapshot', async () => {
  const bucket = await TestBucket.create(seaweedfs, { hasLocks: true });
  // A mode without a duration locks nothing.
  const settings = bucket.settings({ s3_options: { ObjectLockMode: 'COMPLIANCE' } });
  const { check, runCommand } = await createProofHost(cluster, settings);

  const unprotected = { code: 78, problems: [{ code: 'storage_unprotected' }] };
  expect(await check()).toMatchObject(unprotected);
  expect(await runCommand('--once')).toMatchObject(unprotected);
  expect((await runCommand('list')).rows).toMatchObject([{ state: 'verified' }]);
});
