import { createHash } from 'node:crypto';
import type { Driver, PutOptions, StoredObject } from '../../../src/core/storage/contract.ts';
import { Storage } from '../../../src/core/storage/storage.ts';
import { findDriver } from '../../../src/drivers/drivers.ts';
import { abortReason, SnapshotError } from '../../../src/errors.ts';

/**
 * A step of the driver that can fail. `open` begins an upload. A fault at `commit-answer` means that the
 * object is stored, but the response is lost.
 */
export type FaultStep =
  | 'open'
  | 'write'
  | 'commit'
  | 'commit-answer'
  | 'list'
  | 'read'
  | 'stat'
  | 'delete'
  | 'sweep';

/** A fault that happens once, the nth time that this step runs after the fault was injected. */
export interface StorageFault {
  readonly step: FaultStep;
  /** The default is 1, which means the next time that the step runs. */
  readonly nth?: number;
  /** The default error is `storage_unavailable`. With `hang`, the step waits until its signal aborts. */
  readonly error?: SnapshotError | 'hang';
}

interface MemoryObject {
  readonly bytes: Buffer;
  readonly modifiedAt: Date;
  readonly role?: PutOptions['role'];
}

interface MemoryOptions {
  readonly name?: string;
  /** The kind of destination. The default is `aws`. Use `local` for a directory on this node. */
  readonly kind?: string;
  readonly now?: () => Date;
  /**
   * If this is false, objects have no checksum, as in a directory, and can only be compared by reading them.
   */
  readonly reportsChecksum?: boolean;
  /** The objects of another `MemoryStorage` to share, as two processes share a bucket. */
  readonly objects?: Map<string, MemoryObject>;
  /** How many objects each page of a listing has. The default is 2. */
  readonly pageSize?: number;
  /** Wraps the driver, for example to add a fault. */
  readonly wrap?: (driver: Driver) => Driver;
}

/**
 * A destination in memory with the quirks of real ones: it lists two objects per page, returns chunks of odd
 * sizes, and fails on demand.
 */
export class MemoryStorage extends Storage {
  /** The visible objects by key. */
  readonly objects: Map<string, MemoryObject>;
  /** Uploads that have not ended. */
  readonly openUploads = new Set<string>();
  /** All steps in order, such as `commit a/b`. */
  readonly steps: string[] = [];
  /** The leftovers of a killed process, which the next sweep removes and reports. */
  leftovers: string[] = [];
  freeBytes = Number.POSITIVE_INFINITY;
  isClosed = false;
  /** Keys that cannot be deleted. */
  readonly locked = new Set<string>();
  /** While this is true, one bit changes in each object that is stored. */
  isCorrupting = false;
  /** Whether a step is hanging because of an injected fault. */
  isHanging = false;
  readonly #settings: { idleMs: number };
  readonly #faults: { readonly fault: StorageFault; remainingSteps: number }[] = [];

  constructor(options: MemoryOptions = {}) {
    const { name = 'memory', kind = 'aws', now = () => new Date() } = options;
    const processes = { owner: { host: 'vault-0', pid: 1, startedMs: 1 }, isAlive: () => false, now };
    const deps = {
      env: {},
      caCert: undefined,
      idleMs: 60_000,
      processes,
      stateDirectory: async () => '/',
    };
    const driver = Promise.withResolvers<Driver>();
    super(name, findDriver(kind)!, deps, () => driver.promise);
    this.#settings = deps;
    this.objects = options.objects ?? new Map();
    const { wrap = (unwrapped) => unwrapped } = options;
    driver.resolve(wrap(driverOf(this, options)));
  }

  override locate(key: string): string {
    return `memory://${this.name}/${key}`;
  }

  override close(): void {
    this.isClosed = true;
  }

  /** Sets the timeout for each step. */
  setIdleTimeout(ms: number): void {
    this.#settings.idleMs = ms;
  }

  inject(fault: StorageFault): void {
    this.#faults.push({ fault, remainingSteps: fault.nth ?? 1 });
  }

