// Reads secrets from snapshots, without a server. This bypasses Vault's policies and its audit log, so the
// host's log gets an entry before anything is decrypted.

import type { Secret } from '../../base/secret.ts';
import { formatCount, formatTime } from '../../base/units.ts';
import { SnapshotError, toExpectedError } from '../../errors.ts';
import { type Barrier, openBarrier } from '../../snapshot/barrier/barrier.ts';
import { SecretReader, type StoredSecret } from '../../snapshot/barrier/secret-reader.ts';
import { writeAuditLog } from '../host-log.ts';
import type { Recovery } from '../recovery.ts';
import { type Candidate, findCandidates } from '../select/candidates.ts';
import { fetchCandidate, readRecords, type Snapshot } from '../select/choose.ts';
import { unlockSnapshot } from '../unlock.ts';

/** Secrets, transit keys and policies by their path, which includes the namespace. */
type Secrets = ReadonlyMap<string, StoredSecret>;

export interface SnapshotSecrets {
  readonly takenAt: Date;
  readonly secrets: Secrets;
}

/** Reads the latest values at these paths from a verified snapshot, so they are safe to write to Vault. */
export async function readSecrets(recovery: Recovery, verified: Snapshot, paths: readonly string[]) {
  const { snapshot, reader, clusterId } = await decryptSnapshot(recovery, verified, { paths });
  reader.requireReadable();

  for (const path of reader.folders)
    if (!reader.found.has(path))
      throw new SnapshotError('usage', 'is a folder', { subject: path, advice: `write ${path}/` });
  for (const path of paths) {
    const { type = 'kv' } = reader.findEngine(path) ?? {};
    const advice = 'to recover it, first rename the new engine with "vault secrets move"';
    if (type !== 'kv')
      throw new SnapshotError('refused', `is in use, but was a ${type} engine`, { subject: path, advice });
  }

  const secrets = await withoutUnlistable(reader.found, paths, recovery);
  return { snapshot, takenAt: snapshot.takenAt, clusterId, secrets };
}

/** Passes the snapshot to a reader for the wanted paths, and throws unless the snapshot is authentic. */
export async function decryptSnapshot(
  recovery: Recovery,
  verified: Snapshot,
  wanted: { readonly paths: readonly string[]; readonly engine?: string },
) {
  const { unseal, host } = recovery;
  const action = wanted.paths.length > 0 ? `reads ${wanted.paths.join(', ')} from` : 'tests unseal keys on';
  writeAuditLog(`${action} ${verified.name}`, host);
  const reader = new SecretReader({ unseal, ...wanted });
  await readRecords(recovery, verified, reader);
  const snapshot = await unlockSnapshot(recovery, verified);
  const clusterId = openAuthentic(snapshot, unseal.keys).readClusterId(snapshot.summary);
  return { snapshot, reader, clusterId };
}

/**
 * Removes the items in folders that the operator cannot list in Vault, because policies also protect names.
 * An item is always kept if the operator has named its exact path.
 */
async function withoutUnlistable(secrets: Secrets, paths: readonly string[], { canList }: Recovery) {
  const visible = new Map(secrets);
  for (const path of secrets.keys())
    if (!paths.includes(path) && (await canList?.(path)) === false) visible.delete(path);
  return visible;
}

/**
 * Yields the items at these paths from each snapshot before this time, latest first. It stops reading a
 * snapshot when all paths are found, so the snapshot is not verified: use `readSecrets` before you write a
 * value to Vault. `onUnreadable` is called for each snapshot that cannot be read, for example because it is
 * from before a rekey and needs the old unseal keys.
 */
export async function* readHistory(
  recovery: Recovery,
  paths: readonly string[],
  before: Date,
  onUnreadable: (error: SnapshotError) => void,
): AsyncGenerator<SnapshotSecrets, void> {
  const { candidates } = await findCandidates(recovery, { before }, Number.POSITIVE_INFINITY);
  const snapshots = [...Map.groupBy(candidates, ({ takenAt = before }) => takenAt.toISOString())];
  if (snapshots.length === 0) return;

  const range = `${snapshots.at(-1)![0]} to ${snapshots[0]![0]}`;
  const entry = `reads ${paths.join(', ')} from ${formatCount(snapshots.length, 'snapshot')}, ${range}`;
  writeAuditLog(entry, recovery.host);

  let totalBytes = 0;
  for (const [, copies] of snapshots) totalBytes += copies[0]!.size;
  let doneBytes = 0;
  // The caller can read a snapshot again in between, and that step is shown instead.
  const { onProgress, end } = recovery.progress.start('searching older snapshots', 'background');
  const onBytes = (bytes: number) => onProgress(doneBytes + bytes, totalBytes);
  try {
    for (const [time, copies] of snapshots) {
      const takenAt = new Date(time);
      const result = await readAnyCopy(recovery, copies, paths, onBytes);
      if (result instanceof SnapshotError) {
        // This auto-unseal snapshot cannot be opened without its KMS. Throw the error, because the caller
        // (`withTemporaryKit`) then uses the KMS to make an emergency kit, and repeats the search with that
        // kit.
        if (result.code === 'not_opened') throw result;
        const message = `cannot read all snapshots, such as the one from ${formatTime(takenAt)}: ${result.message}`;
        onUnreadable(result.reworded({ message }));
      } else {
        yield { takenAt, secrets: await withoutUnlistable(result, paths, recovery) };
      }
      doneBytes += copies[0]!.size;
    }
  } finally {
    end();
  }
}

async function readAnyCopy(
  recovery: Recovery,
  copies: readonly Candidate[],
  paths: readonly string[],
  onBytes: (bytes: number) => void,
): Promise<Secrets | SnapshotError> {
  let error = new SnapshotError('not_found', 'no intact copy found');
  for (const candidate of copies) {
    const reader = new SecretReader({ unseal: recovery.unseal, paths, stopsEarly: true });
    try {
      await fetchCandidate(candidate, recovery, { reader, onBytes });
    } catch (thrown) {
      // The reader throws on purpose to end the download as soon as it has found all paths. That is a
      // success.
      if (reader.isComplete()) return reader.found;
      error = toExpectedError(thrown, recovery.signal);
      continue;
    }
    try {
      reader.requireReadable();
      return reader.found;
    } catch (thrown) {
      // Do not try another copy. This error is about the snapshot's contents, which are the same in every
      // copy.
      return toExpectedError(thrown, recovery.signal);
    }
  }
  return error;
}

/**
 * Opens a snapshot with the unseal keys, and throws unless the encrypted checksums in the archive match its
 * contents. Encryption proves that Vault wrote each record, but an attacker could still have put an old
 * record into a new archive. The checksums would reveal that. With an emergency kit, they cannot be checked.
 */
export function openAuthentic({ name, summary, kit }: Snapshot, keys: readonly Secret[]): Barrier {
  const barrier = openBarrier(summary, keys);
  if (kit || barrier.hasSealed(summary)) return barrier;
  throw new SnapshotError('suspicious', 'its checksums and secrets are from different clusters', {
    subject: name,
    advice: 'use another snapshot with --before TIME, and find out who can write to the destination',
  });
}
