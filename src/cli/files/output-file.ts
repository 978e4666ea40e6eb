// Writes a large file for the operator, who either gets all of it or nothing.
//
// The bytes go to a hidden file in the same directory, which is synced and then hard-linked to its real name.
// Unlike a rename, a link fails if anything has that name by then. Only a process that is killed while it writes
// leaves the hidden file behind, and the next download to that directory removes it.

import { existsSync } from 'node:fs';
import { type FileHandle, link, lstat, readdir, stat, unlink } from 'node:fs/promises';
import { basename, dirname } from 'node:path';
import { unlessAborted } from '../../base/async/timeout.ts';
import {
  createFile,
  ignoreMissing,
  isFileSystemError,
  syncDirectory,
  unlessFileSystemHangs,
} from '../../base/file-system.ts';
import type { Host } from '../../base/host.ts';
import type { OnProgress } from '../../base/progress.ts';
import { openTrustedDirectory, trustedUsersOf, UntrustedFile } from '../../base/users/trusted-file.ts';
import { isAbandoned, isLeftover, leftoverName, processesOf } from '../../core/snapshot/leftover.ts';
import { Spool } from '../../core/snapshot/spool.ts';
import { hasCode, reasonOf, SnapshotError, throwIfAborted } from '../../errors.ts';

/** A new file with mode 0600. Nothing exists at its path until `write` has succeeded. */
export class OutputFile implements AsyncDisposable {
  readonly #path: string;
  readonly #host: Host;
  readonly #signal: AbortSignal;
  /** Root keeps the directory open, so that no other user can replace it with a link meanwhile. */
  #openDirectory: FileHandle | undefined;
  #directory: string;

  private constructor(path: string, host: Host, signal: AbortSignal) {
    this.#path = path;
    this.#host = host;
    this.#signal = signal;
    this.#directory = dirname(path);
  }

  /** Throws unless the file can be created, so that a bad path does not fail after a long download. */
  static async prepare(path: string, host: Host, signal: AbortSignal): Promise<OutputFile> {
    const output = new OutputFile(path, host, signal);
    try {
      await unlessFileSystemHangs(path, () => output.#checkPath());
      return output;
    } catch (error) {
      await output[Symbol.asyncDispose]();
      throw explainUnusablePath(error, path);
    }
  }

  /** Creates the file, unless `chunks` throws, even at its very end. */
  async write(chunks: AsyncIterable<Uint8Array>, onProgress: OnProgress): Promise<void> {
    const hiddenPath = this.#newHiddenPath();
    const file = await this.#shortStep(() => createFile(hiddenPath));
    // A spool has timeouts for a disk that hangs, and never fills a disk that Vault might use, too.
    const spool = new Spool(file, hiddenPath);
    try {
      await this.#shortStep(() => this.#giveToSudoUser(file));
      let bytes = 0;
      for await (const chunk of chunks) {
        await this.#step(unlessAborted(spool.append(chunk), this.#signal));
        bytes += chunk.length;
        onProgress(bytes);
      }
      await this.#step(unlessAborted(spool.sync(), this.#signal));
      throwIfAborted(this.#signal);
      await this.#shortStep(() => link(hiddenPath, this.#pathOf(basename(this.#path))));
    } finally {
      // A failure here must not hide the result.
      await spool.remove().catch(() => undefined);
    }
    await this.#shortStep(() => syncDirectory(this.#directory));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#openDirectory?.close();
  }

  async #checkPath(): Promise<void> {
    if (this.#host.isRoot && existsSync('/proc/self/fd')) {
      this.#openDirectory = await openTrustedDirectory(this.#directory, trustedUsersOf(this.#host).ids);
      this.#directory = `/proc/self/fd/${this.#openDirectory.fd}`;
    }
    if (await ignoreMissing(lstat(this.#pathOf(basename(this.#path))))) throw alreadyExistsError(this.#path);
    await this.#removeLeftovers();

    const [first, second] = [this.#newHiddenPath(), this.#newHiddenPath()];
    const probe = await createFile(first);
    try {
      await probe.close();
      await link(first, second).catch((error: unknown) => {
        if (!isFileSystemError(error, 'EPERM', 'ENOTSUP', 'EOPNOTSUPP', 'ENOSYS')) throw error;
        throw new SnapshotError('refused', 'the file system does not support hard links', {
          subject: this.#path,
          advice: 'choose a directory on another file system, and copy the file from there',
        });
      });
      await unlink(second);
    } finally {
      await unlink(first);
    }
  }

  /** This never descends into a directory, because another user might control what is in it. */
  async #removeLeftovers(): Promise<void> {
    for (const name of await readdir(this.#directory)) {
      const stats = isLeftover('download', name) ? await ignoreMissing(lstat(this.#pathOf(name))) : undefined;
      if (!stats || !isAbandoned(name, stats.mtime, processesOf(this.#host))) continue;
      // In a shared directory such as /tmp, the file can belong to another user.
      await unlink(this.#pathOf(name)).catch(() => undefined);
    }
  }

  /** In their own directory, the user who has called `sudo` gets the file, because they need to read it next. */
  async #giveToSudoUser(file: FileHandle): Promise<void> {
    if (!this.#host.isRoot) return;
    const { uid, gid } = await stat(this.#directory);
    if (uid !== 0 && String(uid) === this.#host.env.SUDO_UID) await file.chown(uid, gid);
  }

  #newHiddenPath(): string {
    return this.#pathOf(leftoverName('download', processesOf(this.#host).owner));
  }

  /** `join` would drop a `..` in the directory, although it can follow a link. */
  #pathOf(name: string): string {
    return `${this.#directory}/${name}`;
  }

  async #shortStep<Result>(call: () => Promise<Result>): Promise<Result> {
    return await this.#step(unlessFileSystemHangs(this.#path, call));
  }

  async #step<Result>(call: Promise<Result>): Promise<Result> {
    try {
      return await call;
    } catch (error) {
      throw explainFailedWrite(error, this.#path);
    }
  }
}

function explainUnusablePath(error: unknown, path: string): SnapshotError {
  if (error instanceof SnapshotError) return error;
  if (error instanceof UntrustedFile)
    return new SnapshotError('refused', `root does not follow another user's link: ${error.path}`, {
      subject: path,
      advice: 'use a path without that link',
    });
  if (isFileSystemError(error, 'ENOSPC', 'EDQUOT')) return diskError(reasonOf(error), path, error);
  return new SnapshotError('refused', reasonOf(error), {
    subject: path,
    cause: error,
    advice: 'choose a new file in a directory that exists, and that you can write to',
  });
}

function explainFailedWrite(error: unknown, path: string): unknown {
  if (isFileSystemError(error, 'EEXIST')) return alreadyExistsError(path);
  if (isFileSystemError(error)) return diskError(reasonOf(error), path, error);
  return hasCode(error, 'spool_failed') ? diskError(error.fact, path, error) : error;
}

function diskError(fact: string, path: string, cause: unknown): SnapshotError {
  const advice = 'check that its disk is healthy and has free space, or choose another directory';
  return new SnapshotError('storage_failed', fact, { subject: path, cause, advice });
}

function alreadyExistsError(path: string): SnapshotError {
  return new SnapshotError('refused', 'already exists', {
    subject: path,
    advice: 'name a file that does not exist yet',
  });
}
