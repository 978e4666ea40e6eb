// Runs the storage contract on fake-gcs-server, an independent emulator of Google Cloud Storage.

import { randomBytes } from 'node:crypto';
import { describe, expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { objectKey } from '../../../../src/base/object-key.ts';
import { sharedFakeGcs } from '../../../support/servers/storage/fake-gcs.ts';
import { newBucket } from '../../../support/storage/buckets.ts';
import { describeBucket } from '../../../support/storage/contract.ts';
import type { DestinationOptions } from '../../../support/storage/open-storage.ts';
import { contentOf, KEY, keysOf, put, putWithAlias } from '../../../support/storage/operations.ts';
import { storageForTest } from '../../../support/storage/storage-for-test.ts';

const server = await sharedFakeGcs();

async function newDestination({ hasVersions = false } = {}): Promise<DestinationOptions> {
  const bucket = newBucket();
  await server.createBucket(bucket, { hasVersions });
  return { kind: 'gcp', block: { bucket, endpoint: server.endpoint } };
}

// Unlike Google, this server ignores `ifGenerationMatch` in a resumable upload. So it cannot show that
// exactly one of two concurrent uploads is stored, or that an upload is refused if its name is taken in the
// meantime. `gcs.test.ts` shows both on our own fake.
describeBucket(
  'Google Cloud Storage on fake-gcs-server',
  async () => ({ destination: await newDestination() }),
  {
    canOverwrite: true,
  },
);

it("works with an independent implementation of Google's API", async () => {
  const storage = storageForTest(await newDestination());
  const content = randomBytes(12_000_000);
  await put(storage, content);
  await expect(put(storage, 'another')).rejects.toMatchObject({ code: 'storage_exists' });
  expect(await keysOf(storage)).toEqual([KEY]);
  expect((await contentOf(storage)).equals(content)).toBe(true);
  await storage.delete(KEY, NEVER_ABORTED);
  expect(await keysOf(storage)).toEqual([]);
  expect((await putWithAlias(storage, content)).equals(content)).toBe(true);
});

describe('a bucket with versioning', () => {
  const REPLACED = objectKey('snapshots/replaced.snap');
  // The name of this object begins with the name of `REPLACED`, which must not confuse the driver.
  const KEPT = objectKey('snapshots/replaced.snap.kept');

  it('still has the original of each object that was deleted or replaced', async () => {
    const destination = await newDestination({ hasVersions: true });
    const storage = storageForTest(destination);
    for (const key of [KEY, REPLACED, KEPT]) await put(storage, key, { key });
    const original = await storage.stat(REPLACED, NEVER_ABORTED);
    await storage.delete(KEY, NEVER_ABORTED);
    for (const garbage of ['give me', 'money'])
      await put(storage, garbage, { key: REPLACED, replaces: true });
    expect(await keysOf(storage)).toEqual([REPLACED, KEPT]);

    const withDeleted = storageForTest({ ...destination, isDeleted: true });
    expect(await keysOf(withDeleted)).toEqual([KEY, REPLACED, KEPT]);
    for (const key of [KEY, REPLACED, KEPT]) expect(String(await contentOf(withDeleted, key))).toBe(key);
    expect(await withDeleted.stat(REPLACED, NEVER_ABORTED)).toEqual(original);
  });

  it('reports an object that never existed as not found', async () => {
    const destination = await newDestination({ hasVersions: true });
    await put(storageForTest(destination), 'kept', { key: KEPT });
    const withDeleted = storageForTest({ ...destination, isDeleted: true });
    expect(await withDeleted.stat(REPLACED, NEVER_ABORTED)).toBeUndefined();
    await expect(contentOf(withDeleted, REPLACED)).rejects.toMatchObject({ code: 'not_found' });
  });
});
