// Tests what `check` and a run prove with restricted credentials and on less common services, and how probes
// are removed. A probe is the small test object that `check` stores and then tries to overwrite or delete.
//
// The servers are MinIO, Garage, SeaweedFS, Ceph, Azurite and fake-gcs-server. Proxies imitate the behavior
// of other services. The ordinary cases are in
// `test/e2e/storage/protection/proofs-minio-garage.nightly.test.ts`.

import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { chown } from 'node:fs/promises';
import { join } from 'node:path';
import {
  DeleteObjectCommand,
  HeadObjectCommand,
  ListObjectsV2Command,
  PutBucketVersioningCommand,
  PutObjectCommand,
  PutObjectRetentionCommand,
} from '@aws-sdk/client-s3';
import { ContainerSASPermissions } from '@azure/storage-blob';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { DAY_MS, MINUTE_MS } from '../../../src/base/units.ts';
import {
  ACCESS_PROVED,
  allowOnly,
  createProofHost,
  OVERWRITE_PROVED,
  TestBucket,
} from '../../e2e/storage/protection/proofs.ts';
import { type Settings, sharedVault } from '../../support/fixtures/program-fixture.ts';
import { Authority } from '../../support/helpers/certificates.ts';
import { NOBODY } from '../../support/helpers/child.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import {
  type ProtectionBehavior,
  startProtectingAzure,
  startProtectingGcs,
} from '../../support/proxies/protecting-proxy.ts';
import { type Exchange, passThrough } from '../../support/proxies/proxy.ts';
import { proxyForTest } from '../../support/proxies/proxy-for-test.ts';
import { ROOT } from '../../support/repository/root.ts';
import { AZURITE_ACCOUNT, AZURITE_KEY, sharedAzurite } from '../../support/servers/storage/azurite.ts';
import { startCeph } from '../../support/servers/storage/ceph.ts';
import { sharedFakeGcs } from '../../support/servers/storage/fake-gcs.ts';
import { startGarage } from '../../support/servers/storage/garage.ts';
import { startMinio } from '../../support/servers/storage/minio.ts';
import type { S3Server } from '../../support/servers/storage/s3-server.ts';
import { sharedSeaweedfs } from '../../support/servers/storage/seaweedfs.ts';

const [cluster, largeCluster, minio, garage, azurite, fakeGcs] = await Promise.all([
  sharedVault(),
  // The snapshots of this cluster need a multipart upload.
  sharedVault(6_000_000),
  startMinio(),
  startGarage({ region: 'us-east-1' }),
  sharedAzurite(),
  sharedFakeGcs(),
]);
afterAll(async () => {
  await Promise.all([minio.stop(), garage.stop()]);
});

const LOCK = { s3_object_lock: '30d' };
/** A lock in compliance mode. MinIO lets the daemon's credentials remove a lock in governance mode. */
const STRICT_LOCK = { ...LOCK, s3_options: { ObjectLockMode: 'COMPLIANCE' } };
const LOCK_PROVED = 'ok s3_object_lock: refuses to delete a probe with a lock in COMPLIANCE mode';
const UPLOAD_ACTIONS = ['PutObject', 'PutObjectRetention', 'AbortMultipartUpload'];
const FAR_FUTURE = '2099-01-01T00:00:00Z';

function documentedPolicy(name: string): string {
  return readFileSync(join(ROOT, `docs/policies/${name}.json`), 'utf8');
}

/** Starts a proxy for the current test, and returns its URL. */
async function startProxyTo(target: string, handle: (exchange: Exchange) => unknown): Promise<string> {
  const proxy = await proxyForTest(target, handle);
  return proxy.address;
}

/** The requests that fail, with the HTTP status and the name of their S3 error. */
type Fault = readonly [matches: (exchange: Exchange) => boolean, status: number, name: string];

/** Returns the URL of a proxy that responds to some requests with an error of S3. */
function startFaultyProxy(target: string, faults: readonly Fault[]): Promise<string> {
  return startProxyTo(target, (exchange) => {
    const fault = faults.find(([matches]) => matches(exchange));
    return fault ? respondWithError(exchange, fault[1], fault[2]) : passThrough(exchange);
  });
}

function respondWithError(exchange: Exchange, status: number, name: string): Promise<void> {
  return exchange.respond(status, {}, `<Error><Code>${name}</Code><Message>Injected</Message></Error>`);
}

async function issueCertificate() {
  const authority = await Authority.create(await scratchDirectory());
  const certificate = await authority.issue('server', { usage: 'server', names: ['IP:127.0.0.1'] });
  return { certificate, ca_cert: authority.caFile };
}

/** Returns a host whose credentials for a bucket with Object Lock have this policy. */
async function createRestrictedHost(policy: string, keys: Settings = STRICT_LOCK) {
  const bucket = await TestBucket.create(minio, { hasLocks: true });
  const settings = bucket.settings({ ...keys, ...(await bucket.credentialsFor(policy)) });
  return { bucket, ...(await createProofHost(cluster, settings)) };
}