  /** Records a step. If an injected fault is due, it throws or hangs. */
  async step(step: FaultStep, key: string, signal: AbortSignal): Promise<void> {
    if (signal.aborted) throw abortReason(signal);
    this.steps.push(`${step} ${key}`);
    const candidates = this.#faults.filter(({ fault }) => fault.step === step);
    for (const entry of candidates) entry.remainingSteps--;
    const due = candidates.find(({ remainingSteps }) => remainingSteps === 0);
    if (due === undefined) return;
    if (due.fault.error !== 'hang')
      throw due.fault.error ?? new SnapshotError('storage_unavailable', `${step} failed as asked`);

    this.isHanging = true;
    await untilAborted(signal).finally(() => {
      this.isHanging = false;
    });
  }
}

function driverOf(
  storage: MemoryStorage,
  { now = () => new Date(), reportsChecksum = true, pageSize = 2 }: MemoryOptions,
): Driver {
  const { objects, openUploads, locked } = storage;
  let uploads = 0;
  const describe = ({ bytes, modifiedAt }: MemoryObject): Omit<StoredObject, 'key'> => ({
    size: bytes.length,
    modifiedAt,
    ...(reportsChecksum && { checksum: createHash('sha256').update(bytes).digest('hex') }),
  });
  return {
    locate: (key) => storage.locate(key),

    async put(key, source, { role, replaces = false }, signal) {
      await storage.step('open', key, signal);
      const id = `${key}#${++uploads}`;
      openUploads.add(id);
      try {
        const chunks: Buffer[] = [];
        for await (const chunk of source) {
          await storage.step('write', key, signal);
          chunks.push(Buffer.from(chunk));
        }
        await storage.step('commit', key, signal);
        if (objects.has(key) && !replaces) throw new SnapshotError('storage_exists', 'exists already');
        const bytes = Buffer.concat(chunks);
        if (storage.isCorrupting) bytes.writeUInt8(bytes.readUInt8(0) ^ 1, 0);
        objects.set(key, { bytes, modifiedAt: now(), role });
      } finally {
        openUploads.delete(id);
      }
      await storage.step('commit-answer', key, signal);
    },

    async *list(prefix, signal) {
      let after = '';
      for (;;) {
        await storage.step('list', prefix, signal);
        const isBelow = (key: string) => key.startsWith(prefix) && !key.slice(prefix.length).includes('/');
        const page = [...objects.keys()]
          .filter((key) => isBelow(key) && key > after)
          .sort()
          .slice(0, pageSize);
        for (const name of page) {
          const object = objects.get(name);
          if (object) yield { name, size: object.bytes.length, modifiedAt: object.modifiedAt };
          after = name;
        }
        if (page.length < pageSize) return;
      }
    },

    async *read(key, signal) {
      const object = objects.get(key);
      if (object === undefined) throw new SnapshotError('not_found', 'not there');
      for (
        let offset = 0, size = 1;
        offset < object.bytes.length;
        offset += size, size = (size * 7) % 65_537
      ) {
        await storage.step('read', key, signal);
        yield object.bytes.subarray(offset, offset + size);
      }
    },

    async stat(key, signal) {
      await storage.step('stat', key, signal);
      const object = objects.get(key);
      return object && describe(object);
    },

    async delete(key, signal) {
      await storage.step('delete', key, signal);
      if (locked.has(key)) throw new SnapshotError('storage_locked', 'locked');
      objects.delete(key);
    },

    freeSpace: async () => storage.freeBytes,

    async sweep(prefix, signal) {
      await storage.step('sweep', prefix, signal);
      return storage.leftovers.splice(0);
    },

    ...(reportsChecksum && {
      checksum() {
        const hash = createHash('sha256');
        return { update: (chunk) => void hash.update(chunk), value: () => hash.copy().digest('hex') };
      },
    }),

    close: () => undefined,
  };
}

function untilAborted(signal: AbortSignal): Promise<never> {
  return new Promise((_, reject) => {
    signal.addEventListener('abort', () => reject(abortReason(signal)), { once: true });
  });
}
