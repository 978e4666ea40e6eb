import { guideLink } from '../../../base/guide.ts';
import { isSystemdCredential } from '../../../configuration/local-secrets.ts';
import { authMethodOf, type LoginSettings } from '../../../configuration/login.ts';
import { advise, joinAdvice, quotedCommand, type SnapshotError } from '../../../errors.ts';

export const RESTART_ADVICE = advise`If you replace a systemd credential, run
  ${quotedCommand('systemctl restart vault-snapshotd')}`;
export const UNLOCK_ADVICE = advise`If valid credentials get status 403, unlock the role
    (${guideLink('docs/troubleshooting.md#create-a-new-secret_id')})`;
const KUBERNETES_ADVICE = advise`check that the role exists in Vault, and allows this pod's service
    account, namespace and audience (${guideLink('docs/kubernetes.md#if-the-login-fails')})`;

/**
 * Returns the error of a rejected login, with the steps that new credentials need before they work:
 *
 * - systemd only reads a credential when it starts the service, so a reload keeps the old one.
 * - Vault locks an AppRole after five failed logins, and then also rejects a new secret ID. All nodes share
 *   the role, so that can happen if the credentials of all of them have expired.
 */
export function explainRejection(rejection: SnapshotError, settings: LoginSettings): SnapshotError {
  // An error with its own advice has another cause, such as a missing auth method.
  if (!rejection.hasDefaultAdvice) return rejection;

  if (authMethodOf(settings) === 'k8s') return rejection.reworded({ advice: KUBERNETES_ADVICE });

  const isAppRole = authMethodOf(settings) === 'approle';
  if (isAppRole && !settings.secret_id)
    return rejection.reworded({
      advice: 'set "secret_id". If the role needs none, check "role_id" and the auth mount',
    });

  const steps = [rejection.parts.advice];
  if (isAppRole) steps.push('If the secret_id is no longer valid, create a new one');
  const sources = [settings.role_id, settings.secret_id];
  if (sources.some((source) => source && isSystemdCredential(source))) steps.push(RESTART_ADVICE);
  if (isAppRole) steps.push(UNLOCK_ADVICE);
  return rejection.reworded({ advice: joinAdvice(steps, '. ') });
}
