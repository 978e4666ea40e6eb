// The interface between `Storage` and the drivers. Each kind of destination exports a `DriverDefinition` in
// `drivers/`, and is listed in `drivers/drivers.ts`.
//
// Every driver guarantees that an object becomes visible all at once, only after its source has ended, and
// never replaces another object. The *source* is the stream of bytes to upload. If a snapshot fails its
// verification, its source throws instead of ending. The tests in test/support/storage/contract.ts check
// these guarantees for every driver, with real servers.
//
// If several processes write to one destination, the guarantee against replacing only holds if the
// destination itself refuses to overwrite: see `DriverDefinition.hasConditionalWrites`.

import type { Disk } from '../../base/file-system.ts';
import type { Host } from '../../base/host.ts';
import type { KeyPrefix, ObjectKey } from '../../base/object-key.ts';
import type { Environment } from '../../base/secret.ts';
import type { DestinationKind, KeyDefinitions, Values } from '../../configuration/keys/key-definition.ts';
import type { Advice } from '../../errors.ts';
import type { Processes } from '../snapshot/leftover.ts';
import type { GrowingFile } from '../snapshot/receive.ts';
import type { ErrorRules } from './errors.ts';
import type { BucketProtection, ProbeVariant } from './protection.ts';

export interface DriverDefinition<R extends KeyDefinitions = KeyDefinitions> extends DestinationKind<R> {
  /** Returns the prefix of the snapshots. Omit this if the settings already name the directory. */
  prefix?(settings: Values<R>): KeyPrefix;
  /**
   * Returns the name under which every snapshot is stored, if the settings have such a static name. Each
   * snapshot then replaces the previous snapshot. This supports `s3_static_snapshot_name` of the Lucretius
   * agent.
   */
  staticName?(settings: Values<R>): string | undefined;
  /**
   * Whether the destination is the directory in its key `path` on this host. Each node then has its own
   * snapshots, and cannot see those of the others.
   */
  readonly isLocal?: true;
  /** Whether objects usually get their time from this host, so that they cannot show that its clock is right. */
  readonly usesHostClock?: true;
  /** Whether the driver can read deleted and replaced objects: see `DriverDeps.isDeleted`. */
  readonly hasVersions?: true;
  /**
   * Whether the driver asks the destination to refuse an upload if the name is taken. Some servers ignore
   * that request, so the `check` command tests it. Omit this if the driver can only look up the name before
   * it writes. The `check` command then always reports that limitation.
   */
  readonly hasConditionalWrites?: true;
  /** What the errors of this service mean. Those of the operating system, HTTP and the network need no rules. */
  readonly errors?: ErrorRules;
  readonly advice?: DriverAdvice;
  /** Creates the driver without connecting yet. Import an SDK in this method, because the SDKs are large. */
  open(settings: Values<R>, deps: DriverDeps): Promise<Driver>;
}

/** The parts of a fix that depend on the kind of destination. Without them, a fix uses general words. */
export interface DriverAdvice {
  /** The service's name for the permission to read objects. */
  readonly readPermission?: string;
  /** How to get deleted objects back. A driver with `hasVersions` needs none: `list --deleted` finds them. */
  readonly undelete?: Advice;
  /** What to do if the destination's clock differs from this host's. */
  readonly clockSkew?: string;
}

export interface DriverDeps {
  readonly env: Environment;
  /**
   * This is set if the process is root. The driver must then not let another user choose what it runs, reads
   * or writes. See `base/users/`.
   */
  readonly rootHost?: Host | undefined;
  /** The path of a file with additional trusted CAs. */
  readonly caCert: string | undefined;
  /** The driver aborts a request or connection that transfers nothing for this long. */
  readonly idleMs: number;
  /**
   * Identifies processes. A driver marks its partial files with its process, so that they can be removed if
   * that process is killed.
   */
  readonly processes: Processes;
  /**
   * If set, the driver lists and reads the original versions of deleted and replaced objects. This needs a
   * bucket with versioning.
   */
  readonly isDeleted?: boolean;
  /** Returns a directory on the local disk for the driver's private files. */
  stateDirectory(): Promise<string>;
  /** The driver calls this with the `Date` header of each response. The date might be invalid. */
  onTime?(time: Date): void;
  /**
   * The driver calls this when it first works around a feature that the service lacks, for example by using
   * another checksum. The message is logged.
   */
  onAdapted?(message: string): void;
  /** The number of objects per page of a listing. The default is the service's maximum. */
  readonly pageSize?: number;
}

