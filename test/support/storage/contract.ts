// This folder tests storage drivers. This file is the contract: the tests that every kind of destination must
// pass. If a service lacks a guarantee, the tests assert what it does instead.
//
// open-storage.ts opens a destination, and operations.ts stores and reads objects there. buckets.ts and
// file-server-contract.ts prepare destinations on real servers. victim.ts is the process that the contract
// kills during an upload, and confine-driver.ts keeps the tests inside one prefix of a shared bucket.

import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { NEVER_ABORTED } from '../../../src/base/async/timeout.ts';
import { keyPrefix, objectKey } from '../../../src/base/object-key.ts';
import type { Driver } from '../../../src/core/storage/contract.ts';
import type { Storage } from '../../../src/core/storage/storage.ts';
import { readBytes } from '../../../src/core/storage/store.ts';
import { ignoreCodes, SnapshotError } from '../../../src/errors.ts';
import { sha256Hex } from '../helpers/sha256.ts';
import { type DestinationOptions, openStorage } from './open-storage.ts';
import {
  contentOf,
  fileOf,
  KEY,
  keysOf,
  PREFIX,
  put,
  putWithAlias,
  RETRY,
  startHeldUpload,
} from './operations.ts';

const MIB = 1024 * 1024;

type Wrap = Parameters<typeof openStorage>[1];

export interface EmptyDestination {
  readonly destination: DestinationOptions;
  /** Lists partial uploads, without using the driver. */
  leftovers?(): Promise<readonly string[]>;
  cleanUp?(): Promise<unknown>;
}

/** What a service cannot guarantee. */
export interface Limits {
  /**
   * The service ignores or rejects the condition that a name must be free, so concurrent uploads can all
   * succeed.
   */
  readonly canOverwrite?: boolean;
  /**
   * The service checks that a name is free, but not in one step with the write. So it refuses a later upload,
   * but can accept two that complete at the same moment.
   */
  readonly isNotAtomic?: boolean;
}

/**
 * Defines the contract for S3, Google Cloud Storage and Azure, where the service itself decides between
 * concurrent uploads.
 */
export function describeBucket(
  name: string,
  make: () => Promise<EmptyDestination>,
  limits: Limits = {},
): void {
  describeStorage(name, make, limits);

  it(`sends parts to ${name} from the spool, and stores nothing if the disk changes one`, async () => {
    const { destination, cleanUp } = await make();
    const storage = openStorage(destination);
    onTestFinished(async () => {
      storage.close();
      await cleanUp?.();
    });
    const content = randomBytes(11 * MIB);
    const changed = Buffer.from(content);
    changed[6 * MIB] = ~changed[6 * MIB]!;
    await expect(put(storage, content, { file: fileOf(changed) })).rejects.toMatchObject({
      code: 'spool_failed',
      message: expect.stringContaining('the disk returned different data than was verified'),
    });
    expect(await keysOf(storage)).toEqual([]);
    await put(storage, content, { file: fileOf(content) });
    expect(sha256Hex(await contentOf(storage))).toBe(sha256Hex(content));
  });

  const behavior = limits.canOverwrite ? 'cannot refuse' : 'refuses';
  it(`${behavior} to overwrite an object in ${name} that appears during the upload`, async () => {
    const { destination, cleanUp } = await make();
    const storage = openStorage(destination);
    onTestFinished(async () => {
      storage.close();
      await cleanUp?.();
    });
    const first = startHeldUpload(storage, Buffer.from('first'));
    await first.reached;
    const small = startHeldUpload(storage, Buffer.from('small'));
    await small.reached;
    const second = startHeldUpload(storage, Buffer.from('second'), { forcesMultipart: true });
    await second.reached;
    first.verdict.resolve();
    await first.stored;
    small.verdict.resolve();
    // Ceph 16 only ignores the condition of a multipart upload.
    if (limits.canOverwrite) await ignoreCodes(small.stored, 'storage_exists');
    else await expect(small.stored).rejects.toMatchObject({ code: 'storage_exists' });
    second.verdict.resolve();
    if (limits.canOverwrite) await second.stored;
    else await expect(second.stored).rejects.toMatchObject({ code: 'storage_exists' });
    expect(String(await contentOf(storage))).toBe(limits.canOverwrite ? 'second' : 'first');
  });
}

