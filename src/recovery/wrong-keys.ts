import { hasUnknownSeal } from '../core/snapshot/archive/unknown-contents.ts';
import { hasCode } from '../errors.ts';
import { openBarrier, type SealedArchive } from './barrier/barrier.ts';
import { applyKit, type UnsealKeys } from './barrier/emergency-kit.ts';
import type { SealedSnapshot } from './recovery.ts';

/**
 * Whether the snapshot itself shows that these keys do not open it. The result is false if only a server can
 * tell, as with auto-unseal and no emergency kit.
 */
export function areKeysWrong({ seal, summary }: SealedSnapshot, { keys, kits }: UnsealKeys): boolean {
  if (hasUnknownSeal(summary)) return false;
  const rejectsKeys = (archive: SealedArchive) => {
    try {
      openBarrier(archive, keys);
      return false;
    } catch (error) {
      // Any other error is not the fault of the keys, and a later step reports it.
      return hasCode(error, 'wrong_unseal_keys');
    }
  };
  if (seal?.type === 'shamir') return rejectsKeys(summary);
  return kits.length > 0 && kits.every((kit) => rejectsKeys(applyKit(summary, kit)));
}
