import { describe, expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { verifySnapshot } from '../../../../src/core/snapshot/verify.ts';
import type { Driver } from '../../../../src/core/storage/contract.ts';
import { SnapshotError } from '../../../../src/errors.ts';
import { MemoryStorage } from '../../../support/fakes/memory-storage.ts';
import { buildArchive } from '../../../support/fixtures/archive.ts';
import { contentOf, KEY, keysOf } from '../../../support/storage/operations.ts';

const systemError = (code: string) => Object.assign(new Error(code), { code });
const httpError = (status: number, headers = {}) =>
  Object.assign(new Error('no'), { response: { status, headers } });
const RESET = systemError('ECONNRESET');
const STATS = { size: 1, modifiedAt: new Date(0) };

// These tests run concurrently, because they wait for the backoff.
describe.concurrent('a failed call', () => {
  it.each([
    ['a reset connection', 3, RESET],
    ['an I/O error', 3, systemError('EIO')],
    ['a stale NFS handle', 3, systemError('ESTALE')],
    ['status 500', 3, httpError(500)],
    ['a request to wait for a minute', 1, httpError(429, { 'retry-after': '60' })],
    ['status 403', 1, httpError(403)],
    ['a refused connection', 1, systemError('ECONNREFUSED')],
    ['an unknown host', 1, systemError('ENOTFOUND')],
    ['an expired certificate', 1, systemError('CERT_HAS_EXPIRED')],
    ['a timeout', 1, systemError('ETIMEDOUT')],
  ])('with %s gets %i attempts', async (_, expected, error) => {
    let attempts = 0;
    const storage = storageWith({
      async stat() {
        attempts++;
        throw error;
      },
    });
    await expect(storage.stat(KEY, NEVER_ABORTED)).rejects.toBeInstanceOf(SnapshotError);
    expect(attempts).toBe(expected);
  });

  it('is not retried during an outage, but again after it', async () => {
    let remainingFailures = 4;
    const storage = storageWith({
      async stat() {
        if (remainingFailures-- > 0) throw RESET;
        return STATS;
      },
    });
    const stat = () => storage.stat(KEY, NEVER_ABORTED);
    await expect(stat()).rejects.toThrow('connection lost');
    await expect(stat()).rejects.toThrow('connection lost');
    expect(await stat()).toMatchObject(STATS);
    remainingFailures = 1;
    expect(await stat()).toMatchObject(STATS);
  });

  it('can be stopped during the backoff', async () => {
    const stop = new AbortController();
    const timeout = new SnapshotError('run_timeout', 'timed out');
    const storage = storageWith({
      async stat() {
        setImmediate(() => stop.abort(timeout));
        throw RESET;
      },
    });
    await expect(storage.stat(KEY, stop.signal)).rejects.toBe(timeout);
  });
});

describe.concurrent('an interrupted download', () => {
  it.each([
    [
      'the chunks have other sizes',
      [
        ['sna', RESET],
        ['s', 'naps', 'hot'],
      ],
    ],
    ['it fails after the last byte', [['snapshot', RESET], ['snapshot']]],
    ['the retry fails earlier', [['snap', RESET], ['sn', RESET], ['snapshot']]],
    ['the retry fails later', [['sn', RESET], ['snaps', RESET], ['snapshot']]],
  ])('returns each byte once if %s', async (_, attempts) => {
    expect(String(await contentOf(storageWithDownloads(attempts)))).toBe('snapshot');
  });

  it.each(['new snapshot', 'new', 'ol', ''])('fails if the object is replaced with "%s"', async (content) => {
    const received: string[] = [];
    const download = async () => {
      for await (const chunk of storageWithDownloads([['old', RESET], [content]]).read(KEY, NEVER_ABORTED))
        received.push(String(chunk));
    };
    await expect(download()).rejects.toMatchObject({
      code: 'storage_unavailable',
      fact: 'changed during the download',
    });
    expect(received).toEqual(['old']);
  });

  it('does not count as damage if every attempt fails', async () => {
    const attempt = [buildArchive().subarray(0, 100), RESET];
    const chunks = storageWithDownloads([attempt, attempt, attempt]).read(KEY, NEVER_ABORTED);
    const verifying = verifySnapshot(chunks, { manifest: undefined, identity: undefined });
    await expect(verifying).rejects.toMatchObject({ code: 'storage_unavailable' });
  });
});

it('lists each object once, even if the retry has another order', async () => {
  const names = Array.from({ length: 100 }, (_, index) => `snapshots/${100 + index}.snap`);
  let attempts = 0;
  const storage = storageWith({
    async *list() {
      const isFirst = ++attempts === 1;
      for (const name of isFirst ? names.slice(0, 70) : names.toReversed()) yield { name, ...STATS };
      if (isFirst) throw RESET;
    },
  });
  expect(await keysOf(storage)).toEqual(names);
});

function storageWith(methods: Partial<Driver>): MemoryStorage {
  return new MemoryStorage({ wrap: (driver) => ({ ...driver, ...methods }) });
}

/** Each attempt is a list of chunks, which can end with an error. */
function storageWithDownloads(attempts: readonly (readonly (string | Buffer | Error)[])[]): MemoryStorage {
  const remaining = [...attempts];
  return storageWith({
    async *read() {
      for (const chunk of remaining.shift() ?? []) {
        if (chunk instanceof Error) throw chunk;
        yield Buffer.from(chunk);
      }
    },
  });
}
