// The driver for a directory on this host, which can also be a network mount.

import { constants, link, lstat, open, opendir, rename, unlink } from 'node:fs/promises';
import { dirname, resolve } from 'node:path';
import {
  createFile,
  freeSpaceAt,
  ignoreMissing,
  makeDirectory,
  syncDirectory,
} from '../../base/file-system.ts';
import { defineKey, type KeyDefinitions } from '../../configuration/keys/key-definition.ts';
import { SnapshotError } from '../../errors.ts';
import type { DriverDefinition, FileStats } from '../contract.ts';
import { createDirectoryDriver, type FileAccess } from './directory-driver.ts';

const keys = {
  path: defineKey(
    'path',
    'Directory for the snapshots. If it is on a separate mount, add `RequiresMountsFor=` to the systemd unit. Otherwise, snapshots go to the root disk while nothing is mounted.',
    { required: true, example: '/var/backups/vault-snapshotd' },
  ),
} as const satisfies KeyDefinitions;

export const local: DriverDefinition<typeof keys> = {
  kind: 'local',
  block: 'local_storage',
  keys,
  hasConditionalWrites: true,
  // The key `volume` is ignored. It comes from old Helm charts of a fork of the Lucretius agent, which this
  // daemon replaces.
  agentKeys: { volume: null },
  location: ({ path }) => [resolve(path)],
  open: async ({ path }, { processes }) =>
    createDirectoryDriver(resolve(path), createDiskAccess(resolve(path)), processes),
};

const CHUNK_BYTES = 256 * 1024;

function createDiskAccess(root: string): FileAccess {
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
      const { O_RDONLY, O_NOFOLLOW, O_NONBLOCK } = constants;
      await using file = await open(path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK);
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

    freeSpace: freeSpaceAt,
  };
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
