// How to treat an archive from a newer server, which has files or records that we do not know.

import { advise, cli, SnapshotError } from '../../../errors.ts';
import type { ArchiveSummary } from './archive.ts';
import { isLegacyShamir, KEYRING_KEY, SEAL_CONFIG_KEY, WRAPPED_ROOT_KEY } from './archive-contents.ts';

export const UNKNOWN_CONTENTS_ADVICE =
  'update vault-snapshotd. Until then, mass deletions are not detected, and "diff" and "recover" cannot read ' +
  'such snapshots. "restore", "bootstrap", "drill" and "shell" can';

/** `files` are the names from the manifest's field `unknown_contents`. */
export function describeUnknownContents(files: Iterable<string>): string {
  return `checksums verified, but contents not checked: unknown format in ${[...files].join(', ')}`;
}

/** Refuses to read the records of such a snapshot, because a secret that is not found might still be in it. */
export function requireKnownContents(snapshotName: string, files: Iterable<string> = []): void {
  const names = [...files].join(', ');
  if (names === '') return;
  throw new SnapshotError('check_failed', `cannot be read without a server: unknown format in ${names}`, {
    subject: snapshotName,
    advice: advise`update vault-snapshotd, or read it with ${cli('shell')}`,
  });
}

/** Whether the root key or the keyring is where we cannot find it. Then only a server can test unseal keys. */
export function hasUnknownSeal({ unknownContents, sealedRecords }: ArchiveSummary): boolean {
  const hasRootKey =
    sealedRecords.has(WRAPPED_ROOT_KEY) || isLegacyShamir(sealedRecords.get(SEAL_CONFIG_KEY));
  return unknownContents.size > 0 && !(hasRootKey && sealedRecords.has(KEYRING_KEY));
}
