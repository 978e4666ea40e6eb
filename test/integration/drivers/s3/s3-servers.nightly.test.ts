// Runs the storage contract on Garage and Ceph, two S3 servers that operators run themselves.
// `test/system/storage/minio.test.ts` runs it on MinIO, and `s3.nightly.test.ts` repeats it with the other
// checksums.

import { randomBytes } from 'node:crypto';
import { buffer } from 'node:stream/consumers';
import { HeadObjectCommand } from '@aws-sdk/client-s3';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { objectKey } from '../../../../src/base/object-key.ts';
import {
  corruptRequest,
  firstOf,
  type Rule,
  startReplayingProxy,
} from '../../../support/fakes/s3/replaying-proxy.ts';
import { sha256Hex } from '../../../support/helpers/sha256.ts';
import { startCeph } from '../../../support/servers/storage/ceph.ts';
import { startGarage } from '../../../support/servers/storage/garage.ts';
import { adminClient, makeBucket, type S3Server } from '../../../support/servers/storage/s3-server.ts';
import { newBucket, openBucket, s3Destination } from '../../../support/storage/buckets.ts';
import { describeBucket } from '../../../support/storage/contract.ts';
import { type DestinationOptions, openStorage } from '../../../support/storage/open-storage.ts';
import {
  contentOf,
  KEY,
  keysOf,
  put,
  putInParts,
  putWithAlias,
  RETRY,
} from '../../../support/storage/operations.ts';
import { storageForTest } from '../../../support/storage/storage-for-test.ts';

/**
 * Starts a server for the tests of the current suite. Its destinations have no `s3_region`, so the driver
 * must find it.
 */
function useServer(start: () => Promise<S3Server>) {
  let server: S3Server;
  beforeAll(async () => {
    server = await start();
  });
  afterAll(() => server.stop());
  return (block: DestinationOptions['block'] = {}) => openBucket(server, block);
}

// Garage 2.2 and Ceph 16 ignore `If-None-Match` when they complete an upload.
describe('on Garage', () => {
  const newDestination = useServer(startGarage);
  describeBucket('S3 on Garage', () => newDestination(), { canOverwrite: true });

  it('finds the region, and logs it once', async () => {
    const { destination, cleanUp } = await newDestination();
    onTestFinished(async () => void (await cleanUp?.()));
    const adaptations: string[] = [];
    const storage = storageForTest({ ...destination, onAdapted: (message) => adaptations.push(message) });
    await put(storage, 'snapshot');
    expect(await keysOf(storage)).toEqual([KEY]);
    expect(adaptations).toEqual(['the bucket is in the region "garage", using it instead of "us-east-1"']);
  });

  it.each([
    ['a wrong secret key', { secret_access_key: 'a'.repeat(64) }],
    ['an unknown access key', { access_key_id: `GK${'a'.repeat(24)}` }],
  ])('reports %s, and not the region or the checksum', async (_, credentials) => {
    const { destination, cleanUp } = await newDestination(credentials);
    onTestFinished(async () => void (await cleanUp?.()));
    await expect(put(storageForTest(destination), 'snapshot')).rejects.toMatchObject({
      code: 'storage_login_failed',
    });
  });

  it('stores, copies, reads and deletes snapshots with a customer-provided key', async () => {
    const [key, otherKey] = [1, 2].map((byte) => Buffer.alloc(32, byte).toString('base64'));
    const { destination, cleanUp } = await newDestination({ customer_provided_key: key });
    onTestFinished(async () => void (await cleanUp?.()));
    const storage = storageForTest(destination);
    const content = randomBytes(6 * 1024 * 1024);
    expect(sha256Hex(await putWithAlias(storage, content))).toBe(sha256Hex(content));

    for (const customer_provided_key of [undefined, otherKey]) {
      const withWrongKey = storageForTest({
        ...destination,
        block: { ...destination.block, customer_provided_key },
      });
      await expect(withWrongKey.stat(KEY, NEVER_ABORTED)).rejects.toThrow(/encrypt|decrypt/i);
    }
    await storage.delete(KEY, NEVER_ABORTED);
    expect(await keysOf(storage)).toEqual(['snapshots/latest.snap']);
  });
});

