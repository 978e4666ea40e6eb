// This folder stores, lists, reads and deletes objects at a destination: a bucket, a directory, a file server
// or a restic repository. A *driver* speaks the protocol of one kind of destination. `Storage` wraps a
// driver, and adds what all drivers need: timeouts, retries, uniform errors and checks of the responses.
//
// - `contract.ts` is the interface that the drivers in `src/drivers/` implement.
// - `store.ts` uploads an object, compares it with the sent data, and retries.
// - `retrier.ts` retries downloads, listings and deletions after a transient failure.
// - `errors.ts` translates errors, with the rules of the driver.
// - `protection.ts` describes the locks, encryption keys and storage classes of a bucket.
// - `snapshots/` knows the files of a cluster: snapshots, manifests, damage markers and drill records.
// - `probe.ts` tests a destination with a small object, and `disk-space.ts` decides who gets the free space.

import { batchesOf } from '../../base/async/batches.ts';
import {
  IdleTimeout,
  iterateInSteps,
  NEVER_ABORTED,
  unlessAborted,
  withTimeout,
} from '../../base/async/timeout.ts';
import type { Disk } from '../../base/file-system.ts';
import { type KeyPrefix, listedKey, type ObjectKey } from '../../base/object-key.ts';
import { ignoreCodes, SnapshotError, throwIfAborted, toExpectedError } from '../../errors.ts';
import type { GrowingFile } from '../snapshot/receive.ts';
import type {
  Checksum,
  Driver,
  DriverDefinition,
  DriverDeps,
  Limitation,
  ListedObject,
  PutOptions,
  PutResult,
  StoredObject,
} from './contract.ts';
import { invalidResponseError, toStorageError } from './errors.ts';
import type { BucketProtection } from './protection.ts';
import { DownloadProgress, ListingProgress, Retrier } from './retrier.ts';

/** How long a stopped or failed upload can clean up, so that a dead server cannot block the run. */
const CLEANUP_TIMEOUT_MS = 15_000;
/** A listing fails beyond this many objects, because a malicious server might never stop. */
const MAX_OBJECTS = 10_000_000;

/**
 * A destination, as the rest of the program uses it. Every error is a SnapshotError. A hung disk or server
 * never blocks a caller forever, even if the driver ignores the signal.
 */
export class Storage {
  readonly name: string;
  readonly definition: DriverDefinition;
  /**
   * How far this host's clock is ahead of the destination's. It is undefined until the destination has sent
   * its time.
   */
  skewMs: number | undefined;
  readonly #deps: DriverDeps;
  readonly #openDriver: () => Promise<Driver>;
  readonly #retrier: Retrier;
  #driver: Driver | undefined;
  /**
   * Maps each unfinished call of the driver to its start time. This reveals calls that hang forever, as they
   * do if an NFS server is dead.
   */
  readonly #pendingCalls = new Map<Promise<unknown>, number>();

