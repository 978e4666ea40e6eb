// Tests the S3 policies in docs/policies on MinIO: what they allow, and that they are enough for the daemon.

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import {
  DeleteObjectCommand,
  GetObjectCommand,
  HeadObjectCommand,
  ListObjectsV2Command,
  ListObjectVersionsCommand,
  PutObjectCommand,
  S3Client,
} from '@aws-sdk/client-s3';
import { fromTemporaryCredentials } from '@aws-sdk/credential-providers';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { createProgramFixture, type Settings } from '../../support/fixtures/program-fixture.ts';
import { linesOf, READABLE_LOG } from '../../support/program/log-lines.ts';
import { runProgram } from '../../support/program/program.ts';
import { ROOT } from '../../support/repository/root.ts';
import { startMinio } from '../../support/servers/storage/minio.ts';
import {
  adminClient,
  bucketSettings,
  makeBucket,
  type S3Server,
} from '../../support/servers/storage/s3-server.ts';
import { removeVault, startVault } from '../../support/servers/vault/vault.ts';
import { type AppRole, appRole } from '../../support/servers/vault/vault-data.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';
import { newBucket } from '../../support/storage/buckets.ts';

/** The name of a policy in docs/policies. */
type Policy = 's3-daemon' | 's3-write-only' | 's3-read-only';

let minio: S3Server;
let admin: S3Client;
let vault: VaultNode;
let role: AppRole;
let bucket: string;

beforeAll(async () => {
  [minio, vault] = await Promise.all([startMinio(), startVault()]);
  admin = adminClient(minio);
  role = await appRole(vault);
});

afterAll(async () => {
  admin.destroy();
  await Promise.all([minio.stop(), removeVault(vault)]);
});

beforeEach(() => {
  bucket = newBucket();
});

/** Returns the policy for this test's bucket. */
function readPolicy(policy: Policy): string {
  return readFileSync(join(ROOT, `docs/policies/${policy}.json`), 'utf8').replaceAll(
    'acme-vault-snapshots',
    bucket,
  );
}

/** Creates temporary credentials that are restricted by this policy. */
async function credentialsFor(policy: Policy, text = readPolicy(policy)) {
  const assume = fromTemporaryCredentials({
    masterCredentials: minio,
    params: {
      RoleArn: 'arn:aws:iam::123456789012:role/snapshots',
      RoleSessionName: policy,
      Policy: text,
    },
    clientConfig: { endpoint: minio.endpoint, region: 'us-east-1' },
  });
  return await assume();
}

async function clientFor(policy: Policy, text?: string): Promise<S3Client> {
  return new S3Client({
    endpoint: minio.endpoint,
    region: 'us-east-1',
    forcePathStyle: true,
    credentials: await credentialsFor(policy, text),
  });
}

/** Creates a host whose credentials have this policy. `bucketKeys` are added to `aws_storage`. */
async function createFixture(policy: Policy, settings: Settings = {}, bucketKeys: Settings = {}) {
  const { sessionToken: session_token, ...login } = await credentialsFor(policy);
  const store = bucketSettings({ ...minio, ...login }, bucket);
  return await createProgramFixture(vault.address, role, {
    ...READABLE_LOG,
    local_storage: undefined,
    aws_storage: { ...store, session_token, ...bucketKeys },
    ...settings,
  });
}

