// This folder tests the storage layer directly. The subfolders run each driver on its servers, mostly with
// the contract in `test/support/storage/contract.ts`. The files at the top test what all drivers share.
//
// This file tests `store()`, which uploads and verifies one object, with a faulty destination in memory.

import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import type { Driver } from '../../../../src/core/storage/contract.ts';
import { type ErrorCode, SnapshotError } from '../../../../src/errors.ts';
import { type FaultStep, MemoryStorage, type StorageFault } from '../../../support/fakes/memory-storage.ts';
import { KEY, NO_RETRY, put, RETRY, startHeldUpload } from '../../../support/storage/operations.ts';

const CONTENT = Buffer.alloc(600_000, 'snapshot');
const DENIED = new SnapshotError('storage_denied', 'no');
const BROKEN = new SnapshotError('storage_failed', 'broken sector');

const isStored = (storage: MemoryStorage) => storage.objects.get(KEY)?.bytes.equals(CONTENT) === true;
const countOf = (storage: MemoryStorage, step: FaultStep) =>
  storage.steps.filter((entry) => entry.startsWith(`${step} `)).length;

/** Creates a destination that times out after 50 ms without progress. */
function withShortTimeout(options?: ConstructorParameters<typeof MemoryStorage>[0]): MemoryStorage {
  const storage = new MemoryStorage(options);
  storage.setIdleTimeout(50);
  return storage;
}

describe('an upload without retries', () => {
  it.each<[string, StorageFault[], ErrorCode | 'stored', boolean]>([
    ['rejects the upload', [{ step: 'open' }], 'storage_unavailable', false],
    ['fails in the middle', [{ step: 'write' }], 'storage_unavailable', false],
    ['fails at the end', [{ step: 'commit' }], 'storage_unavailable', false],
    ['loses the last response', [{ step: 'commit-answer' }], 'storage_unavailable', true],
    ['fails in `stat`', [{ step: 'stat', nth: 2 }], 'storage_unavailable', true],
    ['fails in `read`', [{ step: 'read' }], 'storage_unavailable', true],
    ['is write-only', [1, 2].map((nth) => ({ step: 'stat', nth, error: DENIED })), 'stored', true],
    ['denies reading', [{ step: 'read', error: DENIED }], 'stored', true],
    [
      'uses an archive tier',
      [{ step: 'read', error: new SnapshotError('object_cold', 'cold') }],
      'stored',
      true,
    ],
  ])('returns the right result if the destination %s', async (_, faults, expected, isLeft) => {
    const storage = new MemoryStorage({ reportsChecksum: false });
    for (const fault of faults) storage.inject(fault);
    const outcome = await put(storage, CONTENT).then(
      ({ readError }) => readError && 'stored',
      ({ code }) => code,
    );
    expect(outcome).toBe(expected);
    expect(isStored(storage)).toBe(isLeft);
    expect(storage.openUploads.size).toBe(0);
  });

  it.each([
    true,
    false,
  ])('deletes a corrupted upload (destination reports checksums: %s)', async (reportsChecksum) => {
    const storage = new MemoryStorage({ reportsChecksum });
    storage.isCorrupting = true;
    await expect(put(storage, CONTENT)).rejects.toMatchObject({
      code: 'storage_mismatch',
      message: `memory: ${KEY}: differs from the sent data`,
    });
    expect(storage.objects.size).toBe(0);
  });
});