  /**
   * `open` creates the driver on first use. If it fails, for example because of a missing CA file, the next
   * use calls it again.
   */
  constructor(name: string, definition: DriverDefinition, deps: DriverDeps, open: () => Promise<Driver>) {
    this.name = name;
    this.definition = definition;
    this.#deps = deps;
    this.#retrier = new Retrier(deps.idleMs);
    this.#openDriver = lazily(async () => {
      this.#driver = await open();
      return this.#driver;
    });
  }

  compareClock(time: Date): void {
    const skewMs = Date.now() - time.getTime();
    if (!Number.isNaN(skewMs)) this.skewMs = skewMs;
  }

  /** Until the first request has created the driver, this only knows the destination's name. */
  locate(key: ObjectKey | KeyPrefix): string {
    return this.#driver?.locate(key) ?? `${this.name}: ${key}`;
  }

  get readPermission(): string {
    const name = this.definition.advice?.readPermission;
    return name ? `the permission ${name}` : 'permission to read files';
  }

  /** This is false until the destination has been used. */
  get canCopy(): boolean {
    return this.#driver?.canCopy ?? false;
  }

  async checksum(signal: AbortSignal): Promise<Checksum | undefined> {
    return await this.#call('', signal, async (driver) => driver.checksum?.());
  }

  /**
   * Uploads an object once, and resolves with the result of `Driver.put`. Most callers need `store()`
   * instead, which also verifies the upload and retries it.
   */
  async put(
    key: ObjectKey,
    chunks: AsyncIterable<Uint8Array>,
    { file, ...options }: PutOptions,
    signal: AbortSignal,
  ): Promise<PutResult> {
    throwIfAborted(signal);
    const idle = new IdleTimeout(signal, this.#idleTimeoutMs, timeoutError);
    const source = new UploadSource(idle);
    const uploading = this.#getUsableDriver(signal).then((driver) =>
      driver.put(
        key,
        source.wrapChunks(chunks),
        { ...options, file: file && source.wrapFile(file) },
        idle.signal,
      ),
    );
    try {
      return await idle.step(() => uploading);
    } catch (error) {
      // Give the driver some time to remove its partial upload.
      await withTimeout(NEVER_ABORTED, CLEANUP_TIMEOUT_MS, timeoutError, (cleanupSignal) =>
        unlessAborted(this.#trackPending(uploading), cleanupSignal),
      ).catch(() => undefined);
      throwIfAborted(signal);
      // If reading the data to upload has failed, for example because the snapshot is damaged, report that
      // error. The driver's error is only a consequence of it.
      if (source.failure !== undefined && !idle.signal.aborted) throw source.failure;
      throw explainMissingLocation(toStorageError(error, this.definition.errors)).about(this.name, key);
    } finally {
      // Cut off the source. A driver that is still running then gets neither more bytes nor the end of the
      // stream, so it cannot complete an upload that we have given up.
      idle.end();
    }
  }

  /** Yields the objects directly below the prefix, in any order. */
  async *list(prefix: KeyPrefix, signal: AbortSignal): AsyncIterable<ListedObject> {
    let count = 0;
    try {
      const start = (driver: Driver, callSignal: AbortSignal) => batchesOf(driver.list(prefix, callSignal));
      const attempt = () => this.#stream(prefix, signal, start);
      for await (const listed of this.#retrier.stream(attempt, new ListingProgress(), signal))
        for (const { name, size, modifiedAt, replacedAt, deletedAt } of listed) {
          throwIfAborted(signal);
          if (++count > MAX_OBJECTS) throw tooManyObjectsError().about(this.name, prefix);
          const key = listedKey(prefix, name);
          const history = { ...(replacedAt && { replacedAt }), ...(deletedAt && { deletedAt }) };
          if (key !== undefined) yield requireValidStats({ key, size, modifiedAt, ...history });
        }
    } catch (error) {
      throw error instanceof SnapshotError ? explainMissingLocation(error) : error;
    }
  }

  /** Yields the bytes of an object. Each chunk is only valid until the next one is requested. */
  read(key: ObjectKey, signal: AbortSignal): AsyncIterable<Uint8Array> {
    const attempt = () => this.#stream(key, signal, (driver, callSignal) => driver.read(key, callSignal));
    return this.#retrier.stream(attempt, new DownloadProgress(this.name, key), signal);
  }

  async stat(key: ObjectKey, signal: AbortSignal): Promise<StoredObject | undefined> {
    const pending = this.#callWithRetries(key, signal, (driver, callSignal) => driver.stat(key, callSignal));
    const stats = await ignoreCodes(pending, 'not_found');
    return stats && requireValidStats({ key, ...stats });
  }

  /**
   * Returns when the lock of an object expires. Returns undefined if the object has no lock, does not exist
   * or cannot be read, or if the driver does not report locks.
   */
  async lockedUntil(key: ObjectKey, signal: AbortSignal): Promise<Date | undefined> {
    const askDriver = async (driver: Driver, callSignal: AbortSignal) =>
      driver.lockedUntil?.(key, callSignal);
    return await ignoreCodes(this.#callWithRetries(key, signal, askDriver), 'not_found', 'storage_denied');
  }

  /**
   * Deletes an object, and also succeeds if it does not exist. Rejects with `storage_locked` if it is locked.
   */
  async delete(key: ObjectKey, signal: AbortSignal): Promise<void> {
    const lockEnd = await this.lockedUntil(key, signal);
    if (lockEnd && lockEnd > this.#deps.processes.now()) {
      const fact = `locked until ${lockEnd.toISOString()}`;
      throw new SnapshotError('storage_locked', fact, { subject: this.name, path: key });
    }
    await this.deleteWithoutLockCheck(key, signal);
  }

  /**
   * Deletes an object without checking its lock first. In a bucket with versioning, a locked object then
   * stays, but is hidden behind a delete marker.
   */
  async deleteWithoutLockCheck(key: ObjectKey, signal: AbortSignal): Promise<void> {
    const deleting = this.#callWithRetries(key, signal, (driver, callSignal) =>
      driver.delete(key, callSignal),
    );
    await ignoreCodes(deleting, 'not_found');
  }

  async protection(signal: AbortSignal): Promise<BucketProtection | undefined> {
    const protection = await this.#call('', signal, async (driver) => driver.protection);
    if (!protection) return undefined;
    const call = <Result>(
      key: string,
      callerSignal: AbortSignal,
      work: (callSignal: AbortSignal) => Promise<Result>,
    ) => this.#call(key, callerSignal, (_, callSignal) => work(callSignal));
    return {
      safeguards: protection.safeguards,
      inspect: (key, minLockEnd, callerSignal) =>
        call(key, callerSignal, (callSignal) => protection.inspect(key, minLockEnd, callSignal)),
      listVersions: (start, callerSignal) =>
        call(start, callerSignal, (callSignal) => protection.listVersions(start, callSignal)),
      deleteVersion: (object, callerSignal) =>
        call(object.key, callerSignal, (callSignal) => protection.deleteVersion(object, callSignal)),
      releaseHolds: (object, callerSignal) =>
        call(object.key, callerSignal, (callSignal) => protection.releaseHolds(object, callSignal)),
      bypassLock: (object, callerSignal) =>
        call(object.key, callerSignal, (callSignal) => protection.bypassLock(object, callSignal)),
      readWithoutKey: (key, callerSignal) =>
        call(key, callerSignal, (callSignal) => protection.readWithoutKey(key, callSignal)),
      startAndAbortUpload: (key, role, callerSignal) =>
        call(key, callerSignal, (callSignal) => protection.startAndAbortUpload(key, role, callSignal)),
    };
  }

  /** Returns undefined if the destination is on another host. */
  async measureDisk(signal: AbortSignal): Promise<Disk | undefined> {
    return await this.#call('', signal, async (driver, callSignal) => driver.measureDisk?.(callSignal));
  }

  /** Returns the free space on another host, or infinity if the destination does not report that. */
  async freeSpace(signal: AbortSignal): Promise<number> {
    const askDriver = async (driver: Driver, callSignal: AbortSignal) => driver.freeSpace?.(callSignal);
    return (await this.#call('', signal, askDriver)) ?? Number.POSITIVE_INFINITY;
  }

  async sweep(prefix: KeyPrefix, signal: AbortSignal): Promise<readonly string[]> {
    const sweep = async (driver: Driver, callSignal: AbortSignal) => driver.sweep?.(prefix, callSignal);
    return (await this.#call(prefix, signal, sweep)) ?? [];
  }

  async findLimitations(prefix: KeyPrefix, signal: AbortSignal): Promise<readonly Limitation[]> {
    const find = async (driver: Driver, callSignal: AbortSignal) =>
      driver.findLimitations?.(prefix, callSignal);
    return (await this.#call(prefix, signal, find)) ?? [];
  }

  /** Frees the space of deleted objects. That can take hours, so it has no timeout. */
  async reclaim(signal: AbortSignal): Promise<void> {
    const reclaim = async (driver: Driver, callSignal: AbortSignal) => driver.reclaim?.(callSignal);
    await this.#call('', signal, reclaim, Number.POSITIVE_INFINITY).catch((thrown: unknown) => {
      // The program's own message rarely names this step.
      const error = toExpectedError(thrown, signal);
      throw error.reworded({ fact: `pruning the repository has failed: ${error.fact}` });
    });
  }

  close(): void {
    this.#driver?.close?.();
  }

  get #idleTimeoutMs(): number {
    return this.#driver?.idleTimeoutMs ?? this.#deps.idleMs;
  }

  /**
   * Runs one call of the driver with a timeout. `key` is the key or prefix that an error message names.
   * It is empty for a call about the whole destination.
   */
  async #call<Result>(
    key: string,
    signal: AbortSignal,
    work: (driver: Driver, signal: AbortSignal) => Promise<Result>,
    timeoutMs?: number,
  ): Promise<Result> {
    return await this.#translateErrors(key, signal, async () => {
      const driver = await this.#getUsableDriver(signal);
      throwIfAborted(signal);
      return await withTimeout(signal, timeoutMs ?? this.#idleTimeoutMs, timeoutError, (callSignal) =>
        unlessAborted(this.#trackPending(work(driver, callSignal)), callSignal),
      );
    });
  }

  #callWithRetries<Result>(
    key: string,
    signal: AbortSignal,
    work: (driver: Driver, signal: AbortSignal) => Promise<Result>,
  ): Promise<Result> {
    return this.#retrier.call(() => this.#call(key, signal, work), signal);
  }

  /**
   * Works like `#call`, but for a listing or a download. The timeout starts again for each batch of the
   * listing or chunk of the download.
   */
  async *#stream<Part>(
    key: string,
    signal: AbortSignal,
    start: (driver: Driver, signal: AbortSignal) => AsyncIterable<Part>,
  ): AsyncIterable<Part> {
    const driver = await this.#translateErrors(key, signal, () => this.#getUsableDriver(signal));
    const idle = new IdleTimeout(signal, this.#idleTimeoutMs, timeoutError);
    yield* iterateInSteps(start(driver, idle.signal), (next) =>
      this.#translateErrors(key, signal, () => idle.step(() => this.#trackPending(next()))),
    );
  }

  async #translateErrors<Result>(
    key: string,
    signal: AbortSignal,
    work: () => Promise<Result>,
  ): Promise<Result> {
    throwIfAborted(signal);
    try {
      return await work();
    } catch (error) {
      throwIfAborted(signal);
      throw toStorageError(error, this.definition.errors).about(this.name, key);
    }
  }

  /**
   * Returns the driver, and opens it on first use. Rejects while an earlier call to a disk hangs. Each
   * further call would hang, too, until all of Node's few file system threads are blocked.
   */
  async #getUsableDriver(signal: AbortSignal): Promise<Driver> {
    const driver = await unlessAborted(this.#openDriver(), signal);
    const oldestStartMs = Math.min(...this.#pendingCalls.values());
    if (driver.isOnDisk && performance.now() - oldestStartMs > this.#idleTimeoutMs)
      throw new SnapshotError('storage_unavailable', 'an earlier call has not returned yet', {
        advice: 'check the mount: an unreachable NFS server blocks every call',
      });
    return driver;
  }

  #trackPending<Result>(call: Promise<Result>): Promise<Result> {
    this.#pendingCalls.set(call, performance.now());
    const forget = () => this.#pendingCalls.delete(call);
    call.then(forget, forget);
    return call;
  }
}

