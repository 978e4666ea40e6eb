import { chmod, mkdir, readdir, rm, stat, symlink, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { findFallbackDirectory, makeFallbackDirectory } from '../../../src/base/users/fallback-directory.ts';
import { findStateDirectory } from '../../../src/configuration/state-directory.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';

const uid = process.getuid!();

describe('the state directory', () => {
  it("is the configured one, systemd's, or one in the home directory", async () => {
    const home = await scratchDirectory();
    const configured = join(home, 'a', 'b');
    const fromSystemd = join(home, 'c');
    const env = { STATE_DIRECTORY: `${fromSystemd}:/nowhere` };
    const find = (settings: object) =>
      findStateDirectory({ configured: undefined, env: {}, homeDirectory: home, uid, ...settings });
    expect(await find({ configured, env })).toBe(configured);
    expect(await find({ env })).toBe(fromSystemd);
    expect((await stat(configured)).mode & 0o777).toBe(0o700);
  });

  it('has no fallback if the configured one is unusable', async () => {
    const home = await scratchDirectory();
    await writeFile(join(home, 'file'), '');
    const directory = findStateDirectory({
      configured: join(home, 'file'),
      env: {},
      homeDirectory: home,
      uid,
    });
    await expect(directory).rejects.toMatchObject({
      code: 'spool_failed',
      message: `no usable directory for the spool: ${home}/file: not a directory (ENOTDIR)`,
    });
  });
});

describe('the fallback directory', () => {
  const name = `vault-snapshotd-fallback-${uid}`;

  async function makeSharedDirectory(mode = 0o1777): Promise<string> {
    const parent = await scratchDirectory();
    await chmod(parent, mode);
    return parent;
  }

  it('is private, and the same for processes that start at the same time', async () => {
    const parent = await makeSharedDirectory();
    expect(await findFallbackDirectory(uid, parent)).toBeUndefined();

    const paths = await Promise.all([makeFallbackDirectory(uid, parent), makeFallbackDirectory(uid, parent)]);

    expect(paths).toEqual([join(parent, name), join(parent, name)]);
    expect((await stat(join(parent, name))).mode & 0o777).toBe(0o700);
  });

  it.each<[string, (path: string) => Promise<unknown>]>([
    ['a file', (path) => writeFile(path, '', { mode: 0o600 })],
    ['a link to a private directory', async (path) => symlink(await scratchDirectory(), path)],
    ['a broken link', (path) => symlink(`${path}.target`, path)],
    ['an open directory', (path) => mkdir(path).then(() => chmod(path, 0o777))],
  ])('gets another name for good if %s has the usual one', async (_, plant) => {
    const parent = await makeSharedDirectory();
    await plant(join(parent, name));

    const path = await makeFallbackDirectory(uid, parent);
    await rm(join(parent, name), { recursive: true });

    expect(path).toMatch(new RegExp(`/${name}-\\w{6}$`));
    expect((await stat(path!)).mode & 0o777).toBe(0o700);
    expect(await makeFallbackDirectory(uid, parent)).toBe(path);
  });

  it('is neither created nor used where other users could replace it', async () => {
    const parent = await makeSharedDirectory(0o777);
    expect(await makeFallbackDirectory(uid, parent)).toBeUndefined();
    expect(await readdir(parent)).toEqual([]);

    await mkdir(join(parent, name), { mode: 0o700 });
    expect(await findFallbackDirectory(uid, parent)).toBeUndefined();
  });
});
