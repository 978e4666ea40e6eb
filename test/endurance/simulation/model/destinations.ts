// The simulated destinations keep their files in memory. They outlive the daemons and can have any fault.

import type { ObjectKey } from '../../../../src/base/object-key.ts';
import { pause } from '../../../../src/base/time/clock.ts';
import { DAY_MS, MINUTE_MS } from '../../../../src/base/units.ts';
import { defineKey, type KeyDefinitions } from '../../../../src/configuration/keys/key-definition.ts';
import type { Catalog } from '../../../../src/core/catalog/catalog.ts';
import type { Manifest } from '../../../../src/core/snapshot/manifest.ts';
import type { Driver, DriverDefinition } from '../../../../src/core/storage/contract.ts';
import type { Storage } from '../../../../src/core/storage/storage.ts';
import { SnapshotError, throwIfAborted } from '../../../../src/errors.ts';
import { catalogIn } from './simulated-cluster.ts';
import { STEP_MS } from './time.ts';

interface StoredBytes {
  readonly bytes: Buffer;
  readonly modifiedAt: Date;
  /** This is false if another program or a clone has stored the file, or if it is a safety snapshot. */
  readonly isOurs?: boolean;
}

/** The files of a bucket or disk, by key. */
export type Objects = Map<string, StoredBytes>;

/** One process's access to a bucket or to the disk of its host. */
export interface DestinationAccess {
  readonly objects: Objects;
  /** This is false if the process is the daemon of a clone. */
  readonly isOurs: boolean;
  /** Returns the destination's current fault, such as `full`, if it has one. */
  fault(): string | undefined;
  /** Whether files can no longer be read after a day. */
  hasArchiveTier(): boolean;
  /** Called when a manifest was stored, which makes its snapshot visible. */
  onManifest(manifest: Manifest): void;
  /** Called when retention has stored a catalog. */
  onRetention(): void;
  /** Called before a snapshot is deleted. */
  onDelete(name: string): void;
  /** Returns whether the process was killed. It then cannot change anything. */
  isDead(): boolean;
}

const keys = {
  where: defineKey('text', 'A name in the simulation.', { required: true }),
} as const satisfies KeyDefinitions;

/** Returns the simulated drivers: `aws_storage` for buckets, and `local_storage` for disks. */
export function simulatedDrivers(
  accessTo: (where: string) => DestinationAccess,
): readonly DriverDefinition[] {
  return ['aws', 'local'].map((kind) => {
    const definition: DriverDefinition<typeof keys> = {
      kind,
      block: `${kind}_storage`,
      ...(kind === 'local' && { isLocal: true }),
      keys,
      ...(kind === 'local' && { isLocal: true, usesHostClock: true }),
      location: ({ where }) => [where],
      open: async ({ where = '' }) => driverOf(where, accessTo(where)),
    };
    return definition as unknown as DriverDefinition;
  });
}

