// A `StoredSnapshot` is what a listing knows about a snapshot at a destination without reading the snapshot
// itself: its size and times, its manifest, and its state, such as verified or damaged.

import * as v from 'valibot';
import { DateString, type Parsed } from '../../base/schema.ts';
import { HOUR_MS } from '../../base/units.ts';
import { hasCode, SnapshotError } from '../../errors.ts';
import { type Manifest, ManifestSchema } from './manifest.ts';

/**
 * The errors for a file that a destination lists, but refuses to send. They must not fail the whole listing,
 * because an attacker can store such a file, for example by encrypting it with their own key.
 */
export const INACCESSIBLE_FILE_CODES = ['storage_denied', 'object_cold', 'storage_misconfigured'] as const;

/** A manifest without its long parts, because there can be thousands of snapshots. */
const ManifestSummarySchema = v.object({
  ...v.omit(ManifestSchema, [
    'raft_servers',
    'recipients',
    'canary',
    'records',
    'engines',
    'mounts',
    'namespaces',
    'transit_engines',
    'notes',
  ]).entries,
  raft_nodes: v.array(v.string()),
  raft_addresses: v.array(v.string()),
});
export type ManifestSummary = Parsed<typeof ManifestSummarySchema>;

const ClassificationSchema = v.object({
  /**
   * - `verified`: the snapshot has a trusted manifest and the size that the manifest names, and no damage is
   *   known.
   * - `unverified`: it has no trusted manifest.
   * - `unreadable`: its manifest is in an archive tier, or reading it is denied.
   * - `suspicious`: it might belong to another cluster, or an attacker might have changed it.
   * - `damaged`: it differs from the snapshot that was verified.
   */
  state: v.picklist(['verified', 'unverified', 'unreadable', 'suspicious', 'damaged']),
  /** Why the snapshot is not verified. */
  why: v.optional(v.string()),
  /**
   * Whether the manifest lacks a trusted signature. An attacker might have stored such a snapshot, so
   * retention neither counts nor deletes it.
   */
  is_unsigned: v.optional(v.literal(true)),
});
type Classification = Parsed<typeof ClassificationSchema>;

/** A listed snapshot. Its field names are public, because status and reports contain it. */
export const StoredSnapshotSchema = v.object({
  ...ClassificationSchema.entries,
  name: v.string(),
  /** When the snapshot was taken. The time is in ISO 8601 and UTC, so the strings sort by time. */
  taken_at: DateString,
  /** When the object was last written, by the destination's clock. */
  stored_at: DateString,
  size: v.number(),
  /** The manifest, if the snapshot has a trusted one. */
  manifest: v.optional(ManifestSummarySchema),
  /**
   * The modification time (`stored_at`) that the object had when it was last checked, or `never` if that is
   * unknown. If the current `stored_at` differs, the object was overwritten since, and has to be verified
   * again.
   */
  checked_at: v.optional(v.string()),
  /**
   * In a bucket with versioning, this marks an old version of an object, and says what has happened to it.
   * Only `list --deleted` shows such versions.
   */
  now: v.optional(v.picklist(['deleted', 'replaced'])),
  /** Whether this node has uploaded the snapshot. */
  is_own_upload: v.optional(v.literal(true)),
  /**
   * The cluster ID in a manifest that is not trusted. An attacker can forge this ID, so use it only to refuse
   * a snapshot, never to accept it.
   */
  claimed_cluster_id: v.optional(v.string()),
  /**
   * The sum of the sizes and modification times of the snapshot's manifest and markers. A listing only reads
   * those files again if the sum has changed.
   */
  sum: v.optional(v.number()),
});
export type StoredSnapshot = Parsed<typeof StoredSnapshotSchema>;

export function summarizeManifest(manifest: Manifest): ManifestSummary {
  const {
    raft_servers,
    recipients,
    canary,
    records,
    engines,
    mounts,
    namespaces,
    transit_engines,
    notes,
    ...summary
  } = manifest;
  return {
    ...summary,
    raft_nodes: raft_servers.map(({ id }) => id),
    raft_addresses: raft_servers.flatMap(({ address }) => address ?? []),
  };
}

/** Whether the object was written again after it was last checked. */
export function isRewritten({ stored_at, checked_at = stored_at }: StoredSnapshot): boolean {
  return checked_at !== stored_at;
}

/** What the files next to a snapshot say about it. */
export interface SnapshotFindings {
  /**
   * The manifest, or an error if it cannot be read or is not trusted. It is undefined if the snapshot has no
   * manifest.
   */
  readonly manifest: ManifestSummary | SnapshotError | undefined;
  /** A description of the damage that a later verification has found, if any. */
  readonly damage: string | undefined;
}

/**
 * Decides the state of a listed snapshot with this size. Without a `clusterId`, snapshots from any cluster
 * are accepted.
 */
