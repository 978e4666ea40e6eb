// The only way into `src/recovery/` and `cli/recovery/`: no other file outside these folders imports from them.
// The imports are lazy, so the daemon and the other commands never load that code.

import type { CommandContext, CommandFile } from './context.ts';
import type { Result } from './result.ts';

interface RecoveryPart {
  readonly commands: Readonly<Record<string, () => Promise<CommandFile>>>;
  verifyKeys(context: CommandContext): Promise<Result>;
  /** Relays the connections of an isolated server. `routes` is the argument after `RELAY_FLAG`. */
  startRelays(routes: string): Promise<void>;
}

/**
 * The entry points of the recovery code. For a build with `--without-recovery`, scripts/bundle/bundle.ts replaces
 * this file with one in which this constant is undefined.
 */
export const RECOVERY_PART: RecoveryPart | undefined = {
  commands: {
    bootstrap: () => import('./recovery/commands/bootstrap.ts'),
    diff: () => import('./recovery/commands/diff.ts'),
    drill: () => import('./recovery/commands/drill.ts'),
    'emergency-kit': () => import('./recovery/commands/emergency-kit.ts'),
    recover: () => import('./recovery/commands/recover.ts'),
    restore: () => import('./recovery/commands/restore.ts'),
    shell: () => import('./recovery/commands/shell.ts'),
  },
  async verifyKeys(context) {
    const { verifyKeys } = await import('./recovery/verify-keys.ts');
    return await verifyKeys(context);
  },
  async startRelays(routes) {
    const { parseRelayRoutes, startRelaysInOrder } = await import('../recovery/sandbox/relay.ts');
    await startRelaysInOrder(parseRelayRoutes(routes));
  },
};