/**
 * Defines the contract for one kind of destination. `make` must return an empty destination for each test.
 */
export function describeStorage(
  name: string,
  make: () => Promise<EmptyDestination>,
  limits: Limits = {},
): void {
  const makeStore = async (): Promise<Store> => {
    const opened = await make();
    return { ...opened, open: (wrap) => openStorage({ ...opened.destination, pageSize: 3 }, wrap) };
  };
  describeGuarantees(name, makeStore, limits);

  it(`shows no partial uploads in ${name} after the process was killed, and accepts new ones`, async () => {
    const { destination, cleanUp } = await make();
    const storage = openStorage(destination);
    const content = randomBytes(12 * MIB);
    const keys = ['complete', 'started', 'half', 'almost'].map((name) => objectKey(`snapshots/${name}.snap`));
    await storeUntilKilled(destination, content, keys);
    const listedKeys = await keysOf(storage);
    expect([[], [keys[0]]]).toContainEqual(listedKeys);
    for (const key of listedKeys)
      expect(sha256Hex(await contentOf(storage, objectKey(key)))).toBe(sha256Hex(content));
    await storage.sweep(keyPrefix(''), NEVER_ABORTED);
    for (const key of keys) {
      await storage.delete(key, NEVER_ABORTED);
      await put(storage, key, { key });
      expect(await contentOf(storage, key)).toEqual(Buffer.from(key));
    }
    storage.close();
    await cleanUp?.();
  });
}

interface Store extends Omit<EmptyDestination, 'destination'> {
  /** Opens the same destination again, with an optional fault in its driver. */
  open(wrap?: Wrap): Storage;
}

