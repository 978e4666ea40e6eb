// Compares secrets, transit keys and policies from a snapshot with those in the live cluster. The code that
// writes them to Vault is here, too: a `Difference` carries it in `write`, which `writeAll` in recover.ts
// calls after the operator has confirmed. The comparison itself changes nothing.

import { inParallel } from '../../base/async/parallel.ts';
import type { Fields } from '../../base/fields.ts';
import { JsonObject, tryParse } from '../../base/schema.ts';
import { toShellWord } from '../../base/text/shell-word.ts';
import { poll } from '../../base/time/clock.ts';
import {
  formatMessage,
  ignoreCodes,
  SnapshotError,
  toExpectedError,
  toSnapshotError,
  tryOrUndefined,
} from '../../errors.ts';
import { unknownFormatError } from '../../snapshot/barrier/barrier.ts';
import type { StoredSecret } from '../../snapshot/barrier/secret-reader.ts';
import { isNestedDeeperThan } from '../../snapshot/record-fields.ts';
import { isSafeName, unsafeNameError } from '../../vault/http/request-path.ts';
import { parseExactly } from '../../vault/http/server.ts';
import * as kv from '../../vault/kv.ts';
import { requireSameKind } from './check-request.ts';
import { type Difference, describeDeleted, type RecoveryRequest } from './difference.ts';
import { existsForOperator, type LiveCluster, withNamespace } from './live-cluster.ts';
import type { SnapshotSecrets } from './read-secrets.ts';
import { compareTransitKey, parseKeyBackup } from './transit-key.ts';

export async function compareWithLive(
  request: RecoveryRequest,
  { secrets, takenAt }: SnapshotSecrets,
  live: LiveCluster,
): Promise<readonly Difference[]> {
  const { path, targetPath } = request;
  const store = await kv.requireEngine(live, targetPath);
  const sourceStore = path === targetPath ? store : await kv.requireEngine(live, path);
  const fullPath = withNamespace(live, path);
  if (!path.endsWith('/'))
    return [await compareItem(request, secrets.get(fullPath), { store, sourceStore }, live)];

  const entries = [...secrets].filter(
    ([name, secret]) => name.startsWith(fullPath) && existedAt(secret, takenAt),
  );
  // Sort by name, because a snapshot stores the secrets in the order of their encrypted names.
  entries.sort(([a], [b]) => (a < b ? -1 : 1));

  const compareEntry = async ([name, secret]: readonly [string, StoredSecret]): Promise<Difference> => {
    const relativePath = name.slice(fullPath.length);
    const item = { ...request, path: `${path}${relativePath}`, targetPath: `${targetPath}${relativePath}` };
    if (!isSafeName(relativePath)) return { path: item.targetPath, state: unsafeNameError(item.targetPath) };
    try {
      // With `--to`, the comparison below only reads the target path. So also read the source path, which
      // throws if the operator's token is not allowed to read it.
      if (path !== targetPath) await existsForOperator(sourceStore, item.path);
      return await compareItem(item, secret, { store, sourceStore }, live);
    } catch (error) {
      return { path: item.targetPath, state: toExpectedError(error, live.server.signal) };
    }
  };
  const differences = await inParallel(entries, compareEntry, live.server.signal);
  // A secret in a snapshot can have no value at all. If Vault has no value either, the state is `gone`, and
  // there is nothing to report.
  return differences.filter(({ state }) => state !== 'gone');
}

/** Whether Vault served the secret at the time of its snapshot. */
export function existedAt({ versions }: StoredSecret, time: Date): boolean {
  const { isDestroyed = false, deletedAt } = versions.at(-1) ?? {};
  return !isDestroyed && !(deletedAt && deletedAt <= time);
}

/** Compares one secret, policy or transit key. `secret` is undefined if the snapshot lacks it. */
async function compareItem(
  { path: sourcePath, targetPath: path, isSnapshotChosen }: RecoveryRequest,
  secret: StoredSecret | undefined,
  { store, sourceStore }: Readonly<Record<'store' | 'sourceStore', kv.SecretsEngine>>,
  { server: { signal }, program }: LiveCluster,
): Promise<Difference> {
  if (secret) requireSameKind(secret.kind, path, store);
  if (store.kind === 'keys') return await compareKey(path, secret?.value?.reveal(), store, signal);
  const value = secret && parseValue(path, secret, store);
  // In a large folder, almost all secrets are unchanged. So check for that case first, which needs only one
  // request.
  const served = value && (await kv.readWithVersion(store, path));
  const item = { path, version: secret?.version, liveVersion: served?.version };
  if (served && kv.isSameValue(served.value, value)) return { ...item, state: 'same' };

  const current = await kv.readLive(store, path);
  if (current.isDeleted && !isSnapshotChosen) return describeDeleted(store, path, current.version, program);
  if (value === undefined) return { path, state: current.value ? 'newer' : 'gone' };

  const write = async () => {
    await kv.write(store, path, value, current);
    await readBack(path, async () => kv.isSameValue(await kv.read(store, path), value), signal);
    const { settings = {} } = secret ?? {};
    const isNew = store.kind === 'versioned' && current.version === 0;
    if (isNew && Object.keys(settings).length > 0) await writeMetadata(store, path, settings, signal);
  };
  const source =
    sourcePath === path ? current : await ignoreCodes(kv.readLive(sourceStore, sourcePath), 'vault_denied');
  const writable = { ...item, write, lostVersion: source && findLostVersion(source) };
  if (current.value) return { ...writable, state: 'changed' };
  if (current.isDeleted) return { ...writable, ...describeDeleted(store, path, current.version, program) };
  return { ...writable, state: current.isDestroyed ? 'destroyed' : 'missing' };
}

