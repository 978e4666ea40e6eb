// Tests the driver for local directories on real file systems that are full, read-only or very large.

import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { NEVER_ABORTED } from '../../../src/base/async/timeout.ts';
import { makeImmutable, readOnlyView, scratchDirectory, smallDisk } from '../../support/helpers/scratch.ts';
import { openStorage } from '../../support/storage/open-storage.ts';
import { KEY, keysOf, PREFIX, put } from '../../support/storage/operations.ts';

const open = (path: string) => openStorage({ kind: 'local', block: { path } });

it('reports a full disk and leaves nothing behind', async () => {
  const path = await smallDisk(1_048_576);
  await expect(put(open(path), randomBytes(2_000_000))).rejects.toMatchObject({
    code: 'storage_no_space',
    message: expect.stringContaining('ENOSPC'),
  });
  expect(await readdir(join(path, 'snapshots'))).toEqual([]);
  expect((await open(path).measureDisk(NEVER_ABORTED))?.freeBytes).toBeGreaterThan(900_000);
});

it('reports a read-only disk, with the file and a fix', async () => {
  const base = await scratchDirectory();
  await put(open(base), 'snap');
  const storage = open(await readOnlyView(base));
  await expect(put(storage, 'x', { replaces: true })).rejects.toMatchObject({
    code: 'storage_denied',
    message: expect.stringMatching(/EROFS: read-only file system.*\/snapshots\/\.partial-/),
    advice: expect.stringContaining('ReadWritePaths='),
  });
  await expect(storage.delete(KEY, NEVER_ABORTED)).rejects.toMatchObject({ code: 'storage_denied' });
  expect(await keysOf(storage)).toEqual([KEY]);
});

it('reports a file system without hard links', async () => {
  const path = await scratchDirectory();
  const read = async function* () {
    yield Buffer.from('snap');
    const [partial = ''] = await readdir(join(path, 'snapshots'));
    // Linking an immutable file fails with the same error as on a FAT disk.
    await makeImmutable(join(path, 'snapshots', partial));
  };
  await expect(put(open(path), '', { read })).rejects.toMatchObject({
    code: 'storage_misconfigured',
    advice: expect.stringContaining('hard links'),
  });
  expect(await keysOf(open(path))).toEqual([]);
});

it('lists 49,000 files without keeping them in memory', async () => {
  const path = await scratchDirectory();
  await put(open(path), 'snap');
  execFileSync('sh', ['-c', 'seq -f "%06g.snap" 49000 | xargs touch'], { cwd: join(path, 'snapshots') });
  let count = 0;
  const before = process.memoryUsage().heapUsed;
  let maxGrowthBytes = 0;
  for await (const _ of open(path).list(PREFIX, NEVER_ABORTED))
    if (++count % 10_000 === 0)
      maxGrowthBytes = Math.max(maxGrowthBytes, process.memoryUsage().heapUsed - before);
  expect(count).toBe(49_001);
  expect(maxGrowthBytes).toBeLessThan(50_000_000);
});