describe('restricted credentials', () => {
  it('prove the lock with the documented policy', async () => {
    const { check } = await createRestrictedHost(documentedPolicy('s3-daemon'));

    expect(await check()).toMatchObject({ code: 0, lines: [ACCESS_PROVED, OVERWRITE_PROVED, LOCK_PROVED] });
  });

  it('say that the lock is only reported if they cannot delete versions', async () => {
    const deny = { Effect: 'Deny', Action: 's3:DeleteObjectVersion', Resource: 'arn:aws:s3:::*' };
    const { check } = await createRestrictedHost(allowOnly(['*'], deny));

    const { code, lines } = await check();

    expect(lines.at(-1)).toMatch(
      /^skipped s3_object_lock: .* reports a lock in COMPLIANCE mode, but .* delete versions: AccessDenied/,
    );
    expect(code).toBe(0);
  });

  it('cause no false alarm without s3:GetObjectRetention', async () => {
    const { check, runCommand } = await createRestrictedHost(
      allowOnly([...UPLOAD_ACTIONS, 'GetObject', 'ListBucket', 'DeleteObject']),
    );

    const { code, lines } = await check();

    expect(lines.at(-1)).toMatch(
      /s3_object_lock: .*cannot see it without the permission s3:GetObjectRetention$/,
    );
    expect(code).toBe(0);
    expect(await runCommand('--once')).toMatchObject({ code: 0, problems: [] });
  });

  it('reuse their probes if they can only write', async () => {
    const { bucket, check, runCommand } = await createRestrictedHost(allowOnly(UPLOAD_ACTIONS), {
      ...STRICT_LOCK,
      write_only: true,
    });

    await check();
    const { code, lines } = await check();

    expect(lines).toEqual([
      'ok reused PROBE, but cannot list, read or delete: snapshots there are neither verified nor pruned',
      OVERWRITE_PROVED,
      'skipped s3_object_lock: not proved: the service accepted it, but verifying it requires the permission s3:GetObject',
    ]);
    expect(code).toBe(0);
    expect(await bucket.probeVersions()).toHaveLength(2);
    expect(await runCommand('--once')).toMatchObject({ code: 0, problems: [] });
  });

  it('pass with the policy of the Lucretius agent, and say what is not proved', async () => {
    const policy = allowOnly(['PutObject', 'ListBucket', 'DeleteObject']);
    const { check } = await createRestrictedHost(policy, { s3_server_side_encryption: true });

    const { code, lines } = await check();

    expect(lines).toEqual([
      'ok wrote, listed and deleted PROBE',
      expect.stringMatching(/^note .*cannot read or verify snapshots without the permission s3:GetObject/),
      OVERWRITE_PROVED,
      expect.stringMatching(/^skipped s3_options.ServerSideEncryption: not proved/),
    ]);
    expect(code).toBe(0);
  });

  it('fail if they cannot set a lock, as every run would', async () => {
    const { check } = await createRestrictedHost(
      allowOnly(['PutObject', 'GetObject', 'ListBucket', 'DeleteObject']),
    );

    expect(await check()).toMatchObject({
      code: 77,
      lines: [ACCESS_PROVED, OVERWRITE_PROVED, 'FAIL cannot store and inspect a probe with s3_object_lock'],
    });
  });

  it('fail if they cannot set a lock, also if root checks for another user', async () => {
    const policy = allowOnly(['PutObject', 'GetObject', 'ListBucket', 'DeleteObject']);
    const bucket = await TestBucket.create(minio, { hasLocks: true });
    const settings = bucket.settings({ ...LOCK, ...(await bucket.credentialsFor(policy)) });
    const { fixture, check } = await createProofHost(cluster, settings);
    for (const path of [fixture.directory, fixture.config]) await chown(path, NOBODY, NOBODY);

    expect(await check()).toMatchObject({
      code: 77,
      lines: [ACCESS_PROVED, OVERWRITE_PROVED, 'FAIL cannot store and inspect a probe with s3_object_lock'],
    });
  });

  it('fail if they cannot set a lock any more, although a locked probe is reused', async () => {
    const bucket = await TestBucket.create(minio, { hasLocks: true });
    const keys = { ...LOCK, s3_options: { ObjectLockLegalHoldStatus: 'ON' } };
    const rules: Fault[] = [
      [({ method, query }) => method === 'PUT' && query.has('legal-hold'), 403, 'AccessDenied'],
    ];
    const s3_endpoint = await startFaultyProxy(minio.endpoint, rules);
    const { check } = await createProofHost(cluster, bucket.settings({ ...keys, s3_endpoint }));
    expect((await check()).lines.slice(2)).toEqual([
      expect.stringMatching(/^skipped s3_object_lock: .* the hold of the probe also prevents its deletion$/),
      expect.stringMatching(/^skipped \S+HoldStatus: .* the lock of the probe also prevents its deletion$/),
      'note PROBE has a hold, so checks of these settings reuse it',
    ]);

    rules.push([({ incoming }) => 'x-amz-object-lock-mode' in incoming.headers, 403, 'AccessDenied']);

    expect(await check()).toMatchObject({ code: 77 });
  });

  it('cause no false alarm if a policy requires a long lock', async () => {
    const bucket = await TestBucket.create(minio, { hasLocks: true });
    const s3_endpoint = await startProxyTo(minio.endpoint, (exchange) => {
      const lockedUntilMs = Date.parse(
        String(exchange.incoming.headers['x-amz-object-lock-retain-until-date']),
      );
      const hasShortLock = lockedUntilMs < Date.now() + 60 * MINUTE_MS;
      if (!hasShortLock) return passThrough(exchange);
      return exchange.respond(403, {}, '<Error><Code>AccessDenied</Code></Error>');
    });
    const { check } = await createProofHost(cluster, bucket.settings({ ...LOCK, s3_endpoint }));

    expect(await check()).toMatchObject({
      code: 0,
      lines: [
        ACCESS_PROVED,
        OVERWRITE_PROVED,
        "skipped s3_object_lock: not proved: the bucket's policy denies the short lock of a probe",
      ],
    });
  });

  it('fail if they cannot write any more, although a probe is reused', async () => {
    const bucket = await TestBucket.create(minio, { defaultDays: 30 });
    const { fixture, check } = await createProofHost(cluster, bucket.settings());
    await check();
    await fixture.configure(
      bucket.settings(await bucket.credentialsFor(allowOnly(['Get*', 'List*', 'Delete*']))),
    );

    expect(await check()).toMatchObject({ code: 77, lines: ['FAIL'] });
  });
});

