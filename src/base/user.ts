// Root never acts where another user has a say: see docs/security.md.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { constants, lstat, open, readlink, stat } from 'node:fs/promises';
import { dirname, resolve } from 'node:path';
import { addAbortSignal } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { ignoreMissing } from './file-system.ts';

export interface User {
  readonly uid: number;
  readonly gid: number;
}

const NOBODY = 65_534;
const GROUP_CAN_WRITE = 0o020;
const ALL_CAN_WRITE = 0o002;
const IS_STICKY = 0o1000;

/** A user besides root who can change this path, a directory above it, or a link's target. `nobody` stands for a group or all users. */
export async function ownerOf(given: string): Promise<User | undefined> {
  const path = resolve(given);
  const above = path === '/' ? undefined : await ownerOf(dirname(path));
  if (above) return above;
  const entry = await ignoreMissing(lstat(path));
  // In a directory such as /tmp, other users can add files, but not replace ours.
  const { uid = 0, gid = 0, mode = 0 } = entry ?? (await ignoreMissing(stat(dirname(path)))) ?? {};
  if (entry && mode & IS_STICKY && uid === 0) return undefined;
  // Never return root's group: a file can have it, although its owner is not a member.
  if (uid !== 0) return { uid, gid: gid || NOBODY };
  if (entry?.isSymbolicLink()) return await ownerOf(resolve(dirname(path), await readlink(path)));
  if (mode & ALL_CAN_WRITE) return { uid: NOBODY, gid: NOBODY };
  return mode & GROUP_CAN_WRITE ? { uid: NOBODY, gid } : undefined;
}

/** Like `ownerOf`, but undefined unless this process is root. */
export async function outsiderAt(path: string): Promise<User | undefined> {
  return (await ignoreMissing(stat('/proc/self')))?.uid === 0 ? await ownerOf(path) : undefined;
}

const READ_LIMIT_MS = 10_000;
const READ_LIMIT_BYTES = 16_777_216;

/** Refuses pipes and devices, which might never end. Root does not follow another user's link, which could lead to any file. */
export async function readRegularFile(path: string, limitBytes = READ_LIMIT_BYTES): Promise<Buffer> {
  const outsider = await outsiderAt(path);
  if (outsider && (await lstat(path)).isSymbolicLink()) return await readAs(outsider, path);
  await using file = await open(path, constants.O_NONBLOCK | (outsider ? constants.O_NOFOLLOW : 0));
  const found = await file.stat();
  if (!found.isFile()) throw new Error('not a regular file');
  if (found.size > limitBytes) throw new Error(`larger than ${limitBytes} bytes`);
  return await file.readFile();
}

/** Reads the file in a process of that user, so the kernel checks the permissions. */
export async function readAs({ uid, gid }: User, path: string): Promise<Buffer> {
  await stat(path);
  const signal = AbortSignal.timeout(READ_LIMIT_MS);
  const child = spawn('/usr/bin/head', ['-c', `${READ_LIMIT_BYTES}`, '--', resolve(path)], {
    uid,
    gid,
    // Otherwise, /proc/self/cwd could lead that user to a directory below /root.
    cwd: '/',
    env: {},
    stdio: ['ignore', 'pipe', 'ignore'],
    // With our terminal, that user could read what root types, and type commands.
    detached: true,
    signal,
    killSignal: 'SIGKILL',
  });
  const reading = Promise.all([buffer(addAbortSignal(signal, child.stdout)), once(child, 'exit')]);
  const [bytes] = await reading.catch(() => []);
  if (bytes && child.exitCode === 0) return bytes;
  throw new Error(`permission denied for user ${uid}`);
}