/** Defines the part of the contract that needs no second process. */
export function describeGuarantees(name: string, make: () => Promise<Store>, limits: Limits = {}): void {
  describe(`${name} as a destination`, () => {
    let storage: Storage;
    let opened: Store;

    beforeEach(async () => {
      opened = await make();
      storage = opened.open();
    });

    afterEach(async () => {
      storage.close();
      await opened.cleanUp?.();
    });

    const expectNoLeftovers = async () => {
      const removed = await storage.sweep(keyPrefix(''), NEVER_ABORTED);
      expect(removed, 'put() must clean up itself, without sweep()').toEqual([]);
      // A busy server might delete a partial upload a moment later.
      const left = async () => (await opened.leftovers?.()) ?? [];
      await expect.poll(left, { message: 'left over from put()' }).toEqual([]);
    };
    const expectNothing = async () => {
      expect(await keysOf(storage), 'a failed upload is listed').toEqual([]);
      expect(await storage.stat(KEY, NEVER_ABORTED), 'a failed upload can be read').toBeUndefined();
      await expectNoLeftovers();
    };

    it.each([4, 5 * MIB, 12 * MIB])('shows %i bytes only after the upload is complete', async (size) => {
      const content = randomBytes(size);
      const upload = startHeldUpload(storage, content);
      await upload.reached;
      expect(await keysOf(storage), 'listed before the end').toEqual([]);
      expect(await storage.stat(KEY, NEVER_ABORTED), 'readable before the end').toBeUndefined();
      upload.verdict.resolve();
      await upload.stored;
      expect(await keysOf(storage)).toEqual([KEY]);
      expect(sha256Hex(await contentOf(storage))).toEqual(sha256Hex(content));
    });

    it.each([
      4,
      12 * MIB,
    ])('leaves nothing behind if an upload of %i bytes fails at the last byte', async (size) => {
      const upload = startHeldUpload(storage, randomBytes(size));
      await upload.reached;
      const broken = new SnapshotError('archive_corrupt', 'broken');
      upload.verdict.reject(broken);
      await expect(upload.stored).rejects.toBe(broken);
      await expectNothing();
    });

    it('returns the same size and time from every function', async () => {
      const stored = await put(storage, randomBytes(300_001));
      const listedKeys = await storage.stat(KEY, NEVER_ABORTED);
      const [listed] = await Array.fromAsync(storage.list(PREFIX, NEVER_ABORTED));
      expect(stored).toEqual(listedKeys);
      expect(listedKeys).toMatchObject({ key: KEY, size: 300_001 });
      expect(listed).toEqual({ key: KEY, size: 300_001, modifiedAt: listedKeys?.modifiedAt });
    });

    it('stores chunks of different sizes and reads small objects in one call', async () => {
      const chunks = Array.from({ length: 200 }, (_, index) => randomBytes((index * 997) % 131_071));
      const content = Buffer.concat(chunks);
      const read = async function* () {
        yield* chunks;
      };
      expect(await put(storage, '', { read })).toMatchObject({ size: content.length });
      expect(sha256Hex((await readBytes(storage, KEY, content.length, NEVER_ABORTED))!)).toBe(
        sha256Hex(content),
      );
      expect(await readBytes(storage, KEY, content.length - 1, NEVER_ABORTED)).toBeUndefined();
    });

    it('never replaces an object and leaves nothing of the rejected one', async () => {
      await put(storage, 'first');
      await expect(put(storage, 'second')).rejects.toMatchObject({ code: 'storage_exists' });
      await expect(put(storage, randomBytes(6 * MIB))).rejects.toMatchObject({ code: 'storage_exists' });
      expect(await contentOf(storage)).toEqual(Buffer.from('first'));
      expect(await keysOf(storage)).toEqual([KEY]);
      await expectNoLeftovers();
    });

    it.each([4, 6 * MIB])('replaces an alias with a snapshot of %i bytes', async (size) => {
      await put(storage, 'the former one', { key: objectKey('snapshots/latest.snap') });
      const content = randomBytes(size);
      expect(sha256Hex(await putWithAlias(storage, content))).toBe(sha256Hex(content));
      await expectNoLeftovers();
    });

    it('replaces an alias atomically', async () => {
      await put(storage, 'the first');
      const upload = startHeldUpload(storage, Buffer.from('no'), { replaces: true });
      await upload.reached;
      expect(await contentOf(storage)).toEqual(Buffer.from('the first'));
      upload.verdict.resolve();
      await upload.stored;
      expect(await contentOf(storage)).toEqual(Buffer.from('no'));
      expect(await keysOf(storage)).toEqual([KEY]);
    });

    const canAcceptBoth = limits.canOverwrite || limits.isNotAtomic;
    const outcome = canAcceptBoth ? 'never mixes or loses both' : 'stores exactly one';
    it.each([
      8,
      6 * MIB,
    ])(`${outcome} of two concurrent uploads of %i bytes to the same key`, async (size) => {
      const contents = [randomBytes(size), randomBytes(size)];
      const uploads = contents.map((content) => startHeldUpload(storage, content));
      await Promise.all(uploads.map(({ reached }) => reached));
      for (const { verdict } of uploads) verdict.resolve();
      const ends = await Promise.allSettled(uploads.map(({ stored }) => stored));
      if (canAcceptBoth) {
        const accepted = contents.filter((_, index) => ends[index]?.status === 'fulfilled');
        expect(accepted.map(sha256Hex)).toContain(sha256Hex(await contentOf(storage)));
        return;
      }
      expect(ends.find(({ status }) => status === 'rejected')).toMatchObject({
        reason: { code: 'storage_exists' },
      });
      const winner = ends.findIndex(({ status }) => status === 'fulfilled');
      expect(sha256Hex(await contentOf(storage))).toEqual(sha256Hex(contents[winner]!));
    });

    it('does not sweep an upload in progress', async () => {
      const content = randomBytes(6 * MIB);
      const upload = startHeldUpload(storage, content);
      await upload.reached;
      expect(await storage.sweep(PREFIX, NEVER_ABORTED)).toEqual([]);
      expect(await storage.sweep(keyPrefix(''), NEVER_ABORTED)).toEqual([]);
      upload.verdict.resolve();
      await upload.stored;
      expect(sha256Hex(await contentOf(storage))).toEqual(sha256Hex(content));
    });

    const timeout = new SnapshotError('run_timeout', 'the run timed out');

    it.each([
      4,
      12 * MIB,
    ])('leaves nothing behind if an upload of %i bytes is stopped, and accepts the next one', async (size) => {
      const stop = new AbortController();
      const upload = startHeldUpload(storage, randomBytes(size), { signal: stop.signal });
      await upload.reached;
      stop.abort(timeout);
      await expect(upload.stored).rejects.toBe(timeout);
      upload.verdict.resolve();
      await expectNothing();
      await put(storage, 'again');
      expect(await contentOf(storage)).toEqual(Buffer.from('again'));
    });

    /** Opens the same destination with a fault in its first upload. */
    const withFault = (
      fault: (driver: Driver, ...args: Parameters<Driver['put']>) => ReturnType<Driver['put']>,
    ) => {
      let uploads = 0;
      const faulty = opened.open((driver) => ({
        ...driver,
        put: (...args) => (++uploads === 1 ? fault(driver, ...args) : driver.put(...args)),
      }));
      return { faulty, uploads: () => uploads };
    };

    it('detects a corrupted upload, deletes it, and retries', async () => {
      const content = randomBytes(6 * MIB);
      const corrupt = async (driver: Driver, ...[key, source, ...args]: Parameters<Driver['put']>) => {
        const wrong = async function* () {
          for await (const chunk of source) {
            chunk[1_000] = ~chunk[1_000]!;
            yield chunk;
          }
        };
        // This acts like a disk or a server that does not verify checksums.
        return await driver.put(key, wrong(), ...args);
      };
      const first = withFault(corrupt).faulty;
      await expect(put(first, content)).rejects.toMatchObject({ code: 'storage_mismatch' });
      await expectNothing();
      const second = withFault(corrupt);
      await put(second.faulty, content, { retries: RETRY });
      expect(second.uploads()).toBe(2);
      expect(sha256Hex(await contentOf(storage))).toBe(sha256Hex(content));
      first.close();
      second.faulty.close();
    });

    it('continues a download after an I/O error', async () => {
      const content = randomBytes(MIB);
      await put(storage, content);
      let downloads = 0;
      const faulty = opened.open((driver) => ({
        ...driver,
        async *read(key, signal) {
          downloads++;
          for await (const chunk of driver.read(key, signal)) {
            yield chunk;
            if (downloads === 1) throw Object.assign(new Error('i/o error'), { code: 'EIO' });
          }
        },
      }));
      onTestFinished(() => faulty.close());
      expect(sha256Hex(await contentOf(faulty))).toBe(sha256Hex(content));
      expect(downloads).toBe(2);
    });

    it('lists every object once across pages', async () => {
      const keys = Array.from({ length: 7 }, (_, index) => objectKey(`snapshots/page-${index}.snap`));
      for (const key of keys) await put(storage, 'x', { key });
      expect(await keysOf(storage)).toEqual(keys);
    });

    it('lists only objects directly below the prefix', async () => {
      const keys = [
        'top.snap',
        'snapshots/own.snap',
        'snapshots/manifests/own.snap.json',
        'snapshots-of-others/theirs.snap',
        'snapshots.snap',
      ];
      for (const key of keys) await put(storage, key, { key: objectKey(key) });
      expect(await keysOf(storage, 'snapshots')).toEqual(['snapshots/own.snap']);
      expect(await keysOf(storage, 'snapshots/manifests')).toEqual(['snapshots/manifests/own.snap.json']);
      expect(await keysOf(storage, '')).toEqual(['snapshots.snap', 'top.snap']);
    });

    const storeFive = async () => {
      for (const name of ['one', 'two', 'three', 'four', 'five'])
        await put(storage, name, { key: objectKey(`snapshots/${name}.snap`) });
    };

    it('allows deletions during a listing, which can also end early', async () => {
      await storeFive();
      for await (const { key } of storage.list(PREFIX, NEVER_ABORTED)) {
        await storage.delete(key, NEVER_ABORTED);
        break;
      }
      expect(await keysOf(storage)).toHaveLength(4);
      for await (const { key } of storage.list(PREFIX, NEVER_ABORTED))
        await storage.delete(key, NEVER_ABORTED);
      expect(await keysOf(storage)).toEqual([]);
    });

    it('reports missing objects and folders as not found', async () => {
      await put(storage, '{}', { key: objectKey('snapshots/manifests/own.snap.json') });
      for (const key of [KEY, objectKey('snapshots/manifests')]) {
        expect(await storage.stat(key, NEVER_ABORTED), `stat ${key}`).toBeUndefined();
        await expect(contentOf(storage, key), `read ${key}`).rejects.toMatchObject({ code: 'not_found' });
      }
    });

    it('deletes an object and ignores missing ones', async () => {
      const other = objectKey('snapshots/other.snap');
      await put(storage, 'old');
      await put(storage, 'other', { key: other });
      await storage.delete(KEY, NEVER_ABORTED);
      await storage.delete(KEY, NEVER_ABORTED);
      await storage.delete(objectKey('nowhere/nothing.snap'), NEVER_ABORTED);
      expect(await keysOf(storage)).toEqual([other]);
    });

    it('returns the location of an object and the free space', async () => {
      expect(await storage.freeSpace(NEVER_ABORTED)).toBeGreaterThan(0);
      expect(storage.locate(KEY)).toMatch(/snapshots\/raft_snapshot-1700000000000000000\.snap$/);
    });

    it('does nothing after an abort and rejects with its reason', async () => {
      await put(storage, 'safe');
      const calls: Readonly<Record<string, (signal: AbortSignal) => Promise<unknown>>> = {
        put: (signal) => put(storage, 'x', { replaces: true, signal }),
        list: (signal) => Array.fromAsync(storage.list(PREFIX, signal)),
        read: (signal) => Array.fromAsync(storage.read(KEY, signal)),
        stat: (signal) => storage.stat(KEY, signal),
        delete: (signal) => storage.delete(KEY, signal),
        freeSpace: (signal) => storage.freeSpace(signal),
        sweep: (signal) => storage.sweep(PREFIX, signal),
        reclaim: (signal) => storage.reclaim(signal),
      };
      for (const [call, work] of Object.entries(calls))
        await expect(work(AbortSignal.abort(timeout)), call).rejects.toBe(timeout);
      expect(await contentOf(storage)).toEqual(Buffer.from('safe'));
    });

    it('can be stopped during a listing', async () => {
      await storeFive();
      const stop = new AbortController();
      const listed: string[] = [];
      const listing = async () => {
        for await (const { key } of storage.list(PREFIX, stop.signal)) {
          listed.push(key);
          stop.abort(timeout);
        }
      };
      await expect(listing()).rejects.toBe(timeout);
      expect(listed).toHaveLength(1);
    });
  });
}

/**
 * Starts uploads in another process and kills it when the first upload is complete and the others are
 * partial.
 */
async function storeUntilKilled(
  destination: DestinationOptions,
  content: Buffer,
  keys: readonly string[],
): Promise<void> {
  const args = [join(import.meta.dirname, 'victim.ts'), ...keys];
  const env = { ...process.env, VAULT_SNAPSHOTD_TEST_DESTINATION: JSON.stringify(destination) };
  const victim = spawn(process.execPath, args, { env, stdio: ['pipe', 'pipe', 'inherit'] });
  victim.stdin.on('error', () => undefined).end(content);
  const exited = once(victim, 'exit');
  for await (const _ of victim.stdout) victim.kill('SIGKILL');
  expect(await exited).toEqual([null, 'SIGKILL']);
}
