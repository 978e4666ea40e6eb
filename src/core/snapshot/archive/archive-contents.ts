// Reads the files of an archive, compares them with their checksums, and collects facts about the
// cluster.
//
// state.bin is a dump of the server's storage: a sequence of *records*, each of which is a length followed by
// a protobuf message with a key and a value. Keys such as `core/keyring` are plain text, but almost all
// values are encrypted.
//
// A newer server can add files and records that we do not know. Such an archive is accepted if every file
// matches SHA256SUMS, and `unknownContents` says what was not understood. Nothing else is excused by that: a
// file without a checksum is refused, and so is a record that is broken and not merely new.

import { hash } from 'node:crypto';
import * as v from 'valibot';
import { isRecord } from '../../../base/fields.ts';
import { Count, parseJson, tryParse } from '../../../base/schema.ts';
import { SnapshotError } from '../../../errors.ts';
import { toWord } from '../record-fields.ts';
import type { ByteReader } from './byte-reader.ts';
import { damagedArchiveError } from './damaged-archive-error.ts';
import { EngineCounter } from './engine-counter.ts';
import { MAX_FIELDS, readField, visitFields } from './protobuf.ts';
import { paddingOf, readSmallFile, readTarHeader, TAR_BLOCK_BYTES } from './tar.ts';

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
  /** The uncompressed size of the largest batch of records, which decides how much memory a restore needs. */
  maxBatchBytes = 0;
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
  /**
   * The names of the files that we do not know, or that have records that we do not know. If there are any,
   * the facts from state.bin can be incomplete, so nothing may be concluded from an absent record.
   */
  readonly unknownContents = new Set<string>();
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
/** To support several seals, OpenBao plans to move the seal's settings and the root key below this prefix. */
const NAMED_SEALS_PREFIX = 'core/seals/';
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

const KNOWN_FILES = ['meta.json', 'state.bin', 'SHA256SUMS', 'SHA256SUMS.sealed'];
/** SHA256SUMS has no room for many more checksums. The limit is needed because they are kept in memory. */
const MAX_UNKNOWN_FILES = 100;
/** The `Version` in meta.json that describes the state.bin that we know. */
const KNOWN_VERSION = 1;

/** The SHA-256 of each unknown file, by its name. */
type UnknownFiles = Map<string, string>;

/** Reads the decompressed archive, from its first header to the two blocks of zeros at its end. */
export function* readArchiveContents(bytes: ByteReader, findings: ArchiveFindings, onRecord?: OnRecord) {
  const unknownFiles: UnknownFiles = new Map();
  const meta = yield* readSmallFile(bytes, yield* findFile(bytes, 'meta.json', unknownFiles));
  const { version, ...archiveMeta } = parseMeta(meta.content.toString(), meta.writtenAt);
  findings.meta = archiveMeta;

  const { size } = yield* findFile(bytes, 'state.bin', unknownFiles);
  if (size !== findings.meta.stateBytes)
    throw damagedArchiveError(
      `state.bin has ${size} bytes, but ${findings.meta.stateBytes} according to meta.json`,
    );
  const stateEnd = bytes.position + size;
  const isReadable = yield* readRecords(bytes, stateEnd, findings, onRecord);
  if (version !== KNOWN_VERSION) {
    // A later version can have any format. What could be read is kept, because it helps a recovery.
    findings.unknownContents.add('state.bin');
    findings.missingRecords.clear();
    if (!isReadable) findings.maxBatchBytes = size;
    yield* bytes.skipTo(stateEnd);
  } else if (!isReadable) throw damagedArchiveError('a record of state.bin cannot be read');
  const stateSha256 = bytes.digest();
  yield* bytes.take(paddingOf(size));

  const sums = yield* readSmallFile(bytes, yield* findFile(bytes, 'SHA256SUMS', unknownFiles));
  const sealed = yield* readSmallFile(bytes, yield* findFile(bytes, 'SHA256SUMS.sealed', unknownFiles));
  findings.sealedSums = sealed.content;

  const surplus = yield* skipUnknownFiles(bytes, 'the data after its last file', unknownFiles);
  if (surplus || (yield* bytes.take(TAR_BLOCK_BYTES)).some((byte) => byte !== 0))
    throw damagedArchiveError('unexpected data after its last file');

  const checksums = new Map([['meta.json', meta.sha256], ['state.bin', stateSha256], ...unknownFiles]);
  findings.sums = requireChecksums(sums.content.toString(), checksums);
  for (const name of unknownFiles.keys()) findings.unknownContents.add(toWord(name));
}

