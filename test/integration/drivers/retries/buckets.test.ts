import { buffer } from 'node:stream/consumers';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { Storage } from '../../../../src/core/storage/storage.ts';
import { itConcurrent, runInTestContext } from '../../../support/helpers/test-end.ts';
import { type Exchange, passThrough } from '../../../support/proxies/proxy.ts';
import { proxyForTest } from '../../../support/proxies/proxy-for-test.ts';
import { AZURITE_ACCOUNT, AZURITE_KEY, sharedAzurite } from '../../../support/servers/storage/azurite.ts';
import { sharedFakeGcs } from '../../../support/servers/storage/fake-gcs.ts';
import { makeBucket } from '../../../support/servers/storage/s3-server.ts';
import { sharedSeaweedfs } from '../../../support/servers/storage/seaweedfs.ts';
import { newBucket, s3Destination } from '../../../support/storage/buckets.ts';
import { type DestinationOptions, openStorage } from '../../../support/storage/open-storage.ts';
import { contentOf } from '../../../support/storage/operations.ts';
import { storageForTest } from '../../../support/storage/storage-for-test.ts';
import { CALL_NAMES, CALLS, type CallName, fill } from './calls.ts';

const FAULTS = {
  'status 429': (exchange) => exchange.respond(429),
  'status 502': (exchange) => exchange.respond(502),
  'status 503': (exchange) => exchange.respond(503),
  async 'a lost response'(exchange) {
    await buffer(await exchange.forward());
    exchange.incoming.socket.resetAndDestroy();
  },
  async 'half a response'(exchange) {
    await sendHalf(exchange, { hasLength: true });
    exchange.cut();
  },
  async 'half a response without a length'(exchange) {
    await sendHalf(exchange, { hasLength: false });
    exchange.outgoing.end();
  },
} satisfies Record<string, (exchange: Exchange) => Promise<void>>;

type Case = readonly [call: CallName, fault: keyof typeof FAULTS, request: number];

const CASES: readonly Case[] = [
  ...CALL_NAMES.flatMap((call): Case[] => [
    [call, 'status 429', 1],
    [call, 'status 502', 1],
    [call, 'a lost response', 1],
  ]),
  ['read', 'status 503', 1],
  ['read', 'half a response', 1],
  ['read', 'half a response without a length', 1],
  ['list', 'status 502', 2],
  ['list', 'half a response', 2],
];

// These tests run concurrently, because they wait for the backoff.
describe.concurrent.each([
  { name: 'S3', create: createS3, endpointKey: 's3_endpoint', maxRequests: 6 },
  { name: 'GCS', create: createGcs, endpointKey: 'endpoint', maxRequests: 3 },
  { name: 'Azure', create: createAzure, endpointKey: 'endpoint', maxRequests: 4 },
])('$name', ({ create, endpointKey, maxRequests }) => {
  let destination: DestinationOptions;
  let direct: Storage;

  beforeAll(async () => {
    destination = await create();
    direct = openStorage(destination);
    await fill(direct);
  });

  afterAll(() => direct.close());

  async function openBehindProxy(handle: (exchange: Exchange, request: number) => unknown, idleMs = 60_000) {
    let requests = 0;
    const endpoint = String(destination.block[endpointKey]);
    const proxy = await proxyForTest(endpoint, (exchange) => handle(exchange, ++requests));
    const block = {
      ...destination.block,
      [endpointKey]: endpoint.replace(new URL(endpoint).origin, proxy.address),
    };
    return {
      faulty: storageForTest({ ...destination, block, idleMs, pageSize: 2 }),
      requests: () => requests,
    };
  }

  it.for(CASES)('can %s despite %s in request %i', ([call, fault, failingRequest], context) =>
    runInTestContext(context, async () => {
      const { faulty, requests } = await openBehindProxy((exchange, request) =>
        request === failingRequest ? FAULTS[fault](exchange) : passThrough(exchange),
      );
      await CALLS[call](faulty, direct);
      expect(requests()).toBeGreaterThan(failingRequest);
    }));

  it.for([
    'status 503',
    'a lost response',
  ] as const)(`stops after ${maxRequests} requests with %s`, (fault, context) =>
    runInTestContext(context, async () => {
      const { faulty, requests } = await openBehindProxy(FAULTS[fault]);
      await expect(CALLS.list(faulty)).rejects.toMatchObject({ code: 'storage_unavailable' });
      expect(requests()).toBe(maxRequests);
    }));

  itConcurrent('does not retry a download that stalls', async () => {
    const stall = (exchange: Exchange) => sendHalf(exchange, { hasLength: true });
    const { faulty, requests } = await openBehindProxy(stall, 1_000);
    await expect(contentOf(faulty)).rejects.toMatchObject({ code: 'storage_unavailable' });
    // On a busy machine, the request can time out before it reaches the proxy.
    expect(requests()).toBeLessThanOrEqual(1);
  });
});

async function sendHalf(exchange: Exchange, { hasLength }: { readonly hasLength: boolean }): Promise<void> {
  const response = await exchange.forward();
  const body = await buffer(response);
  const { 'content-length': _length, 'transfer-encoding': _framing, ...headers } = response.headers;
  exchange.outgoing.writeHead(200, { ...headers, ...(hasLength && { 'content-length': body.length }) });
  await new Promise((resolve) => exchange.outgoing.write(body.subarray(0, body.length / 2), resolve));
}

async function createS3(): Promise<DestinationOptions> {
  const server = await sharedSeaweedfs();
  const bucket = newBucket();
  await makeBucket(server, bucket);
  return s3Destination(server, bucket);
}

async function createGcs(): Promise<DestinationOptions> {
  const server = await sharedFakeGcs();
  const bucket = newBucket();
  await server.createBucket(bucket, { hasVersions: false });
  return { kind: 'gcp', block: { bucket, endpoint: server.endpoint } };
}

async function createAzure(): Promise<DestinationOptions> {
  const server = await sharedAzurite();
  const account = { account_name: AZURITE_ACCOUNT, account_key: AZURITE_KEY, endpoint: server.endpoint };
  return { kind: 'azure', block: { ...account, container_name: await server.newContainer() } };
}
