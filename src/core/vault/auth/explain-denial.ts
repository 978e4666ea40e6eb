import { advise, hasCode, type SnapshotError } from '../../../errors.ts';
import * as api from '../api.ts';
import { hasCondition } from '../errors.ts';
import type { Server } from '../http/server.ts';
import type { TokenInfo } from './login.ts';

const REPLACE_TOKEN_ADVICE = 'replace the token in "token_path" or "token": it has expired or was revoked';
const CIDR_ADVICE = `check that the token's "token_bound_cidrs" allow this host's address`;

/**
 * Returns a "permission denied" error with the advice for its real cause. OpenBao responds the same way
 * whether a token has expired, is bound to another network, or lacks a policy. To tell the last case from the
 * others, this lets the token look itself up, which a usable token can usually do.
 */
export async function explainDenial(
  denial: SnapshotError,
  { token, isFromLogin, ttlMs }: TokenInfo,
  server: Server,
  signal: AbortSignal,
): Promise<SnapshotError> {
  if (token === undefined) return denial;
  const lookup = server.run({ ...api.lookUpOwnToken(), token }, signal);
  const isRejected = await lookup.then(
    () => false,
    (error: unknown) => hasCode(error, 'vault_denied'),
  );
  if (!isRejected) return denial;
  const otherCauses = advise`${CIDR_ADVICE}. If they do, ${denial.parts.advice}`;
  // A token from a login needs no advice to replace it, because the daemon does that automatically.
  if (isFromLogin) return denial.reworded({ advice: otherCauses });
  // A denied lookup does not prove that the token is invalid, because a valid token without the "default"
  // policy cannot look itself up either. But if we know its TTL, an earlier lookup has worked, so the token
  // must have expired or been revoked since.
  const isCertain = ttlMs > 0 || hasCondition(denial, 'invalid token');
  const advice = isCertain
    ? REPLACE_TOKEN_ADVICE
    : advise`${REPLACE_TOKEN_ADVICE}. If it is still valid, ${otherCauses}`;
  return denial.reworded({ advice });
}