/** Returns the header of a known file. Only unknown files can come before it. */
function* findFile(bytes: ByteReader, name: string, unknownFiles: UnknownFiles) {
  const header = yield* skipUnknownFiles(bytes, name, unknownFiles);
  if (!header) throw damagedArchiveError(`${name} is missing`);
  if (header.path !== name || !header.isRegularFile)
    throw damagedArchiveError(`contains ${JSON.stringify(header.path)} instead of ${name}`);
  return header;
}

/**
 * Adds the checksums of the next files to `unknownFiles`. Returns the first header that is not from a new,
 * regular file, or undefined at the end of the archive.
 */
function* skipUnknownFiles(bytes: ByteReader, expectedName: string, unknownFiles: UnknownFiles) {
  while (true) {
    const header = yield* readTarHeader(bytes, expectedName);
    if (!header?.isRegularFile || KNOWN_FILES.includes(header.path) || unknownFiles.has(header.path))
      return header;
    if (unknownFiles.size === MAX_UNKNOWN_FILES)
      throw damagedArchiveError(`has more than ${MAX_UNKNOWN_FILES} unknown files`);
    yield* bytes.skipTo(bytes.position + header.size);
    unknownFiles.set(header.path, bytes.digest());
    yield* bytes.take(paddingOf(header.size));
  }
}

/** Throws unless SHA256SUMS has exactly these checksums. Returns its sorted lines. */
function requireChecksums(sumsText: string, checksums: ReadonlyMap<string, string>): string {
  const names = [...checksums.keys()];
  const expected = sortLines([...checksums].map(([name, sha256]) => `${sha256}  ${name}\n`).join(''));
  if (sortLines(sumsText) === expected) return expected;

  const unlisted = names.find((name) => !KNOWN_FILES.includes(name) && !sumsText.includes(`  ${name}\n`));
  if (unlisted === undefined)
    throw damagedArchiveError(`${names.map(toWord).join(' or ')} does not match SHA256SUMS`);
  throw new SnapshotError('archive_corrupt', `the unknown file "${toWord(unlisted)}" has no checksum`, {
    subject: 'archive',
    advice:
      'if you have just upgraded the server, update vault-snapshotd. Otherwise, check any proxy in between',
  });
}

/** Sorts the lines of SHA256SUMS for a comparison, because the server writes them in any order. */
export function sortLines(text: Buffer | string): string {
  return text.toString().split('\n').sort().join('\n');
}

/**
 * Keys with this prefix are instructions and not data. OpenBao plans `__DATABASE__:`, after which the records
 * belong to a separate database.
 */
const MARKER_PREFIX = '__';

/** A server restores this many records in one transaction, which it keeps in memory. */
const RECORDS_PER_BATCH = 50_000;

/**
 * Reads state.bin up to the position `end`. Returns false as soon as a record is unreadable. The loop runs for
 * every record of every snapshot, so it has to be fast.
 */
