// A "safety snapshot" saves the state of a running cluster right before a command changes it, so that the
// operator can undo the change. A daemon on this host takes it if possible, and otherwise the command does.

import { basename } from 'node:path';
import { retryFor } from '../../base/async/retry.ts';
import { bestEffort } from '../../base/async/timeout.ts';
import { requireSpace } from '../../base/file-system.ts';
import { joinKey } from '../../base/object-key.ts';
import { systemClock } from '../../base/time/clock.ts';
import { MINUTE_MS, WEEK_MS } from '../../base/units.ts';
import type { Recipients } from '../../configuration/keys/recipients.ts';
import { recipientsOf } from '../../core/snapshot/encryption.ts';
import {
  type KeepRequest,
  type Manifest,
  type ManualSnapshot,
  type MountedEngine,
  makeManifest,
  NO_CANARY_NOTE,
  toKeepField,
} from '../../core/snapshot/manifest.ts';
import { nameSnapshot } from '../../core/snapshot/name.ts';
import { type IncomingSnapshot, type ReceivedSnapshot, receive } from '../../core/snapshot/receive.ts';
import { signManifest } from '../../core/snapshot/signature.ts';
import { storeSnapshot } from '../../core/storage/snapshots/store-snapshot.ts';
import type { Storage } from '../../core/storage/storage.ts';
import { findLeader } from '../../core/vault/leader.ts';
import { MountReader } from '../../core/vault/mount-reader.ts';
import { advise, cli, SnapshotError, toExpectedError } from '../../errors.ts';
import { withSnapshot } from '../../selection/choose.ts';
import type { Snapshot } from '../../selection/read-snapshot.ts';
import type { Recovery } from '../recovery.ts';
import type { RestoreTarget } from './target.ts';

export interface SafetySnapshot {
  readonly manifest: Manifest;
  readonly location: string;
}

const STORE_RETRY_MS = 5 * MINUTE_MS;
const OPTIONAL_STORE_RETRY_MS = 10_000;

export interface SafetySnapshotRequest {
  /** The snapshot that the cluster is about to get data from. It is undefined for a version that Vault has. */
  readonly source: Snapshot | undefined;
  readonly target: Pick<RestoreTarget, 'server' | 'token' | 'cluster'>;
  /**
   * The `reason` for the new snapshot's manifest. Only use `before a restore` if the whole cluster is rolled
   * back, because such a snapshot never counts as the latest one.
   */
  readonly reason: 'before a restore' | 'on request';
  /** The names of the snapshots that the data comes from. Retention keeps them as long as the new one. */
  readonly sources: readonly string[];
  /**
   * Whether the command also continues without the snapshot. It is then only retried briefly, and never stored
   * without a required signature, which would make the next recovery refuse.
   */
  readonly isOptional?: boolean;
  /** Asks a daemon on this host for a snapshot. Returns its name, or undefined if no daemon has taken one. */
  askDaemon(request: ManualSnapshot): Promise<string | undefined>;
}

export async function saveCurrentState(
  recovery: Recovery,
  request: SafetySnapshotRequest,
): Promise<SafetySnapshot> {
  const saved = (await saveWithDaemon(recovery, request)) ?? (await saveWithoutDaemon(recovery, request));
  // Print the location right away, so that the operator can go back even if this process is killed.
  recovery.print(`current state saved: ${saved.location}`);
  return saved;
}

export function keepForAWeek(sources: readonly string[]): KeepRequest {
  return { ms: WEEK_MS, also: sources };
}

/**
 * Returns the public keys for the snapshots that a recovery takes itself. If `source`, the snapshot to restore,
 * is encrypted, they are encrypted too, even if the configuration has no "encrypt" key.
 */
export function chooseRecipients(
  { values }: Pick<Recovery['loaded'], 'values'>,
  source: Pick<Snapshot, 'name' | 'claim'> | undefined,
): Recipients | undefined {
  const { encrypt, identity } = values;
  const mightBeEncrypted =
    !source || source.name.endsWith('.age') || Boolean(source.claim?.recipients.length);
  return encrypt ?? (mightBeEncrypted && identity ? recipientsOf(identity) : undefined);
}

/**
 * Lets the daemon take the snapshot, so that the file is signed and belongs to the daemon's user. Returns
 * undefined if the daemon has taken no snapshot, or if its snapshot is unreadable or outdated.
 */
async function saveWithDaemon(
  recovery: Recovery,
  { source, target, reason, sources, askDaemon }: SafetySnapshotRequest,
): Promise<SafetySnapshot | undefined> {
  const { server, signal } = target.server;
  const { appliedIndex = 0 } = await findLeader([server], systemClock, signal);
  // Some destinations store every snapshot under the same file name. There, the daemon's new snapshot would
  // overwrite the snapshot that we are about to restore, so do not ask the daemon.
  if ((source ? source.destination : recovery.destinations[0])?.staticName !== undefined) return undefined;

  const name = await askDaemon({ reason, keep: keepForAWeek(sources) });
  if (!name) return undefined;

  try {
    return await withSnapshot(
      recovery,
      { snapshot: basename(name), purpose: 'inspect' },
      async (snapshot) => {
        const { manifest, destination, summary } = snapshot;
        if (!manifest || !destination || summary.meta.index < appliedIndex) return undefined;
        return { manifest, location: destination.storage.locate(joinKey(destination.prefix, name)) };
      },
    );
  } catch (thrown) {
    const { message } = toExpectedError(thrown, signal);
    recovery.print(`cannot use the daemon's snapshot of the current state: ${message}`);
    return undefined;
  }
}

