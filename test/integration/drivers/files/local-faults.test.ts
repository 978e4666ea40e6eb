// Tests the driver for local directories: hard links to the spool, permissions, symbolic links and leftovers.

import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { link, lstat, mkdir, readdir, readFile, stat, symlink, truncate, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { describe, expect, it, onTestFinished } from 'vitest';
import { NEVER_ABORTED } from '../../../../src/base/async/timeout.ts';
import { keyPrefix, objectKey } from '../../../../src/base/object-key.ts';
import { leftoverName } from '../../../../src/core/snapshot/leftover.ts';
import type { GrowingFile } from '../../../../src/core/snapshot/receive.ts';
import type { Storage } from '../../../../src/core/storage/storage.ts';
import { createDiskAccess } from '../../../../src/drivers/local/disk-access.ts';
import { createDiskAccessAs } from '../../../../src/drivers/local/disk-client.ts';
import { SnapshotError } from '../../../../src/errors.ts';
import { diskError, failSyncs } from '../../../support/fakes/disk-error.ts';
import { FakeHost } from '../../../support/fakes/fake-host.ts';
import { scratchDirectory } from '../../../support/helpers/scratch.ts';
import { openStorage } from '../../../support/storage/open-storage.ts';
import { contentOf, KEY, keysOf, PREFIX, put } from '../../../support/storage/operations.ts';

const open = (path: string): Storage => openStorage({ kind: 'local', block: { path } });
const modeOf = async (path: string) => ((await stat(path)).mode & 0o7777).toString(8);

describe('a destination on the same disk as the spool', () => {
  /** Creates a spool file, which counts as complete once the test resolves `complete`. */
  async function createSpoolFile(content: Buffer, isOnSameDisk = true) {
    const path = join(await scratchDirectory(), 'spool');
    await writeFile(path, content);
    const complete = Promise.withResolvers<void>();
    const file: GrowingFile = {
      link: async (name) => {
        if (isOnSameDisk) await link(path, name);
        return isOnSameDisk;
      },
      open: () => expect.fail('only restic reads it'),
      range: () => expect.fail('only buckets read it'),
      complete: () => complete.promise,
    };
    return { path, file, complete };
  }

  it.each([
    true,
    false,
  ])('hard-links the spool file instead of copying it if possible: %s', async (isOnSameDisk) => {
    const content = randomBytes(1_000_000);
    const directory = await scratchDirectory();
    const storage = open(directory);
    const { path, file, complete } = await createSpoolFile(content, isOnSameDisk);
    complete.resolve();
    const stored = await put(storage, content, { file });
    expect(stored).toEqual(await storage.stat(KEY, NEVER_ABORTED));
    expect((await contentOf(storage)).equals(content)).toBe(true);
    expect((await stat(join(directory, KEY))).ino === (await stat(path)).ino).toBe(isOnSameDisk);
    expect(await readdir(join(directory, 'snapshots'))).toHaveLength(1);
  });

  it('shows the snapshot only after it is verified', async () => {
    const directory = await scratchDirectory();
    const storage = open(directory);
    const { file, complete } = await createSpoolFile(Buffer.from('half'));
    const storing = put(storage, 'half', { file });
    storing.catch(() => undefined);
    await expect.poll(() => readdir(join(directory, 'snapshots')).catch(() => [])).toHaveLength(1);
    expect(await keysOf(storage)).toEqual([]);
    const broken = new SnapshotError('archive_corrupt', 'broken');
    complete.reject(broken);
    await expect(storing).rejects.toBe(broken);
    expect(await readdir(join(directory, 'snapshots'))).toEqual([]);
  });
});

describe('a local destination', () => {
  it('creates private files and directories, but does not change existing ones', async () => {
    const base = await scratchDirectory();
    await mkdir(join(base, 'backups'), { mode: 0o755 });
    await put(open(join(base, 'backups', 'vault')), 'snap');
    const modes = ['', '/vault', '/vault/snapshots', `/vault/${KEY}`].map((path) =>
      modeOf(join(base, `backups${path}`)),
    );
    expect(await Promise.all(modes)).toEqual(['755', '700', '700', '600']);
  });

  it('stores nothing if the data cannot be synced to the disk', async () => {
    const path = await scratchDirectory();
    await failSyncs('files', path);
    await expect(put(open(path), 'snap')).rejects.toMatchObject({ code: 'storage_failed' });
    expect(await readdir(join(path, 'snapshots'))).toEqual([]);
  });

  it("fails a write through another user's process if the data cannot be synced", async () => {
    const path = await scratchDirectory();
    const command = [process.execPath, join(import.meta.dirname, 'failing-disk-server.ts')];
    const disk = createDiskAccessAs(await stat(path), path, { ...new FakeHost({}), command });
    onTestFinished(() => disk.close?.());
    const writing = disk.write(join(path, 'new'), Readable.from([Buffer.from('snap')]), NEVER_ABORTED);
    await expect(writing).rejects.toMatchObject({ code: 'EIO' });
  });

  it.each([
    ['file', 'snapshots/new.snap'],
    ['directory', 'snapshots/new/new.snap'],
  ])('fails an upload if the name of its new %s cannot be synced', async (_, key) => {
    const path = await scratchDirectory();
    await mkdir(join(path, 'snapshots'));
    await failSyncs('directory', join(path, 'snapshots'));
    const storing = put(open(path), 'snap', { key: objectKey(key) });
    await expect(storing).rejects.toMatchObject({ code: 'storage_failed' });
  });

  it('fails an attempt to delete a file if its directory cannot be synced', async () => {
    const path = await scratchDirectory();
    await writeFile(join(path, 'old'), 'snap');
    await failSyncs('directory', path);
    const removing = createDiskAccess(path).remove(join(path, 'old'), NEVER_ABORTED);
    await expect(removing).rejects.toMatchObject({ code: 'EIO' });
  });

  it('works on a file system that does not support syncing a directory', async () => {
    const path = await scratchDirectory();
    await failSyncs('directory', path, Object.assign(diskError(), { code: 'EINVAL' }));
    await put(open(path), 'snap');
    expect(await keysOf(open(path))).toEqual([KEY]);
  });

  it('does not replace a file with an upload that is too short', async () => {
    const path = await scratchDirectory();
    const storage = open(path);
    await put(storage, 'old');
    async function* read() {
      yield Buffer.from('newer');
      const partial = (await readdir(join(path, 'snapshots'))).find((name) => name.startsWith('.'))!;
      await truncate(join(path, 'snapshots', partial), 2);
    }
    const stored = put(storage, '', { read, replaces: true });
    await expect(stored).rejects.toMatchObject({ code: 'storage_mismatch' });
    expect(String(await contentOf(storage))).toBe('old');
  });

  it('can be behind a symbolic link, but does not follow links inside', async () => {
    const path = await scratchDirectory();
    const elsewhere = await scratchDirectory();
    const base = await scratchDirectory();

    await symlink(elsewhere, join(base, 'link'));
    await put(open(join(base, 'link')), 'snap');
    expect((await lstat(join(elsewhere, KEY))).isFile()).toBe(true);
    await symlink(join(elsewhere, 'snapshots'), join(path, 'snapshots'));
    const storage = open(path);
    const refused = {
      code: 'storage_misconfigured',
      message: expect.stringContaining(`${path}/snapshots: is a symbolic link`),
    };
    await expect(keysOf(storage)).rejects.toMatchObject(refused);
    await expect(storage.delete(KEY, NEVER_ABORTED)).rejects.toMatchObject(refused);
    await expect(put(storage, 'two', { key: objectKey('snapshots/two.snap') })).rejects.toMatchObject(
      refused,
    );
    expect(await keysOf(open(elsewhere))).toEqual([KEY]);
  });

  it('lists only regular files with valid names', async () => {
    const path = await scratchDirectory();
    const storage = open(path);
    await put(storage, 'snap');
    const pathOf = (name: string) => join(path, 'snapshots', name);
    await mkdir(pathOf('directory.snap'));
    await symlink(join(path, KEY), pathOf('link.snap'));
    execFileSync('mkfifo', [pathOf('pipe.snap')]);
    for (const name of ['.hidden.snap', 'with space.snap', 'new\nline.snap', '-dash.snap'])
      await writeFile(pathOf(name), 'x');
    expect(await keysOf(storage)).toEqual([KEY]);
    for (const key of ['snapshots/link.snap', 'snapshots/pipe.snap'].map(objectKey)) {
      expect(await storage.stat(key, NEVER_ABORTED)).toBeUndefined();
      await expect(contentOf(storage, key)).rejects.toMatchObject({ code: 'not_found' });
    }
  });

  it('rejects a path that is a file', async () => {
    const path = join(await scratchDirectory(), 'file');
    await writeFile(path, 'not a directory');
    await expect(put(open(path), 'snap')).rejects.toMatchObject({
      code: 'storage_misconfigured',
      message: expect.stringContaining(path),
    });
    expect(await readFile(path, 'utf8')).toBe('not a directory');
  });

  it('removes the leftovers of killed processes, two levels deep', async () => {
    const path = await scratchDirectory();
    const name = (kind: 'partial' | 'spool', host: string) =>
      leftoverName(kind, { host, pid: 77, startedMs: 1 });
    const ofThisHost = name('partial', 'vault-0');
    const ofOtherHost = name('partial', 'vault-1');
    const namesToKeep = [ofOtherHost, name('spool', 'vault-0'), '.partial-notes', '.profile'];
    const folders = ['snapshots', 'snapshots/manifests', 'snapshots/manifests/deep'];
    await mkdir(join(path, folders[2]!), { recursive: true });
    for (const folder of folders)
      for (const file of [ofThisHost, ...namesToKeep]) await writeFile(join(path, folder, file), 'x');
    const removed = await open(path).sweep(keyPrefix('snapshots'), NEVER_ABORTED);
    expect([...removed].sort()).toEqual(
      folders
        .slice(0, 2)
        .map((folder) => join(path, folder, ofThisHost))
        .sort(),
    );
    expect(await open(join(path, 'missing')).sweep(PREFIX, NEVER_ABORTED)).toEqual([]);
  });

  it('ignores lost+found at the top of a disk', async () => {
    const path = await scratchDirectory();
    await mkdir(join(path, 'lost+found'), { mode: 0 });
    expect(await open(path).sweep(keyPrefix(''), NEVER_ABORTED)).toEqual([]);
  });
});
