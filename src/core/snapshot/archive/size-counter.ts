// Adds up the records of an archive by the beginning of their keys, for `verify --sizes`. Keys are not encrypted:
//
//   logical/<UUID>/…      a secrets engine
//   auth/<UUID>/…         an auth method
//   sys/…, core/…         the server's own data, such as leases and tokens
//   namespaces/<UUID>/…   all of these again, for each namespace of OpenBao
//
// The rest of a key can be sensitive, such as the path of a secret in KV version 1, the hash of a token, or the user
// in a lease. So a prefix only ever has UUIDs, the server's own words, and the first segment of a mount's path.

import type { OnRecord } from './archive-contents.ts';

export interface PrefixSize {
  /** The beginning that the keys have in common. It is empty for the records that fit no other prefix. */
  readonly prefix: string;
  readonly contents: string;
  /** The UUID of the secrets engine, if the records belong to one. */
  readonly engineId: string | undefined;
  /** The UUID of the namespace, unless it is the root namespace. */
  readonly namespaceId: string | undefined;
  records: number;
  /** The uncompressed size of the keys and their encrypted values. */
  bytes: number;
}

/** A forged archive can have millions of prefixes. Those beyond this number are counted together. */
const MAX_PREFIXES = 50_000;

const UUID = '[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}';
const ENGINE = `logical/(?<engineId>${UUID})/`;
const SERIAL_NUMBER = '(?=[0-9a-f]{2}(?:-[0-9a-f]{2}){7,}$)';
const SERVER_WORD = '[a-z_-]{1,32}/';
const MOUNT_SEGMENT = '[\\w.-]{1,64}/';
/** KV version 2 generates this UUID. It is not shown, because in version 1, it could be the name of a folder. */
const UUID_IN_ENGINE = new RegExp(`^(logical/${UUID}/)${UUID}/`);
const NAMESPACE = new RegExp(`^namespaces/(${UUID})/`);

/**
 * The first pattern that matches a key is its prefix. A folder in KV version 1 can have any name, such as `certs/`.
 * So within an engine, a pattern also looks ahead for something that the server has generated.
 */
const KINDS = (
  [
    [`${ENGINE}${UUID}/versions/(?=[0-9a-f]{3}/)`, 'KV versions'],
    [`${ENGINE}${UUID}/metadata/`, 'KV metadata'],
    [`${ENGINE}certs/${SERIAL_NUMBER}`, 'certificates'],
    [`${ENGINE}revoked/${SERIAL_NUMBER}`, 'revoked certificates'],
    [`${ENGINE}acme/(?=accounts/${UUID})`, 'ACME accounts, orders'],
    [`${ENGINE}packer/buckets/(?=\\d+$)`, 'entities'],
    [`${ENGINE}packer/group/buckets/(?=\\d+$)`, 'groups'],
    [ENGINE, 'secrets engine'],
    [`auth/${UUID}/secret_id/`, 'AppRole secret IDs'],
    [`auth/${UUID}/accessor/`, 'secret ID accessors'],
    [`auth/${UUID}/`, 'auth method'],
    [`sys/expire/id/auth/${MOUNT_SEGMENT}`, 'leases of tokens'],
    [`sys/expire/id/${MOUNT_SEGMENT}`, 'leases'],
    ['sys/expire/', 'index of leases'],
    ['sys/token/', 'tokens'],
    ['sys/policy/', 'policies'],
    ['sys/counters/', 'client counts'],
    [`sys/${SERVER_WORD}`, 'system data'],
    ['core/', 'mounts, keys, cluster'],
    [`(?:sys|audit|auth|logical|namespaces)/`, 'other'],
  ] as const
).map(([pattern, contents]) => ({ pattern: new RegExp(`^${pattern}`), contents }));

const OTHER = { prefix: '', contents: 'other', engineId: undefined, namespaceId: undefined };

export class SizeCounter {
  readonly #sizes = new Map<string, PrefixSize>();

  readonly add: OnRecord = (key, record) => {
    const size = this.#findOrCreate(classifyKey(key));
    size.records += 1;
    size.bytes += record.length;
  };

  /** Returns the prefixes, largest first. Each record is counted once, under the longest prefix that it has. */
  list(): readonly PrefixSize[] {
    return [...this.#sizes.values()].sort((a, b) => b.bytes - a.bytes);
  }

  #findOrCreate(group: KeyGroup): PrefixSize {
    const existing = this.#sizes.get(group.prefix);
    if (existing) return existing;
    if (this.#sizes.size >= MAX_PREFIXES && group.prefix !== '') return this.#findOrCreate(OTHER);
    // The strings are copied, because a substring would keep its whole key in memory.
    const size = { ...structuredClone(group), records: 0, bytes: 0 };
    this.#sizes.set(size.prefix, size);
    return size;
  }
}

type KeyGroup = Omit<PrefixSize, 'records' | 'bytes'>;

function classifyKey(key: string): KeyGroup {
  const [namespacePrefix = '', namespaceId] = NAMESPACE.exec(key) ?? [];
  const rest = key.slice(namespacePrefix.length);
  for (const { pattern, contents } of KINDS) {
    const match = pattern.exec(rest);
    if (!match) continue;
    const prefix = `${namespacePrefix}${match[0].replace(UUID_IN_ENGINE, '$1*/')}`;
    return { prefix, contents, engineId: match.groups?.engineId, namespaceId };
  }
  return { ...OTHER, prefix: namespacePrefix, namespaceId };
}