describe('the policies in docs/policies', () => {
  const Key = 'raft_snapshots/raft_snapshot-1.snap';
  const REQUESTS = {
    create: () => new PutObjectCommand({ Bucket: bucket, Key: `${Key}.new`, Body: 'x', IfNoneMatch: '*' }),
    replace: () => new PutObjectCommand({ Bucket: bucket, Key, Body: 'x', IfNoneMatch: '*' }),
    'create elsewhere': () =>
      new PutObjectCommand({ Bucket: bucket, Key: 'raft_snapshots_other/a', Body: 'x' }),
    head: () => new HeadObjectCommand({ Bucket: bucket, Key }),
    read: () => new GetObjectCommand({ Bucket: bucket, Key }),
    list: () => new ListObjectsV2Command({ Bucket: bucket, Prefix: 'raft_snapshots/' }),
    'list versions': () => new ListObjectVersionsCommand({ Bucket: bucket, Prefix: 'raft_snapshots/' }),
    'list everything': () => new ListObjectsV2Command({ Bucket: bucket }),
    'list elsewhere': () => new ListObjectsV2Command({ Bucket: bucket, Prefix: 'vault/' }),
    delete: () => new DeleteObjectCommand({ Bucket: bucket, Key }),
  };

  it.each<{ readonly policy: Policy; readonly granted: readonly (keyof typeof REQUESTS)[] }>([
    { policy: 's3-write-only', granted: ['create'] },
    { policy: 's3-read-only', granted: ['head', 'read', 'list', 'list versions'] },
    { policy: 's3-daemon', granted: ['create', 'head', 'read', 'list', 'list versions', 'delete'] },
  ])('$policy grants $granted and nothing else', async ({ policy, granted }) => {
    await makeBucket(minio, bucket);
    await admin.send(new PutObjectCommand({ Bucket: bucket, Key, Body: 'there' }));
    const client = await clientFor(policy);
    const succeeded: string[] = [];
    for (const [operation, command] of Object.entries(REQUESTS)) {
      const status = await client.send(command() as PutObjectCommand).then(
        () => 200,
        (error: { $metadata: { httpStatusCode: number } }) => error.$metadata.httpStatusCode,
      );
      if (status === 200) {
        succeeded.push(operation);
        continue;
      }

      // With the permission to write, replacing fails on its condition instead of being denied.
      const expectedStatus = operation === 'replace' && granted.includes('create') ? 412 : 403;
      expect({ operation, status }).toEqual({ operation, status: expectedStatus });
    }
    expect(succeeded).toEqual(granted);
    client.destroy();
  });
});

describe('the daemon policy', () => {
  it('is enough for a bucket with locks', async () => {
    await makeBucket(minio, bucket, { hasLocks: true });
    const fixture = await createFixture('s3-daemon', {}, { s3_object_lock: '1h' });
    expect((await runProgram(['check', '--config', fixture.config])).stdout).toMatch(
      /^aws +ok +wrote, listed/m,
    );
    expect(await runProgram(['--once', '--config', fixture.config])).toMatchObject({ code: 0 });
    const deleted = await runProgram(['list', '--deleted', '--config', fixture.config]);
    expect(deleted.stdout).toMatch(/\.snap +verified +aws/);
  });

  it('is enough for a check, and for runs with read-back and retention', async () => {
    await makeBucket(minio, bucket);
    const fixture = await createFixture('s3-daemon', { retain: 1 });
    expect((await runProgram(['check', '--config', fixture.config])).stdout).toMatch(
      /^aws +ok +wrote, listed, read and deleted /m,
    );
    await runProgram(['--once', '--config', fixture.config]);
    const secondRun = await runProgram(['--once', '--config', fixture.config]);
    expect(secondRun.code).toBe(0);
    expect(
      linesOf({ lines: secondRun.stderr.trim().split('\n') }).filter(
        ({ level }) => level === 'warn' || level === 'error',
      ),
    ).toEqual([]);
    const { Contents } = await admin.send(new ListObjectsV2Command({ Bucket: bucket }));
    expect(Contents?.filter(({ Key }) => Key?.endsWith('.snap'))).toHaveLength(1);
  });
});

describe('a policy without s3:GetObject', () => {
  it('logs that reading was denied', async () => {
    await makeBucket(minio, bucket);
    const text = readPolicy('s3-daemon').replace(/"s3:GetObject(Version)?"/g, '"s3:PutObject"');
    const { sessionToken: session_token, ...login } = await credentialsFor('s3-daemon', text);
    const fixture = await createFixture(
      's3-daemon',
      {},
      { ...bucketSettings({ ...minio, ...login }, bucket), session_token },
    );
    const { stderr } = await runProgram(['--once', '--config', fixture.config]);
    expect(stderr).not.toContain('UnknownError');
    expect(stderr).toContain('.snap: access denied (status 403)');
  });
});

describe('the write-only policy', () => {
  it('stores snapshots that the read-only policy can list and verify', async () => {
    await makeBucket(minio, bucket);
    const writer = await createFixture('s3-write-only', {}, { write_only: true });
    for (const command of ['check', '--once'])
      expect(await runProgram([command, '--config', writer.config])).toMatchObject({ code: 0 });
    const reader = await createFixture('s3-read-only');
    expect(await runProgram(['verify', '--config', reader.config])).toMatchObject({
      code: 0,
      stdout: expect.stringMatching(/\.snap +aws +intact/),
    });
    expect((await runProgram(['list', '--config', reader.config])).stdout).toMatch(/\.snap +verified +aws/);
  });
});
