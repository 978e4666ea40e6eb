// A *manifest* is a JSON file that describes a verified snapshot and its origin. It is written once, after
// its snapshot, and is identical at every destination. Its field names are public, and documented in
// docs/manifest.md.

import * as v from 'valibot';
import { Count, type Parsed, Timestamp } from '../../base/schema.ts';
import { DAY_MS } from '../../base/units.ts';
import type { ArchiveSummary } from './archive/archive.ts';
import { MAX_MOUNTS, SUSPICION_REASONS } from './archive/archive-contents.ts';
import type { EngineData } from './archive/engine-counter.ts';
import {
  DisplayText,
  ExactText,
  HostName,
  Id,
  orNull,
  parseRecord,
  Sha256,
  toWord,
  truncatedList,
  Word,
} from './record-fields.ts';

/** A manifest that is larger than this is not read. A typical manifest has 1 to 2 kB. */
export const MAX_MANIFEST_BYTES = 1024 * 1024;

/**
 * A reason why a snapshot is suspicious. Only known reasons are shown, because a forged manifest could
 * contain any sentence.
 */
const Suspicion = v.pipe(
  v.string(),
  v.transform((reason) => (SUSPICION_REASONS.includes(reason) ? reason : 'unusual contents')),
);

const ShareCount = v.pipe(Count, v.maxValue(255));

/** The canary must have this value after a restore. */
const CanarySchema = v.object({
  mount: ExactText,
  path: ExactText,
  namespace: orNull(ExactText),
  kv_version: v.picklist([1, 2]),
  /** The time of the write in Unix seconds, as a string. */
  value: v.pipe(v.string(), v.regex(/^\d{1,15}$/)),
  round_id: Word,
  written_at: Timestamp,
});

/**
 * The UUID of a secrets engine. Names such as `toString` are refused: every object inherits them, so a forged
 * engine with that UUID would seem to be in every other manifest.
 */
const EngineId = v.pipe(
  v.string(),
  v.regex(/^[\w-]{1,64}$/),
  v.check((uuid) => !(uuid in Object.prototype)),
);

/**
 * An object with a value for each secrets engine, by its UUID. A missing field is read as an empty object.
 */
function byEngine<Value extends v.GenericSchema>(value: Value) {
  return v.nullish(v.pipe(v.record(EngineId, value), v.maxEntries(MAX_MOUNTS)), {});
}

const EngineDataSchema = v.object({
  type: v.picklist(['kv-v1', 'kv-v2', 'cubbyhole', 'other']),
  count: Count,
});

/** A secrets engine, as `sys/mounts` describes it. Its path includes its namespace. */
export interface MountedEngine {
  readonly uuid: string;
  readonly path: string;
  /** The beginning of `path` that is the namespace, such as `team/`. It is empty for the root namespace. */
  readonly namespace: string;
  readonly type: string;
}

/**
 * This note in a manifest tells drills to expect no canary. When `restore` or `recover` takes a snapshot
 * without the daemon, it writes no canary.
 */
export const NO_CANARY_NOTE = 'no canary: saved by a recovery';

/** Signed manifests cannot be rewritten, so the note is a value of the format: never reword it. */
export function isSavedByRecovery({ notes }: Manifest): boolean {
  return notes.includes(NO_CANARY_NOTE);
}

export const MAX_GAPS = 20;
const MAX_UNKNOWN_CONTENTS = 5;

/** What Vault reports about its cluster. */
const ClusterFactsSchema = v.object({
  cluster_id: Id,
  cluster_name: DisplayText,
  product: v.picklist(['vault', 'openbao']),
  server_version: Word,
  seal_type: Word,
  seal_shares: ShareCount,
  seal_threshold: ShareCount,
});
export type ClusterFacts = Parsed<typeof ClusterFactsSchema>;

