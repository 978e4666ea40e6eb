import { fieldOf } from '../../base/fields.ts';
import type { ErrorRules } from '../../core/storage/errors.ts';
import { advise, quotedCommand } from '../../errors.ts';

/** The driver has already run the command twice if it fails with a locked repository. */
const RETRIED_NAME = 'restic 11';
/** Matches the output for an unreachable server, and for a request that rustic has already retried. */
const PERSISTENT_OUTPUT = /connection refused|no such host|no route to host|unreachable|\(persistent\)/i;

/** `program.ts` derives these names from the output of restic, and `rustic.ts` from that of rustic. */
export const RESTIC_ERRORS: ErrorRules = {
  read: (error) => ({
    isPersistent: fieldOf(error, 'code') === RETRIED_NAME || PERSISTENT_OUTPUT.test(String(error)),
  }),
  meanings: [
    {
      name: /^InvalidObjectState$/,
      code: 'object_cold',
      advice: advise`restore it from the archive tier with ${quotedCommand('aws s3api restore-object')}`,
    },
    {
      name: /^BlobArchived$/,
      code: 'object_cold',
      advice: advise`restore it from the archive tier with
        ${quotedCommand('az storage blob set-tier --tier Hot')}`,
    },
    { name: /^ObjectLocked$/, code: 'storage_locked' },

    // These are restic's exit codes since version 0.17.
    {
      name: /^restic 10$/,
      code: 'storage_misconfigured',
      advice: advise`mount its disk, or correct "repository". To create it, run
        ${quotedCommand('restic init')}`,
    },
    {
      name: /^restic 11$/,
      code: 'storage_unavailable',
      advice: advise`wait for the other restic command to finish: ${quotedCommand('restic list locks')}
        shows it`,
    },
    {
      name: /^restic 12$/,
      code: 'storage_login_failed',
      advice: 'correct "password": it does not match any key of this repository',
    },
    { name: /^restic 127$/, code: 'storage_misconfigured', advice: 'install restic, or correct "binary"' },

    {
      name: /^RusticNotInstalled$/,
      code: 'storage_misconfigured',
      advice: 'install rustic, or correct "binary"',
    },
    {
      name: /^RusticRepositoryNotFound$/,
      code: 'storage_misconfigured',
      advice: advise`mount its disk, or correct "repository", "hot_repository" or the credentials of a
          REST server. To create it, run ${quotedCommand('rustic init')}. If only the hot repository is
          lost, add "--hot-only"`,
    },
    {
      name: /^RusticHotColdMismatch$/,
      code: 'storage_misconfigured',
      advice:
        'set "repository" and "hot_repository" to the two parts of the same repository, ' +
        'and mount their disks. If they are correct, one has lost its files: ' +
        'an empty cold repository means that its snapshots are lost',
    },
    {
      name: /^RusticFileNotFound$/,
      code: 'storage_failed',
      advice: advise`run ${quotedCommand('rustic check')}. If only the hot repository lacks files, use the
          same "hot_repository" on all nodes, empty it, and run ${quotedCommand('rustic init --hot-only')}`,
    },
    {
      name: /^RusticBackendUnsupported$/,
      code: 'storage_misconfigured',
      advice: 'use a directory, or a repository that begins with "s3:", "rest:", "rclone:" or "opendal:"',
    },
  ],
};
