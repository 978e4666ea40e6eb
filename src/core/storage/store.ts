// Stores an object at a destination, and makes sure that the stored bytes are the ones that were sent.
//
// Each attempt checks that the name is free, uploads the object, and compares what the destination has with
// the size and checksum of the sent data. An attempt can fail at any step, and a failed request might still
// have had its effect. So `StoreOperation` tracks what earlier attempts have left at the destination, and the
// next attempt continues from there. For example, if only the comparison has timed out, it compares again
// without another upload.

import { readUpTo } from '../../base/async/chunks.ts';
import { type RetryOptions, retry } from '../../base/async/retry.ts';
import { NEVER_ABORTED, withTimeout } from '../../base/async/timeout.ts';
import { createCrc32 } from '../../base/digest.ts';
import type { ObjectKey } from '../../base/object-key.ts';
import { type ErrorCode, hasCode, ignoreCodes, SnapshotError, toSnapshotError } from '../../errors.ts';
import type { Checksum, PutOptions, StoredObject } from './contract.ts';
import { existsError, isFirstResponse } from './errors.ts';
import type { Storage } from './storage.ts';

const DELETE_TIMEOUT_MS = 15_000;
/**
 * A driver can ask to restart an upload twice: once to use another type of checksum, and once to use larger
 * parts.
 */
const MAX_RESTARTS = 2;

export interface NewObject extends Omit<PutOptions, 'checksum' | 'sent'> {
  readonly key: ObjectKey;
  /** Whether this process has just made up the name, so that an object with this key must be its own upload. */
  readonly hasNewName?: boolean;
  /**
   * Returns a new stream of the object's bytes. Each attempt to upload calls this again. If the bytes are
   * from a snapshot that fails its verification, the stream throws instead of ending.
   */
  read(signal: AbortSignal): AsyncIterable<Uint8Array>;
}

export interface StoreResult extends StoredObject {
  /**
   * Set if the object was stored but not compared, because reading it is denied or it is in an archive tier.
   */
  readonly readError?: SnapshotError;
}

/**
 * Stores an object, compares it with the sent data, and retries if necessary. It never replaces another
 * object unless `replaces` is set. If the stored object is wrong, it deletes that object, or rejects with an
 * error that tells the operator to do so. With `replaces`, it deletes nothing, because the object might be
 * from another run.
 */
export async function store(
  storage: Storage,
  object: NewObject,
  retries: RetryOptions,
  signal: AbortSignal,
): Promise<StoreResult> {
  return await new StoreOperation(storage, object, signal).run(retries);
}

/** A reason to delete an object that we have just stored. */
interface Defect {
  readonly code: ErrorCode;
  readonly description: string;
}

const DIFFERS: Defect = { code: 'storage_mismatch', description: 'differs from the sent data' };
const UNREADABLE: Defect = { code: 'storage_failed', description: 'cannot be read' };

/** What the attempts so far have left at the destination. */
type UploadState =
  /** No upload has started, so an object with this key is not ours. */
  | { readonly name: 'not started' }
  /** An upload has started. Even if it timed out or its response was lost, the object might be there. */
  | { readonly name: 'possibly stored' }
  /** The destination has accepted our upload, but the object has not been compared with `sent` yet. */
  | { readonly name: 'accepted'; readonly sent: TransferDigest }
  /** Our object is defective, and deleting it has failed with `error`. */
  | { readonly name: 'needs deletion'; readonly defect: Defect; readonly error: SnapshotError };

type Comparison =
  /** The object matches. If `stored.readError` is set, its content could not be compared. */
  | { readonly isMatch: true; readonly stored: StoreResult }
  /** The object differs. `stored` is undefined if there is no object at all. */
  | { readonly isMatch: false; readonly stored: StoredObject | undefined };

class StoreOperation {
  readonly #storage: Storage;
  readonly #key: ObjectKey;
  readonly #read: NewObject['read'];
  readonly #options: Omit<NewObject, 'key' | 'read'>;
  readonly #signal: AbortSignal;
  #state: UploadState = { name: 'not started' };
  /** If an upload is restarted after it has sent more bytes than expected, this is raised to that number. */
  #expectedSize: number | undefined;
  /** Whether an upload might have arrived although it has failed, here or in a retry of the SDK. */
  #mightHaveLostResponse = false;

  constructor(storage: Storage, { key, read, ...options }: NewObject, signal: AbortSignal) {
    this.#storage = storage;
    this.#key = key;
    this.#read = read;
    this.#options = options;
    this.#signal = signal;
    this.#expectedSize = options.expectedSize;
  }

