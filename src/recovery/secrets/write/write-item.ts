// This folder makes sure that a recovered item is the same as before. `namespaces.ts` keeps it in its namespace,
// and `undelete.ts` lets Vault undelete it.
// This file writes a KV secret or a policy with its expiry and its settings, and reads all of that back.
//
// The API of KV version 2 cannot set when a version expires. The server adds the secret's `delete_version_after`
// to the time of the write. So that setting first gets the time that is left, then the value is written, and then
// the settings get their real values.

import type { Fields } from '../../../base/fields.ts';
import { poll } from '../../../base/time/clock.ts';
import { formatTime, MINUTE_MS } from '../../../base/units.ts';
import {
  type Advice,
  advise,
  cli,
  formatMessage,
  quotedCommand,
  SnapshotError,
  toSnapshotError,
} from '../../../errors.ts';
import type { Caveat } from '../difference.ts';
import * as kv from '../kv.ts';
import type { LiveCluster } from '../live-cluster.ts';
import { readCapabilities } from '../read-capabilities.ts';

/** A KV secret or a policy, as a recovery has to leave it. */
export interface WantedItem {
  readonly path: string;
  /** The body of the write. For a policy, it includes the settings. */
  readonly value: Fields;
  /** The metadata of a secret in KV version 2, without default values. */
  readonly settings: Fields;
  readonly expiresAt: Date | undefined;
}

/** The expiry of a version is relative to its write, so it moves by as much as that write is delayed. */
const EXPIRY_TOLERANCE_MS = MINUTE_MS;
/** An item with less time left counts as expired, because we only know the server's clock to the second. */
const MIN_LIFETIME_MS = 2_000;

/** Rejects unless Vault then has the item. `current` is what the operator has agreed to replace. */
export async function writeItem(
  live: LiveCluster,
  store: kv.SecretsEngine,
  item: WantedItem,
  current: kv.LiveValue,
): Promise<void> {
  const { path, value, settings, expiresAt } = item;
  const { signal } = live.server;
  if (hasExpired(live, expiresAt))
    throw new SnapshotError('refused', `expired at ${formatTime(expiresAt!)}, during the recovery`, {
      subject: path,
      advice: adviseOnExpired(live, store),
    });
  if (store.kind !== 'versioned') {
    await kv.write(store, path, value, current);
    await readBack(path, async () => kv.isSameValue(await kv.read(store, path), value), signal);
    return;
  }

  // If only the settings differ, a new version could push the old ones out under a wrong `max_versions`.
  const writesValue =
    !kv.isServedAlike(store, current.value, value) ||
    !isSameExpiry(current.versions.at(-1)?.deletedAt, expiresAt);
  const setsLifetime =
    writesValue && (expiresAt !== undefined || current.settings.delete_version_after !== undefined);
  const writesSettings = setsLifetime || !kv.isSameValue(settings, current.settings);
  if (writesSettings) await requireMetadataAccess(live, store, path);
  if (setsLifetime) await writeWithLifetime(live, store, item, current);
  else if (writesValue) await kv.write(store, path, value, current);

  const metadataError = writesSettings ? await writeMetadata(store, path, settings, signal) : undefined;
  const isServed = async () => {
    const served = await kv.readWithVersion(store, path);
    // Without its metadata, a wrong expiry is no surprise, and the error for the metadata explains more.
    const hasExpiry = metadataError !== undefined || isSameExpiry(served.expiresAt, expiresAt);
    return kv.isServedAlike(store, served.value, value) && hasExpiry;
  };
  await readBack(path, isServed, signal);
  if (metadataError) throw metadataError;
}

export function hasExpired(live: LiveCluster, expiresAt: Date | undefined): boolean {
  return expiresAt !== undefined && msUntil(live, expiresAt) < MIN_LIFETIME_MS;
}

export function describeExpired(
  live: LiveCluster,
  store: kv.SecretsEngine,
  path: string,
  time: Date,
): Caveat {
  return { subject: path, message: `expired at ${formatTime(time)}`, fix: adviseOnExpired(live, store) };
}

function adviseOnExpired({ program }: LiveCluster, { kind }: kv.SecretsEngine): Advice {
  if (kind === 'policies')
    return 'if this access is still needed, write the policy again with a new expiration';
  return advise`if you still need the value, run ${cli('shell --before TIME')}, and there
    ${quotedCommand(`${program} kv undelete`)}`;
}

/** Whether a version can get this expiry in an engine with this `delete_version_after`. */
export function allowsExpiry(
  live: LiveCluster,
  lifetime: kv.EngineLifetime,
  expiresAt: Date | undefined,
): boolean {
  if (lifetime === 'any') return true;
  if (lifetime === 'never expires') return expiresAt === undefined;
  return expiresAt !== undefined && msUntil(live, expiresAt) <= lifetime.maxMs + EXPIRY_TOLERANCE_MS;
}

/** Returns the time that is left by the server's clock. */
function msUntil({ server }: LiveCluster, time: Date): number {
  return time.getTime() - (Date.now() - (server.server.skewMs ?? 0));
}

function isSameExpiry(served: Date | undefined, wanted: Date | undefined): boolean {
  if (served === undefined || wanted === undefined) return served === wanted;
  return Math.abs(served.getTime() - wanted.getTime()) <= EXPIRY_TOLERANCE_MS;
}

async function requireMetadataAccess(
  live: LiveCluster,
  store: kv.SecretsEngine,
  path: string,
): Promise<void> {
  const metadataPath = decodeURIComponent(kv.metadataPath(store, path));
  if ((await readCapabilities(live, metadataPath))?.has('update') ?? true) return;
  throw new SnapshotError('vault_denied', 'not written, because your token cannot write its metadata', {
    subject: path,
    advice: `use a token with "create" and "update" on ${metadataPath}`,
  });
}

async function writeWithLifetime(
  live: LiveCluster,
  store: kv.SecretsEngine,
  { path, value, expiresAt }: WantedItem,
  current: kv.LiveValue,
): Promise<void> {
  const seconds = expiresAt ? Math.max(1, Math.floor(msUntil(live, expiresAt) / 1000)) : 0;
  await kv.writeLifetime(store, path, seconds);
  try {
    await kv.write(store, path, value, current);
  } catch (thrown) {
    // Other clients' versions must not expire after the time that was meant for ours.
    const previous = Number(current.settings.delete_version_after ?? 0);
    await kv.writeLifetime(store, path, previous).catch(() => {
      const advice = `run this again, or set delete_version_after in its metadata back to ${previous}s`;
      throw toSnapshotError(thrown).reworded({ advice });
    });
    throw thrown;
  }
}

/** Returns its error instead of throwing it, because that error is only true once the value was read back. */
async function writeMetadata(store: kv.SecretsEngine, path: string, settings: Fields, signal: AbortSignal) {
  try {
    await kv.replaceSettings(store, path, settings);
    await readBack(path, async () => kv.isSameValue(await kv.readSettings(store, path), settings), signal);
    return undefined;
  } catch (thrown) {
    const error = toSnapshotError(thrown);
    const reason = formatMessage(error, path);
    return error.reworded({ message: `the value was recovered, but not its metadata: ${reason}` });
  }
}

/**
 * A written item is read back repeatedly, because behind a load balancer, a standby can return the previous
 * state for a moment.
 */
const READ_BACK = { everyMs: 250, timeoutMs: 2_000 };

export async function readBack(
  path: string,
  isEqual: () => Promise<boolean>,
  signal: AbortSignal,
): Promise<void> {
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
