// How the driver chooses between `BUCKET.ENDPOINT` and path style. It runs in a mount namespace in which only
// a hosts file resolves names, so no DNS query leaves this machine.

import { execFile } from 'node:child_process';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { ListObjectsV2Command } from '@aws-sdk/client-s3';
import { fromTemporaryCredentials } from '@aws-sdk/credential-providers';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { Authority } from '../../support/helpers/certificates.ts';
import { passThrough, startProxy } from '../../support/proxies/proxy.ts';
import { startGarage } from '../../support/servers/storage/garage.ts';
import { startMinio } from '../../support/servers/storage/minio.ts';
import { adminClient, bucketSettings, makeBucket } from '../../support/servers/storage/s3-server.ts';
import { KEY } from '../../support/storage/operations.ts';

const WITHOUT_DNS = `
  mount --bind "$1/hosts" /etc/hosts
  mount --bind "$1/nsswitch.conf" /etc/nsswitch.conf
  shift
  exec "$@"
`;

/**
 * MinIO only understands buckets below `virtual.test`. Below `s3.test`, it takes the first part of a key for
 * the bucket.
 */
const HOSTS = [
  's3.test',
  ...['mismatch', 'misread', 'misread-write-only', 'untrusted', 'on-garage'].map(
    (bucket) => `${bucket}.s3.test`,
  ),
  'virtual.test',
  'understood.virtual.test',
  'understood-write-only.virtual.test',
  'other.virtual.test',
];
const BOTH_OBJECTS = [KEY, 'snapshots/second.snap'];

/** What s3-addressing.ts reports for one destination. */
interface Outcome {
  readonly adaptations: readonly string[];
  readonly failure?: string;
  readonly location: string;
}

const [minio, garage] = await Promise.all([startMinio({ domain: 'virtual.test' }), startGarage()]);
const admin = adminClient(minio);
const directory = await mkdtemp(join(tmpdir(), 'addressing-'));
const authority = await Authority.create(directory);
const certificate = await authority.issue('server', { usage: 'server', names: ['DNS:s3.test'] });
const tlsProxy = await startProxy(minio.endpoint, passThrough, { certificate });
const { port } = new URL(minio.endpoint);
let outcomes: Readonly<Record<string, Outcome>>;

async function writeOnlyLogin() {
  const Statement = [{ Effect: 'Allow', Action: 's3:PutObject', Resource: 'arn:aws:s3:::*' }];
  const Policy = JSON.stringify({ Version: '2012-10-17', Statement });
  const { accessKeyId, secretAccessKey, sessionToken } = await fromTemporaryCredentials({
    masterCredentials: minio,
    params: { RoleArn: 'arn:aws:iam::123456789012:role/snapshots', RoleSessionName: 'test', Policy },
    clientConfig: { endpoint: minio.endpoint, region: 'us-east-1' },
  })();
  return { access_key_id: accessKeyId, secret_access_key: secretAccessKey, session_token: sessionToken };
}

async function keysIn(Bucket: string) {
  const { Contents = [] } = await admin.send(new ListObjectsV2Command({ Bucket }));
  return Contents.map(({ Key }) => Key);
}