describe('S3', () => {
  it('notes credentials that can bypass the lock on SeaweedFS, also if root checks for another user', async () => {
    const seaweedfs = await sharedSeaweedfs();
    const bucket = await TestBucket.create(seaweedfs, { hasLocks: true });
    const { fixture, check } = await createProofHost(cluster, bucket.settings(LOCK));
    for (const path of [fixture.directory, fixture.config]) await chown(path, NOBODY, NOBODY);

    expect(await check()).toMatchObject({
      code: 0,
      lines: [
        ACCESS_PROVED,
        OVERWRITE_PROVED,
        expect.stringMatching(/^note s3_object_lock: .* can remove or bypass the lock/),
      ],
    });
    expect(await bucket.probeVersions()).toEqual([]);
  });

  it('gives the probe a short lock instead of a fixed date', async () => {
    const bucket = await TestBucket.create(minio, { hasLocks: true });
    const s3_options = { ObjectLockMode: 'COMPLIANCE', ObjectLockRetainUntilDate: FAR_FUTURE };
    const { check } = await createProofHost(cluster, bucket.settings({ s3_options }));

    expect((await check()).lines.slice(2)).toEqual([
      'ok s3_options.ObjectLockRetainUntilDate: refuses to delete a probe with a lock in COMPLIANCE mode',
    ]);
    const [probe] = await bucket.probeVersions();
    const { ObjectLockRetainUntilDate, LastModified } = await bucket.admin.send(
      new HeadObjectCommand(probe!),
    );
    expect(Number(ObjectLockRetainUntilDate) - Number(LastModified)).toBeLessThan(4 * MINUTE_MS);
  });

  it('fails for a mode without a duration', async () => {
    const bucket = await TestBucket.create(minio, { hasLocks: true });
    const { check } = await createProofHost(
      cluster,
      bucket.settings({ s3_options: { ObjectLockMode: 'COMPLIANCE' } }),
    );

    expect((await check()).lines.at(-1)).toBe(
      'FAIL s3_options.ObjectLockMode: locks nothing without "s3_object_lock", so the probe could be deleted',
    );
  });

  it('fails if the service weakens the mode of the lock', async () => {
    const bucket = await TestBucket.create(minio, { hasLocks: true });
    const s3_endpoint = await startProxyTo(minio.endpoint, async (exchange) => {
      const response = await exchange.forward();
      await exchange.relay(response, response, { 'x-amz-object-lock-mode': 'GOVERNANCE' });
    });
    const keys = { ...LOCK, s3_endpoint, s3_options: { ObjectLockMode: 'COMPLIANCE' } };
    const { check } = await createProofHost(cluster, bucket.settings(keys));

    expect((await check()).lines.at(-1)).toBe(
      'FAIL s3_object_lock: this service has ignored the mode, so the lock can be removed',
    );
  });

  it('adds two requests to a run: one to inspect the snapshot, and one to look for old probes', async () => {
    const countRequestsWith = async (keys: Settings) => {
      const bucket = await TestBucket.create(minio, { hasLocks: true });
      const requests: Exchange[] = [];
      const s3_endpoint = await startProxyTo(minio.endpoint, (exchange) => {
        requests.push(exchange);
        return passThrough(exchange);
      });
      const { runCommand } = await createProofHost(cluster, bucket.settings({ ...keys, s3_endpoint }));
      await runCommand('--once');
      return {
        snapshot: requests.filter(({ path }) => path.endsWith('.snap')).length,
        probes: requests.filter(({ incoming }) => incoming.url?.includes('probe')).length,
      };
    };

    const withoutProtection = await countRequestsWith({});

    expect(withoutProtection.probes).toBe(0);
    expect(await countRequestsWith({ ...LOCK, s3_options: { SSEKMSKeyId: 'test-key' } })).toEqual({
      snapshot: withoutProtection.snapshot + 1,
      probes: 1,
    });
  });

  it('fails for a service that only echoes the lock and the key', async () => {
    const bucket = await TestBucket.create(garage);
    const headers = new Map<string, Record<string, string>>();
    const s3_endpoint = await startProxyTo(garage.endpoint, async (exchange) => {
      const sent = Object.entries(exchange.incoming.headers).filter(([name]) => /lock|encryption/.test(name));
      if (exchange.query.has('uploads')) headers.set(exchange.path, Object(Object.fromEntries(sent)));
      const response = await exchange.forward();
      await exchange.relay(response, response, exchange.method === 'HEAD' ? headers.get(exchange.path) : {});
    });
    const keys = { ...LOCK, s3_endpoint, s3_options: { SSEKMSKeyId: 'alias/backup' } };
    const { check } = await createProofHost(cluster, bucket.settings(keys));

    expect((await check()).lines.slice(-2)).toEqual([
      'FAIL s3_object_lock: this service does not enforce the lock, so the probe could be deleted',
      'FAIL s3_options.SSEKMSKeyId: this service also accepts a key that does not exist, so it only echoes the name',
    ]);
  });

  const KEY_ARN = 'arn:aws:kms:eu-west-1:111122223333:key/1234abcd';

  it.each([
    ['alias/backup', `ok encrypted with the KMS key alias/backup, which this service resolves to ${KEY_ARN}`],
    ['1234abcd', 'ok encrypted with the KMS key 1234abcd'],
    ['5678efab', 'FAIL s3_options.SSEKMSKeyId: this service has used another key'],
  ])('compares the key %s with the ARN that AWS reports', async (SSEKMSKeyId, line) => {
    const bucket = await TestBucket.create(garage);
    const s3_endpoint = await startProxyTo(garage.endpoint, async (exchange) => {
      const keyHeader = 'x-amz-server-side-encryption-aws-kms-key-id';
      if (String(exchange.incoming.headers[keyHeader]).includes('no-such-key'))
        return await exchange.respond(400, {}, '<Error><Code>KMS.NotFoundException</Code></Error>');
      const response = await exchange.forward();
      await exchange.relay(response, response, {
        'x-amz-server-side-encryption': 'aws:kms',
        [keyHeader]: KEY_ARN,
      });
    });
    const { check } = await createProofHost(
      cluster,
      bucket.settings({ s3_endpoint, s3_options: { SSEKMSKeyId } }),
    );

    expect((await check()).lines.at(-1)).toBe(line);
  });

  it('proves a customer-provided key', async () => {
    const { certificate, ca_cert } = await issueCertificate();
    const bucket = await TestBucket.create(garage);
    const proxy = await proxyForTest(garage.endpoint, passThrough, { certificate });
    const customer_provided_key = randomBytes(32).toString('base64');
    const keys = { s3_endpoint: proxy.address, ca_cert, customer_provided_key };
    const { check, runCommand } = await createProofHost(cluster, bucket.settings(keys));

    expect((await check()).lines.at(-1)).toBe('ok encrypted with the customer-provided key');
    expect(await runCommand('--once')).toMatchObject({ code: 0, problems: [] });
  });

  it('keeps its conditions if simultaneous checks write and delete the probe with the fixed name', async () => {
    const bucket = await TestBucket.create(minio);
    const isContended = ({ path, incoming }: Exchange) =>
      path.endsWith('-probe-kept') && 'if-none-match' in incoming.headers;
    const s3_endpoint = await startFaultyProxy(minio.endpoint, [[isContended, 412, 'PreconditionFailed']]);
    const { check } = await createProofHost(cluster, bucket.settings({ s3_endpoint }));

    expect(await check()).toMatchObject({ code: 0, lines: [ACCESS_PROVED, OVERWRITE_PROVED] });
  });

  it('keeps one probe if the bucket refuses to delete without reporting a lock, as Cloudflare R2 does', async () => {
    const bucket = await TestBucket.create(minio);
    const s3_endpoint = await startProxyTo(minio.endpoint, (exchange) => {
      if (exchange.method !== 'DELETE' || exchange.query.has('uploadId')) return passThrough(exchange);
      return exchange.respond(409, {}, '<Error><Code>ObjectLockedByBucketPolicy</Code></Error>');
    });
    const { check } = await createProofHost(cluster, bucket.settings({ s3_endpoint }));

    const codes = [(await check()).code, (await check()).code];

    expect(codes).toEqual([0, 0]);
    expect(await bucket.probeVersions()).toHaveLength(1);
  });
});

