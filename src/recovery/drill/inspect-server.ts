import { guideLink } from '../../base/guide.ts';
import { type Note, toNote } from '../../base/note.ts';
import type { Secret } from '../../base/secret.ts';
import { advise, cli, hasCode, toExpectedError } from '../../errors.ts';
import type { Snapshot } from '../../selection/read-snapshot.ts';
import type { Recovery } from '../recovery.ts';
import type { RecoveryServer } from '../recovery-server.ts';
import {
  checkCanary,
  checkMounts,
  findUnreadablePaths,
  makeFileCanaryReader,
  makeServerCanaryReader,
} from './contents.ts';
import type { DrillFindings } from './drill-result.ts';
import { describeSealedCanary, describeUncheckedNamespace } from './sealed-namespaces.ts';

/** A login from outside of a role's `token_bound_cidrs` can succeed, and only the requests after it are denied. */
const UNUSABLE_TOKEN_WARNING = {
  message: 'the token of the drill cannot look itself up',
  fix: advise`if its role has "token_bound_cidrs", add 127.0.0.1/32. Otherwise, give it
      ${guideLink('docs/drill-policy.hcl')}. It applies from the next snapshot`,
};

interface RestoredServer {
  readonly recovery: Recovery;
  readonly snapshot: Snapshot;
  readonly server: RecoveryServer;
  readonly token: Secret;
}

/**
 * Checks a restored server: its mounts, the paths in the configuration key "drill.paths", and the canary
 * secret. Each problem is added to `problems` right away, so that it is reported even if a later check
 * throws.
 */
export async function inspectRestoredServer(
  restored: RestoredServer,
  problems: Note[],
): Promise<DrillFindings> {
  const { recovery, snapshot, server, token } = restored;
  const { values } = recovery.loaded;
  const { product, server_version: version } = await server.describe();
  if ((await server.checkToken(token)) === 'invalid') problems.push(UNUSABLE_TOKEN_WARNING);

  const { mountCount, brokenMounts, uncheckedWarnings, sealedNamespaces } = await recovery.progress.track(
    'checking the mounts',
    () => checkMounts(server, token),
  );
  for (const error of await findUnreadablePaths(values.drill.paths ?? [], server, token, sealedNamespaces))
    problems.push(toNote('drill.paths', error));
  for (const { path: subject, advice: fix } of brokenMounts) {
    const message = 'does not respond: this server cannot load its plugin';
    // A missing plugin fails `drill --rehearse`, which tests whether another binary can run the cluster. In
    // other drills it is only a warning, because the plugin might just not be installed on this host.
    if (recovery.binary) problems.push({ subject, code: 'check_failed', message, fix });
    else problems.push({ subject, message, fix });
  }
  problems.push(...uncheckedWarnings, ...sealedNamespaces.map(describeUncheckedNamespace));

  const result = 'restored and read';
  const details = { mounts: mountCount, server: `${product} ${version}` };
  const sealedCanaryWarning = describeSealedCanary(values.canary, sealedNamespaces);
  if (sealedCanaryWarning) {
    problems.push(sealedCanaryWarning);
    return { result, ...details };
  }

  const canaryWrittenAt = await checkCanaryOnServer(restored, problems);
  const opensWithUnsealKeys =
    recovery.unseal.keys.length > 0 && snapshot.summary.seal?.type === 'shamir' && !snapshot.kit;
  const isEnterprise = version.includes('+ent');
  const isReadable = !isEnterprise && snapshot.summary.unknownContents.size === 0;
  if (canaryWrittenAt && opensWithUnsealKeys && isReadable) await checkCanaryInFile(restored, problems);
  return { result, canary: canaryWrittenAt?.toISOString(), ...details };
}

/**
 * Returns when the canary was written. If the daemon wrote no canary before this snapshot, that is only a
 * warning.
 */
async function checkCanaryOnServer(
  { recovery, snapshot, server, token }: RestoredServer,
  problems: Note[],
): Promise<Date | undefined> {
  try {
    return await checkCanary(recovery, snapshot, makeServerCanaryReader(server, token));
  } catch (error) {
    if (!hasCode(error, 'not_found')) throw error;
    problems.push({ message: error.message, fix: error.parts.advice });
    return undefined;
  }
}

/**
 * Reads the canary a second time, directly from the file, as `recover` would. If Vault has changed its
 * storage format, the operator gets a warning now, and not on the day when `recover` is needed.
 */
async function checkCanaryInFile(
  { recovery, snapshot, server }: RestoredServer,
  problems: Note[],
): Promise<void> {
  try {
    await checkCanary(recovery, snapshot, makeFileCanaryReader(recovery, snapshot));
  } catch (error) {
    const { message } = toExpectedError(error, server.signal);
    const fix = advise`use ${cli('shell')} instead of "recover", and look for an update`;
    problems.push({ message: `cannot read this snapshot without a server: ${message}`, fix });
  }
}