/**
 * An open destination. A driver throws the errors of its library as they are, and need not retry: `Storage`
 * translates errors, checks signals and retries reads and deletions, and `store()` retries uploads. A driver
 * should at most retry a single request, and then report its failure with `ErrorFacts.isPersistent`.
 */
export interface Driver {
  /**
   * `Storage` aborts a call or an upload that makes no progress for this long. The default is
   * `DriverDeps.idleMs`. A driver that detects stalled connections itself sets this to infinity, so that a
   * slow but working upload is not aborted.
   */
  readonly idleTimeoutMs?: number;
  /**
   * Whether the driver uses the file system, where each call blocks one of Node's few threads until the disk
   * responds.
   */
  readonly isOnDisk?: true;
  /** Whether the service can copy an object by itself. If so, `put` uses `PutOptions.copyOf`. */
  readonly canCopy?: boolean;
  /**
   * Inspects and tests locks, encryption keys and storage classes. Every driver for a bucket has this, even
   * if the settings ask for none of those features. The bucket's default retention can still lock probes.
   */
  readonly protection?: BucketProtection;
  /** Returns the path or URL of an object, for messages. */
  locate(key: ObjectKey | KeyPrefix): string;
  /**
   * Uploads an object. A failed upload leaves no partial object behind. Each chunk of the source is only
   * valid until the next chunk is requested, so wrap the source in `copyChunks()` from `core/snapshot/spool.ts`
   * before passing it to a stream or a library. Once the signal aborts, the source throws.
   *
   * Rejects with `storage_exists` if the object exists, unless `replaces` is set. Rejects with
   * `upload_restart` if the driver needs the source again, to send it in another way.
   */
  put(
    key: ObjectKey,
    source: AsyncIterable<Buffer>,
    options: PutOptions,
    signal: AbortSignal,
  ): Promise<PutResult>;
  /**
   * Yields the objects directly below the prefix, in any order. It can also yield other objects, such as
   * those in subfolders, which `Storage` skips.
   */
  list(
    prefix: KeyPrefix,
    signal: AbortSignal,
  ): AsyncIterable<FileStats & ObjectHistory & { readonly name: string }>;
  /**
   * Yields the bytes of an object. Each chunk is only valid until the next one is requested. A download that
   * is cut short must throw, or the snapshot would seem damaged.
   */
  read(key: ObjectKey, signal: AbortSignal): AsyncIterable<Uint8Array>;
  stat(key: ObjectKey, signal: AbortSignal): Promise<Omit<StoredObject, 'key'> | undefined>;
  /** Deletes an object, and also succeeds if it does not exist. */
  delete(key: ObjectKey, signal: AbortSignal): Promise<unknown>;
  close?(): void;
  /**
   * Returns when the lock of an object expires. A driver needs this method if its `delete` does not fail for
   * a locked object, but hides the object behind a delete marker, as S3 does.
   */
  lockedUntil?(key: ObjectKey, signal: AbortSignal): Promise<Date | undefined>;
  /**
   * Returns an empty checksum of the type that `stat` reports. Without this method, `store()` verifies each
   * upload by reading the object back.
   */
  checksum?(): Checksum;
  /** A destination on one of this host's disks needs this method, so that it leaves room for Vault. */
  measureDisk?(signal: AbortSignal): Promise<Disk>;
  /** Returns the free space on another host, in bytes. Omit this if the server cannot report it. */
  freeSpace?(signal: AbortSignal): Promise<number>;
  /**
   * Removes the partial uploads of killed processes, and returns their names. Omit this if the service
   * removes them itself.
   */
  sweep?(prefix: KeyPrefix, signal: AbortSignal): Promise<readonly string[]>;
  /**
   * Returns the features that this service lacks, although other services of its kind have them. The `check`
   * command prints these limitations.
   */
  findLimitations?(prefix: KeyPrefix, signal: AbortSignal): Promise<readonly Limitation[]>;
  /** Frees the space of deleted objects, which can take hours. Omit this if `delete` already frees it. */
  reclaim?(signal: AbortSignal): Promise<void>;
}

