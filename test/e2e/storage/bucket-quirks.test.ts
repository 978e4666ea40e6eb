// Tests the S3, Google Cloud Storage and Azure drivers with unexpected behavior that was observed in
// practice. The servers are fakes, or Azurite behind a proxy.

import { randomBytes } from 'node:crypto';
import type { IncomingHttpHeaders } from 'node:http';
import { buffer } from 'node:stream/consumers';
import { ContainerSASPermissions } from '@azure/storage-blob';
import { beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../src/base/async/timeout.ts';
import { objectKey } from '../../../src/base/object-key.ts';
import { HostileGcs } from '../../support/fakes/gcs/hostile-gcs.ts';
import {
  cut,
  FakeS3,
  loseResponse,
  type Operation,
  refuse,
  silence,
} from '../../support/fakes/s3/fake-s3.ts';
import { Authority } from '../../support/helpers/certificates.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { type Exchange, passThrough } from '../../support/proxies/proxy.ts';
import { proxyForTest } from '../../support/proxies/proxy-for-test.ts';
import {
  AZURITE_ACCOUNT,
  AZURITE_KEY,
  type Azurite,
  sharedAzurite,
} from '../../support/servers/storage/azurite.ts';
import { s3Destination } from '../../support/storage/buckets.ts';
import type { DestinationOptions } from '../../support/storage/open-storage.ts';
import { contentOf, KEY, keysOf, put, RETRY } from '../../support/storage/operations.ts';
import { storageForTest } from '../../support/storage/storage-for-test.ts';

const MIB = 1024 * 1024;
const ALIAS = objectKey('snapshots/latest.snap');
/** This content is uploaded in two parts. */
const CONTENT = randomBytes(6 * MIB);

describe('S3', () => {
  let server: FakeS3;

  beforeEach(async () => {
    server = await FakeS3.start();
    return () => server.stop();
  });

  const openS3 = (block: DestinationOptions['block'] = {}, idleMs = 60_000) =>
    storageForTest({
      ...s3Destination(
        { endpoint: server.endpoint, accessKeyId: 'id', secretAccessKey: 'key' },
        'bucket',
        block,
      ),
      idleMs,
    });

  it('never replaces an object, even if the service rejects conditions (Backblaze) or ignores them (Ceph)', async () => {
    for (const [refusesConditions, honorsConditions] of [
      [true, true],
      [false, false],
    ] as const) {
      Object.assign(server, { refusesConditions, honorsConditions });
      server.objects.clear();
      await put(openS3(), 'first');
      await expect(put(openS3(), 'second')).rejects.toMatchObject({ code: 'storage_exists' });
      expect(String(server.objects.get(KEY))).toBe('first');
    }
  });

  it.each([
    ['was rejected', refuse(503, 'SlowDown')],
    ['was interrupted', cut],
    ['was stored, but without a response', loseResponse],
  ])('only retries the part that %s', async (_, fault) => {
    server.inject('part', fault);
    await put(openS3(), CONTENT);
    expect(server.operations().filter((operation) => operation === 'part')).toHaveLength(3);
    expect(server.objects.get(KEY)?.equals(CONTENT)).toBe(true);
  });

  it.each<[Operation, typeof cut]>([
    ['complete', loseResponse],
    ['complete', cut],
    ['create', cut],
    ['head', cut],
  ])('does not upload again after a lost response to "%s"', async (operation, fault) => {
    server.inject(operation, fault);
    await put(openS3(), CONTENT, { retries: RETRY });
    expect(server.operations().filter((name) => name === 'part')).toHaveLength(2);
    expect(server.objects.get(KEY)?.equals(CONTENT)).toBe(true);
    expect(server.uploads.size).toBe(0);
  });

  it.each([
    ['was rejected', refuse(503, 'SlowDown')],
    ['was interrupted', cut],
    ['has succeeded, but without a response', loseResponse],
  ])('stores a small object whose request %s', async (_, fault) => {
    server.inject('put', fault);
    await put(openS3(), 'snapshot');
    expect(server.operations().filter((operation) => operation === 'put')).toHaveLength(2);
    expect(String(server.objects.get(KEY))).toBe('snapshot');
  });

  it('finds out that an object is missing, even if AWS denies access to it', async () => {
    const storage = openS3();
    for (const operation of ['head', 'get'] as const)
      server.inject(operation, ...[1, 2].map(() => refuse(403, 'AccessDenied')));
    expect(await storage.stat(KEY, NEVER_ABORTED)).toBeUndefined();
    await expect(contentOf(storage)).rejects.toMatchObject({ code: 'not_found' });
    server.objects.set(KEY, Buffer.from('there'));
    await expect(storage.stat(KEY, NEVER_ABORTED)).rejects.toMatchObject({ code: 'storage_denied' });
  });

  it('times out if the server stops responding, and deletes the upload', async () => {
    server.inject('part', ...Array.from({ length: 20 }, () => silence));
    // The timeout of a socket cannot be faked. It must be long enough for the request that starts the upload.
    await expect(put(openS3({}, 10_000), CONTENT)).rejects.toMatchObject({ code: 'storage_unavailable' });
    expect(server.uploads.size).toBe(0);
  });
});

describe('Google Cloud Storage', () => {
  let google: HostileGcs;

  beforeEach(async () => {
    google = await HostileGcs.start();
    return () => google.close();
  });

  const openGcs = (options: object = {}, idleMs = 60_000) =>
    storageForTest({
      kind: 'gcp',
      block: { bucket: 'bucket', endpoint: google.endpoint, options },
      idleMs,
      pageSize: 2,
    });

  it('only sends data to the configured endpoint, even if the session URL has another host', async () => {
    await put(openGcs(), CONTENT);
    expect(google.objects.get(KEY)?.equals(CONTENT)).toBe(true);
  });

  it.each<[string, Parameters<HostileGcs['inject']>[1][]]>([
    ['was rejected', [{ kind: 'answer', status: 503 }]],
    ['was interrupted', [{ kind: 'cut' }]],
  ])('resumes an upload if its last chunk %s', async (_, faults) => {
    google.inject('end', ...faults);
    await put(openGcs(), CONTENT);
    expect(google.objects.get(KEY)?.equals(CONTENT)).toBe(true);
    expect(google.steps().filter((step) => step === 'open')).toHaveLength(1);
  });

  it('resumes an upload if only part of its last chunk was stored', async () => {
    google.inject('end', { kind: 'keep', bytes: 300_000 });
    await put(openGcs(), CONTENT, { retries: RETRY });
    expect(google.objects.get(KEY)?.equals(CONTENT)).toBe(true);
  });

  it('rejects corrupted data before it becomes visible', async () => {
    google.inject('end', { kind: 'flip' });
    await expect(put(openGcs(), CONTENT)).rejects.toMatchObject({ code: 'storage_mismatch' });
    expect(google.objects.size).toBe(0);
    await put(openGcs(), CONTENT, { retries: RETRY });
  });

  it('does not report an invalid option as corrupted data', async () => {
    google.inject('open', {
      kind: 'answer',
      status: 400,
      reason: 'invalid',
      message: 'Invalid storage class',
    });
    await expect(put(openGcs(), 'x')).rejects.toMatchObject({
      code: 'storage_misconfigured',
      message: expect.stringContaining('Invalid storage class'),
    });
  });

  it('reports a refused connection and an unresponsive server quickly', async () => {
    const unreachable = storageForTest({
      kind: 'gcp',
      block: { bucket: 'bucket', endpoint: 'http://127.0.0.1:1' },
    });
    await expect(put(unreachable, 'x')).rejects.toMatchObject({ code: 'storage_unavailable' });
    google.inject('open', { kind: 'silent' }, { kind: 'silent' }, { kind: 'silent' }, { kind: 'silent' });
    await expect(put(openGcs({}, 300), 'x')).rejects.toMatchObject({ code: 'storage_unavailable' });
  });

  it('sends the options with each object, but the storage class only with snapshots', async () => {
    const storage = openGcs({ storageClass: 'NEARLINE', kmsKeyName: 'projects/p/k', userProject: 'payer' });
    await put(storage, 'x');
    await put(storage, 'x', { key: ALIAS, role: 'other', replaces: true });
    await keysOf(storage);
    await contentOf(storage);
    await storage.delete(KEY, NEVER_ABORTED);
    const opened = google.requests.filter(({ step }) => step === 'open');
    expect(opened.map(({ body }) => JSON.parse(String(body)).storageClass)).toEqual(['NEARLINE', undefined]);
    expect(opened.map(({ query }) => query.get('kmsKeyName'))).toEqual(['projects/p/k', 'projects/p/k']);
    for (const { step, query } of google.requests.filter(({ step }) => step !== 'end'))
      expect(query.get('userProject'), step).toBe('payer');
  });
});

describe('Azure', () => {
  let azurite: Azurite;
  let container_name: string;

  beforeAll(async () => {
    azurite = await sharedAzurite();
  });
  beforeEach(async () => {
    container_name = await azurite.newContainer();
  });

  /** Opens the container behind a proxy that can change each request. */
  async function openBehindProxy(handle: (exchange: Exchange) => unknown, idleMs = 60_000) {
    const { address } = await proxyForTest(azurite.endpoint, handle);
    return openAzure({ endpoint: `${address}/${AZURITE_ACCOUNT}` }, idleMs);
  }

  function openAzure(block: DestinationOptions['block'] = {}, idleMs = 60_000) {
    const login = { account_name: AZURITE_ACCOUNT, account_key: AZURITE_KEY };
    const fullBlock = { container_name, endpoint: azurite.endpoint, ...login, ...block };
    return storageForTest({ kind: 'azure', block: fullBlock, idleMs, pageSize: 2 });
  }

  const isBlock = ({ method, query }: Exchange) => method === 'PUT' && query.get('comp') === 'block';
  const isCommit = ({ method, query }: Exchange) => method === 'PUT' && query.get('comp') === 'blocklist';
  const refuseWith = (status: number, code: string) => (exchange: Exchange) =>
    exchange.respond(status, { 'x-ms-error-code': code });

  it.each<[string, (exchange: Exchange) => unknown]>([
    ['was rejected', refuseWith(503, 'ServerBusy')],
    ['was interrupted', (exchange) => exchange.cut()],
  ])('only retries the block that %s', async (_, fail) => {
    let blocks = 0;
    const storage = await openBehindProxy((exchange) => {
      if (!isBlock(exchange)) return passThrough(exchange);
      blocks++;
      return blocks === 2 ? fail(exchange) : passThrough(exchange);
    });
    await put(storage, CONTENT);
    expect(blocks).toBe(3);
    expect((await contentOf(storage)).equals(CONTENT)).toBe(true);
  });

  it('detects damaged blocks and blocks in the wrong order', async () => {
    const openChangingRequests = (shouldChange: typeof isBlock, change: (body: Buffer) => Buffer) =>
      openBehindProxy(async (exchange) => {
        if (!shouldChange(exchange)) await passThrough(exchange);
        else await exchange.relay(await exchange.forward([change(await buffer(exchange.incoming))]));
      });
    const flip = (body: Buffer) => body.fill(body[0]! ^ 1, 0, 1);
    await expect(put(await openChangingRequests(isBlock, flip), CONTENT)).rejects.toMatchObject({
      code: 'storage_mismatch',
    });
    const swap = (list: Buffer) =>
      Buffer.from(String(list).replace(/(<Latest>.*?<\/Latest>)(<Latest>.*?<\/Latest>)/, '$2$1'));
    await expect(
      put(await openChangingRequests(isCommit, swap), randomBytes(10 * MIB)),
    ).rejects.toMatchObject({
      code: 'storage_mismatch',
    });
    expect(await keysOf(openAzure())).toEqual([]);
  });

  it('reports an existing object if Azure has dropped our blocks for a concurrent upload', async () => {
    const refuse = refuseWith(400, 'InvalidBlockList');
    const storage = await openBehindProxy((exchange) =>
      isCommit(exchange) ? refuse(exchange) : passThrough(exchange),
    );
    await expect(put(storage, 'second')).rejects.toMatchObject({ code: 'storage_exists' });
  });

  it('times out if the server stops reading', async () => {
    // The proxy neither reads a block nor responds to it.
    const storage = await openBehindProxy((exchange) => isBlock(exchange) || passThrough(exchange), 300);
    await expect(put(storage, CONTENT)).rejects.toMatchObject({ code: 'storage_unavailable' });
  });

  it('ignores the folders that a hierarchical namespace lists as blobs', async () => {
    const storage = openAzure();
    const blob = azurite.service.getContainerClient(container_name).getBlockBlobClient(KEY);
    await blob.upload('', 0, { metadata: { hdi_isfolder: 'true' } });
    expect(await storage.stat(KEY, NEVER_ABORTED)).toBeUndefined();
  });

  it('reports a blob with Azure snapshots as locked', async () => {
    const storage = openAzure();
    await put(storage, 'kept');
    await azurite.service.getContainerClient(container_name).getBlobClient(KEY).createSnapshot();
    await expect(storage.delete(KEY, NEVER_ABORTED)).rejects.toMatchObject({ code: 'storage_locked' });
  });

  it('sends the options with each blob, but the tier only with snapshots', async () => {
    const storage = openAzure({ options: { tier: 'Cool' } });
    await put(storage, 'x');
    await put(storage, 'x', { key: ALIAS, role: 'other', replaces: true });
    const client = azurite.service.getContainerClient(container_name);
    const tiers = [KEY, ALIAS].map(
      async (key) => (await client.getBlobClient(key).getProperties()).accessTier,
    );
    expect(await Promise.all(tiers)).toEqual(['Cool', 'Hot']);
  });

  it('sends the customer-provided key with every read and write', async () => {
    const authority = await Authority.create(await scratchDirectory());
    const certificate = await authority.issue('front', {
      usage: 'server',
      names: ['IP:127.0.0.1'],
    });
    const names = ['key', 'key-sha256', 'algorithm'].map((name) => `x-ms-encryption-${name}`);
    const requests: { readonly request: string; readonly headers: IncomingHttpHeaders }[] = [];
    const handle = async (exchange: Exchange) => {
      const { method, query, incoming } = exchange;
      // Ignore the request for the block list, which is not encrypted.
      if (method !== 'GET' || !query.has('comp'))
        requests.push({ request: method, headers: { ...incoming.headers } });
      // Azurite does not support these headers. A SAS does not cover them, so they can be removed.
      for (const name of names) delete incoming.headers[name];
      await passThrough(exchange);
    };
    const { address } = await proxyForTest(azurite.endpoint, handle, { certificate });
    const permissions = ContainerSASPermissions.parse('rcwdl');
    const expiresOn = new Date(Date.now() + 3_600_000);
    const sasUrl = await azurite.service
      .getContainerClient(container_name)
      .generateSasUrl({ permissions, expiresOn });
    const account_key = new URL(sasUrl).search;
    const customer_provided_key = Buffer.alloc(32, 5).toString('base64');
    const endpoint = `${address}/${AZURITE_ACCOUNT}`;
    const block = { container_name, endpoint, account_key, customer_provided_key };
    const storage = storageForTest({ kind: 'azure', block, caCert: authority.caFile });
    await put(storage, 'snapshot');
    expect(String(await contentOf(storage))).toBe('snapshot');
    expect(requests.map(({ request }) => request)).toEqual(['HEAD', 'PUT', 'PUT', 'HEAD', 'GET']);
    for (const { headers } of requests) {
      expect(headers['x-ms-encryption-key']).toBe(customer_provided_key);
      expect(headers['x-ms-encryption-key-sha256']).toBe('+EnWcyX6zwQXe8ZjstxUQFGDHFie9YHUEvLrpEg053w=');
    }
  });
});