describe('an unrelated error of the service', () => {
  /** The SDK does not retry this status, which keeps the tests fast. */
  const OUTAGE = [409, 'OperationAborted'] as const;
  const KMS_KEY = { s3_options: { SSEKMSKeyId: 'test-key' } };
  const namesInventedKey = ({ incoming }: Exchange) => incoming.rawHeaders.join().includes('no-such-key');

  it('proves neither the key nor that the lock cannot be bypassed', async () => {
    const bucket = await TestBucket.create(minio, { hasLocks: true });
    const s3_endpoint = await startFaultyProxy(minio.endpoint, [
      [namesInventedKey, ...OUTAGE],
      [({ incoming }) => 'x-amz-bypass-governance-retention' in incoming.headers, ...OUTAGE],
    ]);
    const { check } = await createProofHost(cluster, bucket.settings({ ...LOCK, ...KMS_KEY, s3_endpoint }));

    expect((await check()).lines.slice(2)).toEqual([
      'skipped s3_object_lock: not proved: the attempt to bypass the lock failed: OperationAborted: Injected',
      'skipped s3_options.SSEKMSKeyId: not proved: this service reports the key, but testing it failed: OperationAborted: Injected',
    ]);
  });

  it('does not prove a customer-provided key', async () => {
    const { certificate, ca_cert } = await issueCertificate();
    const bucket = await TestBucket.create(garage);
    const handle = (exchange: Exchange) => {
      const hasKey = 'x-amz-server-side-encryption-customer-key' in exchange.incoming.headers;
      const isKeyless = exchange.method === 'GET' && exchange.path.includes('-probe-') && !hasKey;
      return isKeyless ? respondWithError(exchange, ...OUTAGE) : passThrough(exchange);
    };
    const proxy = await proxyForTest(garage.endpoint, handle, { certificate });
    const customer_provided_key = randomBytes(32).toString('base64');
    const keys = { s3_endpoint: proxy.address, ca_cert, customer_provided_key };
    const { check } = await createProofHost(cluster, bucket.settings(keys));

    expect((await check()).lines.at(-1)).toMatch(/^skipped customer_provided_key: .* OperationAborted/);
  });

  it('does not show that the service only echoes a key', async () => {
    const bucket = await TestBucket.create(garage);
    let inventedPath = '';
    const s3_endpoint = await startProxyTo(garage.endpoint, async (exchange) => {
      if (namesInventedKey(exchange)) inventedPath = exchange.path;
      if (exchange.method === 'HEAD' && exchange.path === inventedPath) return await exchange.respond(409);
      const response = await exchange.forward();
      await exchange.relay(response, response, {
        'x-amz-server-side-encryption': 'aws:kms',
        'x-amz-server-side-encryption-aws-kms-key-id': 'test-key',
      });
    });
    const { check } = await createProofHost(cluster, bucket.settings({ ...KMS_KEY, s3_endpoint }));

    const { code, lines } = await check();

    expect(lines.at(-1)).toMatch(/^skipped s3_options.SSEKMSKeyId: .* testing it failed/);
    expect(code).toBe(0);
  });

  it('neither fails the check nor leaves a hold behind if it interrupts the deletion', async () => {
    const bucket = await TestBucket.create(minio, { hasLocks: true });
    let isReleased = false;
    const s3_endpoint = await startProxyTo(minio.endpoint, (exchange) => {
      isReleased ||= exchange.method === 'PUT' && exchange.query.has('legal-hold');
      const isProbeDeletion =
        exchange.method === 'DELETE' && /-probe-\w{8}-/.test(exchange.path) && !isReleased;
      return isProbeDeletion ? respondWithError(exchange, ...OUTAGE) : passThrough(exchange);
    });
    const s3_options = { ObjectLockLegalHoldStatus: 'ON' };
    const { check } = await createProofHost(cluster, bucket.settings({ s3_options, s3_endpoint }));

    const { code, lines } = await check();

    expect(lines.at(-1)).toMatch(/^skipped .* delete the probe failed: OperationAborted/);
    expect(code).toBe(0);
    expect(await bucket.probeVersions()).toEqual([]);
  });

  it('does not make a run report a missing lock', async () => {
    const bucket = await TestBucket.create(minio, { hasLocks: true });
    const policy = allowOnly([...UPLOAD_ACTIONS, 'GetObject', 'ListBucket', 'DeleteObject']);
    const s3_endpoint = await startFaultyProxy(minio.endpoint, [
      [({ query }) => query.has('retention'), 400, 'ExpiredToken'],
    ]);
    const keys = { ...LOCK, ...(await bucket.credentialsFor(policy)), s3_endpoint };
    const { runCommand } = await createProofHost(cluster, bucket.settings(keys));

    expect(await runCommand('--once')).toMatchObject({
      code: 0,
      problems: [],
      stderr: expect.stringContaining('protection_not_checked'),
    });
  });
});

