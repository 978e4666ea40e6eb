import { constants, type FileHandle, link, lstat, open, opendir, rename, unlink } from 'node:fs/promises';
import { dirname } from 'node:path';
import {
  createFile,
  ignoreMissing,
  makeDirectory,
  measureDisk,
  syncDirectory,
} from '../../base/file-system.ts';
import type { FileStats } from '../../core/storage/contract.ts';
import { SnapshotError } from '../../errors.ts';
import type { FileAccess } from '../directory-driver.ts';

export const CHUNK_BYTES = 256 * 1024;

export function createDiskAccess(root: string): FileAccess & Required<Pick<FileAccess, 'measureDisk'>> {
  /**
   * Throws if a directory between `root` and `path` is a symbolic link. Otherwise, a user with write access
   * to `root` could make us delete files elsewhere on this host.
   */
  const rejectSymlinks = async (path: string) => {
    for (let directory = path; directory.length > root.length; directory = dirname(directory))
      if ((await ignoreMissing(lstat(directory)))?.isSymbolicLink())
        throw new SnapshotError('storage_misconfigured', `${directory}: is a symbolic link`, {
          advice: 'find out who created it, then replace it with a directory',
        });
  };
  return {
    isLocal: true,
    origin: '',
    stat: statFile,

    async write(path, source) {
      const file = await createFile(path);
      try {
        for await (const chunk of source) await file.writeFile(chunk);
        // The data must survive a power failure before the file gets its final name.
        await file.sync();
      } finally {
        await file.close();
      }
    },

    /**
     * Without `replaces`, this creates a hard link and removes the old name. `link` fails if the target
     * exists, whereas `rename` would silently replace a snapshot.
     */
    async rename(from, to, replaces) {
      if (replaces) {
        await rename(from, to);
      } else {
        await link(from, to).catch(explainMissingHardLinks);
        await unlink(from);
      }
      await syncDirectory(dirname(to));
    },

    async *list(path) {
      await rejectSymlinks(path.replace(/\/+$/, ''));
      for await (const entry of await opendir(path))
        if (entry.isFile() || entry.isDirectory())
          yield { name: entry.name, isDirectory: entry.isDirectory() };
    },

    async *read(path, size) {
      await using file = await openForReading(path);
      // A small file gets a small buffer, because allocating a large buffer takes longer than reading a
      // manifest.
      const buffer = Buffer.allocUnsafeSlow(Math.min(CHUNK_BYTES, size + 1));
      for (;;) {
        const { bytesRead } = await file.read(buffer, 0, buffer.length);
        if (bytesRead === 0) return;
        yield buffer.subarray(0, bytesRead);
      }
    },

    async remove(path) {
      await rejectSymlinks(dirname(path));
      await ignoreMissing(unlink(path).then(() => syncDirectory(dirname(path))));
    },

    async makeDirectory(path) {
      await rejectSymlinks(path);
      await makeDirectory(path);
    },

    measureDisk,
  };
}

export async function openForReading(path: string): Promise<FileHandle> {
  return await open(path, constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK);
}

async function statFile(path: string): Promise<FileStats | undefined> {
  const stats = await ignoreMissing(lstat(path));
  return stats?.isFile() ? { size: stats.size, modifiedAt: stats.mtime } : undefined;
}

function explainMissingHardLinks(error: NodeJS.ErrnoException): never {
  if (!['EPERM', 'ENOTSUP', 'EOPNOTSUPP', 'ENOSYS'].includes(error.code ?? '')) throw error;
  throw new SnapshotError('storage_misconfigured', 'the file system does not support hard links', {
    cause: error,
    advice: 'move "path" to a file system with hard links, such as ext4, xfs, btrfs, zfs or NFS',
  });
}
