import type { Secret } from '../base/secret.ts';
import type { ArchiveSummary } from '../core/snapshot/archive/archive.ts';
import { hasCode, SnapshotError } from '../errors.ts';
import { openBarrier } from './barrier/barrier.ts';

interface VerifiedSnapshot {
  readonly name: string;
  readonly summary: ArchiveSummary;
}

/**
 * Detects an archive that was changed after Vault wrote it. Vault puts an encrypted copy of the archive's
 * checksums into the archive. This compares that copy with the actual checksums, which needs the unseal keys.
 */
export function findForgedSums(
  { name, summary }: VerifiedSnapshot,
  keys: readonly Secret[],
): SnapshotError | undefined {
  try {
    if (openBarrier(summary, keys).hasSealed(summary)) return undefined;
  } catch (error) {
    // `archive_corrupt` means that the unseal keys are right, but the rest of the archive does not match
    // them.
    if (hasCode(error, 'archive_corrupt')) throw error;
    // The keys do not open this snapshot, so its checksums cannot be checked. Report no forgery.
    return undefined;
  }
  const fact = 'might be an old snapshot that was changed: its checksums are not from Vault';
  return new SnapshotError('refused', fact, {
    subject: name,
    advice:
      'use an earlier snapshot with --before TIME, and find out who can write to the destination. ' +
      `To use this one anyway, add --snapshot ${name}`,
  });
}