describe('a lock together with a hold', () => {
  it.each([
    ['lock', 'x-amz-object-lock-mode', ['FAIL', 'ok']],
    ['hold', 'x-amz-object-lock-legal-hold', ['ok', 'FAIL']],
  ])('fails if the service does not enforce the %s', async (type, header, results) => {
    const bucket = await TestBucket.create(garage);
    const objects = new Map<string, Record<string, string>>();
    const s3_endpoint = await startProxyTo(garage.endpoint, async (exchange) => {
      const { method, path, query, incoming } = exchange;
      const sent = Object.entries(incoming.headers).filter(([name]) => name.includes('object-lock'));
      if (query.has('uploads')) objects.set(path, Object(Object.fromEntries(sent)));
      const reported = objects.get(path) ?? {};
      if (query.has('legal-hold')) {
        delete reported['x-amz-object-lock-legal-hold'];
        return await exchange.respond(200);
      }
      const isEnforced = Object.keys(reported).some((name) => /mode|hold/.test(name) && name !== header);
      if (method === 'DELETE' && isEnforced) return await respondWithError(exchange, 403, 'AccessDenied');
      const response = await exchange.forward();
      await exchange.relay(response, response, method === 'HEAD' ? reported : {});
    });
    const keys = { ...LOCK, s3_endpoint, s3_options: { ObjectLockLegalHoldStatus: 'ON' } };
    const { check } = await createProofHost(cluster, bucket.settings(keys));

    const lines = (await check()).lines.slice(-2);

    expect(lines.map((line) => line.split(' ')[0])).toEqual(results);
    expect(lines.join()).toContain(`this service does not enforce the ${type}`);
  });
});

