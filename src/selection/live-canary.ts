// Reads the canary of the running cluster, which shows which snapshot was restored. A second secret next to
// it names the latest snapshot.

import { bestEffort } from '../base/async/timeout.ts';
import { NO_LOG } from '../base/log.ts';
import { systemClock } from '../base/time/clock.ts';
import { Session } from '../core/vault/auth/session.ts';
import { canarySibling, parseAnnouncement, readCanary } from '../core/vault/canary.ts';
import type { VaultRequest } from '../core/vault/http/server.ts';
import { hasCode, SnapshotError } from '../errors.ts';
import type { SelectionContext } from './context.ts';

/**
 * Runs `read` with the operator's token. If Vault denies that token, runs `read` again with the daemon's
 * credentials. That is acceptable because `read` only reads the canary, which is not confidential.
 * `context.live` must be set.
 */
export async function withCanaryAccess<Result>(
  { loaded, host, live }: SelectionContext,
  read: (ask: VaultRequest) => Promise<Result>,
  signal: AbortSignal,
): Promise<Result> {
  return await read(live!.ask).catch(async (error: unknown) => {
    if (!hasCode(error, 'vault_denied')) throw error;
    const login = { settings: loaded.values, findServer: async () => live!.server.server, log: NO_LOG };
    // A wrapped AppRole secret ID can only be unwrapped once, and the daemon needs it. `unwrapped: undefined`
    // keeps this session from unwrapping it.
    const session = new Session({ ...login, env: host.env, unwrapped: undefined, clock: systemClock });
    return await session.withToken(({ ask }) => read(ask), signal).finally(() => session.close());
  });
}

/**
 * Returns the name, node and time of the cluster's latest snapshot. The daemon records them in Vault, in a KV
 * secret next to the canary. Returns undefined if no canary is configured, or if that secret cannot be read.
 */
export async function readAnnouncedSnapshot(context: SelectionContext) {
  const { canary } = context.loaded.values;
  if (!context.live || !canary) return undefined;
  const read = async (ask: VaultRequest) =>
    parseAnnouncement(await readCanary(ask, canarySibling(canary, 'latest')));
  const announced = await bestEffort((signal) => withCanaryAccess(context, read, signal), context.signal);
  return announced instanceof SnapshotError ? undefined : announced;
}