/**
 * Takes the safety snapshot in this process. It goes to the destination that `source`, the snapshot to
 * restore, was read from, because that destination is known to be reachable. If `source` is a local file, the
 * safety snapshot goes to the first destination.
 */
async function saveWithoutDaemon(
  { loaded, host, spools, destinations, print, progress }: Recovery,
  { source, target, reason, sources, isOptional }: SafetySnapshotRequest,
): Promise<SafetySnapshot> {
  const { token, cluster } = target;
  const { server, signal } = target.server;
  const { stall_timeout: stallTimeoutMs } = loaded.values;
  const destination = source?.destination ?? destinations[0];
  if (destination === undefined) throw new SnapshotError('refused', 'no destination to store it');

  // If this host has no signing key, store the snapshot unsigned. It can still undo the change, because the
  // operator selects it by its name.
  const signatures = destination.signatures?.canSign ? destination.signatures : undefined;
  if (isOptional && destination.signatures && !signatures)
    throw new SnapshotError('refused', 'this host cannot sign a snapshot');
  const recipients = chooseRecipients(loaded, source);
  // The new snapshot must have at least the leader's current raft index. Without this check, a load balancer
  // could send the request to a standby, which might return an older state.
  const { appliedIndex: leastIndex } = await findLeader([server], systemClock, signal);
  const mounts = await readMounts(target);

  const takenAt = host.clock.now();
  const name = nameSnapshot(takenAt);
  const retries = retryFor(isOptional ? OPTIONAL_STORE_RETRY_MS : STORE_RETRY_MS, systemClock);
  // Retention must not delete the snapshot while the change might still have to be undone.
  const keep = toKeepField(takenAt, keepForAWeek(sources));
  const run = {
    reason,
    keep,
    taken_at: takenAt.toISOString(),
    node: host.hostname,
    notes: [NO_CANARY_NOTE],
    without_daemon: true,
  } as const;
  const open = (readSignal: AbortSignal) => target.server.download({ token, stallTimeoutMs }, readSignal);
  const describe: IncomingSnapshot['describe'] = async (summary, stored) =>
    await signManifest(makeManifest({ ...stored, ...run }, cluster, summary, mounts), signatures);

  const incoming = { name, recipients, leastIndex, sealType: cluster.seal_type, open, describe };
  const { onProgress, end: endStep } = progress.start('saving the current state');
  let received: ReceivedSnapshot | undefined;
  try {
    received = await receive({ ...incoming, onProgress }, spools, signal);
    const snapshot = await withReserveCheck(received, destination.storage, signal);
    // Ignore a fixed file name that the destination might have (`staticName`). Under that name, the safety
    // snapshot would overwrite the snapshot that we are about to restore.
    const folder = { ...destination, staticName: undefined, signatures };
    const { stored, manifest } = await storeSnapshot(folder, snapshot, retries, signal);
    if (destination.signatures && !signatures) {
      const fix = advise`on a node, run ${cli(`verify ${manifest.name} --sign`)}`;
      print(advise`this host cannot sign, so expect an alert: ${fix}`);
    }
    return { manifest, location: destination.storage.locate(stored.key) };
  } finally {
    endStep();
    await received?.close();
  }
}

/**
 * Makes a copy to a local disk fail if it would use Vault's reserve. A hard link reads nothing, so it always fits.
 * Unlike a regular run, this leaves no room for the next spool, because the restore matters more.
 */
async function withReserveCheck(
  received: ReceivedSnapshot,
  storage: Storage,
  signal: AbortSignal,
): Promise<ReceivedSnapshot> {
  const { stored_bytes } = (await received.manifest()).manifest;
  const disk = await storage.measureDisk(signal);
  if (!disk) return received;
  return {
    ...received,
    async *read(readSignal) {
      requireSpace(storage.name, 'storage_no_space', disk.freeBytes, disk.reserveBytes + stored_bytes);
      yield* received.read(readSignal);
    },
  };
}

/**
 * Returns the secrets engines of the root namespace, if the token can read them. Without their paths, a later
 * alert about a mass deletion could only name an engine's UUID.
 */
async function readMounts({
  server,
  token,
}: SafetySnapshotRequest['target']): Promise<readonly MountedEngine[]> {
  const read = (signal: AbortSignal) =>
    new MountReader(systemClock).read((command) => server.server.run({ ...command, token }, signal), '');
  const mounts = await bestEffort(read, server.signal);
  return mounts instanceof SnapshotError ? [] : mounts;
}
