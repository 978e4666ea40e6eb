// Tests locks on MinIO that protect less than they seem to, and the advice if a lock cannot be set.

import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import {
  DeleteObjectCommand,
  DeleteObjectsCommand,
  ListObjectVersionsCommand,
  PutObjectCommand,
  S3Client,
} from '@aws-sdk/client-s3';
import { afterAll, describe, expect, it, onTestFinished } from 'vitest';
import {
  ACCESS_PROVED,
  allowOnly,
  createProofHost,
  OVERWRITE_PROVED,
  TestBucket,
} from '../../e2e/storage/protection/proofs.ts';
import { type Settings, sharedVault } from '../../support/fixtures/program-fixture.ts';
import { passThrough } from '../../support/proxies/proxy.ts';
import { proxyForTest } from '../../support/proxies/proxy-for-test.ts';
import { readProviders } from '../../support/repository/providers-page.ts';
import { ROOT } from '../../support/repository/root.ts';
import { startMinio } from '../../support/servers/storage/minio.ts';

const [cluster, minio] = await Promise.all([sharedVault(), startMinio()]);
afterAll(() => minio.stop());

const DAEMON_POLICY = readFileSync(join(ROOT, 'docs/policies/s3-daemon.json'), 'utf8');
const LOCK = { s3_object_lock: '30d' };
const COMPLIANCE = { s3_options: { ObjectLockMode: 'COMPLIANCE' } };
const REMOVABLE_NOTE =
  'note s3_object_lock: whoever steals these credentials can remove or bypass the lock: set "s3_options.ObjectLockMode" to "COMPLIANCE"';

async function createRestrictedHost(bucket: TestBucket, policy: string, keys: Settings) {
  return await createProofHost(
    cluster,
    bucket.settings({ ...keys, ...(await bucket.credentialsFor(policy)) }),
  );
}

describe('a lock in governance mode', () => {
  it('is not ok with the documented policy, because MinIO lets these credentials remove it', async () => {
    const bucket = await TestBucket.create(minio, { hasLocks: true });
    const { check } = await createRestrictedHost(bucket, DAEMON_POLICY, LOCK);

    expect(await check()).toMatchObject({
      code: 0,
      lines: [ACCESS_PROVED, OVERWRITE_PROVED, REMOVABLE_NOTE],
    });
    expect(await bucket.probeVersions()).toEqual([]);
  });

  it('is reported as removable although the credentials can neither bypass it nor delete versions', async () => {
    const bucket = await TestBucket.create(minio, { hasLocks: true });
    const Action = ['s3:BypassGovernanceRetention', 's3:DeleteObjectVersion'];
    const policy = allowOnly(['*'], { Effect: 'Deny', Action, Resource: 'arn:aws:s3:::*' });
    const { check } = await createRestrictedHost(bucket, policy, LOCK);

    expect((await check()).lines.slice(2)).toEqual([REMOVABLE_NOTE]);
  });

  it('is not ok if it can only be shortened', async () => {
    const bucket = await TestBucket.create(minio, { hasLocks: true });
    const proxy = await proxyForTest(minio.endpoint, (exchange) => {
      if (exchange.method === 'DELETE' && 'x-amz-bypass-governance-retention' in exchange.incoming.headers)
        return exchange.respond(403, {}, '<Error><Code>AccessDenied</Code></Error>');
      // A request that removes the lock has an empty retention, and therefore a short body.
      const isEmptyRetention = Number(exchange.incoming.headers['content-length']) < 150;
      if (exchange.method !== 'PUT' || !exchange.query.has('retention') || !isEmptyRetention)
        return passThrough(exchange);
      return exchange.respond(400, {}, '<Error><Code>MalformedXML</Code></Error>');
    });
    const { check } = await createProofHost(
      cluster,
      bucket.settings({ ...LOCK, s3_endpoint: proxy.address }),
    );

    expect((await check()).lines.slice(2)).toEqual([REMOVABLE_NOTE]);
  });

  const PROVED = 'ok s3_object_lock: refuses to delete a probe with a lock in GOVERNANCE mode';

  it.each([
    ['refuses to change it', 403, '<Error><Code>AccessDenied</Code></Error>', PROVED],
    ['only pretends to change it', 200, '', PROVED],
    ['is unavailable', 503, '<Error><Code>SlowDown</Code></Error>', 'skipped s3_object_lock: not proved'],
  ])('gets the right line if the service %s', async (_, status, body, line) => {
    const bucket = await TestBucket.create(minio, { hasLocks: true });
    const proxy = await proxyForTest(minio.endpoint, (exchange) =>
      exchange.method === 'PUT' && exchange.query.has('retention')
        ? exchange.respond(status, {}, body)
        : passThrough(exchange),
    );
    const { check } = await createRestrictedHost(bucket, DAEMON_POLICY, {
      ...LOCK,
      s3_endpoint: proxy.address,
    });

    expect((await check()).lines.slice(2)).toEqual([expect.stringContaining(line)]);
  });
});

