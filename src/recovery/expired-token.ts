import type { SnapshotError } from '../errors.ts';
import type { RecoveryServer } from './recovery-server.ts';

/**
 * Returns the error for an operator's token that was valid when the command began. Its code is not
 * `vault_denied`, because many steps take that for a missing permission, and continue.
 */
export function expiredTokenError(server: RecoveryServer): SnapshotError {
  return server.makeError(
    'vault_login_failed',
    'your token has expired or was revoked',
    'log in again, then run this again',
  );
}