/**
 * What a driver reports about a successful upload.
 *
 * - `same`: the object is a hard link to the verified local file, so reading it back would prove nothing.
 * - `{ tag }`: the ID that the service has given this upload. A driver returns it if its `stat` reports
 *   `StoredObject.tag`, so that `store()` can tell its own object from that of a concurrent upload.
 * - `undefined`: the driver has nothing to report.
 */
export type PutResult = 'same' | { readonly tag?: string | undefined } | undefined;

export interface Limitation {
  /** The name of the feature, such as `versions`. `check --json` prints it. */
  readonly subject: string;
  readonly message: string;
  readonly advice: Advice;
}

export interface FileStats {
  readonly size: number;
  readonly modifiedAt: Date;
}

/**
 * What has happened to an object since its first version. A listing only reports this if it includes deleted
 * objects, which `DriverDeps.isDeleted` turns on.
 */
export interface ObjectHistory {
  readonly replacedAt?: Date | undefined;
  /** When the object was deleted. This is undefined if it has a current version. */
  readonly deletedAt?: Date | undefined;
}

export interface ListedObject extends FileStats, ObjectHistory {
  readonly key: ObjectKey;
}

export interface StoredObject extends ListedObject {
  /**
   * The checksum that the service reports, in the format of `Driver.checksum()`. Without it, the object must
   * be read to find out whether it is intact.
   */
  readonly checksum?: string | undefined;
  /**
   * An ID that differs for each upload to the same key. A driver must report it if two concurrent uploads can
   * both succeed, so that `store()` can tell whose object is there.
   */
  readonly tag?: string | undefined;
}

export interface PutOptions {
  /**
   * What the object is. Object lock applies to `snapshot` and `manifest`, and the storage class only to
   * `snapshot`.
   */
  readonly role: 'snapshot' | 'manifest' | 'other';
  /**
   * This is only set for a probe. It replaces the configured lock with a short lock, or the configured
   * encryption key with a key that does not exist.
   */
  readonly probe?: ProbeVariant | undefined;
  readonly replaces?: boolean;
  /**
   * If set, the driver does not check first whether the object exists. The `check` command uses this to find
   * out whether the destination itself refuses to overwrite.
   */
  readonly skipsExistenceCheck?: boolean;
  /**
   * If set, even a small object is uploaded like a large one. Probes use this, because a multipart upload can
   * need more permissions than a single request, and some services ignore its lock or its condition.
   */
  readonly forcesMultipart?: boolean;
  /**
   * The running checksum of the upload, which `Driver.checksum()` has created. It is updated with each chunk
   * before the source yields that chunk.
   */
  readonly checksum: Checksum;
  /**
   * The likely size of the object, from which the driver chooses the part size of a multipart upload. The
   * source can be smaller or larger.
   */
  readonly expectedSize?: number | undefined;
  /** How many bytes the source has yielded so far. */
  readonly sent: { readonly size: number };
  /**
   * A local file that has the same bytes as the source. Pass it on to `sendParts()`, which saves memory. The file
   * is not verified yet. A driver that uses it instead of the source, such as for a hard link, must await
   * `file.complete()` before it makes the object visible.
   */
  readonly file?: GrowingFile | undefined;
  /**
   * An object at this destination that has the same bytes as the source. A driver with `canCopy` lets the
   * service copy it instead of sending the bytes. The driver must still read the source to its end. Reading
   * computes the checksum, and the source throws if the snapshot fails its verification.
   */
  readonly copyOf?: ObjectKey;
}

export interface Checksum {
  update(chunk: Uint8Array): void;
  /**
   * Returns the checksum of all bytes. It can be called repeatedly, but only after the last `update()`,
   * because a multipart checksum treats the bytes so far as the end of its last part.
   */
  value(): string;
  /**
   * Returns an empty checksum with the same algorithm and part size, to compare the stored object with the
   * upload. A driver needs this if those two can differ between uploads.
   */
  restarted?(): Checksum;
}
