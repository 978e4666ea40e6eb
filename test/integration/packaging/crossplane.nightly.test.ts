// Runs the daemon and a drill with the roles of the Crossplane example on MinIO, which enforces the same
// policies as S3. MinIO has no IAM for its KMS, so the statements about keys are not tested here.

import { afterAll, expect, it } from 'vitest';
import { createProofHost, TestBucket } from '../../e2e/storage/protection/proofs.ts';
import { sharedVault } from '../../support/fixtures/program-fixture.ts';
import { startMinio } from '../../support/servers/storage/minio.ts';
import { emptyVaultForTest } from '../../support/servers/vault/vault-for-test.ts';
import { statementsOfRole } from './crossplane.ts';

const [cluster, minio] = await Promise.all([sharedVault(), startMinio()]);
afterAll(() => minio.stop());

/** This is a multicast address, to which the kernel rejects TCP connections without sending anything. */
const UNREACHABLE_ADDRESS = '224.0.0.1:5432';

async function credentialsOfRole(bucket: TestBucket, role: string) {
  const Statement = statementsOfRole(role).filter(({ Action }) => String(Action).startsWith('s3:'));
  return await bucket.credentialsFor(JSON.stringify({ Version: '2012-10-17', Statement }));
}

it('stores a snapshot and records a drill with the roles of the Crossplane example', async () => {
  const bucket = await TestBucket.create(minio, { hasLocks: true });
  const daemon = await createProofHost(
    cluster,
    bucket.settings({
      s3_object_lock: '14d',
      s3_options: { ServerSideEncryption: 'aws:kms', SSEKMSKeyId: 'test-key' },
      ...(await credentialsOfRole(bucket, 'vault-snapshotd')),
    }),
  );
  const drill = await createProofHost(cluster, {
    ...bucket.settings(await credentialsOfRole(bucket, 'vault-snapshotd-drill')),
    drill: { server: (await emptyVaultForTest()).address, probe: [UNREACHABLE_ADDRESS] },
  });

  expect(await daemon.check()).toMatchObject({ code: 0, problems: [] });
  expect(await daemon.runCommand('--once')).toMatchObject({ code: 0, problems: [] });
  const rows = [{ result: 'accepted, not opened' }];
  const problems = [{ message: expect.stringMatching(/^not opened: needs/) }];
  expect(await drill.runCommand('drill')).toMatchObject({ code: 0, rows, problems });
  expect(await daemon.runCommand('report')).toMatchObject({ code: 0, rows });

  expect(await drill.runCommand('--once')).toMatchObject({ problems: [{ code: 'storage_denied' }] });
  expect((await daemon.runCommand('list')).rows).toHaveLength(1);
});