export const ManifestSchema = v.object({
  format: v.literal(1),
  /** The file name of the snapshot. */
  name: v.pipe(v.string(), v.regex(/^\w[\w.=+@:-]{0,250}$/)),
  /**
   * Why the snapshot was taken. `after a restore` is the record of a restore that the cluster has applied.
   * `keep.also` then names the restored snapshot.
   */
  reason: v.picklist(['schedule', 'on request', 'before a restore', 'after a restore']),
  /**
   * Retention keeps this snapshot until the time in `until`, together with the snapshots that `also` names.
   * If the field is null, only the setting `retain` decides.
   */
  keep: orNull(v.object({ until: Timestamp, also: truncatedList(Id) })),
  /** The time right before the snapshot was requested from Vault, in UTC. */
  taken_at: Timestamp,
  gaps: truncatedList(v.object({ from: Timestamp, to: Timestamp }), MAX_GAPS),
  /** The host that took the snapshot. */
  node: HostName,
  /** The leader's URL, if a standby has fetched the snapshot from there. Such a snapshot has no canary. */
  stands_in_for: v.optional(Id),
  /** Whether a command has taken the snapshot by itself, which is no sign that scheduled snapshots work. */
  without_daemon: v.optional(v.literal(true)),
  ...ClusterFactsSchema.entries,
  /**
   * Snapshots with the same fingerprint need the same unseal keys. The fingerprint is a hash of the encrypted
   * root key, and is null if the archive does not have that record.
   */
  seal_fingerprint: orNull(Sha256),
  /** A hash that identifies the KMS key. It is null without auto-unseal. */
  kms_fingerprint: orNull(Sha256),
  raft_index: Count,
  raft_term: Count,
  raft_servers: truncatedList(
    v.object({ id: DisplayText, voter: v.boolean(), address: v.optional(DisplayText) }),
  ),
  /** The size of the archive as Vault sent it. */
  archive_bytes: Count,
  archive_sha256: Sha256,
  /** The size of the stored file. It differs from `archive_bytes` if the snapshot is encrypted. */
  stored_bytes: Count,
  stored_sha256: Sha256,
  /** The age public keys that the snapshot is encrypted to. The list is empty if it is not encrypted. */
  recipients: truncatedList(v.pipe(v.string(), v.regex(/^age1[a-z0-9]{1,5000}$/i))),
  canary: orNull(CanarySchema),
  /** The number of records in each secrets engine, without transient ones such as certificates. */
  records: byEngine(Count),
  /**
   * The type of each secrets engine, and how much data it has. An engine of type `other` is left out if its
   * count equals that in `records`. The field is null with `unknown_contents`.
   */
  engines: orNull(byEngine(EngineDataSchema)),
  /**
   * The path of each secrets engine, because Vault forgets it when the engine is disabled. This is empty if
   * the token cannot read `sys/mounts`.
   */
  mounts: byEngine(Id),
  /** The namespace with which a path in `mounts` begins. The field is absent if no engine is in a namespace. */
  namespaces: v.optional(v.pipe(v.record(EngineId, Id), v.maxEntries(MAX_MOUNTS))),
  /** The UUIDs of the transit engines in `mounts`. The field is absent if `mounts` is empty. */
  transit_engines: v.optional(truncatedList(EngineId, MAX_MOUNTS)),
  /**
   * What is unusual about the archive. If the list is not empty, retention neither counts nor deletes the
   * snapshot.
   */
  suspicious: truncatedList(Suspicion, SUSPICION_REASONS.length),
  /**
   * The files in the archive that the daemon did not understand, because a newer server has written them.
   * Their checksums were verified, but the contents of the snapshot were not checked. Usually, the field is
   * absent.
   */
  unknown_contents: v.optional(truncatedList(Word, MAX_UNKNOWN_CONTENTS)),
  /** Remarks for people: what happened during the snapshot, or why there is no canary. */
  notes: truncatedList(DisplayText),
});

export type Manifest = Parsed<typeof ManifestSchema>;

export type StoredFile = Pick<Manifest, 'name' | 'recipients' | 'stored_bytes' | 'stored_sha256'>;

/** The fields that only the run that took the snapshot knows. */
type RunFields = StoredFile &
  Pick<Manifest, 'reason' | 'taken_at' | 'node'> &
  Partial<Pick<Manifest, 'canary' | 'notes' | 'gaps' | 'keep' | 'stands_in_for' | 'without_daemon'>>;

/**
 * Returns the fields that can be read from the archive itself. The seal's fields are left out if the server
 * has encrypted its seal configuration.
 */