/**
 * After the last byte, some destinations sync or merge the whole object. The upload's timeout is extended by
 * the time that this would take at this speed, 10 MB/s. No healthy destination is slower.
 */
const MIN_FINISH_BYTES_PER_MS = 10_000;

/**
 * Passes the data of an upload to a driver. The upload's timeout pauses while the driver is waiting for that
 * data, because the destination is not to blame for that delay.
 */
class UploadSource {
  failure: unknown;
  readonly #idle: IdleTimeout;

  constructor(idle: IdleTimeout) {
    this.#idle = idle;
  }

  async *wrapChunks(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Buffer, void, undefined> {
    let sentBytes = 0;
    for await (const { buffer, byteOffset, length } of iterateInSteps(chunks, (next) =>
      this.#waitForData(next),
    )) {
      sentBytes += length;
      yield Buffer.from(buffer, byteOffset, length);
    }
    this.#idle.progress(sentBytes / MIN_FINISH_BYTES_PER_MS);
  }

  wrapFile(file: GrowingFile): GrowingFile {
    return { ...file, complete: (signal) => this.#waitForData(() => file.complete(signal)) };
  }

  async #waitForData<Result>(data: () => Promise<Result>): Promise<Result> {
    try {
      return await this.#idle.pause(data);
    } catch (error) {
      this.failure ??= error;
      throw error;
    }
  }
}

function tooManyObjectsError(): SnapshotError {
  const message = `more than ${MAX_OBJECTS} files, the limit for one prefix`;
  const advice =
    'delete old snapshots and everything that does not belong there. Until then, ' +
    'this program cannot list or delete snapshots there';
  return new SnapshotError('storage_failed', message, { advice });
}

function timeoutError(): SnapshotError {
  return new SnapshotError('storage_unavailable', 'does not respond');
}

/**
 * Turns the `not_found` of an upload or a listing into a configuration error. A prefix without objects causes
 * no error, so `not_found` can only mean that the bucket, container or directory is missing.
 */
function explainMissingLocation(error: SnapshotError): SnapshotError {
  if (error.code !== 'not_found') return error;
  const { subject, path, fact, cause } = error;
  const advice = 'create the bucket, container or directory, or correct its name';
  return new SnapshotError('storage_misconfigured', fact, { subject, path, cause, advice });
}

/**
 * Throws if the size or the time of an object is invalid, because retention could then delete the wrong
 * snapshot.
 */
function requireValidStats<Listed extends ListedObject>(object: Listed): Listed {
  if (Number.isSafeInteger(object.size) && object.size >= 0 && !Number.isNaN(object.modifiedAt.getTime()))
    return object;
  throw invalidResponseError(`${object.key}: the response has no size or time`);
}

/** Returns a function that calls `create` on first use and caches the result. A failure is not cached. */
export function lazily<Result>(create: () => Promise<Result>): () => Promise<Result> {
  let created: Promise<Result> | undefined;
  return () => {
    created ??= create().catch((error: unknown) => {
      created = undefined;
      throw error;
    });
    return created;
  };
}
