import { unlessAborted } from '../base/async/timeout.ts';
import type { CachedSecret } from '../configuration/stores/cached-secret.ts';
import { type CheckResult, runCheck } from './check-vault.ts';

/**
 * Reads each secret that the configuration takes from an external secret store, even if no other check needs
 * that secret. Each result is named after the configuration key of its secret.
 */
export async function checkSecretStores(
  secrets: readonly CachedSecret[],
  signal: AbortSignal,
): Promise<readonly CheckResult[]> {
  const read = async (secret: CachedSecret) => {
    await unlessAborted(secret.read(), signal);
    return `read ${secret.origin}`;
  };
  return await Promise.all(secrets.map((secret) => runCheck(secret.key, () => read(secret), signal)));
}

/**
 * Returns the results of reading the configuration's secrets, followed by the other results. If a secret
 * cannot be read, every check that needs the secret fails, too. Those checks are marked as skipped instead,
 * so that the cause is only reported once.
 */
export function skipDependentChecks(
  secrets: readonly CheckResult[],
  otherResults: readonly CheckResult[],
): readonly CheckResult[] {
  const skipIfDependent = (result: CheckResult): CheckResult => {
    const cause = secrets.find(({ error }) => error && result.error?.message.includes(error.message));
    if (!cause || cause === result) return result;
    const { error: _, ...row } = result;
    return { ...row, result: 'skipped', detail: `see ${cause.check}` };
  };
  return [...secrets, ...otherResults].map(skipIfDependent);
}