export function manifestFieldsOf({ meta, seal, ...summary }: ArchiveSummary) {
  return {
    archive_bytes: summary.bytes,
    archive_sha256: summary.sha256,
    raft_index: meta.index,
    raft_term: meta.term,
    seal_fingerprint: summary.sealFingerprint ?? null,
    ...(seal && { seal_type: seal.type, seal_shares: seal.shares, seal_threshold: seal.threshold }),
  };
}

/**
 * Builds a manifest, and validates it with the schema that is also used to read it. Otherwise, an invalid
 * manifest could be stored, and its snapshot would later be reported as suspicious.
 */
export function makeManifest(
  runFields: RunFields,
  facts: ClusterFacts,
  summary: ArchiveSummary,
  mounted: readonly MountedEngine[] = [],
): Manifest {
  // Both Vault's API (`facts`) and the archive can describe the seal. The archive wins, because the seal can
  // have changed since the API was asked.
  const clusterFields = { ...facts, ...manifestFieldsOf(summary) };
  const runFieldsWithDefaults = {
    keep: null,
    canary: null,
    gaps: [],
    notes: [],
    ...runFields,
  };
  const manifest: Manifest = {
    format: 1,
    ...clusterFields,
    kms_fingerprint: summary.kmsFingerprint ?? null,
    raft_servers: summary.meta.servers,
    suspicious: summary.suspicious,
    ...describeEngines(summary, mounted),
    // The counts might lack data that has moved, which would look like a mass deletion.
    ...(summary.unknownContents.size > 0 && {
      unknown_contents: [...summary.unknownContents],
      records: {},
      engines: null,
    }),
    ...runFieldsWithDefaults,
  };

  // Replace the characters that the schema refuses, such as spaces. Custom builds of the server have versions
  // such as `1.21.0 (acme)`.
  const { server_version, seal_type } = manifest;
  return parseRecord(ManifestSchema, {
    ...manifest,
    server_version: toWord(server_version),
    seal_type: toWord(seal_type),
  });
}

function describeEngines(
  summary: ArchiveSummary,
  mounted: readonly MountedEngine[],
): Pick<Manifest, 'records' | 'engines' | 'mounts' | 'namespaces' | 'transit_engines'> {
  const mountTypes = new Map(mounted.map(({ uuid, type }) => [uuid, type]));
  const records: Record<string, number> = {};
  const engines: Record<string, EngineData> = {};
  for (const [uuid, counter] of summary.engines) {
    records[uuid] = counter.records;
    const data = counter.describe(mountTypes.get(uuid));
    if (data.type !== 'other' || data.count !== counter.records) engines[uuid] = data;
  }
  const validMounts = mounted.filter(({ path }) => v.is(Id, path)).slice(0, MAX_MOUNTS);
  const mounts = Object.fromEntries(validMounts.map(({ uuid, path }) => [uuid, path]));
  const namespaces = validMounts.flatMap(({ uuid, namespace }) => (namespace ? [[uuid, namespace]] : []));
  const transitEngines = validMounts.filter(({ type }) => type === 'transit').map(({ uuid }) => uuid);
  return {
    records,
    engines,
    mounts,
    ...(namespaces.length > 0 && { namespaces: Object.fromEntries(namespaces) }),
    ...(validMounts.length > 0 && { transit_engines: transitEngines }),
  };
}

/** Asks retention to keep a new snapshot for this long, and also the snapshots with these names. */
export interface KeepRequest {
  readonly ms: number;
  readonly also: readonly string[];
}

/** What a command asks the manifest of a new snapshot to record. */
export interface ManualSnapshot {
  readonly reason: Manifest['reason'];
  readonly keep: KeepRequest;
}

/** A snapshot is kept for a century at most, because a time after the year 9999 could not be read back. */
const MAX_KEEP_MS = 36_500 * DAY_MS;

export function toKeepField(takenAt: Date, request: KeepRequest | undefined): Manifest['keep'] {
  if (!request?.ms) return null;
  const until = new Date(takenAt.getTime() + Math.min(request.ms, MAX_KEEP_MS)).toISOString();
  return { until, also: request.also.filter((name) => v.is(Id, name)) };
}

export function renderManifest(fields: object): Buffer {
  return Buffer.from(`${JSON.stringify(fields, null, 2)}\n`);
}