describe('the documentation', () => {
  it('has a lock for MinIO that the credentials cannot remove', async () => {
    const { configuration } = readProviders().find(({ name }) => name === 'MinIO')!;
    const { s3_object_lock, s3_options } = JSON.parse(configuration).aws_storage;
    const bucket = await TestBucket.create(minio, { hasLocks: true });
    const { check } = await createRestrictedHost(bucket, DAEMON_POLICY, { s3_object_lock, s3_options });

    expect((await check()).lines.slice(2)).toEqual([
      'ok s3_object_lock: refuses to delete a probe with a lock in COMPLIANCE mode',
    ]);
  });

  it('has a policy that cannot delete the versions of snapshots and manifests', async () => {
    const bucket = await TestBucket.create(minio, { hasLocks: true });
    const { name: Bucket, admin } = bucket;
    const keys = await bucket.credentialsFor(DAEMON_POLICY);
    const credentials = {
      accessKeyId: String(keys.access_key_id),
      secretAccessKey: String(keys.secret_access_key),
      sessionToken: String(keys.session_token),
    };
    const client = new S3Client({
      endpoint: minio.endpoint,
      region: 'us-east-1',
      forcePathStyle: true,
      credentials,
    });
    onTestFinished(() => client.destroy());
    const names = [
      'latest.snap',
      'manifests/raft_snapshot-1.snap.json',
      'raft_snapshot-1.snap',
      'raft_snapshot-2.snap.age',
    ];

    for (const name of names) {
      const Key = `raft_snapshots/${name}`;
      const { VersionId } = await admin.send(new PutObjectCommand({ Bucket, Key, Body: 'data' }));
      await client.send(new DeleteObjectCommand({ Bucket, Key, VersionId })).catch(() => undefined);
      await client.send(new DeleteObjectsCommand({ Bucket, Delete: { Objects: [{ Key, VersionId }] } }));
      // Retention must still be able to hide the object behind a delete marker.
      await client.send(new DeleteObjectCommand({ Bucket, Key }));
    }

    const { Versions = [] } = await admin.send(new ListObjectVersionsCommand({ Bucket }));
    expect(Versions.map(({ Key }) => Key)).toEqual(names.map((name) => `raft_snapshots/${name}`));
  });
});

describe('a bucket with a default retention of 30 days in compliance mode', () => {
  const WEAKER_LOCK_NOTE =
    "note s3_object_lock: overrides the bucket's default retention (COMPLIANCE for 30d, seen at TIME) with a weaker lock";
  const FIX_DURATION = 'lock snapshots for at least 30d';
  const FIX_MODE = 'set "s3_options.ObjectLockMode" to "COMPLIANCE"';

  it.each([
    [
      'shorter and in governance mode',
      { s3_object_lock: '7d' },
      [`${WEAKER_LOCK_NOTE}: ${FIX_DURATION}, and ${FIX_MODE}`],
    ],
    ['shorter', { s3_object_lock: '7d', ...COMPLIANCE }, [`${WEAKER_LOCK_NOTE}: ${FIX_DURATION}`]],
    ['in governance mode', LOCK, [`${WEAKER_LOCK_NOTE}: ${FIX_MODE}`]],
    ['the same', { ...LOCK, ...COMPLIANCE }, []],
  ])('gets the right note if the configured lock is %s', async (_, keys, notes) => {
    const bucket = await TestBucket.create(minio, { defaultDays: 30 });
    const { check } = await createRestrictedHost(bucket, DAEMON_POLICY, keys);

    const { code, lines } = await check();

    expect(lines.filter((line) => line.includes('default retention'))).toEqual(notes);
    expect(code).toBe(0);
  });
});

describe('the advice of a check and a run', () => {
  it('names the permission to set a lock', async () => {
    const bucket = await TestBucket.create(minio, { hasLocks: true });
    const policy = allowOnly(['PutObject', 'GetObject', 'ListBucket', 'DeleteObject']);
    const { runCommand } = await createRestrictedHost(bucket, policy, LOCK);

    const fix =
      'check that the policy allows s3:PutObject for this bucket and "s3_key_prefix". ' +
      'Object Lock also requires s3:PutObjectRetention';
    for (const command of ['--once', 'check'])
      expect(await runCommand(command)).toMatchObject({ code: 77, problems: [{ fix }] });
  });

  it('is to enable Object Lock if the bucket lacks it', async () => {
    const bucket = await TestBucket.create(minio);
    const { runCommand } = await createProofHost(cluster, bucket.settings(LOCK));

    const fix = 'enable Object Lock on the bucket, or remove "s3_object_lock"';
    for (const command of ['--once', 'check'])
      expect(await runCommand(command)).toMatchObject({ code: 78, problems: [{ fix }] });
  });
});