describe('Ceph, which ignores the lock of a multipart upload', () => {
  let ceph: S3Server;
  beforeAll(async () => {
    ceph = await startCeph();
  });
  afterAll(() => ceph.stop());

  /** Returns the properties of each snapshot and manifest. */
  async function readStored({ admin, name: Bucket }: TestBucket) {
    const { Contents = [] } = await admin.send(new ListObjectsV2Command({ Bucket }));
    const stored = Contents.filter(({ Key = '' }) => Key.includes('/raft_snapshot-'));
    const heads = await Promise.all(
      stored.map(({ Key }) => admin.send(new HeadObjectCommand({ Bucket, Key }))),
    );
    return heads.map((head) => ({
      mode: head.ObjectLockMode,
      days: Math.round((Number(head.ObjectLockRetainUntilDate) - Number(head.LastModified)) / DAY_MS),
      hold: head.ObjectLockLegalHoldStatus,
    }));
  }

  it('gets the lock and the legal hold after the upload, and the check proves both', async () => {
    const bucket = await TestBucket.create(ceph, { hasLocks: true });
    const s3_options = { ObjectLockMode: 'COMPLIANCE', ObjectLockLegalHoldStatus: 'ON' };
    const { check, runCommand } = await createProofHost(
      largeCluster,
      bucket.settings({ ...LOCK, s3_options }),
    );

    const { code, lines } = await check();

    expect(lines.slice(2)).toEqual([
      'ok s3_object_lock: refuses to delete a probe with a lock in COMPLIANCE mode',
      'ok s3_options.ObjectLockLegalHoldStatus: refuses to delete a probe with a hold',
    ]);
    expect(code).toBe(0);
    expect(await runCommand('--once')).toMatchObject({ code: 0, problems: [] });
    expect(await readStored(bucket)).toEqual(Array(2).fill({ mode: 'COMPLIANCE', days: 30, hold: 'ON' }));
  });

  it('gets a longer lock if the default retention of the bucket is too short', async () => {
    const bucket = await TestBucket.create(ceph, { defaultDays: 1 });
    const s3_options = { ObjectLockMode: 'COMPLIANCE' };
    const { check, runCommand } = await createProofHost(
      largeCluster,
      bucket.settings({ ...LOCK, s3_options }),
    );

    expect(await check()).toMatchObject({ code: 0 });
    expect(await runCommand('--once')).toMatchObject({ code: 0, problems: [] });
    expect(await readStored(bucket)).toMatchObject(Array(2).fill({ mode: 'COMPLIANCE', days: 30 }));
  });

  it('fails the check without the permission to write, although it has overwritten the kept probe', async () => {
    const bucket = await TestBucket.create(ceph, { defaultDays: 1 });
    const faults: Fault[] = [];
    const s3_endpoint = await startFaultyProxy(ceph.endpoint, faults);
    const { check } = await createProofHost(largeCluster, bucket.settings({ s3_endpoint }));
    expect(await check()).toMatchObject({ code: 0 });

    faults.push([({ query }) => query.has('uploads'), 403, 'AccessDenied']);

    expect(await check()).toMatchObject({ code: 77, lines: ['FAIL'] });
  });

  it('stores the snapshot and reports the problem if it also refuses the lock afterwards', async () => {
    const bucket = await TestBucket.create(ceph, { hasLocks: true });
    const s3_endpoint = await startProxyTo(ceph.endpoint, (exchange) => {
      if (exchange.method !== 'PUT' || !exchange.query.has('retention')) return passThrough(exchange);
      return exchange.respond(403, {}, '<Error><Code>AccessDenied</Code></Error>');
    });
    const { runCommand } = await createProofHost(largeCluster, bucket.settings({ ...LOCK, s3_endpoint }));

    expect(await runCommand('--once')).toMatchObject({
      rows: [{ at: 'aws' }],
      problems: [{ code: 'storage_unprotected', message: expect.stringContaining('has ignored the lock') }],
    });
  });

  it('fails the check and the run until a stricter default retention of the bucket is long enough', async () => {
    const bucket = await TestBucket.create(ceph, { defaultDays: 1 });
    const { check, runCommand } = await createProofHost(largeCluster, bucket.settings(LOCK));
    expect((await check()).lines).toContain(
      "FAIL s3_object_lock: this service uses the bucket's default retention instead, which is shorter",
    );
    expect((await runCommand('--once')).problems).toMatchObject([
      { message: expect.stringContaining('shortened the lock') },
    ]);

    await bucket.setDefaultRetention(30);

    expect(await check()).toMatchObject({ code: 0 });
    const probes = await bucket.probeVersions();
    expect(await check()).toMatchObject({ code: 0 });
    expect(await bucket.probeVersions()).toEqual(probes);
    expect(await runCommand('--once')).toMatchObject({ code: 0, problems: [] });
  });
});

