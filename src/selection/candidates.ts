// A snapshot can have a *copy* at each destination, and each copy that a recovery can try is a *candidate*.
// This file makes candidates from a listing, from a name, and from the path of a file.

import { createReadStream } from 'node:fs';
import { readFile, stat } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { ignoreMissing, isFileSystemError } from '../base/file-system.ts';
import { joinKey } from '../base/object-key.ts';
import type { Destination } from '../core/cluster/cluster.ts';
import { MAX_MANIFEST_BYTES, type Manifest, ManifestSchema } from '../core/snapshot/manifest.ts';
import { takenAt } from '../core/snapshot/name.ts';
import { parseFields, parseRecord } from '../core/snapshot/record-fields.ts';
import type { Signatures } from '../core/snapshot/signature.ts';
import { type StoredSnapshot, summarizeManifest } from '../core/snapshot/stored-snapshot.ts';
import { judgeTrust, type Trust } from '../core/snapshot/trust.ts';
import { readManifest, type SnapshotFolder } from '../core/storage/snapshots/folder.ts';
import { ignoreCodes, reasonOf, SnapshotError, throwIfAborted } from '../errors.ts';

/** Says which snapshot the operator wants. An empty selector means the latest snapshot. */
export interface SnapshotSelector {
  /** The name of a snapshot, or the path of a file. Only a path contains a slash. */
  readonly snapshot?: string | undefined;
  readonly before?: Date | undefined;
}

export interface Manifests {
  /**
   * The snapshot's manifest, if it is trusted. Without a trusted manifest, nothing proves that the snapshot
   * was ever verified.
   */
  readonly manifest: Manifest | undefined;
  /**
   * The manifest, even if it lacks a trusted signature. An attacker could have written it, so its contents
   * can be a reason to refuse the snapshot, but never a reason to accept the snapshot.
   */
  readonly claim: Manifest | undefined;
}

/** One copy of a snapshot that a recovery can try: an object at a destination, or a file on this host. */
export interface Candidate {
  readonly name: string;
  /**
   * The destination that has this copy. It is undefined for a file that the operator has named by its path.
   */
  readonly destination: Destination | undefined;
  readonly takenAt: Date | undefined;
  readonly size: number;
  readonly trust: Trust;
  /** The ID of the cluster, if there is a trusted manifest. */
  readonly clusterId?: string | undefined;
  readManifests(signal: AbortSignal): Promise<Manifests>;
  read(signal: AbortSignal): AsyncIterable<Uint8Array>;
}

/** Whether the copy lacks a signature that its destination requires, as those of an earlier backup tool do. */
export function isUnsigned({ trust }: Pick<Candidate, 'trust'>): boolean {
  return trust === 'unsigned';
}

/**
 * Finds the snapshot with this name, even if it lacks a manifest or a signature. Returns undefined if it is
 * not there.
 */
export async function findNamed(
  destination: Destination,
  name: string,
  signal: AbortSignal,
): Promise<Candidate | undefined> {
  const { storage, prefix } = destination;
  const key = joinKey(prefix, name);
  const object = await storage.stat(key, signal);
  if (!object) return undefined;

  const manifest = await findManifest(destination, name, signal);
  const claim = manifest ?? (await findManifest({ ...destination, signatures: undefined }, name, signal));
  const read = (reading: AbortSignal) => storage.read(key, reading);
  return {
    name,
    destination,
    size: object.size,
    read,
    ...describeNamed(name, { manifest, claim }, destination.signatures),
  };
}

function describeNamed(name: string, manifests: Manifests, signatures: Signatures | undefined) {
  const { manifest } = manifests;
  return {
    takenAt: manifest ? new Date(manifest.taken_at) : takenAt(basename(name)),
    trust: judgeTrust({ signatures, manifest }),
    clusterId: manifest?.cluster_id,
    readManifests: async () => manifests,
  };
}

export function toCandidate(
  destination: Destination,
  { name, manifest: listedManifest, taken_at, size }: StoredSnapshot,
): Candidate {
  const { storage, prefix, signatures } = destination;
  return {
    name,
    destination,
    takenAt: listedManifest ? new Date(taken_at) : takenAt(name),
    size,
    trust: judgeTrust({ signatures, manifest: listedManifest }),
    clusterId: listedManifest?.cluster_id,
    async readManifests(signal) {
      if (listedManifest === undefined) return { manifest: undefined, claim: undefined };
      const manifest = await findManifest(destination, name, signal);
      // The snapshot was chosen because of the manifest in the listing. An attacker with write access could
      // have replaced that manifest since, so check that it is still the same.
      if (manifest && isDeepStrictEqual(summarizeManifest(manifest), listedManifest))
        return { manifest, claim: manifest };
      throw new SnapshotError('storage_mismatch', 'the manifest was replaced while it was read');
    },
    read: (signal) => storage.read(joinKey(prefix, name), signal),
  };
}

/** Reads the manifest of a snapshot. Returns undefined if it is missing, invalid or not trusted. */
async function findManifest(
  folder: SnapshotFolder,
  name: string,
  signal: AbortSignal,
): Promise<Manifest | undefined> {
  const reading = readManifest(folder, name, signal);
  return (await ignoreCodes(reading, 'not_found', 'unsigned', 'storage_mismatch'))?.manifest;
}

const CHUNK_BYTES = 256 * 1024;

/**
 * Returns a snapshot file on this host as a candidate for a recovery. Its manifest is expected in
 * `manifests/` next to the file, which is where a local destination stores it. With `signatures`, only a
 * signed manifest is trusted.
 */
export async function openArchiveFile(path: string, signatures?: Signatures): Promise<Candidate> {
  const { size } = await stat(path).catch(rethrowWithPath(path));
  const manifestPath = join(dirname(path), 'manifests', `${basename(path)}.json`);
  const manifests = await readManifestFile(manifestPath, signatures).catch(rethrowWithPath(manifestPath));
  async function* read(signal: AbortSignal): AsyncGenerator<Uint8Array, void, undefined> {
    try {
      yield* createReadStream(path, { highWaterMark: CHUNK_BYTES, signal });
    } catch (error) {
      throwIfAborted(signal);
      rethrowWithPath(path)(error);
    }
  }
  return { name: path, destination: undefined, size, read, ...describeNamed(path, manifests, signatures) };
}

async function readManifestFile(path: string, signatures: Signatures | undefined): Promise<Manifests> {
  const stats = await ignoreMissing(stat(path));
  if (stats === undefined) return { manifest: undefined, claim: undefined };
  if (stats.size > MAX_MANIFEST_BYTES) throw new SnapshotError('storage_mismatch', 'is too large');
  const bytes = await readFile(path);
  const claim = parseRecord(ManifestSchema, parseFields(bytes));
  if (!signatures) return { manifest: claim, claim };
  const signed = await ignoreCodes(signatures.verify('manifest', bytes), 'unsigned', 'storage_mismatch');
  return { manifest: signed && parseRecord(ManifestSchema, signed), claim };
}

function rethrowWithPath(path: string): (error: unknown) => never {
  return (error) => {
    if (error instanceof SnapshotError) throw error.about(path);
    if (!isFileSystemError(error)) throw error;
    const code = error.code === 'ENOENT' ? 'not_found' : 'storage_failed';
    throw new SnapshotError(code, reasonOf(error), {
      subject: path,
      cause: error,
      advice: 'check that the file exists and is readable, and that its disk is healthy',
    });
  };
}
