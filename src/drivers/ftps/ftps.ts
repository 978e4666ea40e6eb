// The driver for a directory on an FTP server with TLS. This file implements the file operations, from which
// `createDirectoryDriver` makes the driver. `session.ts` has the connections and transfers.
//
// FTP guarantees less than the other protocols. It cannot sync a file to disk, and a rename usually replaces
// an existing file. It also has a single code, 550, for "does not exist" and "permission denied". Where a
// mix-up would hide snapshots or a failed deletion, this file sends another request to tell the two cases
// apart.

import { basename, dirname } from 'node:path/posix';
import type { FileInfo } from 'basic-ftp';
import { fieldOf } from '../../base/fields.ts';
import { defineKey, type KeyDefinitions } from '../../configuration/keys/key-definition.ts';
import type { DriverDefinition, FileStats } from '../../core/storage/contract.ts';
import { SnapshotError } from '../../errors.ts';
import { createDirectoryDriver, type FileAccess } from '../directory-driver.ts';
import { ConnectionPool, parseHostPort, SERVER_KEYS } from '../file-server.ts';
import { toWholeSeconds } from '../whole-seconds.ts';
import { FTPS_ERRORS } from './errors.ts';
import { FtpsSession, isPermanentError, type ListCommand } from './session.ts';

const keys = {
  ...SERVER_KEYS,
  password: defineKey('secret', "The user's password.", {
    required: true,
    example: { credential: 'snapshot-ftps-password' },
  }),
  tls: defineKey(
    ['explicit', 'implicit'],
    'How TLS starts: `explicit` with `AUTH TLS` (port 21), or `implicit` from the first byte (port 990).',
    { default: 'explicit' },
  ),
} as const satisfies KeyDefinitions;

const DEFAULT_PORTS = { explicit: 21, implicit: 990 } as const;

export const ftps: DriverDefinition<typeof keys> = {
  kind: 'ftps',
  block: 'ftps_storage',
  keys,
  location: ({ host, tls, user, path }) => [
    ...Object.values(parseHostPort(host, DEFAULT_PORTS[tls])),
    user,
    path,
  ],
  errors: FTPS_ERRORS,
  advice: {
    clockSkew:
      'make the FTPS server report times in UTC ("use_localtime=NO" in vsftpd), and synchronize the clocks with NTP',
  },
  async open({ host, tls, user, password, path }, { caCert, idleMs, processes }) {
    const { default: library } = await import('basic-ftp');
    const options = { ...parseHostPort(host, DEFAULT_PORTS[tls]), tls, user, password, caCert, idleMs };
    const connections = new ConnectionPool((signal) => FtpsSession.connect(library, options, signal));
    return createDirectoryDriver(path, createFtpsAccess(connections, `ftps://${user}@${host}`), processes);
  },
};

function createFtpsAccess(connections: ConnectionPool<FtpsSession>, origin: string): FileAccess {
  const files: FileAccess = {
    errors: FTPS_ERRORS,
    origin,
    close: () => connections.close(),

    write: (path, source, signal) =>
      connections.use(signal, async (session) => {
        await session.upload(path, source);
        await restrictAccess(session, path, '600');
      }),

    rename: (from, to, _replaces, signal) => connections.use(signal, (session) => session.rename(from, to)),
    stat: (path, signal) => connections.use(signal, (session) => statFile(session, path)),

    async *list(path, signal) {
      const listWith = (command: ListCommand) =>
        connections.use(signal, (session) => listDirectory(session, session.resolve(path), command));
      // `-a` adds hidden files, such as partial uploads, but not every server accepts it.
      const entries = await listWith('LIST -a').catch((error: unknown) => {
        if (!isPermanentError(error)) throw error;
        return listWith('LIST');
      });
      for (const entry of entries) {
        const { name, isFile, isDirectory } = entry;
        if ((isFile || isDirectory) && SAFE_NAME.test(name))
          yield { name, isDirectory, stats: listedStats(entry) };
      }
    },

    async *read(path, _size, signal) {
      try {
        yield* connections.stream(signal, (session) => session.download(path));
      } catch (error) {
        if (isMissingOrDenied(error) && !(await files.stat(path, signal)))
          throw new SnapshotError('not_found', 'no such file');
        throw error;
      }
    },

    remove: (path, signal) => connections.use(signal, (session) => removeFile(session, path)),
    makeDirectory: (path, signal) =>
      connections.use(signal, (session) => makeDirectory(session, session.resolve(path))),

    /**
     * Returns the free space in bytes, or infinity if the server lacks the command AVBL, as most servers do.
     */
    freeSpace: (path, signal) =>
      connections.use(signal, async (session) => {
        const response = await session.sendOptional(`AVBL ${session.resolve(path)}`);
        return Number(/^213 (\d+)/.exec(response)?.[1] ?? Number.POSITIVE_INFINITY);
      }),
  };
  return files;
}

