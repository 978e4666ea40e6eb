// These helpers run `npm run test:bucket` against local servers, for the tests of that command.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { text } from 'node:stream/consumers';
import {
  CreateMultipartUploadCommand,
  ListMultipartUploadsCommand,
  ListObjectsV2Command,
  ListObjectVersionsCommand,
  PutBucketVersioningCommand,
  PutObjectCommand,
} from '@aws-sdk/client-s3';
import { expect, onTestFinished } from 'vitest';
import { dyingWithParent } from '../../../support/helpers/child.ts';
import { type Exchange, passThrough } from '../../../support/proxies/proxy.ts';
import { proxyForTest } from '../../../support/proxies/proxy-for-test.ts';
import { ROOT } from '../../../support/repository/root.ts';
import { adminClient, makeBucket, type S3Access } from '../../../support/servers/storage/s3-server.ts';
import { newBucket } from '../../../support/storage/buckets.ts';
import { KEY } from '../../../support/storage/operations.ts';

type Variables = Readonly<Record<string, string | undefined>>;

/**
 * The keys of objects that are already in the bucket, and that a run must not touch. They have the names that
 * the contract uses, or look like those of another run.
 */
export const OTHER_KEYS = [KEY, 'tests/top.snap', 'top.snap', 'vault-snapshotd-test-0/1/top.snap'];

export interface Outcome {
  readonly code: number | null;
  /** The lines of stdout, followed by those of stderr. */
  readonly lines: readonly string[];
}

/** Starts a program in the repository, without this machine's credentials. */
export function startWithoutCredentials(program: string, args: readonly string[], env: Variables) {
  const child = spawn(...dyingWithParent(program, args), {
    cwd: ROOT,
    env: {
      PATH: process.env.PATH,
      HOME: process.env.HOME,
      NO_COLOR: '1',
      npm_config_loglevel: 'silent',
      ...env,
    },
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  const finish = async (): Promise<Outcome> => {
    const [stdout, stderr, [code]] = await Promise.all([
      text(child.stdout),
      text(child.stderr),
      once(child, 'close'),
    ]);
    return { code, lines: `${stdout}${stderr}`.trimEnd().split('\n') };
  };
  return { child, outcome: finish() };
}

export function startCommand(args: readonly string[], env: Variables) {
  return startWithoutCredentials('npm', ['run', 'test:bucket', '--', ...args], env);
}

export function runBucketCommand(args: readonly string[], env: Variables): Promise<Outcome> {
  return startCommand(args, env).outcome;
}

/** Returns the prefix that the run has announced. */
export function prefixOf({ lines }: Outcome): string {
  const prefix = /^testing in \w+:\/\/[^/]+\/(.*vault-snapshotd-test-[\da-f-]{36}\/)$/.exec(
    lines[0] ?? '',
  )?.[1];
  if (prefix === undefined) throw new Error(`the run has named no prefix:\n${lines.join('\n')}`);
  return prefix;
}

export function expectPassed({ code, lines }: Outcome): void {
  expect(lines.slice(-2), lines.join('\n')).toEqual([
    expect.stringMatching(/^[1-9]\d+ passed, 0 failed$/),
    expect.stringMatching(/^cleaned up: nothing is left in /),
  ]);
  expect(code).toBe(0);
}

/** Starts a proxy that records the keys and prefixes of all requests. */
export async function startRecorder(
  server: string,
  namesOf: (request: Exchange) => readonly string[],
  handle: (request: Exchange) => unknown = passThrough,
) {
  const names = new Set<string>();
  const { address } = await proxyForTest(server, (request) => {
    for (const name of namesOf(request)) names.add(name);
    return handle(request);
  });
  return {
    address,
    expectOnlyInside(prefix: string) {
      expect(names).toContain(prefix);
      expect([...names].filter((name) => !name.startsWith(prefix))).toEqual([]);
    },
  };
}

/**
 * Returns a function that finds the keys and prefixes in a request to S3 or Azure, which have the key in the
 * path. A request for the whole bucket has the empty name.
 */
export function namesBelow(bucketPath: string) {
  const keyIn = (path: string) => decodeURIComponent(path).replace(new RegExp(`^/?${bucketPath}/?`), '');
  return ({ method, path, query, incoming: { headers } }: Exchange): readonly string[] => {
    const isListing = method === 'GET' && keyIn(path) === '';
    const names = [isListing ? (query.get('prefix') ?? '') : keyIn(path)];
    const original = headers['x-amz-copy-source'] ?? headers['x-ms-copy-source'];
    if (original !== undefined) names.push(keyIn(new URL(String(original), 'http://server').pathname));
    return names;
  };
}

/** Creates a bucket that already has objects and a partial upload. */
export async function createUsedBucket(server: S3Access, { hasVersions = false, hasLocks = false } = {}) {
  const Bucket = newBucket();
  await makeBucket(server, Bucket, { hasLocks });
  const admin = adminClient(server);
  onTestFinished(() => admin.destroy());
  if (hasVersions)
    await admin.send(
      new PutBucketVersioningCommand({ Bucket, VersioningConfiguration: { Status: 'Enabled' } }),
    );
  for (const Key of OTHER_KEYS) await admin.send(new PutObjectCommand({ Bucket, Key, Body: Key }));
  await admin.send(new CreateMultipartUploadCommand({ Bucket, Key: 'snapshots/partial.snap' }));

  const readState = async () => {
    const { Contents = [] } = await admin.send(new ListObjectsV2Command({ Bucket }));
    const { Uploads = [] } = await admin.send(new ListMultipartUploadsCommand({ Bucket }));
    const history = hasVersions ? await admin.send(new ListObjectVersionsCommand({ Bucket })) : undefined;
    return {
      objects: Contents.map(({ Key, ETag, LastModified }) => ({ Key, ETag, LastModified })),
      uploads: Uploads.map(({ Key }) => Key),
      versions: [...(history?.Versions ?? []), ...(history?.DeleteMarkers ?? [])].map(({ Key }) => Key),
    };
  };
  const before = await readState();
  expect(before.objects.map(({ Key }) => Key).toSorted()).toEqual(OTHER_KEYS);
  return {
    name: Bucket,
    admin,
    readState,
    env: {
      AWS_ACCESS_KEY_ID: server.accessKeyId,
      AWS_SECRET_ACCESS_KEY: server.secretAccessKey,
      AWS_REGION: server.region ?? 'us-east-1',
    },
    expectUnchanged: async () => expect(await readState()).toEqual(before),
  };
}
