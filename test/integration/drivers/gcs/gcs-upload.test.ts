// Tests how an upload to Google Cloud Storage continues if Google has not stored what it was sent.

import { randomBytes } from 'node:crypto';
import { expect, it, onTestFinished } from 'vitest';
import { type GcsFault, type GcsStep, HostileGcs } from '../../../support/fakes/gcs/hostile-gcs.ts';
import { fileOf, KEY, put } from '../../../support/storage/operations.ts';
import { storageForTest } from '../../../support/storage/storage-for-test.ts';

/** Without a local file, this content has a part of 8 MiB and a smaller one. */
const CONTENT = randomBytes(9_000_000);

async function openGoogle() {
  const google = await HostileGcs.start();
  onTestFinished(() => google.close());
  const storage = storageForTest({ kind: 'gcp', block: { bucket: 'bucket', endpoint: google.endpoint } });
  const ranges = () => google.requests.flatMap(({ headers }) => headers['content-range'] ?? []);
  return { google, storage, ranges };
}

it('sends the rest of a part that was only partly stored', async () => {
  const { google, storage, ranges } = await openGoogle();
  google.inject('chunk', { kind: 'keep', bytes: 300_000 });
  await put(storage, CONTENT);
  expect(google.objects.get(KEY)?.equals(CONTENT)).toBe(true);
  expect(ranges()).toEqual([
    'bytes 0-8388607/*',
    'bytes */*',
    'bytes 300000-8388607/*',
    'bytes 8388608-8999999/9000000',
  ]);
});

it('sends larger parts from the spool, and can resume in the middle of one', async () => {
  const { google, storage, ranges } = await openGoogle();
  google.inject('end', { kind: 'keep', bytes: 300_000 });
  await put(storage, CONTENT, { file: fileOf(CONTENT) });
  expect(google.objects.get(KEY)?.equals(CONTENT)).toBe(true);
  expect(ranges()).toEqual(['bytes 0-8999999/9000000', 'bytes */*', 'bytes 300000-8999999/9000000']);
});

it('does not send the last part again if only its response was lost', async () => {
  const { google, storage, ranges } = await openGoogle();
  google.inject('end', { kind: 'cut-after' });
  await put(storage, 'snapshot');
  expect(ranges()).toEqual(['bytes 0-7/8', 'bytes */*']);
});

it('stores an empty object', async () => {
  const { google, storage } = await openGoogle();
  await put(storage, '');
  expect(google.objects.get(KEY)).toHaveLength(0);
});

const KEEPS_NOTHING: GcsFault = { kind: 'keep', bytes: 0 };

it.each<[string, GcsStep, GcsFault[], string]>([
  ['loses earlier parts', 'end', [{ kind: 'forget-all' }], 'storage_unavailable'],
  ['has dropped the session', 'end', [{ kind: 'answer', status: 410 }], 'storage_unavailable'],
  ['never stores a part', 'end', Array(4).fill(KEEPS_NOTHING), 'storage_unavailable'],
  ['reports the end too early', 'chunk', [{ kind: 'page', text: '{"generation":"1"}' }], 'storage_failed'],
  ['responds with a web page', 'end', [{ kind: 'page', text: '<html>' }], 'storage_failed'],
  ['opens no session', 'open', [{ kind: 'page', text: '{}' }], 'storage_failed'],
])('fails if the server %s', async (_, step, faults, code) => {
  const { google, storage } = await openGoogle();
  google.inject(step, ...faults);
  await expect(put(storage, CONTENT)).rejects.toMatchObject({ code });
  expect(google.objects.size).toBe(0);
});