describe('on Ceph', () => {
  let ceph: S3Server;
  const newDestination = useServer(async () => {
    ceph = await startCeph();
    return ceph;
  });
  describeBucket('S3 on Ceph', () => newDestination(), { canOverwrite: true });

  it('never shows data that was damaged on the way, although Ceph 16 ignores CRC32', async () => {
    const { destination, cleanUp } = await newDestination();
    onTestFinished(async () => void (await cleanUp?.()));
    const damagesParts: Rule = ({ operation }) => (operation === 'part' ? corruptRequest : undefined);
    const proxy = await startReplayingProxy(String(destination.block.s3_endpoint), [damagesParts]);
    const storage = storageForTest({
      ...destination,
      block: { ...destination.block, s3_endpoint: proxy.endpoint },
    });
    await expect(putInParts(storage, 'snapshot')).rejects.toMatchObject({ code: 'storage_mismatch' });
    expect(proxy.requests.map(({ operation }) => operation)).not.toContain('complete');

    proxy.rules = [firstOf('part', 1, corruptRequest)];
    await putInParts(storage, 'snapshot');
    expect(String(await contentOf(storage))).toBe('snapshot');
  });

  async function lockingDestination(block: DestinationOptions['block'] = {}): Promise<DestinationOptions> {
    const bucket = newBucket();
    await makeBucket(ceph, bucket, { hasLocks: true });
    return s3Destination(ceph, bucket, { s3_object_lock: '30d', ...block });
  }

  it('rejects a small object that was damaged on the way, and locks an intact one at once', async () => {
    const proxy = await startReplayingProxy(ceph.endpoint, [firstOf('put', 1, corruptRequest)]);
    const storage = storageForTest(await lockingDestination({ s3_endpoint: proxy.endpoint }));
    await expect(put(storage, 'snapshot')).rejects.toMatchObject({ code: 'storage_mismatch' });
    expect(proxy.requests.map(({ operation }) => operation)).toEqual(['head', 'put']);
    expect(await keysOf(storage)).toEqual([]);

    await put(storage, 'snapshot');
    expect(proxy.requests.filter(({ query }) => query.has('retention'))).toEqual([]);
    await expect(storage.delete(KEY, NEVER_ABORTED)).rejects.toMatchObject({ code: 'storage_locked' });
  });

  it('sets the lock after each upload that needs one, and logs it once', async () => {
    const adaptations: string[] = [];
    const storage = storageForTest({
      ...(await lockingDestination()),
      onAdapted: (text) => adaptations.push(text),
    });
    const manifest = objectKey('snapshots/manifest.json');
    const catalog = objectKey('snapshots/catalog.json');
    await putInParts(storage, 'snapshot');
    await putInParts(storage, 'manifest', { key: manifest, role: 'manifest' });
    await putInParts(storage, 'catalog', { key: catalog, role: 'other' });

    for (const key of [KEY, manifest])
      await expect(storage.delete(key, NEVER_ABORTED)).rejects.toMatchObject({ code: 'storage_locked' });
    await storage.delete(catalog, NEVER_ABORTED);
    expect(adaptations).toEqual(['the service ignores the lock of an upload, setting it afterwards']);
  });

  it('sets a legal hold after the upload', async () => {
    const s3_options = { ObjectLockLegalHoldStatus: 'ON' };
    const destination = await lockingDestination({ s3_object_lock: undefined, s3_options });
    const adaptations: string[] = [];
    const storage = storageForTest({ ...destination, onAdapted: (text) => adaptations.push(text) });
    await putInParts(storage, 'snapshot');

    await expect(storage.delete(KEY, NEVER_ABORTED)).rejects.toMatchObject({ code: 'storage_locked' });
    expect(adaptations).toEqual(['the service ignores the legal hold of an upload, setting it afterwards']);
  });

  it('also sets the lock if the response to the completion is lost', async () => {
    const losesResponse = firstOf('complete', 1, async (exchange) => {
      await buffer(await exchange.forward());
      await exchange.respond(404, {}, '<Error><Code>NoSuchUpload</Code></Error>');
    });
    const proxy = await startReplayingProxy(ceph.endpoint, [losesResponse]);
    const storage = storageForTest(await lockingDestination({ s3_endpoint: proxy.endpoint }));
    await putInParts(storage, 'snapshot', { retries: RETRY });

    await expect(storage.delete(KEY, NEVER_ABORTED)).rejects.toMatchObject({ code: 'storage_locked' });
  });

  it("never locks another process's version", async () => {
    const destination = await lockingDestination();
    const otherProcess = storageForTest(destination);
    const storage = openStorage(destination, (driver) => ({
      ...driver,
      async put(...args) {
        const result = await driver.put(...args);
        await put(otherProcess, 'same', { role: 'other', replaces: true });
        return result;
      },
    }));
    const admin = adminClient(ceph);
    onTestFinished(() => {
      storage.close();
      admin.destroy();
    });

    await putInParts(storage, 'same');

    const latest = new HeadObjectCommand({ Bucket: String(destination.block.s3_bucket), Key: KEY });
    expect((await admin.send(latest)).ObjectLockMode).toBeUndefined();
  });

  // Ceph 16 reports no checksums, so each object is read back.
  it("keeps another process's object that replaces ours before we read it back", async () => {
    const { destination, cleanUp } = await newDestination();
    const otherProcess = openStorage(destination);
    const storage = openStorage(destination, (driver) => ({
      ...driver,
      async *read(key, signal) {
        await put(otherProcess, 'theirs', { replaces: true });
        yield* driver.read(key, signal);
      },
    }));
    onTestFinished(async () => {
      otherProcess.close();
      storage.close();
      await cleanUp?.();
    });

    await expect(put(storage, 'ours')).rejects.toMatchObject({ code: 'storage_exists' });
    expect(String(await contentOf(otherProcess))).toBe('theirs');
  });
});