/**
 * Matches the names that the daemon might have created. A listing skips all other names, including `.` and
 * `..`. Listed names become part of FTP commands and paths, where arbitrary names would not be safe.
 */
const SAFE_NAME = /^\.?\w[\w.=+@:-]*$/;

/** Makes a file or directory private. If the server does not support that, its umask applies. */
async function restrictAccess(session: FtpsSession, path: string, mode: '600' | '700'): Promise<void> {
  await session.sendOptional(`SITE CHMOD ${mode} ${session.resolve(path)}`);
}

async function statFile(session: FtpsSession, path: string): Promise<FileStats | undefined> {
  try {
    return { size: await session.size(path), modifiedAt: toWholeSeconds(await session.modifiedAt(path)) };
  } catch (error) {
    if (isMissingOrDenied(error) && !DENIED_MESSAGE.test(String(error))) return undefined;
    throw error;
  }
}

/** The code 550 does not show that a permission is missing, but most servers say so in their message. */
const DENIED_MESSAGE = /(permission|access( is)?) denied|not enough privileges/i;

function isMissingOrDenied(error: unknown): boolean {
  return fieldOf(error, 'code') === 550;
}

/**
 * Returns the size and time of a file from its entry in a listing. Returns undefined if the entry lacks them,
 * so that the caller has to ask the server separately. Only the command MLSD lists exact times. The times of
 * LIST have no seconds and no time zone, so they are never used.
 */
function listedStats({ size, modifiedAt }: FileInfo): FileStats | undefined {
  // A size of 0 is not trusted, because the library also reports 0 if the listing has no size.
  return modifiedAt && size > 0 ? { size, modifiedAt: toWholeSeconds(modifiedAt) } : undefined;
}

/**
 * Lists a directory, or returns an empty list if it does not exist. A missing permission must throw instead,
 * or all snapshots would seem missing. FTP has the same code for both cases, so this lists the parent
 * directory to see whether the directory exists.
 */
async function listDirectory(
  session: FtpsSession,
  path: string,
  command: ListCommand,
): Promise<readonly FileInfo[]> {
  if (await tryToEnter(session, path)) return await session.listCurrentDirectory(command);
  const parent = dirname(path);
  if (parent !== path) {
    const siblings = await listDirectory(session, parent, command);
    if (!siblings.some(({ name }) => name === basename(path))) return [];
  }
  // The directory exists, so try to enter it again. Usually, that throws the server's "permission denied". It
  // succeeds if an upload has created the directory since the first try.
  await session.enter(path);
  return await session.listCurrentDirectory(command);
}

async function tryToEnter(session: FtpsSession, path: string): Promise<boolean> {
  try {
    await session.enter(path);
    return true;
  } catch (error) {
    if (isMissingOrDenied(error)) return false;
    throw error;
  }
}

async function removeFile(session: FtpsSession, path: string): Promise<void> {
  try {
    await session.delete(path);
  } catch (error) {
    if (!isMissingOrDenied(error) || (await statFile(session, path))) throw error;
  }
}

async function makeDirectory(session: FtpsSession, path: string): Promise<void> {
  if (await tryToEnter(session, path)) return;
  if (dirname(path) !== path) await makeDirectory(session, dirname(path));
  try {
    await session.makeDirectory(path);
    await restrictAccess(session, path, '700');
  } catch (error) {
    // Another process might have created the directory in the meantime.
    if (!(await tryToEnter(session, path))) throw error;
  }
}
