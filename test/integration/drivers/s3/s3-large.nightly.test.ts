// Tests the upload of an object that needs more than 1,000 parts of the usual size. A proxy responds to all
// requests itself, and discards the data.

import { expect, it } from 'vitest';
import { type Rule, replay, startReplayingProxy } from '../../../support/fakes/s3/replaying-proxy.ts';
import { responsesTo } from '../../../support/fixtures/responses/s3.ts';
import type { Exchange } from '../../../support/proxies/proxy.ts';
import { s3Destination } from '../../../support/storage/buckets.ts';
import { put } from '../../../support/storage/operations.ts';
import { storageForTest } from '../../../support/storage/storage-for-test.ts';

const MIB = 1024 * 1024;
const TOTAL_MIB = 5_020;

it('stores an unexpectedly large snapshot in at most 1,000 equal parts', { timeout: 600_000 }, async () => {
  let uploads = 0;
  const discard: Rule = ({ operation }) => {
    if (operation === 'head' || operation === 'list') return { status: 403, code: 'AccessDenied' };
    if (operation === 'create') uploads++;
    const xml = `<Result><UploadId>${uploads}</UploadId></Result>`;
    return (exchange: Exchange) => exchange.respond(200, { etag: '"1"' }, xml);
  };
  const limits = responsesTo('unequal parts', 'more than 1,000 parts').map(replay);
  const { endpoint, requests } = await startReplayingProxy('http://127.0.0.1:1', [...limits, discard]);
  const storage = storageForTest(
    s3Destination({ endpoint, accessKeyId: 'id', secretAccessKey: 'key' }, 'bucket'),
  );
  async function* read() {
    const chunk = Buffer.alloc(MIB);
    for (let count = 0; count < TOTAL_MIB; count++) yield chunk;
  }

  expect(await put(storage, '', { read })).toMatchObject({ size: TOTAL_MIB * MIB });

  // This counts distinct part numbers, because the SDK retries some parts on a busy machine.
  const summaryOf = (uploadId: string) => {
    const uploadRequests = requests.filter(({ query }) => query.get('uploadId') === uploadId);
    const numbers = new Set(uploadRequests.flatMap(({ query }) => query.get('partNumber') ?? []));
    return { parts: numbers.size, end: uploadRequests.at(-1)?.operation };
  };
  expect(summaryOf('1')).toEqual({ parts: 1_000, end: 'abort' });
  expect(summaryOf('2')).toEqual({ parts: 837, end: 'complete' });
});
