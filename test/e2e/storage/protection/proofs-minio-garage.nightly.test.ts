// Tests that `check` proves the locks, keys and storage classes of a bucket, and that a run notices a missing
// one. MinIO honors these settings, and Garage ignores them. proofs.ts explains the terms.

import { HeadObjectCommand } from '@aws-sdk/client-s3';
import { afterAll, describe, expect, it } from 'vitest';
import { MINUTE_MS } from '../../../../src/base/units.ts';
import { sharedVault } from '../../../support/fixtures/program-fixture.ts';
import { runProgram } from '../../../support/program/program.ts';
import { startGarage } from '../../../support/servers/storage/garage.ts';
import { startMinio } from '../../../support/servers/storage/minio.ts';
import { ACCESS_PROVED, createProofHost, OVERWRITE_PROVED, TestBucket } from './proofs.ts';

const [cluster, minio, garage] = await Promise.all([
  sharedVault(),
  startMinio(),
  startGarage({ region: 'us-east-1' }),
]);
afterAll(async () => {
  await Promise.all([minio.stop(), garage.stop()]);
});

const SAFEGUARDS = {
  s3_object_lock: '30d',
  s3_options: { ObjectLockMode: 'COMPLIANCE', SSEKMSKeyId: 'test-key', StorageClass: 'REDUCED_REDUNDANCY' },
};

describe('a service that honors the settings', () => {
  it('passes the check with a line for each setting, and keeps only a probe with a short lock', async () => {
    const bucket = await TestBucket.create(minio, { hasLocks: true });
    const { fixture } = await createProofHost(cluster, bucket.settings(SAFEGUARDS));

    const { code, stdout } = await runProgram(['check', '--config', fixture.config]);

    expect(stdout).toMatch(
      new RegExp(
        [
          '\naws +ok +wrote, listed, read and deleted a test file',
          ' +ok +refuses to overwrite',
          ' +ok +s3_object_lock: refuses to delete a probe with a lock in COMPLIANCE mode',
          ' +ok +encrypted with the KMS key test-key',
          ' +ok +has the storage class REDUCED_REDUNDANCY',
          'alerts ',
        ].join('\n'),
      ),
    );
    expect(code).toBe(0);
    const [probe, ...others] = await bucket.probeVersions();
    expect(others).toEqual([]);
    const { ObjectLockRetainUntilDate, LastModified } = await bucket.admin.send(
      new HeadObjectCommand(probe!),
    );
    expect(Number(ObjectLockRetainUntilDate) - Number(LastModified)).toBeLessThan(4 * MINUTE_MS);
  });

  it('stores snapshots without a problem next to the probes of simultaneous checks', async () => {
    const bucket = await TestBucket.create(minio, { hasLocks: true });
    const { check, runCommand } = await createProofHost(cluster, bucket.settings(SAFEGUARDS));

    const checks = await Promise.all([check(), check(), check()]);

    for (const { lines } of checks) expect(lines.filter((line) => !line.startsWith('ok '))).toEqual([]);
    expect(await runCommand('--once')).toMatchObject({ code: 0, problems: [] });
    expect(await runCommand('list')).toMatchObject({ code: 0, rows: [{ state: 'verified' }], problems: [] });
  });

  it('fails the check if the KMS key does not exist', async () => {
    const bucket = await TestBucket.create(minio);
    const { check } = await createProofHost(
      cluster,
      bucket.settings({ s3_options: { SSEKMSKeyId: 'invented' } }),
    );

    expect(await check()).toMatchObject({
      code: 78,
      problems: [{ fix: 'set "s3_options.SSEKMSKeyId" to a key that exists and is enabled' }],
    });
  });
});

describe('a service that ignores the settings', () => {
  it('fails the check with a line for each of them', async () => {
    const bucket = await TestBucket.create(garage);
    const { check } = await createProofHost(cluster, bucket.settings(SAFEGUARDS));

    const { code, rows, lines, problems } = await check();

    expect(lines.filter((line) => line.startsWith('FAIL'))).toEqual([
      'FAIL s3_object_lock: this service has ignored the lock, so the probe could be deleted',
      'FAIL s3_options.SSEKMSKeyId: this service has ignored the key',
      'FAIL s3_options.StorageClass: this service has ignored the storage class, and uses STANDARD',
    ]);
    expect(rows).toContainEqual(
      expect.objectContaining({ check: 'aws', proof: 's3_object_lock', result: 'FAIL' }),
    );
    expect(problems.filter((problem) => problem.code === 'storage_unprotected')).toHaveLength(3);
    expect(code).toBe(78);
  });

  it('still gets the snapshot, and the run reports the missing lock and key', async () => {
    const bucket = await TestBucket.create(garage);
    const { runCommand } = await createProofHost(cluster, bucket.settings(SAFEGUARDS));

    const { code, problems, stderr } = await runCommand('--once');

    expect(problems).toMatchObject([
      {
        code: 'storage_unprotected',
        message:
          'the latest snapshot is not protected: s3_object_lock: this service has ignored the lock; s3_options.SSEKMSKeyId: this service has ignored the key',
      },
    ]);
    expect(code).toBe(78);
    expect(stderr).toContain('snapshot_unprotected');
    expect((await runCommand('list')).rows).toMatchObject([{ state: 'verified' }]);
  });
});

describe('a bucket that locks every object', () => {
  it('keeps one probe, which later checks reuse', async () => {
    const bucket = await TestBucket.create(minio, { defaultDays: 30 });
    const { check } = await createProofHost(cluster, bucket.settings());
    const note = 'note the bucket locks every object, so checks reuse this probe until it can be deleted';

    const first = await check();
    const second = await check();

    const rest = 'listed and read PROBE, but cannot delete it yet because it is locked';
    expect(first).toMatchObject({ code: 0, lines: [`ok wrote, ${rest}`, note, OVERWRITE_PROVED] });
    expect(second).toMatchObject({ code: 0, lines: [`ok reused, ${rest}`, note, OVERWRITE_PROVED] });
    expect(await bucket.probeVersions()).toHaveLength(1);
  });
});

describe('a legal hold', () => {
  it('is proved and released, so that no probe stays', async () => {
    const bucket = await TestBucket.create(minio, { hasLocks: true });
    const { check } = await createProofHost(
      cluster,
      bucket.settings({ s3_options: { ObjectLockLegalHoldStatus: 'ON' } }),
    );

    expect(await check()).toMatchObject({
      code: 0,
      lines: [
        ACCESS_PROVED,
        OVERWRITE_PROVED,
        'ok s3_options.ObjectLockLegalHoldStatus: refuses to delete a probe with a hold',
      ],
    });
    expect(await bucket.probeVersions()).toEqual([]);
  });
});