function* readRecords(bytes: ByteReader, end: number, findings: ArchiveFindings, onRecord?: OnRecord) {
  let hasMovedSeal = false;
  let batchBytes = 0;
  while (bytes.position < end) {
    const record = yield* takeRecord(bytes, end);
    if (!record) return false;
    const key = readKey(record);
    if (key.length > MAX_KEY_LENGTH || (key === '' && !hasUnknownField(record))) return false;
    if (key === '' || key.startsWith(MARKER_PREFIX)) {
      findings.unknownContents.add('state.bin');
      continue;
    }

    if (findings.entries % RECORDS_PER_BATCH === 0) batchBytes = 0;
    batchBytes += record.length;
    findings.maxBatchBytes = Math.max(findings.maxBatchBytes, batchBytes);
    findings.entries += 1;
    if (key.startsWith('core/')) {
      inspectCoreRecord(key, record, findings);
      hasMovedSeal ||= key.startsWith(NAMED_SEALS_PREFIX);
    }
    countRecord(key, findings);
    onRecord?.(key, record, findings);
  }

  if (hasMovedSeal)
    for (const key of [SEAL_CONFIG_KEY, WRAPPED_ROOT_KEY])
      if (findings.missingRecords.delete(describeMissing(key))) findings.unknownContents.add('state.bin');
  return true;
}

/** Reads the next record. Returns undefined if it is too large, or does not end before the position `end`. */
export function* takeRecord(bytes: ByteReader, end: number) {
  const length = yield* bytes.takeVarint(end);
  return length <= Math.min(end - bytes.position, MAX_RECORD_BYTES) ? yield* bytes.take(length) : undefined;
}

/** Returns the key of a record, or an empty string if it has none. */
export function readKey(record: Buffer): string {
  return readField(record, KEY_FIELD)?.toString('latin1') ?? '';
}

/** Whether a record is a valid message with a field that we do not know, as a new kind of record would be. */
function hasUnknownField(record: Buffer): boolean {
  let isUnknown = false;
  const isIntact = visitFields(record, MAX_FIELDS, (fieldNumber) => {
    isUnknown ||= fieldNumber > LAST_KNOWN_FIELD;
  });
  return isIntact && isUnknown;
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
/** The third field says whether the seal has wrapped the value. */
const LAST_KNOWN_FIELD = 3;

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
  // After an unknown record, a repeated key might belong to another database.
  if (findings.unknownContents.size > 0 && findings.sealedRecords.has(key)) return;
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
  if (isLegacyShamir(value)) findings.missingRecords.delete(describeMissing(WRAPPED_ROOT_KEY));
}

/** Whether a seal has `stored_shares` at 0, as before Vault 1.3. Such a cluster has no wrapped root key. */
export function isLegacyShamir(sealConfig: Buffer | undefined): boolean {
  const storedShares = tryParse(SealConfigSchema, parseJson(String(sealConfig)))?.stored_shares;
  return parseSeal(sealConfig)?.type === 'shamir' && storedShares === 0;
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
  Version: v.pipe(Count, v.minValue(KNOWN_VERSION)),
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

function parseMeta(text: string, writtenAt: Date): ArchiveMeta & { readonly version: number } {
  const json = parseJson(text);
  const meta = tryParse(MetaSchema, json);
  if (!meta || hasSecondVersion(json) || Number.isNaN(writtenAt.getTime()))
    throw damagedArchiveError('meta.json cannot be read');

  const servers: ArchiveMeta['servers'][number][] = [];
  for (const entry of meta.Configuration.Servers) {
    const server = tryParse(RaftServerSchema, entry);
    if (!server) continue;
    const { ID: id, Suffrage: suffrage, Address: address } = server;
    servers.push({ id, voter: suffrage === 0, ...(address !== undefined && { address }) });
  }
  return {
    version: meta.Version,
    index: meta.Index,
    term: meta.Term,
    stateBytes: meta.Size,
    servers,
    writtenAt,
  };
}

/**
 * Go ignores the case of field names. With `{"Version": 2, "version": 1}`, a server would restore a forged
 * archive that we exempt from the forgery check, because it seems to be from a newer server.
 */
function hasSecondVersion(meta: unknown): boolean {
  return isRecord(meta) && Object.keys(meta).filter((name) => name.toUpperCase() === 'VERSION').length > 1;
}