function findLostVersion({ value, version, createdAt }: kv.LiveValue): kv.VersionStamp | undefined {
  return value === undefined && createdAt ? { number: version, createdAt } : undefined;
}

async function writeMetadata(store: kv.SecretsEngine, path: string, settings: Fields, signal: AbortSignal) {
  try {
    await kv.writeSettings(store, path, settings);
    await readBack(path, () => kv.hasSettings(store, path, settings), signal);
  } catch (thrown) {
    const error = toSnapshotError(thrown);
    const reason = formatMessage(error, path);
    throw error.reworded({ message: `the value was recovered, but not its metadata: ${reason}` });
  }
}

/**
 * A written item is read back repeatedly, because behind a load balancer, a standby can return the previous
 * state for a moment.
 */
const READ_BACK = { everyMs: 250, timeoutMs: 2_000 };

async function readBack(path: string, isEqual: () => Promise<boolean>, signal: AbortSignal): Promise<void> {
  const check = async () => (await isEqual()) || undefined;
  const isConfirmed = await poll(check, READ_BACK, signal).catch((thrown: unknown) => {
    const error = toSnapshotError(thrown);
    throw error.reworded({
      subject: path,
      message: `was written, but cannot be read back: ${error.message}`,
    });
  });
  if (isConfirmed) return;
  throw new SnapshotError('check_failed', 'was written, but Vault does not return what the snapshot has', {
    subject: path,
    advice: 'check its current state and whether another client writes to it, then run this again',
  });
}

/**
 * Compares a transit key. A key that exists in Vault is never replaced, because data that was encrypted with
 * it could no longer be decrypted.
 */
async function compareKey(
  path: string,
  backup: string | undefined,
  store: kv.SecretsEngine,
  signal: AbortSignal,
): Promise<Difference> {
  if (backup === undefined) return { path, state: (await kv.read(store, path)) ? 'newer' : 'gone' };
  const key = parseKeyBackup(backup);
  if (key === undefined) throw unknownFormatError(path);

  const state = await compareTransitKey(store, path, key);
  if (state === 'same') return { path, state: 'same' };
  if (state === 'missing') {
    const write = async () => {
      await kv.restoreKey(store, path, backup);
      await readBack(path, async () => (await compareTransitKey(store, path, key)) === 'same', signal);
    };
    return { path, state: 'missing', write };
  }
  const fact =
    state === 'trimmed' ? 'exists, but its old versions were trimmed' : 'exists, but might be another key';
  const otherKey = new SnapshotError('refused', fact, {
    subject: path,
    advice: `recover the old key under another name: add --to ${toShellWord(`${path}-old`)}`,
  });
  return { path, state: otherKey };
}

/**
 * How deeply the JSON of a secret can be nested. OpenBao accepts 10,000 levels, but comparing a value with a
 * few thousand levels would overflow this program's stack.
 */
const MAX_DEPTH = 500;

function parseValue(
  path: string,
  { value, isValueLost }: StoredSecret,
  { kind }: kv.SecretsEngine,
): Fields | undefined {
  if (isValueLost)
    throw new SnapshotError('check_failed', 'has no value in this snapshot, only metadata', {
      subject: path,
      advice: 'if you need it, look for an older value with --before TIME',
    });
  if (value === undefined) return undefined;
  if (kind === 'policies') return { policy: value.reveal() };

  const json = tryOrUndefined(() => parseExactly(value.reveal()));
  if (json === null) return undefined;
  const fields = tryParse(JsonObject, json);
  if (fields === undefined) throw unknownFormatError(path);
  if (isNestedDeeperThan(fields, MAX_DEPTH))
    throw new SnapshotError('refused', `is nested more than ${MAX_DEPTH} levels deep`, {
      subject: path,
      advice: 'if you need it, run "vault-snapshotd shell" and copy it from there',
    });
  return fields;
}
