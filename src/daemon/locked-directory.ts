import { unlessFileSystemHangs } from '../base/file-system.ts';
import type { Host } from '../base/host.ts';
import { isFallbackDirectory, isLostFallbackDirectory } from '../base/users/fallback-directory.ts';
import { findStateDirectory, listUsableStateDirectories } from '../configuration/state-directory.ts';
import { type Lock, lock, removeStaleLocks } from '../core/cluster/lock.ts';
import type { OwnerKind, StateDirectory } from '../core/cluster/state/ownership.ts';
import { SnapshotError, toSnapshotError } from '../errors.ts';

/** The state directory of a daemon or a watcher, which owns it from its start to its end. */
export class LockedDirectory implements StateDirectory {
  readonly path: string;
  readonly kind: OwnerKind;
  readonly #host: Host;
  #lock: Lock;

  /** Rejects if there is no usable directory, or if another process of this kind owns it. */
  static async open(configured: string | undefined, host: Host, kind: OwnerKind): Promise<LockedDirectory> {
    const path = await findStateDirectory({ configured, ...host });
    const held = await takeLock(path, host, kind);
    // Remove the locks of killed `--once` commands, which would otherwise stay until the next `--once`. Those
    // locks do no harm, so ignore errors.
    await removeStaleLocks(path, 'command').catch(() => undefined);
    return new LockedDirectory(path, host, kind, held);
  }

  private constructor(path: string, host: Host, kind: OwnerKind, held: Lock) {
    this.path = path;
    this.kind = kind;
    this.#host = host;
    this.#lock = held;
  }

  async find(): Promise<string> {
    return this.path;
  }

  /** Once the lock is deleted, another daemon can own the directory. */
  async isReadOnly(): Promise<boolean> {
    return await this.isLockDeleted();
  }

  /** Ignores an error of the disk, because the next snapshot reports it. */
  async isLockDeleted(): Promise<boolean> {
    const isDeleted = async () =>
      (await isLostFallbackDirectory(this.path, this.#host.uid)) || (await this.#lock.isDeleted());
    return await unlessFileSystemHangs(this.path, isDeleted).catch(() => false);
  }

  /** Throws if this value of `spool_path` means another directory. */
  async assertUnchanged(configured: string | undefined): Promise<void> {
    if (configured === undefined && isFallbackDirectory(this.path)) return;
    if ((await listUsableStateDirectories({ configured, ...this.#host })).includes(this.path)) return;
    throw new SnapshotError('config_invalid', 'spool_path: a reload cannot move the state directory', {
      advice:
        `stop the ${this.kind}, move the *.json files from ${this.path} to the new directory, ` +
        'and start it again. Or change "spool_path" back',
    });
  }

  /**
   * Creates and locks the deleted directory again if it can, so that the daemon can save before it exits. Returns
   * the error to exit with. Rejects if the next process would not get a directory either.
   */
  async prepareExit(): Promise<SnapshotError> {
    try {
      if (await this.isLockDeleted()) await this.#lockAgain();
    } catch (thrown) {
      const error = toSnapshotError(thrown);
      if (error.code === 'already_running') return error;
      if (!this.#isCreatedBySystemd() && !isFallbackDirectory(this.path)) throw error;
    }
    return new SnapshotError(
      'spool_failed',
      `the ${this.kind} exits, because ${this.path} or a file in it was deleted`,
      {
        advice: `start the ${this.kind} again, unless systemd or Kubernetes does that`,
      },
    );
  }

  async release(): Promise<void> {
    await this.#lock.release();
  }

  async #lockAgain(): Promise<void> {
    const usable = await findStateDirectory({ ...this.#host, configured: this.path });
    if (usable !== this.path || (await isLostFallbackDirectory(this.path, this.#host.uid)))
      throw new SnapshotError('spool_failed', `${this.path}: another user can change it`);
    const deleted = this.#lock;
    this.#lock = await takeLock(this.path, this.#host, this.kind);
    await deleted.release();
  }

  /** The service cannot create its `StateDirectory=` itself, but systemd creates it at each start. */
  #isCreatedBySystemd(): boolean {
    const directories = this.#host.env.STATE_DIRECTORY?.split(':') ?? [];
    return directories.some((directory) => `${this.path}/`.startsWith(`${directory}/`));
  }
}

async function takeLock(path: string, host: Host, kind: OwnerKind): Promise<Lock> {
  return await lock({
    directory: path,
    name: kind,
    holder: `process ${host.pid} on ${host.hostname}`,
    taken: (holder) => new SnapshotError('already_running', `another ${kind} uses ${path}: ${holder}`),
  });
}
