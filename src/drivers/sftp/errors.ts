import { fieldOf } from '../../base/fields.ts';
import type { ErrorRules } from '../../core/storage/errors.ts';

/** The name of an error is its status in the SFTP protocol, such as `sftp 2`. */
export const SFTP_ERRORS: ErrorRules = {
  read(error) {
    const code = fieldOf(error, 'code');
    return typeof code === 'number' ? { name: `sftp ${code}` } : {};
  },
  meanings: [
    { name: /^sftp 2$/, code: 'not_found' },
    { name: /^sftp 3$/, code: 'storage_denied' },
    // OpenSSH gives no reason for a failed write. It is almost always a full disk.
    { name: /^sftp 4$/, code: 'storage_failed', advice: "check the server's free disk space and quotas" },
    {
      name: /^sftp 8$/,
      code: 'storage_misconfigured',
      advice: 'use another server: this one cannot store snapshots safely',
    },
  ],
};