export function classifySnapshot(
  size: number,
  { manifest, damage }: SnapshotFindings,
  clusterId: string | undefined,
): Classification {
  if (manifest === undefined) return { state: 'unverified', why: 'has no manifest' };
  if (manifest instanceof SnapshotError) {
    const { code, message: why } = manifest;
    if (hasCode(manifest, ...INACCESSIBLE_FILE_CODES))
      return damage === undefined ? { state: 'unreadable', why } : { state: 'damaged', why: damage };
    return code === 'unsigned'
      ? { state: 'unverified', why, is_unsigned: true }
      : { state: 'suspicious', why };
  }

  const { cluster_id, stored_bytes, suspicious } = manifest;
  if (clusterId !== undefined && cluster_id !== clusterId)
    return { state: 'suspicious', why: `belongs to another cluster, ${cluster_id}` };
  if (suspicious.length > 0) return { state: 'suspicious', why: suspicious.join(', ') };
  if (size !== stored_bytes)
    return { state: 'damaged', why: `has ${size} bytes, but ${stored_bytes} according to its manifest` };
  return damage === undefined ? { state: 'verified' } : { state: 'damaged', why: damage };
}

/**
 * Whether the snapshot was stored within an hour of being taken. Otherwise, it is a later copy, or forged.
 */
export function wasStoredPromptly({ taken_at, stored_at }: StoredSnapshot): boolean {
  return Math.abs(Date.parse(stored_at) - Date.parse(taken_at)) <= HOUR_MS;
}

/** The clocks of two nodes are assumed to differ by no more than this. */
export const MAX_CLOCK_SKEW_MS = 300_000;

/**
 * Returns the latest verified snapshot. Ignores safety snapshots, because they have the data that an operator
 * wanted to replace. Also ignores snapshots with a time in the future, which would hide
 * that no recent snapshot exists.
 */
export function latestVerified(
  latestFirst: readonly StoredSnapshot[],
  now: Date,
): StoredSnapshot | undefined {
  return latestFirst.find((snapshot) => isVerifiedRegularSnapshot(snapshot) && !isInFuture(snapshot, now));
}

export function isVerifiedRegularSnapshot(snapshot: StoredSnapshot): boolean {
  return snapshot.state === 'verified' && !isSafetySnapshot(snapshot);
}

/**
 * Whether the snapshot differs from its manifest. Usually, its state is then `damaged`. If all snapshots use
 * one static name, the state is only `unverified`. There, a mismatch is normal for a moment, because each run
 * overwrites the snapshot first and its manifest afterwards.
 */
export function differsFromManifest({ state, manifest }: StoredSnapshot): boolean {
  return state === 'damaged' || (state === 'unverified' && manifest !== undefined);
}

/** Whether the snapshot is from a newer server, so that only its checksums were verified. */
export function hasUnknownContents({ manifest }: Pick<StoredSnapshot, 'manifest'>): boolean {
  return Boolean(manifest?.unknown_contents?.length);
}

/** Whether the snapshot was taken right before an attempt to restore, which might have failed. */
export function isSafetySnapshot({ manifest }: StoredSnapshot): boolean {
  return manifest?.reason === 'before a restore';
}

/** Whether a standby has taken the snapshot, either as a stand-in or for the command `snapshot`. */
export function isFromStandby({ manifest }: Pick<StoredSnapshot, 'manifest'>): boolean {
  return manifest?.stands_in_for !== undefined;
}

/** Whether a standby has taken the snapshot on its schedule, in place of the leader's daemon. */
export function isStandInSnapshot(snapshot: StoredSnapshot): boolean {
  return isFromStandby(snapshot) && snapshot.manifest?.reason === 'schedule';
}

/** Returns the snapshots with which `restore` has recorded that it succeeded, latest first. */
export function findRestores(
  listings: readonly { readonly snapshots: readonly StoredSnapshot[] }[],
  now: Date,
): readonly StoredSnapshot[] {
  const isRecord = (snapshot: StoredSnapshot) =>
    snapshot.manifest?.reason === 'after a restore' &&
    snapshot.state === 'verified' &&
    !isInFuture(snapshot, now);
  const records = listings.flatMap(({ snapshots }) => snapshots.filter(isRecord));
  return records.sort((a, b) => (a.name < b.name ? 1 : -1));
}

/**
 * Whether the snapshot's time is in the future. The cause is a wrong clock, or an attacker who wants this
 * snapshot to keep counting as the latest.
 */
export function isInFuture({ taken_at }: Pick<StoredSnapshot, 'taken_at'>, now: Date): boolean {
  return Date.parse(taken_at) > now.getTime() + MAX_CLOCK_SKEW_MS;
}

/** Whether the snapshot has no manifest, not even a manifest without a trusted signature. */
export function lacksManifest({ state, is_unsigned }: StoredSnapshot): boolean {
  return state === 'unverified' && !is_unsigned;
}

/**
 * Returns the ID of the snapshot's cluster. It can come from an untrusted manifest, so only use it to refuse
 * something.
 */
export function clusterIdOf({ manifest, claimed_cluster_id }: StoredSnapshot): string | undefined {
  return manifest?.cluster_id ?? claimed_cluster_id;
}

/**
 * Whether the snapshot's trusted manifest names another cluster. Without a `clusterId`, this is always false.
 */
export function isFromOtherCluster({ manifest }: StoredSnapshot, clusterId: string | undefined): boolean {
  return clusterId !== undefined && manifest !== undefined && manifest.cluster_id !== clusterId;
}