describe('the probes of earlier checks', () => {
  /** Returns the URL of a proxy that makes MinIO's clock seem ten minutes ahead. */
  const startProxyTenMinutesAhead = () =>
    startProxyTo(minio.endpoint, async (exchange) => {
      const response = await exchange.forward();
      await exchange.relay(response, response, {
        date: new Date(Date.now() + 10 * MINUTE_MS).toUTCString(),
      });
    });

  it('are removed by the daemon after their lock has ended', async () => {
    // Like AWS, this proxy does not let the check remove the lock.
    const s3_endpoint = await startProxyTo(minio.endpoint, (exchange) => {
      if (exchange.method !== 'PUT' || !exchange.query.has('retention')) return passThrough(exchange);
      return exchange.respond(403, {}, '<Error><Code>AccessDenied</Code></Error>');
    });
    const { bucket, fixture, check, runCommand } = await createRestrictedHost(documentedPolicy('s3-daemon'), {
      ...LOCK,
      s3_endpoint,
    });
    await check();
    await fixture.configure(bucket.settings({ ...LOCK, s3_endpoint: await startProxyTenMinutesAhead() }));
    await runCommand('--once');
    const [probe, ...others] = await bucket.probeVersions();
    expect({ isLeft: probe !== undefined, others }).toEqual({ isLeft: true, others: [] });

    const unlock = { ...probe!, Retention: {}, BypassGovernanceRetention: true };
    await bucket.admin.send(new PutObjectRetentionCommand(unlock));
    await runCommand('--once');

    expect(await bucket.probeVersions()).toEqual([]);
  });

  it('are removed by a later check with their noncurrent versions, but not while they might be in use', async () => {
    const bucket = await TestBucket.create(minio);
    const VersioningConfiguration = { Status: 'Enabled' } as const;
    await bucket.admin.send(new PutBucketVersioningCommand({ Bucket: bucket.name, VersioningConfiguration }));
    const probe = { Bucket: bucket.name, Key: 'raft_snapshots/vault-snapshotd-probe-0123456789ab' };
    for (const Body of ['first', 'second']) await bucket.admin.send(new PutObjectCommand({ ...probe, Body }));
    await bucket.admin.send(new DeleteObjectCommand(probe));
    const { fixture, check } = await createProofHost(cluster, bucket.settings());

    await check();
    expect(await bucket.probeVersions()).toHaveLength(3);
    await fixture.configure(bucket.settings({ s3_endpoint: await startProxyTenMinutesAhead() }));
    await check();

    expect(await bucket.probeVersions()).toEqual([]);
  });
});

describe('Google Cloud Storage', () => {
  const KEY = 'projects/acme/locations/eu/keyRings/vault/cryptoKeys/backup';
  const OPTIONS = {
    retention: { mode: 'Locked', retainUntilTime: FAR_FUTURE },
    temporaryHold: true,
    kmsKeyName: KEY,
    storageClass: 'NEARLINE',
  };

  async function createGcsHost(endpoint: string, options: Settings) {
    const bucket = `bucket-${randomBytes(6).toString('hex')}`;
    await fakeGcs.createBucket(bucket);
    const countObjects = async () => {
      const response = await fetch(`${fakeGcs.endpoint}/storage/v1/b/${bucket}/o`);
      return Object(await response.json()).items?.length ?? 0;
    };
    return {
      countObjects,
      ...(await createProofHost(cluster, { google_storage: { bucket, endpoint, options } })),
    };
  }

  it('fails the check and the run on fake-gcs-server, which only echoes a lock, and ignores the rest', async () => {
    const { check, runCommand, countObjects } = await createGcsHost(fakeGcs.endpoint, OPTIONS);

    expect((await check()).lines).toEqual(
      expect.arrayContaining([
        'FAIL options.retention: this service does not enforce the lock, so the probe could be deleted',
        'FAIL options.temporaryHold: this service has ignored the hold, so the probe could be deleted',
        'FAIL options.kmsKeyName: this service has ignored the key',
        'FAIL options.storageClass: this service has ignored the storage class, and uses STANDARD',
      ]),
    );
    expect(await countObjects()).toBe(0);
    expect(await runCommand('--once')).toMatchObject({
      rows: [{ at: 'gcp' }],
      problems: [{ code: 'storage_unprotected' }],
    });
  });

  it('proves each setting if the service enforces it', async () => {
    const { check, runCommand } = await createGcsHost(
      (await startProtectingGcs(fakeGcs.endpoint, 'enforces')).address,
      OPTIONS,
    );

    expect((await check()).lines.slice(2)).toEqual([
      'ok options.retention: refuses to delete a probe with a lock in Locked mode',
      'ok options.temporaryHold: refuses to delete a probe with a hold',
      `ok encrypted with the KMS key ${KEY}/cryptoKeyVersions/7`,
      'ok has the storage class NEARLINE',
    ]);
    expect(await runCommand('--once')).toMatchObject({ code: 0, problems: [] });
  });

  it('fails for a lock whose date has passed', async () => {
    const retention = { mode: 'Locked', retainUntilTime: '2020-01-01T00:00:00Z' };
    const { check } = await createGcsHost((await startProtectingGcs(fakeGcs.endpoint, 'enforces')).address, {
      retention,
    });

    expect((await check()).lines.at(-1)).toBe(
      'FAIL options.retention: the lock has no end date in the future',
    );
  });

  it('stores the snapshot without a lock whose date has passed, and reports that', async () => {
    const { address } = await startProtectingGcs(fakeGcs.endpoint, 'enforces');
    const { runCommand } = await createGcsHost(address, {
      retention: { mode: 'Locked', retainUntilTime: '2020-01-01T00:00:00Z' },
    });

    expect(await runCommand('--once')).toMatchObject({
      rows: [{ at: 'gcp' }],
      problems: [
        {
          code: 'storage_unprotected',
          message: expect.stringContaining('options.retention: its date has passed'),
          fix: 'set a later date',
        },
      ],
    });
  });

  it.each([
    ['a hold cannot be released', { deniesUpdates: true }, { eventBasedHold: true }, 'has a hold', 1],
    [
      'the bucket has a retention policy',
      { retentionExpirationTime: FAR_FUTURE },
      { kmsKeyName: KEY },
      'is locked until TIME',
      2,
    ],
  ] as const)('reuses its probes if %s', async (_, rules, options, reason, count) => {
    const proxy = await startProtectingGcs(fakeGcs.endpoint, 'enforces', rules);
    const { check, countObjects } = await createGcsHost(proxy.address, options);

    const first = await check();
    const second = await check();

    const note = `note PROBE ${reason}, so checks of these settings reuse it`;
    expect(first.lines.at(-1)).toBe(note);
    expect(second.lines.at(-1)).toBe(`${note}: it shows how the bucket stored objects at TIME`);
    expect([first.code, second.code]).toEqual([0, 0]);
    expect(await countObjects()).toBe(count);
  });
});

