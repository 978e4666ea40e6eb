// A *leftover* is a temporary file or directory that stays behind if its process is killed. Its name
// identifies that process, so that a later process can tell whether the file is still in use or *abandoned*,
// even on a disk that several hosts share:
//
//   .spool-HOST-PID-START_TIME-RANDOM

import { randomBytes } from 'node:crypto';
import { lstat, readdir, rename, rm, unlink, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { ignoreMissing, unlessFileSystemHangs } from '../../base/file-system.ts';
import type { Host } from '../../base/host.ts';
import { DAY_MS } from '../../base/units.ts';

export interface LeftoverOwner {
  readonly host: string;
  readonly pid: number;
  /**
   * When the process started. This tells apart processes with the same ID: in a container, the ID is often 1.
   */
  readonly startedMs: number;
}

/**
 * `partial` is an unfinished upload to a directory, `spool` a download from Vault, `drill` the directory
 * of an isolated server, and `download` the unfinished file of that command.
 */
type LeftoverKind = 'partial' | 'spool' | 'drill' | 'download';

export interface Processes {
  /** This process. */
  readonly owner: LeftoverOwner;
  isAlive(pid: number): boolean;
  now(): Date;
}

export function processesOf(host: Host): Processes {
  const owner = { host: host.hostname, pid: host.pid, startedMs: performance.timeOrigin };
  return { owner, isAlive: (pid) => host.isAlive(pid), now: () => new Date() };
}

/**
 * A temporary file that was not modified for this long counts as abandoned, because no run takes so long. If
 * a process with the ID in its name exists, that is a new process that has reused the ID.
 */
export const ABANDONED_AFTER_MS = DAY_MS;

const LEFTOVER_NAME = /^\.(partial|spool|drill|download)-(.+)-(\d+)-(\d+)-[0-9a-f]{16}$/;

/**
 * The name begins with a dot. No object key begins with a dot, so listings of a destination omit the file.
 */
export function leftoverName(kind: LeftoverKind, owner: LeftoverOwner): string {
  const random = randomBytes(8).toString('hex');
  return `.${kind}-${sanitizeHostName(owner)}-${owner.pid}-${Math.floor(owner.startedMs)}-${random}`;
}

export function isLeftover(kind: LeftoverKind, name: string): boolean {
  return LEFTOVER_NAME.exec(name)?.[1] === kind;
}

/**
 * Whether the process that created the file has ended. Returns false if that is uncertain, because the file
 * might be an upload of another daemon.
 */
export function isAbandoned(name: string, modifiedAt: Date, { owner, isAlive, now }: Processes): boolean {
  const [, , host, pid, startedMs] = LEFTOVER_NAME.exec(name) ?? [];
  if (host === undefined) return false;
  const isSameHost = host === sanitizeHostName(owner);
  // A file with our own process ID is either ours, or from an earlier process that had the same ID.
  if (isSameHost && Number(pid) === owner.pid) return Number(startedMs) !== Math.floor(owner.startedMs);
  if (now().getTime() - modifiedAt.getTime() > ABANDONED_AFTER_MS) return true;
  return isSameHost && !isAlive(Number(pid));
}

/** Removes the files and directories of ended processes. Returns their paths. */
export async function removeAbandoned(
  directory: string,
  kind: LeftoverKind,
  processes: Processes,
): Promise<readonly string[]> {
  const removed: string[] = [];
  for (const name of (await ignoreMissing(readdir(directory))) ?? []) {
    const path = join(directory, name);
    const stats = isLeftover(kind, name) ? await ignoreMissing(lstat(path)) : undefined;
    if (stats === undefined || !isAbandoned(name, stats.mtime, processes)) continue;
    await rm(path, { recursive: true, force: true });
    removed.push(path);
  }
  return removed;
}

function sanitizeHostName({ host }: LeftoverOwner): string {
  return host.replace(/[^A-Za-z0-9._-]/g, '_').slice(0, 100) || '_';
}

/** Replaces a file atomically, even if the host crashes. Rejects if the disk hangs. */
export async function replaceFile(path: string, text: string, owner: LeftoverOwner): Promise<void> {
  // The temporary file is named like a spool, so that the next start removes it if this process is killed.
  const temporaryPath = join(dirname(path), leftoverName('spool', owner));
  await unlessFileSystemHangs(path, async () => {
    try {
      await writeFile(temporaryPath, text, { flag: 'wx', mode: 0o600, flush: true });
      await rename(temporaryPath, path);
    } catch (error) {
      await unlink(temporaryPath).catch(() => undefined);
      throw error;
    }
  });
}
