// The driver for a directory on an SFTP server. This file implements the file operations, from which
// `createDirectoryDriver` makes the driver.
//
// - `settings.ts` has the configuration keys.
// - `connect.ts` verifies the server's host key and logs in.
// - `session.ts` sends requests over one connection, and transfers the contents of files.

import { dirname } from 'node:path/posix';
import type { FileEntryWithStats, Stats } from 'ssh2';
import { fieldOf } from '../../base/fields.ts';
import type { DriverDefinition } from '../../core/storage/contract.ts';
import { createDirectoryDriver, type FileAccess } from '../directory-driver.ts';
import { ConnectionPool, parseHostPort } from '../file-server.ts';
import { connectSftp } from './connect.ts';
import { SFTP_ERRORS } from './errors.ts';
import { readOpenFile, type SftpRequest, type SftpSession, writeOpenFile } from './session.ts';
import { DEFAULT_SSH_PORT, SFTP_KEYS, type SftpSettings } from './settings.ts';

export const sftp: DriverDefinition<typeof SFTP_KEYS> = {
  kind: 'sftp',
  block: 'sftp_storage',
  keys: SFTP_KEYS,
  hasConditionalWrites: true,
  location: ({ host, user, path }) => [...Object.values(parseHostPort(host, DEFAULT_SSH_PORT)), user, path],
  errors: SFTP_ERRORS,
  async open(settings, { processes, env }) {
    const { default: ssh2 } = await import('ssh2');
    const files = createSftpAccess(settings, () => connectSftp(settings, ssh2, env.SSH_AUTH_SOCK));
    return createDirectoryDriver(settings.path, files, processes);
  },
};

// These are status codes of the SFTP protocol.
const STATUS_END_OF_FILE = 1;
const STATUS_NO_SUCH_FILE = 2;

function createSftpAccess(settings: SftpSettings, openSession: () => Promise<SftpSession>): FileAccess {
  const connections = new ConnectionPool(openSession);
  const call = <Result = void>(request: SftpRequest<Result>, signal: AbortSignal) =>
    connections.use(signal, (session) => session.call(request));

  const files: FileAccess = {
    errors: SFTP_ERRORS,
    origin: `sftp://${settings.user}@${settings.host}`,
    close: () => connections.close(),

    write: (path, source, signal) =>
      connections.use(signal, async (session) => {
        const handle = await session.call<Buffer>((sftp, done) =>
          sftp.open(path, 'wx', { mode: 0o600 }, done),
        );
        try {
          await writeOpenFile(session, handle, source);
          await session.call((sftp, done) => sftp.ext_openssh_fsync(handle, done)).catch(ignoreUnsupported);
        } finally {
          // Wait for the close even after a failure, because some servers cannot delete an open file.
          await session.call((sftp, done) => sftp.close(handle, done));
        }
      }),

    async rename(from, to, replaces, signal) {
      // SFTP's standard rename should fail if the target exists. To replace the target, use OpenSSH's
      // extension for renaming.
      await call((sftp, done) => sftp[replaces ? 'ext_openssh_rename' : 'rename'](from, to, done), signal);
    },

    async stat(path, signal) {
      const stats = await call<Stats>((sftp, done) => sftp.lstat(path, done), signal);
      return stats.isFile() ? toFileStats(stats) : undefined;
    },

    list: (path, signal) =>
      connections.stream(signal, async function* (session) {
        const handle = await session.call<Buffer>((sftp, done) => sftp.opendir(path, done));
        try {
          for (;;) {
            // A batch can be empty before the end of the listing, because ssh2 omits "." and "..".
            const reading = session.call<FileEntryWithStats[]>((sftp, done) => sftp.readdir(handle, done));
            const entries = await reading.catch(ignoreStatus(STATUS_END_OF_FILE));
            if (!entries) return;
            for (const { filename: name, attrs } of entries)
              if (attrs.isFile() || attrs.isDirectory())
                yield { name, isDirectory: attrs.isDirectory(), stats: toFileStats(attrs) };
          }
        } finally {
          session.call((sftp, done) => sftp.close(handle, done)).catch(() => undefined);
        }
      }),

    read: (path, size, signal) =>
      connections.stream(signal, async function* (session) {
        const handle = await session.call<Buffer>((sftp, done) => sftp.open(path, 'r', done));
        try {
          yield* readOpenFile(session, handle, size);
        } finally {
          session.call((sftp, done) => sftp.close(handle, done)).catch(() => undefined);
        }
      }),

    remove: (path, signal) => call((sftp, done) => sftp.unlink(path, done), signal),

    async makeDirectory(path, signal) {
      const statIfExists = () =>
        call<Stats>((sftp, done) => sftp.lstat(path, done), signal).catch(ignoreStatus(STATUS_NO_SUCH_FILE));
      if (await statIfExists()) return;
      if (dirname(path) !== path) await files.makeDirectory(dirname(path), signal);
      const creating = call((sftp, done) => sftp.mkdir(path, { mode: 0o700 }, done), signal);
      await creating.catch(async (error: unknown) => {
        // Another upload might have created the directory in the meantime.
        if (!(await statIfExists())) throw error;
      });
    },

    freeSpace: async function freeSpace(path, signal): Promise<number> {
      type FileSystem = { readonly f_bavail: number; readonly f_frsize: number };
      try {
        const fileSystem = await call<FileSystem>(
          (sftp, done) => sftp.ext_openssh_statvfs(path, done),
          signal,
        );
        return fileSystem.f_bavail * fileSystem.f_frsize;
      } catch (error) {
        if (fieldOf(error, 'code') === STATUS_NO_SUCH_FILE && dirname(path) !== path)
          return await freeSpace(dirname(path), signal);
        ignoreUnsupported(error);
        return Number.POSITIVE_INFINITY;
      }
    },
  };
  return files;
}

function ignoreStatus(code: number) {
  return (error: unknown): void => {
    if (fieldOf(error, 'code') !== code) throw error;
  };
}

function ignoreUnsupported(error: unknown): void {
  if (!/does not support|unsupported/i.test(String(error))) throw error;
}

function toFileStats({ size, mtime }: Stats) {
  return { size, modifiedAt: new Date(mtime * 1000) };
}
