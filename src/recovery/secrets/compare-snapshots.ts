// Compares the contents of two snapshots, for the `diff` command. It shows names and numbers, never values.
// To detect a change, it compares *fingerprints*, which are short hashes of the items.

import { getHeapStatistics } from 'node:v8';
import { writeAuditLog } from '../../base/host-log.ts';
import { type OnRecord, readValue } from '../../core/snapshot/archive/archive-contents.ts';
import { damagedArchiveError } from '../../core/snapshot/archive/damaged-archive-error.ts';
import { SnapshotError } from '../../errors.ts';
import { readRecords, type Snapshot } from '../../selection/read-snapshot.ts';
import type { SealedArchive } from '../barrier/barrier.ts';
import { findSealedNamespace } from '../barrier/sealed-namespaces.ts';
import { fingerprintOf, SecretReader } from '../barrier/secret-reader.ts';
import type { Recovery } from '../recovery.ts';
import { unlockSnapshot } from '../unlock.ts';
import { openAuthentic } from './read-secrets.ts';

export type SnapshotContents = Awaited<ReturnType<typeof readSnapshotContents>>;

export interface Change {
  readonly path: string;
  readonly change: 'added' | 'removed' | 'changed';
  /** If `path` is a folder, this is the number of items in it that have this change. */
  readonly count?: number;
}

/**
 * Matches the storage key of a policy, and captures the UUID of its namespace and its name. Storage keys are
 * not encrypted.
 */
const POLICY_KEY = /^(?:namespaces\/([^/]+)\/)?sys\/policy\/(.+)$/s;
/**
 * Matches the storage key of a role, a user or a group, which most auth methods and secrets engines have. It
 * captures the mount's folder, the mount's UUID and the rest.
 */
const ROLE_KEY = /^(?:namespaces\/[^/]+\/)?((?:auth|logical)\/([^/]+)\/)((?:role|user|group)s?\/.+)$/s;

/**
 * Limits the memory for the names of policies and roles. This is enough for a million of them. The limit is needed
 * because these names are not encrypted, and a forged archive of only two megabytes can contain many more.
 */
const MAX_PLAIN_NAME_BYTES = 256 * 1024 * 1024;
/**
 * The decrypted names of one snapshot can use this part of the heap. Two snapshots are in memory, and so are their
 * differences. The size of the heap depends on the memory of the host or the container.
 */
const HEAP_SHARE_FOR_SECRETS = 1 / 3;
/** The memory that an entry of a map needs in addition to its name. */
const ENTRY_OVERHEAD_BYTES = 150;

/**
 * Reads the names and fingerprints (short hashes) of all items in a snapshot, and the number of records in
 * each engine.
 *
 * Without unseal keys, the result is limited: it has no secrets, and mounts appear by UUID instead of by
 * path. A policy then also counts as changed if the same text was saved again. A namespace with its own seal
 * has these limits even with the cluster's keys.
 */
export async function readSnapshotContents(recovery: Recovery, verified: Snapshot) {
  const { unseal } = recovery;
  const hasKeys = unseal.keys.length > 0;
  const reader = createNameReader(recovery, verified.name);
  await readRecords(recovery, verified, reader);
  const snapshot = await unlockSnapshot(recovery, verified);
  if (hasKeys) openAuthentic(snapshot, unseal.keys);
  const { items, roles, policies } = reader;
  const { mounts, namespaces, sealedNamespaces } = reader.secrets;

  // A policy that was decrypted is already in `items`. Add the remaining policies with the fingerprint of
  // their encrypted record.
  for (const [key, fingerprint] of policies) {
    const [, uuid = '', policy] = POLICY_KEY.exec(key)!;
    const namespace = namespaces.get(uuid);
    const isDecrypted = hasKeys && namespace !== undefined && !sealedNamespaces.includes(namespace);
    if (!isDecrypted)
      items.set(`${namespace ?? `namespaces/${uuid}/`}sys/policies/acl/${policy}`, fingerprint);
  }
  for (const [key, fingerprint] of roles) {
    const [, folder = '', uuid = '', role] = ROLE_KEY.exec(key)!;
    items.set(`${mounts.get(uuid) ?? folder}${role}`, fingerprint);
  }

  // For KV, these counts include the old versions of secrets. Without unseal keys, an additional version is the
  // only sign that a secret has changed. Other engines are counted as in the alert about a mass deletion.
  const records = new Map<string, number>();
  for (const [uuid, counter] of snapshot.summary.engines) {
    const { type, count } = counter.describe();
    records.set(mounts.get(uuid) ?? `logical/${uuid}/`, type === 'other' ? count : counter.records);
  }
  return { snapshot, items, records, namespaces: [...namespaces.values()], sealedNamespaces };
}