  async run(retries: RetryOptions): Promise<StoreResult> {
    try {
      return await retry(() => this.#attempt(), retries, this.#signal);
    } catch (error) {
      // If we could not delete a defective object, report that instead of the last error. The object looks
      // like an intact snapshot, so the operator has to delete it.
      if (this.#state.name === 'needs deletion') throw this.#state.error;
      throw error;
    }
  }

  /**
   * Finishes what the previous attempt has left undone, and uploads the object if that is still necessary.
   */
  async #attempt(): Promise<StoreResult> {
    const state = this.#state;
    if (state.name === 'needs deletion') await this.#deleteDefective(state.defect);
    if (state.name === 'accepted') {
      const stored = await this.#confirmAgain(state.sent);
      if (stored) return stored;
    }
    return await this.#upload(0);
  }

  /** Uploads the object and confirms it. `restarts` counts how often the driver has asked to start over. */
  async #upload(restarts: number): Promise<StoreResult> {
    if (await this.#isNameTaken()) return await this.#claimExisting();

    const sent = await startTransfer(this.#storage, this.#signal);
    this.#state = { name: 'possibly stored' };
    try {
      const source = sent.measure(this.#read(this.#signal));
      const options = { ...this.#options, expectedSize: this.#expectedSize, checksum: sent.checksum, sent };
      const result = await this.#storage.put(this.#key, source, options, this.#signal);
      if (result === 'same') {
        // The object is a hard link to the verified file, so there is nothing to compare.
        const linked = await this.#stat();
        if (linked) return linked;
      } else {
        sent.tag = result?.tag;
      }
    } catch (error) {
      this.#mightHaveLostResponse ||= !wasRefused(error);
      if (hasCode(error, 'storage_exists')) return await this.#claimExisting();
      if (!hasCode(error, 'upload_restart') || restarts === MAX_RESTARTS) throw error;
      this.#expectedSize = Math.max(this.#expectedSize ?? 0, sent.size);
      return await this.#upload(restarts + 1);
    }

    this.#state = { name: 'accepted', sent };
    return await this.#confirm(sent);
  }

  /**
   * Whether an object with this key exists and must not be replaced. We check this ourselves, because some
   * services would silently overwrite the object. Without read permission, this returns false, and we rely on
   * the service to refuse.
   */
  async #isNameTaken(): Promise<boolean> {
    if (this.#options.replaces) return false;
    const existing = await ignoreCodes(this.#stat(), 'storage_denied');
    return existing !== undefined;
  }

  /**
   * Returns the existing object if an earlier attempt has stored it. Otherwise, rejects with
   * `storage_exists`.
   */
  async #claimExisting(): Promise<StoreResult> {
    if (this.#state.name === 'not started') throw this.#locate(existsError());
    const expected = await this.#digest(this.#read(this.#signal));
    try {
      const comparison = await this.#compare(expected);
      if (comparison.isMatch) return comparison.stored;
    } catch (error) {
      // With write-only credentials, the taken name is the only sign that an upload without a response has arrived.
      if (!hasCode(error, 'storage_denied') || !this.#options.hasNewName) throw error;
      if (!this.#mightHaveLostResponse) throw this.#locate(existsError());
      return { key: this.#key, size: expected.size, modifiedAt: new Date(), readError: error };
    }
    throw this.#locate(existsError());
  }

  /**
   * Compares an uploaded object with the sent data, after an earlier attempt to compare them has ended with
   * an error. If the object still cannot be read, it might be on a bad sector. Then this deletes the object
   * and returns undefined, so that the caller uploads it again.
   */
  async #confirmAgain(sent: TransferDigest): Promise<StoreResult | undefined> {
    try {
      return await this.#confirm(sent);
    } catch (error) {
      if (!hasCode(error, 'storage_failed') || this.#options.replaces) throw error;
      await this.#deleteDefective(UNREADABLE);
      return undefined;
    }
  }

  /**
   * Returns the object of an accepted upload if it matches the sent data. Otherwise, this rejects. It also
   * deletes the wrong object, but not if that might be from another upload.
   */
  async #confirm(sent: TransferDigest): Promise<StoreResult> {
    let comparison: Comparison;
    try {
      comparison = await this.#compare(sent);
    } catch (error) {
      if (hasCode(error, 'storage_denied'))
        return { key: this.#key, size: sent.size, modifiedAt: new Date(), readError: error };
      const failure = toSnapshotError(error);
      throw failure.reworded({ fact: `${failure.fact}; the object was stored, but not verified` });
    }
    if (comparison.isMatch) return comparison.stored;

    this.#state = { name: 'possibly stored' };
    // An object that was stored with `replaces` is not deleted, because another run might have replaced it by
    // now.
    if (!this.#options.replaces) {
      // SeaweedFS sometimes accepts two concurrent uploads to one key. If the object has the tag of the other
      // upload, it is not ours, and must not be deleted.
      const { stored } = comparison;
      const isFromOtherUpload = sent.tag !== undefined && stored !== undefined && stored.tag !== sent.tag;
      if (isFromOtherUpload) throw this.#locate(existsError());
      await this.#deleteDefective(DIFFERS);
    }
    throw this.#locate(new SnapshotError(DIFFERS.code, DIFFERS.description));
  }

  /**
   * Compares the object with the sent data: by size, by the reported checksum, and if necessary by reading
   * it.
   */
  async #compare(sent: TransferDigest): Promise<Comparison> {
    const stored = await this.#stat();
    if (stored?.size !== sent.size) return { isMatch: false, stored };
    if (stored.checksum === sent.checksum.value()) return { isMatch: true, stored };

    // Some services report no checksum, or a different type. Then the object has to be read.
    try {
      const chunks = this.#storage.read(this.#key, this.#signal);
      const readBack = await this.#digest(chunks, sent.checksum.restarted?.());
      if (readBack.checksum.value() === sent.checksum.value()) return { isMatch: true, stored };
    } catch (error) {
      if (!hasCode(error, 'storage_denied', 'object_cold')) throw error;
      return { isMatch: true, stored: { ...stored, readError: error } };
    }
    if (sent.tag === undefined) return { isMatch: false, stored };

    // Another upload might have replaced the object while we read it. Fetch the object's tag again, so that
    // the caller can see that and does not delete the other upload's object.
    try {
      return { isMatch: false, stored: await this.#stat() };
    } catch (error) {
      // For a snapshot, it does not matter that we cannot find out who has stored the object. All uploads
      // with the same snapshot name have the same bytes, so an object with other bytes is damaged.
      if (this.#options.role === 'snapshot') return { isMatch: false, stored };
      throw error;
    }
  }

  async #digest(chunks: AsyncIterable<Uint8Array>, checksum?: Checksum): Promise<TransferDigest> {
    const digest = checksum ? new TransferDigest(checksum) : await startTransfer(this.#storage, this.#signal);
    for await (const _ of digest.measure(chunks));
    return digest;
  }

  /** Deletes our own object. If that fails, this rejects, and the next attempt begins with the deletion. */
  async #deleteDefective(defect: Defect): Promise<void> {
    const timeoutError = () => new SnapshotError('run_timeout', 'timed out');
    try {
      // The deletion does not use the caller's signal, because it must also run after an abort.
      await withTimeout(NEVER_ABORTED, DELETE_TIMEOUT_MS, timeoutError, (signal) =>
        this.#storage.deleteWithoutLockCheck(this.#key, signal),
      );
      this.#state = { name: 'possibly stored' };
    } catch (cause) {
      const reason = toSnapshotError(cause).message;
      const fact = `${defect.description}, and cannot be deleted: ${reason}`;
      const advice = `delete ${this.#storage.locate(this.#key)} manually, because it looks like an intact snapshot`;
      const error = this.#locate(new SnapshotError(defect.code, fact, { cause, advice }));
      this.#state = { name: 'needs deletion', defect, error };
      throw error;
    }
  }

  #stat(): Promise<StoredObject | undefined> {
    return this.#storage.stat(this.#key, this.#signal);
  }

  #locate(error: SnapshotError): SnapshotError {
    return error.about(this.#storage.name, this.#key);
  }
}

/** Whether the error of an upload proves that it has stored nothing. */
function wasRefused(error: unknown): boolean {
  return hasCode(error, 'storage_exists') ? isFirstResponse(error) : hasCode(error, 'upload_restart');
}

export async function storeBytes(
  storage: Storage,
  { bytes, ...object }: Omit<NewObject, 'read'> & { readonly bytes: Uint8Array },
  retries: RetryOptions,
  signal: AbortSignal,
): Promise<StoreResult> {
  const read = async function* () {
    yield bytes;
  };
  return await store(storage, { ...object, read }, retries, signal);
}

/** Reads a small object. Returns undefined if it is larger than `maxBytes`. */
export async function readBytes(
  storage: Storage,
  key: ObjectKey,
  maxBytes: number,
  signal: AbortSignal,
): Promise<Buffer | undefined> {
  const bytes = await readUpTo(maxBytes, storage.read(key, signal));
  return bytes.length > maxBytes ? undefined : bytes;
}

export async function startTransfer(storage: Storage, signal: AbortSignal): Promise<TransferDigest> {
  return new TransferDigest((await storage.checksum(signal)) ?? defaultChecksum());
}

class TransferDigest {
  readonly checksum: Checksum;
  size = 0;
  tag: string | undefined;

  constructor(checksum: Checksum) {
    this.checksum = checksum;
  }

  async *measure(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void, undefined> {
    for await (const chunk of chunks) {
      this.checksum.update(chunk);
      this.size += chunk.length;
      yield chunk;
    }
  }
}

/**
 * Returns a CRC-32, which is enough to detect a disk or server that stores wrong data, and three times as
 * fast as SHA-256. An attacker gains nothing by forging a CRC-32, because they could replace the object after
 * this check anyway. The manifest has the SHA-256, which is checked whenever the snapshot is read.
 */
function defaultChecksum(): Checksum {
  const digest = createCrc32();
  return { update: digest.update, value: () => digest.digest().toString('hex') };
}
