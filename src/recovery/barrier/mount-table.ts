// Finds out which records of an archive belong to which secrets engine. The keys of records only contain
// UUIDs, such as `logical/<UUID>/…`. The paths that users know are in encrypted *tables* below `core/`: one
// for secrets engines, one for auth methods, and in OpenBao one for child namespaces. Each OpenBao namespace
// has its own tables, below `namespaces/<UUID>/core/`.

import * as v from 'valibot';
import { JsonObject } from '../../base/schema.ts';
import { readValue } from '../../core/snapshot/archive/archive-contents.ts';
import { damagedArchiveError } from '../../core/snapshot/archive/damaged-archive-error.ts';
import { type Barrier, unknownFormatError } from './barrier.ts';

/** Unknown fields are kept, so that a recovery notices if it has not brought them back. */
const MountEntrySchema = v.looseObject({
  uuid: v.string(),
  path: v.string(),
  type: v.string(),
  description: v.nullish(v.string()),
  options: v.nullish(v.record(v.string(), v.string())),
  config: v.nullish(JsonObject),
  local: v.nullish(v.boolean()),
  seal_wrap: v.nullish(v.boolean()),
  plugin_version: v.nullish(v.string()),
  backend_aware_uuid: v.nullish(v.string()),
  /** Vault marks an engine as tainted when it is being disabled, before it deletes the contents. */
  tainted: v.nullish(v.boolean()),
});
type MountEntry = v.InferOutput<typeof MountEntrySchema>;

/**
 * A record with mounts. Vault stores the whole table in one record, while OpenBao has one record for each
 * mount.
 */
export const MountRecordSchema = v.union([
  v.pipe(
    v.object({ entries: v.nullable(v.array(MountEntrySchema)) }),
    v.transform(({ entries }) => entries ?? []),
  ),
  v.pipe(
    MountEntrySchema,
    v.transform((entry) => [entry]),
  ),
]);

const NamespaceSchema = v.object({ uuid: v.string(), path: v.string() });

/** A secrets engine or an auth method. */
export interface Mount {
  /** The path of the mount. It includes the namespace and ends with a slash. */
  readonly path: string;
  /**
   * The beginning of `path` that is the namespace, which is empty for the root namespace. It is undefined if the
   * mount was moved later, to a path outside of the namespaces in this snapshot.
   */
  readonly namespace: string | undefined;
  /** The type of the engine or auth method. It is `kv` for all versions of KV. */
  readonly type: string;
  /**
   * The key prefix of the records of KV version 2, or undefined for other engines. During an upgrade from
   * version 1, the mount also has records without this prefix.
   */
  readonly kvV2Prefix: string | undefined;
  /** The key prefix of all records of this mount. */
  readonly prefix: string;
  /** The mount's settings, as the server stores them. */
  readonly entry: MountEntry;
}

/** What has happened to the mounts after a snapshot. Share it between snapshots, and read those latest first. */
export interface MountHistory {
  /** The latest known path of each mount, by its UUID. Of two with the same path, the later one comes first. */
  readonly laterPaths: ReadonlyMap<string, string>;
  /**
   * The UUIDs of the mounts that are hidden, because another one was moved to their path. The table adds them.
   * They stay hidden in older snapshots, whose data would be outdated.
   */
  readonly replacedMounts: Set<string>;
}

/**
 * Matches the key of a table or a seal configuration. Captures the UUID of its namespace, and which table it
 * is.
 */
const TABLE_KEY = /^(?:namespaces\/([^/]+)\/)?core\/(?:local-)?(mounts|auth|namespaces|seal-config)(?:\/|$)/;
/** This limit for all tables together is enough for 10,000 mounts. */
const MAX_TABLE_BYTES = 16 * 1024 * 1024;

export type MountLookup = Pick<MountTable, 'mounts' | 'findReadableNamespace'>;

/**
 * Collects the mounts and namespaces of an archive. For each namespace, call `add` with its records, then
 * `open`.
 */
export class MountTable {
  /** The mounts by the key prefix of their records. One that was moved later has its new path. */
  readonly mounts = new Map<string, Mount>();
  /** The paths that the mounts had when the snapshot was taken. */
  readonly pathsByUuid = new Map<string, string>();
  /** The path of each namespace by its UUID. The root namespace has an empty UUID and an empty path. */
  readonly namespaces = new Map([['', '']]);
  /**
   * The UUIDs of namespaces whose tables were skipped, because their path was not known yet. The path can
   * come later in the archive. If a parent namespace has its own seal, the path is never found, because the
   * parent's tables cannot be decrypted.
   */
  readonly #unnamedNamespaces = new Set<string>();
  readonly #sealedPaths = new Set<string>();
  /** The encrypted tables of the current namespace, by key. */
  readonly #unparsedTables = new Map<string, Buffer>();
  /** The size of all tables that were added in the current pass over the archive. */
  #totalBytes = 0;
  readonly #history: MountHistory;

  constructor(history: MountHistory = { laterPaths: new Map(), replacedMounts: new Set() }) {
    this.#history = history;
  }