beforeAll(async () => {
  const writeOnly = await writeOnlyLogin();
  const withTls = { s3_endpoint: `https://s3.test:${new URL(tlsProxy.address).port}` };
  const virtual = { s3_endpoint: `http://virtual.test:${port}` };
  const keysByBucket = {
    unresolved: {},
    'unresolved-write-only': writeOnly,
    mismatch: withTls,
    misread: {},
    'misread-write-only': writeOnly,
    understood: virtual,
    'understood-write-only': { ...virtual, ...writeOnly },
    'on-garage': {
      ...bucketSettings(garage, 'on-garage'),
      s3_endpoint: garage.endpoint.replace('127.0.0.1', 's3.test'),
      s3_force_path_style: undefined,
    },
    untrusted: withTls,
    forbidden: { s3_force_path_style: false },
    'wrong-secret': { secret_access_key: 'wrong' },
    nested: { s3_endpoint: `http://other.virtual.test:${port}` },
    'nested-write-only': { s3_endpoint: `http://other.virtual.test:${port}`, ...writeOnly },
  };
  for (const bucket of [...Object.keys(keysByBucket), 'snapshots', 'other']) await makeBucket(minio, bucket);
  await makeBucket(garage, 'on-garage');
  const defaults = { s3_endpoint: `http://s3.test:${port}`, s3_force_path_style: undefined };
  const destinations = Object.entries(keysByBucket).map(([bucket, keys]) => {
    const block = { ...bucketSettings(minio, bucket), ...defaults, ...keys };
    return [bucket, { kind: 'aws', block, caCert: bucket === 'untrusted' ? undefined : authority.caFile }];
  });

  await writeFile(join(directory, 'hosts'), HOSTS.map((host) => `127.0.0.1 ${host}\n`).join(''));
  await writeFile(join(directory, 'nsswitch.conf'), 'hosts: files\n');
  const script = join(import.meta.dirname, 's3-addressing.ts');
  const command = [process.execPath, script, JSON.stringify(Object.fromEntries(destinations))];
  const args = ['--mount', 'sh', '-euc', WITHOUT_DNS, 'sh', directory, ...command];
  outcomes = JSON.parse((await promisify(execFile)('unshare', args, { timeout: 120_000 })).stdout);
}, 150_000);

afterAll(async () => {
  admin.destroy();
  await Promise.all([tlsProxy.close(), minio.stop(), garage.stop(), rm(directory, { recursive: true })]);
});

it.each([
  ['does not resolve', 'unresolved'],
  ['does not resolve, and the credentials can only write', 'unresolved-write-only'],
  ['is not in the certificate', 'mismatch'],
  ['means nothing to the service', 'misread'],
  ['means nothing to the service, and the credentials can only write', 'misread-write-only'],
])("uses path style and logs it once if the bucket's host %s", async (_, bucket) => {
  expect(outcomes[bucket]).toEqual({
    adaptations: [`the bucket is not available at ${bucket}.s3.test, using path-style URLs instead`],
    location: expect.stringMatching(`//s3.test:\\d+/${bucket}/${KEY}$`),
  });
  expect(await keysIn(bucket)).toEqual(BOTH_OBJECTS);
});

it.each([
  'understood',
  'understood-write-only',
])("keeps the bucket's host if it works: %s", async (bucket) => {
  expect(outcomes[bucket]).toEqual({
    adaptations: [],
    location: `http://${bucket}.virtual.test:${port}/${KEY}`,
  });
  expect(await keysIn(bucket)).toEqual(BOTH_OBJECTS);
});

it.each([
  ['the certificate is from an unknown CA', 'untrusted', /signed by an unknown CA/],
  ['"s3_force_path_style" is false', 'forbidden', /host name not found/],
  ['the secret key is wrong', 'wrong-secret', /^storage_login_failed: .*SignatureDoesNotMatch/],
  ['the endpoint is the host of another bucket', 'nested', /check that "s3_endpoint" names no bucket/],
  ['credentials that can only write have such an endpoint', 'nested-write-only', /names no bucket/],
])('fails and changes nothing if %s', async (_, bucket, failure) => {
  expect(outcomes[bucket]).toMatchObject({ adaptations: [], failure: expect.stringMatching(failure) });
  expect(await keysIn(bucket)).toEqual([]);
});

it('finds both the region and the style on Garage', () => {
  expect(outcomes['on-garage']).toEqual({
    adaptations: [
      'the bucket is in the region "garage", using it instead of "us-east-1"',
      'the bucket is not available at on-garage.s3.test, using path-style URLs instead',
    ],
    location: expect.stringMatching(`//s3.test:\\d+/on-garage/${KEY}$`),
  });
});

it('never writes to another bucket', async () => {
  expect([await keysIn('snapshots'), await keysIn('other')]).toEqual([[], []]);
});
