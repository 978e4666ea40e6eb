// An *emergency kit* is a file that opens the snapshots of a cluster with auto-unseal if its KMS is lost.
// Such a cluster stores its root key encrypted by the KMS. A kit contains the same root key, encrypted with
// the recovery keys instead. It opens all snapshots with that root key, even those that were taken after the
// kit was made.

import { hash } from 'node:crypto';
import * as v from 'valibot';
import { Timestamp } from '../../base/schema.ts';
import type { Secret } from '../../base/secret.ts';
import {
  parseSeal,
  SEAL_CONFIG_KEY,
  WRAPPED_ROOT_KEY,
} from '../../core/snapshot/archive/archive-contents.ts';
import { DisplayText, parseFields, parseRecord } from '../../core/snapshot/record-fields.ts';
import { formatMessage, hasCode, SnapshotError } from '../../errors.ts';
import { openBarrier, type SealedArchive } from './barrier.ts';

export interface EmergencyKit {
  /**
   * The name of the cluster. It is only for display: whether the kit fits a snapshot is found out by trying
   * it.
   */
  readonly cluster: string;
  readonly made_at: string;
  /**
   * The replacement for the record `core/hsm/barrier-unseal-keys`: the root key, encrypted with the recovery
   * keys.
   */
  readonly root_key: Buffer;
  /**
   * The replacement for the record `core/seal-config`. It says how many recovery keys decrypt the root key.
   */
  readonly seal_config: Buffer;
  /** Whether the running command has made the kit in memory, with the KMS. The operator does not know such a kit. */
  readonly isTemporary?: boolean;
}

/** Everything that the operator has provided to decrypt snapshots. */
export interface UnsealKeys {
  /** Unseal keys or recovery keys. */
  readonly keys: readonly Secret[];
  readonly kits: readonly EmergencyKit[];
}

/** This first field marks a file as a kit. Its value is the version of the format. */
const FORMAT_FIELD = 'vault_emergency_kit';

export function formatKit(kit: EmergencyKit): string {
  const [root_key, seal_config] = [kit.root_key, kit.seal_config].map((value) => value.toString('base64'));
  const fields = { [FORMAT_FIELD]: 1, ...kit, root_key, seal_config, sha256: checksumOf(kit) };
  return `${JSON.stringify(fields, null, 2)}\n`;
}

function checksumOf({ root_key, seal_config }: Pick<EmergencyKit, 'root_key' | 'seal_config'>): string {
  return hash('sha256', Buffer.concat([root_key, seal_config]));
}

const Base64 = v.pipe(
  v.string(),
  v.transform((text): Buffer => Buffer.from(text, 'base64')),
);
const KitSchema = v.object({
  cluster: DisplayText,
  made_at: Timestamp,
  root_key: Base64,
  seal_config: Base64,
});

/**
 * Parses the text of a key file. Returns undefined if the file is not an emergency kit, and throws if it is a
 * damaged kit. `origin` names the file in errors.
 */
export function parseKit(text: string, origin: string): EmergencyKit | undefined {
  if (!text.includes(`"${FORMAT_FIELD}"`)) return undefined;
  try {
    const fields = parseFields(Buffer.from(text));
    const kit = parseRecord(KitSchema, fields);
    parseRecord(v.object({ [FORMAT_FIELD]: v.literal(1), sha256: v.literal(checksumOf(kit)) }), fields);
    return kit;
  } catch (error) {
    if (!hasCode(error, 'storage_mismatch')) throw error;
    const message = `${origin}: damaged emergency kit: ${error.message}`;
    throw error.reworded({ message, advice: 'use another copy of the kit' });
  }
}

/**
 * Lets the recovery keys decrypt an archive from a cluster with auto-unseal. It returns the archive with the
 * root key and the seal configuration replaced by those of the first emergency kit that fits. The archive is
 * returned unchanged if it has a Shamir seal, or if there are no kits. Throws `wrong_unseal_keys` if no kit
 * fits.
 */
export function replaceKms(
  archive: SealedArchive,
  { keys, kits }: UnsealKeys,
): SealedArchive & { readonly kit?: EmergencyKit } {
  if (kits.length === 0 || archive.seal?.type === 'shamir') return archive;
  const failures: string[] = [];
  for (const kit of kits) {
    const replaced = { ...applyKit(archive, kit), kit };
    try {
      openBarrier(replaced, keys);
      return replaced;
    } catch (error) {
      if (!hasCode(error, 'wrong_unseal_keys', 'archive_corrupt')) throw error;
      const reason = formatMessage(error, 'archive');
      if (kit.isTemporary)
        throw new SnapshotError(
          'wrong_unseal_keys',
          `does not open with the root key of the first snapshot: ${reason}`,
          {
            advice: 'add --before TIME to start with this snapshot, so that the KMS opens it',
          },
        );
      failures.push(`the emergency kit of "${kit.cluster}" from ${kit.made_at.slice(0, 10)}: ${reason}`);
    }
  }
  throw new SnapshotError('wrong_unseal_keys', `cannot replace the KMS: ${failures.join('; ')}`, {
    advice: 'use the recovery keys from when the kit was made, and the kit from when the snapshot was taken',
  });
}

/** Returns the archive with the kit's root key and seal configuration, whether or not the kit fits. */
export function applyKit(archive: SealedArchive, kit: EmergencyKit): SealedArchive {
  const sealedRecords = new Map(archive.sealedRecords)
    .set(WRAPPED_ROOT_KEY, kit.root_key)
    .set(SEAL_CONFIG_KEY, kit.seal_config);
  return { seal: parseSeal(kit.seal_config), sealedRecords };
}