describe('Azure', () => {
  const OPTIONS = {
    immutabilityPolicy: { expiriesOn: FAR_FUTURE, policyMode: 'Locked' },
    legalHold: true,
    encryptionScope: 'backup',
    tier: 'Cool',
  };

  async function createAzureHost(options: Settings, behavior?: ProtectionBehavior) {
    const { origin, pathname } = new URL(azurite.endpoint);
    const address = behavior ? (await startProtectingAzure(origin, behavior)).address : origin;
    const endpoint = `${address}${pathname}`;
    const login = { account_name: AZURITE_ACCOUNT, account_key: AZURITE_KEY };
    const azure_storage = { container_name: await azurite.newContainer(), endpoint, ...login, options };
    return await createProofHost(cluster, { azure_storage });
  }

  it('fails the check and the run on Azurite, which only knows access tiers', async () => {
    const { check, runCommand } = await createAzureHost(OPTIONS);

    expect((await check()).lines).toEqual([
      ACCESS_PROVED,
      OVERWRITE_PROVED,
      'FAIL options.immutabilityPolicy: this service has ignored the lock, so the probe could be deleted',
      'FAIL options.legalHold: this service has ignored the hold, so the probe could be deleted',
      'FAIL options.encryptionScope: this service has ignored the key',
      'ok has the storage class Cool',
    ]);
    expect(await runCommand('--once')).toMatchObject({
      rows: [{ at: 'azure' }],
      problems: [{ code: 'storage_unprotected' }],
    });
  });

  it('proves the archive tier without reading the probe', async () => {
    const { check } = await createAzureHost({ tier: 'Archive' });

    expect(await check()).toMatchObject({
      code: 0,
      lines: [ACCESS_PROVED, OVERWRITE_PROVED, 'ok has the storage class Archive'],
    });
  });

  it('proves each setting if the service enforces it', async () => {
    const { check, runCommand } = await createAzureHost(OPTIONS, 'enforces');

    expect((await check()).lines.slice(2)).toEqual([
      'ok options.immutabilityPolicy: refuses to delete a probe with a lock in Locked mode',
      'ok options.legalHold: refuses to delete a probe with a hold',
      'ok encrypted with the encryption scope backup',
      'ok has the storage class Cool',
    ]);
    expect(await runCommand('--once')).toMatchObject({ code: 0, problems: [] });
  });

  it('stores the snapshot without a lock whose date has passed, and reports that', async () => {
    const { runCommand } = await createAzureHost(
      { immutabilityPolicy: { expiriesOn: '2020-01-01T00:00:00Z' } },
      'enforces',
    );

    expect(await runCommand('--once')).toMatchObject({
      rows: [{ at: 'azure' }],
      problems: [
        {
          code: 'storage_unprotected',
          message: expect.stringContaining('options.immutabilityPolicy: its date has passed'),
        },
      ],
    });
  });

  it.each([
    ['enforces', 'ok encrypted with the customer-provided key'],
    ['echoes', 'FAIL customer_provided_key: the probe could be read without the key'],
  ] as const)('finds out that the service %s a customer-provided key', async (behavior, line) => {
    const { certificate, ca_cert } = await issueCertificate();
    const { origin, pathname } = new URL(azurite.endpoint);
    const proxy = await startProtectingAzure(origin, behavior, certificate);
    const container_name = await azurite.newContainer();
    // A shared access signature does not cover the headers, so the proxy can remove those that Azurite
    // rejects.
    const access = { permissions: ContainerSASPermissions.parse('rcwdl'), expiresOn: new Date(FAR_FUTURE) };
    const sasUrl = await azurite.service.getContainerClient(container_name).generateSasUrl(access);
    const azure_storage = {
      container_name,
      endpoint: `${proxy.address}${pathname}`,
      ca_cert,
      account_key: new URL(sasUrl).search,
      customer_provided_key: randomBytes(32).toString('base64'),
    };
    const { check } = await createProofHost(cluster, { azure_storage });

    expect((await check()).lines).toEqual([ACCESS_PROVED, OVERWRITE_PROVED, line]);
  });

  it('fails if the service only echoes the settings', async () => {
    const { check } = await createAzureHost(OPTIONS, 'echoes');

    expect((await check()).lines.slice(2, 5)).toEqual([
      'FAIL options.immutabilityPolicy: this service does not enforce the lock, so the probe could be deleted',
      'FAIL options.legalHold: this service does not enforce the hold, so the probe could be deleted',
      'FAIL options.encryptionScope: this service also accepts a key that does not exist, so it only echoes the name',
    ]);
  });
});