function driverOf(where: string, destination: DestinationAccess): Driver {
  const { objects } = destination;
  // A cramped destination has room for each snapshot, but only for its catalog after another snapshot was
  // deleted.
  let hasFreedSpace = false;
  return {
    // The timeout is long while uploads crawl, because a real upload continues as long as it makes progress.
    get idleTimeoutMs() {
      return destination.fault() === 'crawls' ? DAY_MS : MINUTE_MS;
    },
    locate: (key) => `${where}/${key}`,
    async put(key, source, { replaces }, signal) {
      await applyFault(destination, signal);
      if (destination.fault() === 'full') throw new SnapshotError('storage_no_space', 'full');
      if (destination.fault() === 'read-only') throw new SnapshotError('storage_denied', 'denied');
      const isCatalog = key.startsWith('manifests/catalog-');
      if (destination.fault() === 'cramped' && isCatalog && !hasFreedSpace)
        throw new SnapshotError('storage_no_space', 'full');
      if (key.endsWith('.snap')) hasFreedSpace = false;
      const chunks: Buffer[] = [];
      for await (const chunk of source) chunks.push(Buffer.from(chunk));
      while (destination.fault() === 'crawls' && key.endsWith('.snap') && !signal.aborted)
        await pause(STEP_MS, signal);
      await applyFault(destination, signal);
      if (objects.has(key) && !replaces) throw new SnapshotError('storage_exists', 'exists already');
      const bytes = Buffer.concat(chunks);
      const previousCatalog = isCatalog ? catalogIn(objects) : undefined;
      objects.set(key, { bytes, modifiedAt: new Date(), isOurs: destination.isOurs });
      if (key.endsWith('.snap.json')) publish(JSON.parse(`${bytes}`), destination);
      if (isCatalog && !isAcceptance(JSON.parse(`${bytes}`), previousCatalog)) destination.onRetention();
    },
    async *list(prefix, signal) {
      await applyFault(destination, signal);
      for (const [name, { bytes, modifiedAt }] of objects)
        if (name.startsWith(prefix) && !name.includes('/', prefix.length))
          yield { name, size: bytes.length, modifiedAt };
    },
    async *read(key, signal) {
      await applyReadFault(destination, signal);
      const object = objects.get(key);
      if (!object) throw new SnapshotError('not_found', 'not there');
      if (isArchived(object, destination)) throw new SnapshotError('object_cold', 'in an archive tier');
      yield object.bytes;
    },
    async stat(key, signal) {
      await applyReadFault(destination, signal);
      const object = objects.get(key);
      return object && { size: object.bytes.length, modifiedAt: object.modifiedAt };
    },
    async delete(key, signal) {
      await applyFault(destination, signal);
      if (key.endsWith('.snap')) {
        destination.onDelete(key);
        hasFreedSpace = true;
      }
      objects.delete(key);
    },
    close: () => undefined,
  };
}

/** Reports a new snapshot. A safety snapshot does not count for the schedule, and displaces no other one. */
function publish(manifest: Manifest, destination: DestinationAccess): void {
  const { objects } = destination;
  const snapshot = objects.get(manifest.name);
  if (snapshot && manifest.reason === 'before a restore')
    objects.set(manifest.name, { ...snapshot, isOurs: false });
  destination.onManifest(manifest);
}

/** Whether `accept` has stored this catalog. */
function isAcceptance(catalog: Catalog, previous: Catalog | undefined): boolean {
  const fields = ['missing_accepted_at', 'deletion_accepted_at'] as const;
  return fields.some((field) => catalog[field] !== (previous?.[field] ?? null));
}

function isArchived({ modifiedAt }: StoredBytes, destination: DestinationAccess): boolean {
  return destination.hasArchiveTier() && Date.now() - modifiedAt.getTime() > DAY_MS;
}

/** Applies the current fault to a request. */
async function applyFault(destination: DestinationAccess, signal: AbortSignal): Promise<void> {
  const fault = destination.fault();
  if (fault === 'slow') await pause(10_000, signal);
  if (fault === 'hangs') await pause(DAY_MS, signal);
  throwIfAborted(signal);
  if (destination.isDead()) throw new SnapshotError('stopped', 'killed');
  if (fault === 'refuses') throw new SnapshotError('storage_denied', 'denied');
  if (fault === 'down') throw new SnapshotError('storage_unavailable', 'down');
}

/**
 * Applies the current fault to a read. Credentials can have permission to put, list and delete, but not to
 * read.
 */
async function applyReadFault(destination: DestinationAccess, signal: AbortSignal): Promise<void> {
  await applyFault(destination, signal);
  if (destination.fault() === 'unreadable') throw new SnapshotError('storage_denied', 'denied');
}

/** Skips the timeouts of healthy listings, which would take most of this test's time. */
export function skipTimeouts(storage: Storage, destination: DestinationAccess): void {
  const { objects, fault, isDead } = destination;
  const { list, read } = storage;
  const isHealthy = () => !fault() && !isDead();
  storage.list = async function* (prefix, signal) {
    if (!isHealthy()) return yield* list.call(storage, prefix, signal);
    for (const [name, { bytes, modifiedAt }] of objects)
      if (name.startsWith(prefix) && !name.includes('/', prefix.length))
        yield { key: name as ObjectKey, size: bytes.length, modifiedAt };
  };
  storage.read = async function* (key, signal) {
    const object = isHealthy() && objects.get(key);
    if (object && !isArchived(object, destination)) yield object.bytes;
    else yield* read.call(storage, key, signal);
  };
}
