// Reads the four files of an archive, compares them with their checksums, and collects facts about the
// cluster.
//
// state.bin is a dump of the server's storage: a sequence of *records*, each of which is a length followed by
// a protobuf message with a key and a value. Keys such as `core/keyring` are plain text, but almost all
// values are encrypted.

import { hash } from 'node:crypto';
import * as v from 'valibot';
import { Count, parseJson, tryParse } from '../../base/schema.ts';
import { toWord } from '../record-fields.ts';
import type { ByteReader } from './byte-reader.ts';
import { damagedArchiveError } from './damaged-archive-error.ts';
import { EngineCounter } from './engine-counter.ts';
import { readField } from './protobuf.ts';
import { paddingOf, readTarFile, readTarHeader, TAR_BLOCK_BYTES } from './tar.ts';

/** The contents of meta.json: the raft position of the snapshot, and the nodes of its cluster. */
export interface ArchiveMeta {
  readonly index: number;
  readonly term: number;
  /** The size of state.bin. */
  readonly stateBytes: number;
  /** The nodes of the cluster. `address` is the `host:port` at which the other nodes reach that node. */
  readonly servers: readonly { readonly id: string; readonly voter: boolean; readonly address?: string }[];
  /** When the server wrote the archive, by its own clock and in whole seconds. */
  readonly writtenAt: Date;
}

export class ArchiveFindings {
  meta: ArchiveMeta | undefined;
  /** The number of records in state.bin. */
  entries = 0;
  /**
   * The seal's settings from `core/seal-config`. They are undefined if the server has encrypted that record.
   */
  seal: { readonly type: string; readonly shares: number; readonly threshold: number } | undefined;
  /**
   * The SHA-256 of `core/hsm/barrier-unseal-keys`. A rekey changes that record, so the fingerprint identifies
   * the unseal keys that a snapshot needs.
   */
  sealFingerprint: string | undefined;
  /** The lines of SHA256SUMS, sorted. */
  sums = '';
  /** The contents of SHA256SUMS.sealed: the checksums, encrypted by the seal. */
  sealedSums = Buffer.alloc(0);
  /**
   * The SHA-256 of the ID of the KMS key that encrypts the root key. Only a hash is kept, because the ID
   * itself would reveal the cloud account.
   */
  kmsFingerprint: string | undefined;
  /** The versions of all servers that were ever the leader. */
  readonly versions: string[] = [];
  /**
   * Which product wrote the archive, judging by records that only one of them writes. A cluster that has
   * migrated from Vault counts as OpenBao as soon as an OpenBao node has been its leader.
   */
  product: 'vault' | 'openbao' | undefined;
  /** The values of the few records that are needed to unseal the archive and identify its cluster, by key. */
  readonly sealedRecords = new Map<string, Buffer>();
  /**
   * A counter of records for each secrets engine, by the engine's UUID. Short-lived records, such as
   * certificates and wrapped tokens, are not counted.
   */
  readonly engines = new Map<string, EngineCounter>();
  /** Whether any secrets engine is in an OpenBao namespace. */
  hasNamespaces = false;
  /** A message for each required record that has not been seen so far, such as "missing core/keyring". */
  readonly missingRecords = new Set(SUSPICION_REASONS);
}

/**
 * A callback for each record of state.bin. The key is decoded as Latin-1, so each character is one byte.
 * `record` is the whole protobuf message, whose value `readValue` extracts. Its memory is reused after the
 * call. `findings` has the facts that were collected up to this record.
 */
export type OnRecord = (key: string, record: Buffer, findings: ArchiveFindings) => void;

/** The server's database does not accept longer keys. */
const MAX_KEY_LENGTH = 32_768;
/**
 * A record above this size counts as damage. The limit is about a hundred times the largest record that a
 * server accepts by default.
 */
const MAX_RECORD_BYTES = 128 * 1024 * 1024;
export const SEAL_CONFIG_KEY = 'core/seal-config';

/** Below this prefix, there is one record for each server version that has been the leader. */
const VERSIONS_PREFIX = 'core/versions/';
/** The number of versions is limited, because a forged archive can have millions. */
const MAX_VERSIONS = 100;
const MAX_VERSION_LENGTH = 64;
/**
 * The size of the records in `SEALED_RECORDS` is limited, because they are kept in memory. They usually have
 * a thousandth of this size.
 */
const MAX_SEALED_RECORD_BYTES = 1024 * 1024;

/**
 * Matches the start of a key in a secrets engine, and captures the engine's UUID. In OpenBao, the engine can
 * be in a namespace.
 */
const ENGINE_PREFIX = /^(?:namespaces\/[^/]+\/)?logical\/([^/]{1,64})\//;
/**
 * Matches records that the server creates and deletes by the thousand: the cubbyholes of wrapped tokens,
 * certificates, the orders of ACME clients, and one-time passwords for SSH.
 */
