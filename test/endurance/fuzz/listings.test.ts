// A fake S3, GCS or Azure server responds with random and damaged listings, and the real drivers read them.

import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import fc from 'fast-check';
import { expect, it, onTestFinished } from 'vitest';
import { NEVER_ABORTED } from '../../../src/base/async/timeout.ts';
import { keyPrefix } from '../../../src/base/object-key.ts';
import type { Storage } from '../../../src/core/storage/storage.ts';
import { SnapshotError } from '../../../src/errors.ts';
import { openStorage } from '../../support/storage/open-storage.ts';
import { applyEdits, type Edit, edits } from './edits.ts';
import { runs } from './runs.ts';

const PREFIX = keyPrefix('raft_snapshots');
/** The server ends a listing after this many pages, even if each page links to another one. */
const MAX_PAGES = 20;

const page = fc.record({
  NAME: fc.oneof(
    fc.constantFrom('a.snap', '../x', 'manifests/a.snap.json', '/a', '%zz').map((name) => `${PREFIX}${name}`),
    fc.constantFrom('other/a.snap', '../../etc'),
    fc.string(),
  ),
  SIZE: fc.constantFrom('7', '-1', 'NaN', '1e400', '', '9007199254740993', '0x10', '1.5'),
  TIME: fc.constantFrom(
    'Fri, 02 Jan 2026 03:04:05 GMT',
    '2026-01-02T03:04:05.000Z',
    '',
    '2026-13-45T99:99:99Z',
  ),
  NEXT: fc.constantFrom('', 'x'),
});

/** Checks that the listing contains only valid objects, or fails with a known error. */
async function expectValidListing(storage: Storage): Promise<void> {
  try {
    for await (const { key, size, modifiedAt } of storage.list(PREFIX, NEVER_ABORTED)) {
      expect(key).toMatch(/^raft_snapshots\/[A-Za-z0-9_][A-Za-z0-9._=+@:-]*$/);
      expect({
        key,
        isSize: Number.isSafeInteger(size) && size >= 0,
        isTime: !Number.isNaN(modifiedAt.getTime()),
      }).toEqual({
        key,
        isSize: true,
        isTime: true,
      });
    }
  } catch (error) {
    if (!(error instanceof SnapshotError)) throw error;
    expect(error.code).not.toBe('internal');
  }
}

/** Each store has a page of a listing with placeholders in capitals, an empty last page, and its settings. */
const STORES = {
  aws: {
    page: '<ListBucketResult><IsTruncated>true</IsTruncated><NextContinuationToken>NEXT</NextContinuationToken><Contents><Key>NAME</Key><Size>SIZE</Size><LastModified>TIME</LastModified></Contents></ListBucketResult>',
    end: '<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>',
    block: { s3_bucket: 'bucket', s3_force_path_style: true, access_key_id: 'a', secret_access_key: 'b' },
  },
  gcp: {
    page: '{"items":[{"name":"NAME","size":"SIZE","timeCreated":"TIME"}],"nextPageToken":"NEXT"}',
    end: '{}',
    block: { bucket: 'bucket' },
  },
  azure: {
    page: '<EnumerationResults><Blobs><Blob><Name>NAME</Name><Properties><Last-Modified>TIME</Last-Modified><Content-Length>SIZE</Content-Length></Properties></Blob></Blobs><NextMarker>NEXT</NextMarker></EnumerationResults>',
    end: '<EnumerationResults><Blobs/><NextMarker/></EnumerationResults>',
    block: { container_name: 'c', account_name: 'a', account_key: 'a2V5' },
  },
} as const;

it.each(
  Object.entries(STORES),
)('returns only valid objects from a random listing, or fails with a known error: %s', async (kind, store) => {
  let body: Buffer = Buffer.alloc(0);
  let pagesLeft = 0;
  const server = createServer((request, response) => {
    request.resume();
    response
      .writeHead(200, { 'content-type': kind === 'gcp' ? 'application/json' : 'application/xml' })
      .end(pagesLeft-- > 0 ? body : store.end);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const address = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const endpoint = { [kind === 'aws' ? 's3_endpoint' : 'endpoint']: address };
  const storage = openStorage({ kind, block: { ...store.block, ...endpoint } });
  onTestFinished(() => {
    storage.close();
    server.close();
    server.closeAllConnections();
  });
  const changes = fc.option(edits, { nil: [] as readonly Edit[] });
  await fc.assert(
    fc.asyncProperty(page, changes, async (values, edited) => {
      pagesLeft = MAX_PAGES;
      const text = store.page.replace(/[A-Z]{4}/g, (name) => values[name as keyof typeof values] ?? name);
      body = applyEdits(Buffer.from(text), edited);
      await expectValidListing(storage);
    }),
    runs(100),
  );
});
