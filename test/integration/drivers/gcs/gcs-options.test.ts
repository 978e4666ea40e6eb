// Tests which requests to Google Cloud Storage get which option. A fake server records them.

import { randomBytes } from 'node:crypto';
import { beforeEach, expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { objectKey } from '../../../../src/base/object-key.ts';
import { type GcsStep, HostileGcs } from '../../../support/fakes/gcs/hostile-gcs.ts';
import type { DestinationOptions } from '../../../support/storage/open-storage.ts';
import { contentOf, KEY, keysOf, put, putWithAlias } from '../../../support/storage/operations.ts';
import { storageForTest } from '../../../support/storage/storage-for-test.ts';

let google: HostileGcs;

beforeEach(async () => {
  google = await HostileGcs.start();
  return () => google.close();
});

function open(block: DestinationOptions['block']) {
  const fullBlock = { bucket: 'bucket', endpoint: google.endpoint, ...block };
  return storageForTest({ kind: 'gcp', block: fullBlock, pageSize: 1 });
}

function requestsOf(wanted: GcsStep) {
  return google.requests.filter(({ step }) => step === wanted);
}

function bodiesOf(step: GcsStep): unknown[] {
  return requestsOf(step).map(({ body }) => JSON.parse(String(body)));
}

it('only locks snapshots and manifests, so that the catalog and the alias can still change', async () => {
  const locks = {
    eventBasedHold: true,
    temporaryHold: true,
    retention: { mode: 'Unlocked', retainUntilTime: '2100-01-01T00:00:00Z' },
  };
  const storage = open({ options: locks });
  await putWithAlias(storage, Buffer.from('snapshot'));
  await put(storage, '{}', { key: objectKey('snapshots/manifests/a.json'), role: 'manifest' });
  await put(storage, '{}', { key: objectKey('snapshots/manifests/catalog-1.json'), role: 'other' });
  expect(bodiesOf('open')).toEqual([locks, locks, {}]);
  expect(bodiesOf('copy')[0]).toEqual({ contentType: 'application/octet-stream' });
});

it('gives the metadata and the key to uploads and to copies', async () => {
  const metadata = {
    acl: [{ entity: 'project-owners-1', role: 'OWNER' }],
    contexts: { custom: { team: { value: 'platform' } } },
    customTime: '2026-01-01T00:00:00Z',
    metadata: { team: 'platform' },
  };
  const contentType = 'application/gzip';
  const storage = open({ options: { ...metadata, contentType, kmsKeyName: 'projects/p/k' } });
  await putWithAlias(storage, Buffer.from('snapshot'));
  expect(bodiesOf('open')).toEqual([metadata]);
  expect(requestsOf('open')[0]?.headers['x-upload-content-type']).toBe(contentType);
  expect(requestsOf('open')[0]?.query.get('kmsKeyName')).toBe('projects/p/k');
  expect(bodiesOf('copy')[0]).toEqual({ ...metadata, contentType });
  const keys = requestsOf('copy').map(({ query }) => query.get('destinationKmsKeyName'));
  expect(keys).toEqual(['projects/p/k', 'projects/p/k']);
});

it('names the paying project in every request', async () => {
  const storage = open({ options: { userProject: 'payer' } });
  await putWithAlias(storage, randomBytes(9 * 1024 * 1024));
  await keysOf(storage);
  await storage.delete(KEY, NEVER_ABORTED);
  expect(requestsOf('list')).toHaveLength(2);
  expect(new Set(google.steps())).toEqual(
    new Set(['open', 'chunk', 'end', 'stat', 'copy', 'read', 'list', 'delete']),
  );
  for (const { step, query } of google.requests) expect(query.get('userProject'), step).toBe('payer');
});

it('deletes an object without any query parameters', async () => {
  const storage = open({});
  await put(storage, 'snapshot');
  await storage.delete(KEY, NEVER_ABORTED);
  expect(requestsOf('delete').map(({ query }) => String(query))).toEqual(['']);
});

it('accepts an endpoint that ends with a slash', async () => {
  const storage = open({ endpoint: `${google.endpoint}/` });
  expect(String(await putWithAlias(storage, Buffer.from('snapshot')))).toBe('snapshot');
  await storage.delete(KEY, NEVER_ABORTED);
  expect(await keysOf(storage)).toEqual(['snapshots/latest.snap']);
});

it('lists neither the objects below a folder nor fields that it does not need', async () => {
  const storage = open({});
  for (const name of ['a', 'b', 'c'])
    google.objects.set(`snapshots/manifests/${name}.json`, Buffer.from('{}'));
  await put(storage, 'snapshot');
  expect(await keysOf(storage)).toEqual([KEY]);
  // The listing needs two pages, because the first one only has the folder.
  expect(requestsOf('list')).toHaveLength(2);
  for (const { query } of [...requestsOf('list'), ...requestsOf('stat')])
    expect(query.has('fields')).toBe(true);
});

it('compares an upload by its checksum, without reading it back', async () => {
  const storage = open({});
  await put(storage, 'snapshot');
  expect(google.steps()).not.toContain('read');
  expect(String(await contentOf(storage))).toBe('snapshot');
});
