// Reads secrets from snapshots, without a server. This bypasses Vault's policies and its audit log, so the
// host's log gets an entry before anything is decrypted.

import { writeAuditLog } from '../../base/host-log.ts';
import type { Secret } from '../../base/secret.ts';
import { SnapshotError } from '../../errors.ts';
import { readRecords, type Snapshot } from '../../selection/read-snapshot.ts';
import { type Barrier, openBarrier } from '../barrier/barrier.ts';
import { SecretReader, type SecretReaderOptions, type StoredSecret } from '../barrier/secret-reader.ts';
import type { Recovery } from '../recovery.ts';
import { unlockSnapshot } from '../unlock.ts';

/** Secrets, transit keys and policies by their path, which includes the namespace. */
type Secrets = ReadonlyMap<string, StoredSecret>;

export interface SnapshotSecrets {
  readonly takenAt: Date;
  readonly secrets: Secrets;
}

/** Passes the snapshot to a reader for the wanted paths, and throws unless the snapshot is authentic. */
export async function decryptSnapshot(
  recovery: Recovery,
  verified: Snapshot,
  wanted: Omit<SecretReaderOptions, 'unseal'>,
) {
  const { unseal, host } = recovery;
  const action = wanted.paths.length > 0 ? `reads ${wanted.paths.join(', ')} from` : 'tests unseal keys on';
  writeAuditLog(`${action} ${verified.name}`, host);
  const reader = new SecretReader({ unseal, ...wanted });
  await readRecords(recovery, verified, reader);
  return { reader, ...(await authenticateSnapshot(recovery, verified)) };
}

/** Throws unless Vault has written the snapshot. Returns it with any emergency kit, and the ID of its cluster. */
export async function authenticateSnapshot(recovery: Recovery, verified: Snapshot) {
  const snapshot = await unlockSnapshot(recovery, verified);
  return {
    snapshot,
    clusterId: openAuthentic(snapshot, recovery.unseal.keys).readClusterId(snapshot.summary),
  };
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
