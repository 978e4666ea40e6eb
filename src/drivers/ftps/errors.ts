import { fieldOf } from '../../base/fields.ts';
import type { ErrorRules } from '../../core/storage/errors.ts';

/** The name of an error is the code of the server's response, such as `ftp 550`. */
export const FTPS_ERRORS: ErrorRules = {
  read(error) {
    if (fieldOf(error, 'name') !== 'FTPError') return {};
    // A response always begins with its code.
    return { name: `ftp ${fieldOf(error, 'code')}`, isSelfExplanatory: true };
  },
  meanings: [
    { name: /^ftp (452|552)$/, code: 'storage_no_space' },
    { name: /^ftp 451$/, code: 'storage_failed' },
    { name: /^ftp 530$/, code: 'storage_login_failed' },
    // FTP has the same code for a missing file and a missing permission. `ftps.ts` tells them apart.
    { name: /^ftp (532|550|553)$/, code: 'storage_denied' },
    {
      name: /^ftp 421$/,
      code: 'storage_unavailable',
      advice: "check the server's log, and its limit of connections per user and host",
    },
    {
      name: /^ftp 425$/,
      code: 'storage_unavailable',
      advice: "check the server's log, and open its passive ports in all firewalls",
    },
    { name: /^ftp [1-4]\d\d$/, code: 'storage_unavailable' },
    { name: /^ftp \d+$/, code: 'storage_misconfigured', advice: "check the server's log and settings" },
  ],
};
