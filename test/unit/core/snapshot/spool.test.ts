import { type FileHandle, open, readdir, stat, symlink, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { leftoverName, type Processes } from '../../../../src/core/snapshot/leftover.ts';
import { Spool, SpoolDirectory } from '../../../../src/core/snapshot/spool.ts';
import { diskError } from '../../../support/fakes/disk-error.ts';
import { scratchDirectory } from '../../../support/helpers/scratch.ts';

const OWNER = { host: 'vault-1', pid: 4711, startedMs: 1_000 };
const OTHER_PID = 4712;
const PROCESSES: Processes = { owner: OWNER, isAlive: (pid) => pid === OTHER_PID, now: () => new Date() };

/** Creates a spool. Tests can use its file to simulate a broken disk. */
async function createSpool(): Promise<{ readonly spool: Spool; readonly file: FileHandle }> {
  const path = join(await scratchDirectory(), 'spool');
  const file = await open(path, 'wx+');
  const spool = new Spool(file, path);
  onTestFinished(() => spool.remove());
  return { spool, file };
}

describe('a spool', () => {
  it('never returns more than 512 KiB at once', async () => {
    const { spool } = await createSpool();
    await spool.append(Buffer.alloc(1_200_000));
    spool.end();
    const sizes: number[] = [];
    for await (const { length } of spool.tail(NEVER_ABORTED)) sizes.push(length);
    expect(sizes).toEqual([524_288, 524_288, 151_424]);
  });

  it.each(['read', 'write', 'sync'] as const)('does not wait for a disk that hangs in a %s', async (call) => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
    onTestFinished(() => void vi.useRealTimers());
    const { spool, file } = await createSpool();
    await spool.append(Buffer.from('there'));
    const hanging = Promise.withResolvers<void>();
    file[call] = () => {
      hanging.resolve();
      return new Promise<never>(() => undefined);
    };
    const operations = {
      read: () => spool.tail(NEVER_ABORTED).next(),
      write: () => spool.append(Buffer.from('more')),
      sync: () => spool.sync(),
    };
    const outcome = Promise.allSettled([operations[call]()]);
    await hanging.promise;
    await vi.advanceTimersByTimeAsync(61_000);
    const message = 'spool: the disk has not responded for 60 s';
    expect(await outcome).toMatchObject([{ reason: { code: 'spool_failed', message } }]);
  });

  it('waits for a slow disk as long as it makes progress', async () => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
    onTestFinished(() => void vi.useRealTimers());
    const { spool, file } = await createSpool();
    file.sync = () => new Promise((resolve) => setTimeout(resolve, 80_000));
    await spool.link(join(await scratchDirectory(), 'snapshot'));
    for (let count = 0; count < 3; count++) await spool.append(Buffer.alloc(32 * 1024 * 1024));
    const synced = spool.sync();
    await vi.advanceTimersByTimeAsync(3 * 80_000);
    await synced;
  });

  it('fails each sync after one has failed, because the system reports lost data only once', async () => {
    const { spool, file } = await createSpool();
    vi.spyOn(file, 'sync').mockRejectedValueOnce(diskError());
    for (const chunk of ['lost', 'written']) {
      await spool.append(Buffer.from(chunk));
      await expect(spool.sync()).rejects.toMatchObject({ code: 'spool_failed' });
    }
  });

  it('syncs a large, linked file in the background, and reports a failure at the end', async () => {
    const { spool, file } = await createSpool();
    const sync = vi.spyOn(file, 'sync').mockRejectedValueOnce(diskError());
    await spool.link(join(await scratchDirectory(), 'snapshot'));
    await spool.append(Buffer.alloc(32 * 1024 * 1024));
    await spool.append(Buffer.from('rest'));
    expect(sync).toHaveBeenCalledOnce();
    await expect(spool.sync()).rejects.toMatchObject({ code: 'spool_failed' });
  });

  it('closes its file even if it cannot delete it', async () => {
    const directory = await scratchDirectory();
    const file = await open(join(directory, 'spool'), 'wx+');
    // A symlink loop in the path makes the deletion fail.
    await symlink('loop', join(directory, 'loop'));
    const spool = new Spool(file, join(directory, 'loop', 'spool'));
    await expect(spool.remove()).rejects.toMatchObject({ code: 'spool_failed' });
    expect(file.fd).toBe(-1);
  });
});

describe('the spool directory', () => {
  it('is private, and its spools are private files without a name, which disappear with their process', async () => {
    const path = join(await scratchDirectory(), 'state', 'spool');
    const spool = await new SpoolDirectory(async () => path, PROCESSES).open();
    await spool.append(Buffer.from('secret'));
    const file = await spool.reopen();
    expect((await stat(path)).mode & 0o777).toBe(0o700);
    expect(await file.stat()).toMatchObject({ mode: 0o100600, nlink: 0, size: 6 });
    expect(await readdir(path)).toEqual([]);
    await file.close();
    await spool.remove();
  });

  it('removes only the leftovers of killed processes', async () => {
    const path = await scratchDirectory();
    const nameOf = (pid: number) => leftoverName('spool', { ...OWNER, pid });
    const running = nameOf(OTHER_PID);
    const killed = nameOf(1);
    // This file is from an earlier process that had the same PID, but another start time.
    const earlier = nameOf(OWNER.pid).replace('-1000-', '-0-');
    for (const name of [running, killed, earlier, 'notes.txt']) await writeFile(join(path, name), 'x');

    const spools = new SpoolDirectory(async () => path, PROCESSES);
    await spools.sweep();
    expect((await readdir(path)).sort()).toEqual([running, 'notes.txt']);

    // A daemon that is killed again and again must not fill the disk.
    await writeFile(join(path, killed), 'x');
    await (await spools.open()).remove();
    expect((await readdir(path)).sort()).toEqual([running, 'notes.txt']);
  });
});