  /**
   * If the record is a table of mounts or namespaces, keeps it until `open` decrypts it. Other records are
   * ignored.
   */
  add(key: string, record: Buffer): void {
    if (!TABLE_KEY.test(key)) return;
    const value = Buffer.from(readValue(record));
    this.#totalBytes += key.length + value.length;
    if (this.#totalBytes > MAX_TABLE_BYTES) throw damagedArchiveError('its mount tables are too large');
    this.#unparsedTables.set(key, value);
  }

  /** Decrypts the tables of one namespace, after the last of them was added. */
  open(barrier: Barrier): void {
    const tables = [...this.#unparsedTables].map(([key, value]) => ({ key, value, ...parseTableKey(key) }));
    this.#unparsedTables.clear();

    const namespace = tables[0]?.namespace ?? '';
    const path = this.namespaces.get(namespace);
    if (path === undefined) this.#unnamedNamespaces.add(namespace);
    else this.#unnamedNamespaces.delete(namespace);
    if (path && tables.some(({ table }) => table === 'seal-config')) this.#sealedPaths.add(path);
    if (path === undefined || this.#sealedPaths.has(path)) return;

    for (const { key, table, value } of tables) {
      if (table === 'seal-config') continue;
      if (table === 'namespaces') {
        const child = barrier.openJson(key, value, NamespaceSchema);
        this.namespaces.set(child.uuid, child.path);
      } else {
        for (const entry of barrier.openJson(key, value, MountRecordSchema)) this.#addMount(entry, key, path);
      }
    }
    this.#hideReplacedMounts();
  }

  /** If a mount was later moved to the path of another one, this only keeps the one that had the path last. */
  #hideReplacedMounts(): void {
    const { laterPaths, replacedMounts } = this.#history;
    const mounts = [...this.mounts.values()];
    const moved = mounts.filter(({ path, entry }) => path !== this.pathsByUuid.get(entry.uuid));
    for (const { path } of moved) {
      const rivals = mounts.filter((mount) => mount.path.startsWith(path) || path.startsWith(mount.path));
      const latest = [...laterPaths.keys()].find((uuid) => rivals.some(({ entry }) => entry.uuid === uuid));
      for (const { entry } of rivals) if (entry.uuid !== latest) replacedMounts.add(entry.uuid);
    }
    for (const { prefix, entry } of mounts) if (replacedMounts.has(entry.uuid)) this.mounts.delete(prefix);
  }

  /** Ends a pass over the archive. The next pass adds the same tables again, which must not count twice. */
  endPass(): void {
    this.#totalBytes = 0;
  }

  /**
   * Whether the path of a skipped namespace is known by now, so that another pass over the archive would find
   * more mounts.
   */
  hasNewlyNamedNamespaces(): boolean {
    return [...this.#unnamedNamespaces].some((uuid) => this.namespaces.has(uuid));
  }

  /**
   * The paths of the namespaces with their own seal, sorted. Every path that cannot be read begins with one
   * of them.
   */
  get sealedNamespaces(): readonly string[] {
    return [...this.#sealedPaths].sort();
  }

  /**
   * Returns the path of the namespace with this UUID, or undefined if the cluster's keys cannot decrypt its
   * records.
   */
  findReadableNamespace(uuid: string): string | undefined {
    const path = this.namespaces.get(uuid);
    return path === undefined || this.#sealedPaths.has(path) ? undefined : path;
  }

  #findInnermostNamespace(path: string): string | undefined {
    const enclosing = [...this.namespaces.values()].filter(
      (namespace) => namespace && path.startsWith(namespace),
    );
    return enclosing.sort().at(-1);
  }

  #addMount(entry: MountEntry, key: string, namespacePath: string): void {
    const { namespace, table } = parseTableKey(key);
    const { uuid, backend_aware_uuid: storageId } = entry;
    const isAuthMethod = table === 'auth';
    const namespacePrefix = namespace === '' ? '' : `namespaces/${namespace}/`;
    const prefix = `${namespacePrefix}${isAuthMethod ? 'auth' : 'logical'}/${uuid}/`;
    const path = `${namespacePath}${isAuthMethod ? 'auth/' : ''}${entry.path}`;
    this.pathsByUuid.set(uuid, path);

    // "generic" is the old name of KV.
    const type = entry.type === 'generic' ? 'kv' : entry.type;
    const isKv = type === 'kv';
    const version = entry.options?.version ?? '1';
    if (isKv && !['', '1', '2'].includes(version)) throw unknownFormatError(key);
    const isKvV2 = isKv && version === '2';
    if (isKvV2 && typeof storageId !== 'string') throw unknownFormatError(key);
    const kvV2Prefix = isKvV2 ? `${prefix}${storageId}/` : undefined;
    const laterPath = this.#history.laterPaths.get(uuid) ?? path;
    this.mounts.set(prefix, {
      path: laterPath,
      namespace: laterPath === path ? namespacePath : this.#findInnermostNamespace(laterPath),
      type,
      kvV2Prefix,
      prefix,
      entry,
    });
  }
}

/**
 * Returns which table a key belongs to, and the UUID of its namespace, which is empty for the root namespace.
 */
function parseTableKey(key: string) {
  const [, namespace = '', table] = TABLE_KEY.exec(key) ?? [];
  return { namespace, table };
}