const TRANSIENT_KEY_PATTERNS = [
  'response|wrapinfo',
  '(?:certs|revoked)/[0-9a-f]{2}(?:-[0-9a-f]{2}){7,}',
  'acme/accounts/[^/]+/(?:orders|authorizations)/[^/]+',
  'otp/[0-9a-f]{64}',
];
const TRANSIENT_KEY = new RegExp(`/(?:${TRANSIENT_KEY_PATTERNS.join('|')})$`);

/**
 * At most this many secrets engines are counted. A cluster can have more. The limit is needed because every
 * manifest lists the counted engines, and a forged archive can have millions.
 */
export const MAX_MOUNTS = 1000;

const VAULT_ROOT_KEY = 'core/master';
const OPENBAO_ROOT_KEY = 'core/root-key';
const OPENBAO_MOUNTS_PREFIX = 'core/mounts/';
/** This record contains the root key, encrypted with the unseal keys or by a KMS. */
export const WRAPPED_ROOT_KEY = 'core/hsm/barrier-unseal-keys';
export const KEYRING_KEY = 'core/keyring';
/** This record contains the number of recovery keys. It only exists with auto-unseal. */
export const RECOVERY_CONFIG_KEY = 'core/recovery-config';
/** This record contains the ID and the name of the cluster. */
export const LOCAL_CLUSTER_KEY = 'core/cluster/local/info';
const SEALED_RECORDS = new Set<string>([
  SEAL_CONFIG_KEY,
  RECOVERY_CONFIG_KEY,
  WRAPPED_ROOT_KEY,
  KEYRING_KEY,
  LOCAL_CLUSTER_KEY,
]);

/**
 * All reasons why an intact archive can be suspicious: it lacks one of the records that every cluster has.
 */
export const SUSPICION_REASONS = [KEYRING_KEY, 'core/mounts', SEAL_CONFIG_KEY, WRAPPED_ROOT_KEY].map(
  describeMissing,
);

function describeMissing(key: string): string {
  return `missing ${key}`;
}

/** Reads the decompressed archive, from its first header to the two blocks of zeros at its end. */
export function* readArchiveContents(bytes: ByteReader, findings: ArchiveFindings, onRecord?: OnRecord) {
  const meta = yield* readTarFile(bytes, 'meta.json');
  findings.meta = parseMeta(meta.content.toString(), meta.writtenAt);

  const { size } = yield* readTarHeader(bytes, 'state.bin');
  if (size !== findings.meta.stateBytes)
    throw damagedArchiveError(
      `state.bin has ${size} bytes, but ${findings.meta.stateBytes} according to meta.json`,
    );
  yield* readRecords(bytes, size, findings, onRecord);
  const stateSha256 = bytes.digest();
  yield* bytes.take(paddingOf(size));

  const sums = yield* readTarFile(bytes, 'SHA256SUMS');
  findings.sums = sortLines(`${meta.sha256}  meta.json\n${stateSha256}  state.bin\n`);
  if (sortLines(sums.content) !== findings.sums)
    throw damagedArchiveError('meta.json or state.bin does not match SHA256SUMS');
  findings.sealedSums = (yield* readTarFile(bytes, 'SHA256SUMS.sealed')).content;

  const end = yield* bytes.take(2 * TAR_BLOCK_BYTES);
  if (end.some((byte) => byte !== 0)) throw damagedArchiveError('unexpected data after its last file');
}

/** Sorts the lines of SHA256SUMS for a comparison, because the server writes them in any order. */
export function sortLines(text: Buffer | string): string {
  return text.toString().split('\n').sort().join('\n');
}

const UNREADABLE_RECORD = 'a record of state.bin cannot be read';

/**
 * Reads state.bin, which has `size` bytes. The loop runs for every record of every snapshot, so it has to be
 * fast.
 */
function* readRecords(bytes: ByteReader, size: number, findings: ArchiveFindings, onRecord?: OnRecord) {
  const end = bytes.position + size;
  while (bytes.position < end) {
    const length = yield* bytes.takeVarint();
    if (length > end - bytes.position || length > MAX_RECORD_BYTES)
      throw damagedArchiveError(UNREADABLE_RECORD);
    const record = yield* bytes.take(length);
    const key = readField(record, KEY_FIELD)?.toString('latin1') ?? '';
    if (key === '' || key.length > MAX_KEY_LENGTH) throw damagedArchiveError(UNREADABLE_RECORD);

    findings.entries += 1;
    if (key.startsWith('core/')) inspectCoreRecord(key, record, findings);
    countRecord(key, findings);
    onRecord?.(key, record, findings);
  }
}

function countRecord(key: string, findings: ArchiveFindings): void {
  const [prefix, uuid] = ENGINE_PREFIX.exec(key) ?? [];
  if (!prefix || !uuid || TRANSIENT_KEY.test(key)) return;
  let counter = findings.engines.get(uuid);
  if (counter === undefined) {
    if (findings.engines.size === MAX_MOUNTS) return;
    counter = new EngineCounter();
    findings.engines.set(uuid, counter);
    findings.hasNamespaces ||= prefix.startsWith('namespaces/');
  }
  counter.add(key.slice(prefix.length));
}