function createNameReader({ unseal, host }: Recovery, snapshotName: string) {
  const hasKeys = unseal.keys.length > 0;
  if (hasKeys) writeAuditLog(`reads the names of all secrets from ${snapshotName}`, host);

  /** The fingerprints of the decrypted items, by path. */
  const items = new Map<string, string>();
  // `roles` and `policies` have the fingerprints of encrypted records, by storage key.
  const roles = new Map<string, string>();
  const policies = new Map<string, string>();
  const addPlain = limitNames(MAX_PLAIN_NAME_BYTES, () =>
    damagedArchiveError('has too many names to compare'),
  );
  const addDecrypted = limitNames(
    HEAP_SHARE_FOR_SECRETS * getHeapStatistics().heap_size_limit,
    lackOfMemoryError,
  );

  const secrets = new SecretReader({
    unseal,
    paths: [''],
    onName: (path, fingerprint) => addDecrypted(items, path, fingerprint),
  });
  const onRecord: OnRecord = (key, record, archive) => {
    if (hasKeys) secrets.onRecord(key, record, archive);
    if (POLICY_KEY.test(key)) addPlain(policies, key, fingerprintOf(readValue(record)));
    else if (ROLE_KEY.test(key)) addPlain(roles, key, fingerprintOf(readValue(record)));
  };
  const finish = (archive: SealedArchive) => hasKeys && secrets.finish(archive);
  return { items, roles, policies, secrets, onRecord, finish };
}

/** Returns a function that adds a name to a map, and throws once all its names need more than `maxBytes`. */
function limitNames(maxBytes: number, makeError: () => SnapshotError) {
  let usedBytes = 0;
  return (fingerprints: Map<string, string>, name: string, fingerprint: string) => {
    // If the reader needs a second pass, it reports the same names again.
    if (!fingerprints.has(name)) usedBytes += name.length + ENTRY_OVERHEAD_BYTES;
    if (usedBytes > maxBytes) throw makeError();
    fingerprints.set(name, fingerprint);
  };
}

function lackOfMemoryError(): SnapshotError {
  return new SnapshotError('failed', 'not enough memory to compare this many secrets', {
    advice: 'run this on a host or in a container with more memory',
  });
}

export function compareItems(before: SnapshotContents, after: SnapshotContents): readonly Change[] {
  const changes: Change[] = [];
  for (const [path, oldFingerprint] of before.items) {
    const newFingerprint = after.items.get(path);
    if (newFingerprint !== oldFingerprint)
      changes.push({ path, change: newFingerprint === undefined ? 'removed' : 'changed' });
  }
  for (const path of after.items.keys()) if (!before.items.has(path)) changes.push({ path, change: 'added' });
  const comparable = changes.filter(
    ({ path }) => !isOnlySealedIn(before, after, path) && !isOnlySealedIn(after, before, path),
  );
  return comparable.sort((a, b) => (a.path < b.path ? -1 : 1));
}

/**
 * Whether the path is in a namespace that has its own seal in the snapshot `contents`, but not in the
 * snapshot `counterpart`. Such a namespace was deleted and created again between the two snapshots. Its
 * secrets are only visible in the snapshot without the seal, so they cannot be compared.
 */
function isOnlySealedIn(contents: SnapshotContents, counterpart: SnapshotContents, path: string): boolean {
  const namespace = findSealedNamespace(contents.sealedNamespaces, path);
  if (namespace === undefined || !counterpart.namespaces.includes(namespace)) return false;
  return findSealedNamespace(counterpart.sealedNamespaces, path) === undefined;
}

/** Limits how deep changes are grouped by folder, because a forged path can be thousands of folders deep. */
const MAX_FOLDER_DEPTH = 10;

/**
 * Merges the changes in each folder into a single row with a count, beginning with the deepest folders. It
 * stops when at most `maxRows` rows remain, or when it has merged the top-level folders.
 */
export function groupByFolder(changes: readonly Change[], maxRows: number): readonly Change[] {
  let maxDepth = 0;
  for (const { path } of changes)
    maxDepth = Math.max(maxDepth, path.split('/', MAX_FOLDER_DEPTH + 1).length - 1);

  let grouped = changes;
  for (let depth = maxDepth; depth > 0 && grouped.length > maxRows; depth -= 1)
    grouped = groupAtDepth(grouped, depth);
  return grouped;
}

function groupAtDepth(changes: readonly Change[], depth: number): readonly Change[] {
  const folderOf = (path: string) => {
    const parts = path.split('/', depth + 1);
    return parts.length > depth ? `${parts.slice(0, depth).join('/')}/` : path;
  };
  const groups = Map.groupBy(changes, ({ change, path }) => `${change} ${folderOf(path)}`);
  return [...groups.values()].map((group) => {
    const first = group[0]!;
    if (group.length === 1) return first;
    let total = 0;
    for (const { count = 1 } of group) total += count;
    return { path: folderOf(first.path), change: first.change, count: total };
  });
}
