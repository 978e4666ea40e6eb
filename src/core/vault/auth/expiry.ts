// Decides when a credential that will stop working becomes a problem, and describes that problem.
//
// A week's notice suits a credential that a person replaces. But a program that rotates short-lived
// credentials lets each of them come close to its end: cert-manager renews a certificate with a third of its
// lifetime left, and Vault Agent replaces a certificate or a token with about a tenth left. So those only get
// a warning in the last twentieth of their lifetime, when the rotation has failed.

import * as v from 'valibot';
import { guideLink } from '../../../base/guide.ts';
import { DateString, type Parsed } from '../../../base/schema.ts';
import { DAY_MS, formatTime, WEEK_MS } from '../../../base/units.ts';
import { type Advice, advise, type ErrorCode, SnapshotError } from '../../../errors.ts';
import { RESTART_ADVICE, UNLOCK_ADVICE } from './explain-rejection.ts';

/** What is known about one of the credentials with which this node reaches Vault. */
export const CredentialStateSchema = v.object({
  kind: v.picklist(['secret_id', 'token', 'client_certificate']),
  /**
   * - `valid`: it works, until `expires_at` if that is set.
   * - `accepted`: a login has worked within a day, but the token cannot look up when the secret ID expires.
   * - `unknown`: the token cannot look up the secret ID, and a login might use it up.
   * - `last use`: the secret ID allows one more login.
   * - `gone`: Vault no longer knows the secret ID.
   * - `rejected`: a login has failed, because of `reason`.
   * - `unreadable`: the file with the secret ID cannot be read, because of `reason`.
   * - `needs wrapping token`: the token ends at `expires_at`, and the unwrapped secret ID does not last as
   *   long.
   * - `not checked`: nothing is known, and the check has failed because of `reason`.
   */
  status: v.picklist([
    'valid',
    'accepted',
    'unknown',
    'last use',
    'gone',
    'rejected',
    'unreadable',
    'needs wrapping token',
    'not checked',
  ]),
  reason: v.optional(v.string()),
  /** When the credential stops working, in spite of all renewals. */
  expires_at: v.optional(DateString),
  /** When the credential becomes a problem. This can be in the future. */
  warn_at: v.optional(DateString),
  /** The path at which the token has to look up the secret ID, if it lacks that permission. */
  lookup_path: v.optional(v.string()),
  /** Whether it is a systemd credential, so that only a restart applies a new one. */
  needs_restart: v.optional(v.boolean()),
  /** Shows the next process whether the secret was replaced. Its 16 bits are too few to reveal the secret. */
  checksum: v.optional(v.string()),
});
export type CredentialState = Parsed<typeof CredentialStateSchema>;

const ROTATION_MARGIN = 1 / 20;

/** How long before its end each kind of credential becomes a problem, depending on its whole lifetime. */
const NOTICE_MS = {
  secret_id(lifetimeMs) {
    // A daily rotation can leave no margin at all. That does no harm, because the token keeps working.
    if (lifetimeMs <= 2 * DAY_MS) return 0;
    return lifetimeMs >= 14 * DAY_MS ? WEEK_MS : lifetimeMs * ROTATION_MARGIN;
  },
  certificate: (lifetimeMs) => (lifetimeMs >= 80 * DAY_MS ? WEEK_MS : lifetimeMs * ROTATION_MARGIN),
  token: (lifetimeMs) => Math.min(WEEK_MS, lifetimeMs / 3),
  'rotated token': (lifetimeMs) => Math.min(WEEK_MS, lifetimeMs * ROTATION_MARGIN),
} as const satisfies Record<string, (lifetimeMs: number) => number>;

/** Returns when a credential expires and when to warn about that, in whole seconds. */
export function planWarning(rule: keyof typeof NOTICE_MS, endMs: number, lifetimeMs: number) {
  const toSecond = (ms: number) => new Date(Math.round(ms / 1000) * 1000).toISOString();
  return { expires_at: toSecond(endMs), warn_at: toSecond(endMs - NOTICE_MS[rule](lifetimeMs)) };
}

export function needsAttention({ warn_at }: Pick<CredentialState, 'warn_at'>, now: Date): boolean {
  return warn_at !== undefined && warn_at <= now.toISOString();
}

export const CREDENTIAL_NAMES = {
  secret_id: 'secret_id',
  token: 'Vault token',
  client_certificate: 'client certificate',
} as const satisfies Record<CredentialState['kind'], string>;

const NEW_SECRET_ID_ADVICE = advise`create a new secret_id, and replace it on every node that uses this
    one (${guideLink('docs/troubleshooting.md#create-a-new-secret_id')})`;

/**
 * Describes a credential that needs attention. The message continues a sentence that begins with the name of
 * the credential.
 */
export function toCredentialError(credential: CredentialState, now: Date): SnapshotError {
  const [code, fact, advice] = explain(credential, now);
  return new SnapshotError(code, fact, {
    advice: credential.needs_restart ? advise`${advice}. ${RESTART_ADVICE}` : advice,
  });
}

function explain(
  { kind, status, reason, expires_at }: CredentialState,
  now: Date,
): readonly [ErrorCode, fact: string, advice: Advice] {
  const end = new Date(expires_at ?? now);
  const hasExpired = end <= now;
  const expires = `${hasExpired ? 'expired' : 'expires'} at ${formatTime(end)}`;
  if (kind === 'client_certificate')
    return ['vault_tls', expires, 'renew the certificate in "tls.client_cert"'];
  if (kind === 'token') {
    const advice =
      'replace it with a new token, on every node that uses it. A periodic token has no maximum TTL';
    return ['vault_denied', hasExpired ? expires : `${expires}, and cannot be renewed any further`, advice];
  }

  const impact = 'so snapshots stop at the next restart or login';
  switch (status) {
    case 'last use':
      return ['failed', 'allows only one more login', NEW_SECRET_ID_ADVICE];
    case 'gone':
      return [
        'vault_login_failed',
        `has expired, is used up or was destroyed, ${impact}`,
        NEW_SECRET_ID_ADVICE,
      ];
    case 'rejected':
      return [
        'vault_login_failed',
        `was rejected, ${impact}: ${reason}`,
        advise`${NEW_SECRET_ID_ADVICE}. ${UNLOCK_ADVICE}`,
      ];
    case 'unreadable':
      return [
        'secret_unavailable',
        `is unavailable, ${impact}: ${reason}`,
        'restore the file, and let the daemon read it',
      ];
    case 'needs wrapping token':
      return ['failed', `cannot replace the token, which ${expires}`, 'provide a new wrapped secret_id'];
    default:
      return hasExpired
        ? ['vault_login_failed', `${expires}, ${impact}`, NEW_SECRET_ID_ADVICE]
        : ['failed', expires, NEW_SECRET_ID_ADVICE];
  }
}