const KEY_FIELD = 1;
const VALUE_FIELD = 2;

export function readValue(record: Buffer): Buffer {
  return readField(record, VALUE_FIELD) ?? Buffer.alloc(0);
}

/**
 * Collects the facts in a record below `core/`. If a key occurs twice, the last record wins, as it does in a
 * restore.
 */
function inspectCoreRecord(key: string, record: Buffer, findings: ArchiveFindings): void {
  // Instead of the single record `core/mounts`, OpenBao has a separate record for each mount.
  const isOpenBaoMount = key.startsWith(OPENBAO_MOUNTS_PREFIX);
  findings.missingRecords.delete(describeMissing(isOpenBaoMount ? 'core/mounts' : key));

  const isVersion =
    key.startsWith(VERSIONS_PREFIX) && key.length <= VERSIONS_PREFIX.length + MAX_VERSION_LENGTH;
  if (isVersion && findings.versions.length < MAX_VERSIONS)
    findings.versions.push(key.slice(VERSIONS_PREFIX.length));

  if (key === VAULT_ROOT_KEY) findings.product ??= 'vault';
  if (key === OPENBAO_ROOT_KEY || isOpenBaoMount) findings.product = 'openbao';

  if (!SEALED_RECORDS.has(key)) return;
  const value = readValue(record);
  if (value.length > MAX_SEALED_RECORD_BYTES) throw damagedArchiveError(`${key} has ${value.length} bytes`);
  // The value is copied, because the memory of the record is reused.
  findings.sealedRecords.set(key, Buffer.from(value));
  if (key === SEAL_CONFIG_KEY) inspectSeal(value, findings);
  if (key === WRAPPED_ROOT_KEY) inspectWrappedRootKey(value, findings);
}

/**
 * The wrapped root key is a protobuf message. Its field `key_info` is a nested message, whose field `key_id`
 * names the KMS key. These are the numbers of the two fields.
 */
const KEY_INFO_FIELD = 5;
const KEY_ID_FIELD = 3;

function inspectWrappedRootKey(value: Buffer, findings: ArchiveFindings): void {
  findings.sealFingerprint = hash('sha256', value);
  const keyInfo = readField(value, KEY_INFO_FIELD) ?? Buffer.alloc(0);
  const kmsKeyId = readField(keyInfo, KEY_ID_FIELD);
  findings.kmsFingerprint = kmsKeyId && hash('sha256', kmsKeyId);
}

/** The record `core/seal-config`. Clusters from before Vault 1.3 have no `stored_shares` until a rekey. */
const SealConfigSchema = v.object({
  type: v.optional(v.string(), ''),
  secret_shares: v.number(),
  secret_threshold: v.number(),
  stored_shares: v.optional(v.unknown(), 0),
});

function inspectSeal(value: Buffer, findings: ArchiveFindings): void {
  findings.seal = parseSeal(value);
  const storedShares = tryParse(SealConfigSchema, parseJson(String(value)))?.stored_shares;
  // With `stored_shares` at 0, as in clusters from before Vault 1.3, there is no record with the wrapped root
  // key. Its absence is not suspicious then.
  if (findings.seal?.type === 'shamir' && storedShares === 0)
    findings.missingRecords.delete(describeMissing(WRAPPED_ROOT_KEY));
}

/** Returns undefined if the server has encrypted the record. */
export function parseSeal(value: Buffer | undefined): ArchiveFindings['seal'] {
  const config = tryParse(SealConfigSchema, parseJson(String(value)));
  if (!config) return undefined;
  // The type is sanitized, because it appears in the advice of errors, and an attacker can forge this record.
  const type = toWord(config.type) || 'shamir';
  return { type, shares: config.secret_shares, threshold: config.secret_threshold };
}

const MetaSchema = v.object({
  Version: v.literal(1),
  Index: Count,
  Term: Count,
  Size: Count,
  /** The servers are only for display, so an invalid list does not make the archive damaged. */
  Configuration: v.fallback(v.object({ Servers: v.array(v.unknown()) }), { Servers: [] }),
});

const RaftServerSchema = v.object({
  ID: v.string(),
  /** Raft's role of the node, which is 0 for a voter. */
  Suffrage: v.optional(v.unknown()),
  Address: v.fallback(v.optional(v.string()), undefined),
});

function parseMeta(text: string, writtenAt: Date): ArchiveMeta {
  const meta = tryParse(MetaSchema, parseJson(text));
  if (!meta || Number.isNaN(writtenAt.getTime())) throw damagedArchiveError('meta.json cannot be read');

  const servers: ArchiveMeta['servers'][number][] = [];
  for (const entry of meta.Configuration.Servers) {
    const server = tryParse(RaftServerSchema, entry);
    if (!server) continue;
    const { ID: id, Suffrage: suffrage, Address: address } = server;
    servers.push({ id, voter: suffrage === 0, ...(address !== undefined && { address }) });
  }
  return { index: meta.Index, term: meta.Term, stateBytes: meta.Size, servers, writtenAt };
}
