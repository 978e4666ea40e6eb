import { guideLink } from '../../../base/guide.ts';
import { writeAuditLog } from '../../../base/host-log.ts';
import { advise, quotedCommand } from '../../../errors.ts';
import { acceptsNoKeys } from '../../../recovery/recovery-keys.ts';
import {
  checkIsolatedServer,
  externalServerUrl,
  RAW_ENDPOINT_SETTING,
  withOpenedSnapshot,
} from '../../../recovery/sandbox/sandbox.ts';
import { requirePrograms, runShell } from '../../../recovery/sandbox/shell.ts';
import { getKeys, unlockSnapshot } from '../../../recovery/unlock.ts';
import { withSnapshot } from '../../../selection/choose.ts';
import { loadSingleCluster } from '../../clusters/clusters.ts';
import type { CommandContext } from '../../context.ts';
import { withRecovery } from '../recovery.ts';

const NO_ROOT_TOKEN_NOTICE = advise`the cluster had no recovery keys when this snapshot was taken, so the
    shell gets no root token. It uses the configured credentials. For more permissions, run
    ${quotedCommand('bao login')} there, or see ${guideLink('docs/openbao.md#self-initialization')}`;

const RAW_NOTICE = "--raw: sys/raw reveals the snapshot's private keys, passwords and root key";

/**
 * Opens a snapshot in an isolated server, and runs a shell or a command against it. Returns its exit code.
 */
export async function run(context: CommandContext): Promise<number> {
  const { args: command, flags, host } = context;
  const needsRaw = flags.raw === true;
  const loaded = await loadSingleCluster(context);
  return await withRecovery(loaded, context, 'ask', (recovery) =>
    withSnapshot(recovery, { ...flags, purpose: 'use data' }, async (verified) => {
      requirePrograms(recovery, command);
      if (acceptsNoKeys(recovery, verified))
        recovery.print(advise`${verified.name}: ${NO_ROOT_TOKEN_NOTICE}`);
      if (needsRaw) {
        // Key holders see this before they type their keys.
        recovery.print(RAW_NOTICE);
        const url = externalServerUrl(recovery);
        if (url) recovery.print(`${url}: needs "${RAW_ENDPOINT_SETTING}" in its own configuration`);
      }
      if (recovery.askForKeys) await checkIsolatedServer(recovery, verified);
      const purpose = command[0] === undefined ? 'a shell' : `the command ${command[0]}`;
      const access = needsRaw ? ' with sys/raw' : '';
      writeAuditLog(
        `opens ${verified.name} of ${verified.takenAt.toISOString()}${access} for ${purpose}`,
        host,
      );

      const withKeys = await getKeys(recovery, verified);
      const snapshot = await unlockSnapshot(withKeys, verified);
      return await withOpenedSnapshot(
        withKeys,
        snapshot,
        (opened) => runShell(withKeys, snapshot, opened, { command, needsRaw }),
        needsRaw ? RAW_ENDPOINT_SETTING : '',
      );
    }),
  );
}