describe('an upload with retries', () => {
  it.each<[string, StorageFault[], number]>([
    ['uploads again after a failure', [{ step: 'write' }], 2],
    ['does not upload again if only the response was lost', [{ step: 'commit-answer' }], 1],
    ['does not upload again if the object can be read later', [{ step: 'read', error: BROKEN }], 1],
    [
      'uploads again if the object can never be read',
      [1, 2].map((nth) => ({ step: 'read', nth, error: BROKEN })),
      2,
    ],
  ])('%s', async (_, faults, uploads) => {
    const storage = new MemoryStorage({ reportsChecksum: false });
    for (const fault of faults) storage.inject(fault);
    await put(storage, CONTENT, { retries: RETRY });
    expect(isStored(storage)).toBe(true);
    expect(countOf(storage, 'open')).toBe(uploads);
  });

  it.each([
    ['different content', 'x'],
    ['the same content', 's'],
  ])('leaves an existing object with %s alone', async (_, firstByte) => {
    const storage = new MemoryStorage({ reportsChecksum: false });
    storage.objects.set(KEY, { bytes: Buffer.from(CONTENT).fill(firstByte, 0, 1), modifiedAt: new Date(0) });
    storage.inject({ step: 'stat' });
    await expect(put(storage, CONTENT, { retries: RETRY })).rejects.toMatchObject({ code: 'storage_exists' });
    expect(countOf(storage, 'delete')).toBe(0);
  });

  it('reports a wrong object that it cannot delete, even if a later error ends the run', async () => {
    const storage = new MemoryStorage();
    storage.isCorrupting = true;
    storage.inject({ step: 'delete' });
    const controller = new AbortController();
    const wait = async () => controller.abort(new SnapshotError('run_timeout', 'too late'));
    const storing = put(storage, CONTENT, { retries: { ...RETRY, wait }, signal: controller.signal });
    await expect(storing).rejects.toMatchObject({
      code: 'storage_mismatch',
      message: expect.stringContaining('differs from the sent data, and cannot be deleted'),
      advice: expect.stringMatching(/^delete memory:.* manually/),
    });
  });

  it('does not report an unreadable object as wrong', async () => {
    const storage = new MemoryStorage({ reportsChecksum: false });
    for (let nth = 1; nth < 10; nth++)
      for (const step of ['read', 'delete'] as const) storage.inject({ step, nth, error: BROKEN });
    await expect(put(storage, CONTENT, { retries: RETRY })).rejects.toMatchObject({
      code: 'storage_failed',
      message: expect.stringContaining(': cannot be read, and cannot be deleted: '),
    });
  });

  it.each([
    ['an alias that another run has replaced', 'storage_mismatch', { replaces: true }],
    ['the other of two concurrent uploads', 'storage_exists', { retries: RETRY }],
  ])('does not delete %s', async (_, code, change) => {
    const foreignObject = { bytes: Buffer.from('from another process'), modifiedAt: new Date(0) };
    const objects = new Map();
    const wrap = (driver: Driver): Driver => ({
      ...driver,
      put: async (...args) => {
        await driver.put(...args);
        objects.set(KEY, foreignObject);
        // The alias gets no tag, because it must also be safe on a destination that has no tags.
        return 'replaces' in change ? undefined : { tag: 'ours' };
      },
      stat: async (...args) => {
        const stored = await driver.stat(...args);
        return stored && { ...stored, tag: 'theirs' };
      },
    });
    await expect(put(new MemoryStorage({ objects, wrap }), CONTENT, change)).rejects.toMatchObject({ code });
    expect(objects.get(KEY)).toBe(foreignObject);
  });

  it('does not delete a catalog with other contents if it cannot find out who has stored it', async () => {
    const foreignObject = { bytes: Buffer.alloc(CONTENT.length, 'other'), modifiedAt: new Date(0) };
    const objects = new Map();
    const wrap = (driver: Driver): Driver => ({
      ...driver,
      put: async (...args) => {
        await driver.put(...args);
        return { tag: 'ours' };
      },
      read: (...args) => {
        objects.set(KEY, foreignObject);
        return driver.read(...args);
      },
      stat: async (...args) => {
        if (objects.get(KEY) === foreignObject)
          throw new SnapshotError('storage_unavailable', 'connection reset');
        const stored = await driver.stat(...args);
        return stored && { ...stored, tag: 'ours' };
      },
    });
    const storage = new MemoryStorage({ objects, wrap, reportsChecksum: false });
    await expect(put(storage, CONTENT, { role: 'other' })).rejects.toThrow('stored, but not verified');
    expect(objects.get(KEY)).toBe(foreignObject);
  });
});

describe('a destination that does not respond', () => {
  beforeEach(() => void vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] }));
  afterEach(() => void vi.useRealTimers());

  /** Advances the clock until the work has ended. */
  async function untilEnded<Result>(work: Promise<Result>): Promise<Result> {
    let isOver = false;
    const ended = work.finally(() => {
      isOver = true;
    });
    ended.catch(() => undefined);
    while (!isOver) await vi.advanceTimersByTimeAsync(10);
    return await ended;
  }

  it.each<FaultStep>([
    'open',
    'write',
    'commit',
    'stat',
  ])('causes a timeout in this step: %s', async (step) => {
    const storage = withShortTimeout();
    storage.inject({ step, error: 'hang' });
    await expect(untilEnded(put(storage, CONTENT))).rejects.toMatchObject({
      code: 'storage_unavailable',
      message: `memory: ${KEY}: does not respond`,
    });
    expect(storage.openUploads.size).toBe(0);
  });

  it('causes no timeout while Vault is slow', async () => {
    const storage = withShortTimeout();
    const upload = startHeldUpload(storage, CONTENT);
    await upload.reached;
    await vi.advanceTimersByTimeAsync(3_600_000);
    upload.verdict.resolve();
    expect(await upload.stored).toMatchObject({ size: CONTENT.length });
  });

  it('gets more time to finish a large object', async () => {
    const storage = withShortTimeout();
    const finish = () => new Promise<undefined>((resolve) => setTimeout(() => resolve(undefined), 200));
    const slow = withShortTimeout({
      objects: storage.objects,
      wrap: (driver) => ({ ...driver, put: (...args) => driver.put(...args).then(finish) }),
    });
    await untilEnded(put(slow, Buffer.alloc(10_000_000)));
    await expect(untilEnded(put(slow, CONTENT, { replaces: true }))).rejects.toMatchObject({
      code: 'storage_unavailable',
    });
  });

  it('can take hours to free the space of deleted objects', async () => {
    const reclaim = () => new Promise<void>((resolve) => setTimeout(resolve, 3 * 3_600_000));
    const large = withShortTimeout({ wrap: (driver) => ({ ...driver, reclaim }) });
    const freed = large.reclaim(NEVER_ABORTED);
    await vi.advanceTimersByTimeAsync(3 * 3_600_000);
    expect(await freed).toBeUndefined();
  });

  it('gets no new calls while its disk hangs', async () => {
    const calls = vi.fn(() => new Promise<never>(() => undefined));
    const hanging = withShortTimeout({ wrap: (driver) => ({ ...driver, isOnDisk: true, stat: calls }) });
    const firstUpload = untilEnded(put(hanging, CONTENT));
    await expect(firstUpload).rejects.toMatchObject({ message: expect.stringContaining('respond') });
    await vi.advanceTimersByTimeAsync(10);
    await expect(untilEnded(put(hanging, CONTENT, { retries: NO_RETRY }))).rejects.toMatchObject({
      code: 'storage_unavailable',
      advice: expect.stringContaining('NFS'),
    });
    expect(calls).toHaveBeenCalledTimes(1);
  });
});
