import { existsSync, statSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import { isFileSystemError } from '../../base/file-system.ts';
import { guideLink } from '../../base/guide.ts';
import type { Host } from '../../base/host.ts';
import { type TrustedUsers, trustedUsersOf } from '../../base/users/trusted-file.ts';
import type { ConfigurationWarning } from '../../configuration/diagnostics.ts';
import type { GeneralSettings } from '../../configuration/keys/keys.ts';
import {
  type ConfigurationSource,
  type ConfiguredClusters,
  findSpoolPath,
  load,
  type ReloadOptions,
} from '../../configuration/load.ts';
import { envFileOf } from '../../configuration/parse/layers.ts';
import { refuseUntrustedFile } from '../../configuration/untrusted-file.ts';
import type { DriverDefinition } from '../../core/storage/contract.ts';
import { DRIVERS } from '../../drivers/drivers.ts';
import { advise, cli, SnapshotError } from '../../errors.ts';
import {
  CONFIG_PATH,
  type CommandContext,
  type Flags,
  PRIVATE_CONFIG_PATH,
  RECOVERY_CONFIG_PATH,
} from '../context.ts';
import { handlesKeys } from '../program.ts';
import { findCallerUid, readInheritedVerdict } from '../root/inherited-verdict.ts';

/**
 * Returns the path of the configuration file: the JSON file, or the YAML file if only that exists. Without
 * `--config`, the daemon's file in /etc/vault-snapshotd wins over that in /etc/vault.d. If the default file of
 * the recovery commands does not exist, they use the daemon's file.
 */
export function findConfig({ config }: Flags): string {
  const paths = config === undefined ? [] : [config];
  if (config === undefined || config === RECOVERY_CONFIG_PATH) paths.push(PRIVATE_CONFIG_PATH, CONFIG_PATH);
  const candidates = paths.flatMap((path) => [path, path.replace(/json$/, 'yaml')]);
  return candidates.find((path) => existsSync(path)) ?? paths.at(-1)!;
}

/**
 * Returns where a configuration is. Only the default file is optional, so that a wrong path in `--config` is an
 * error.
 */
export function sourceOf(
  path: string,
  { env }: Host,
  trustedUsers: TrustedUsers,
): ConfigurationSource<DriverDefinition> {
  return { path, isFileOptional: path === CONFIG_PATH, env, kinds: DRIVERS, trustedUsers };
}

/** Returns the value of `spool_path`, even if the rest of the configuration is invalid. */
export async function findConfiguredSpoolPath(context: CommandContext): Promise<string | undefined> {
  const source = sourceOf(findConfig(context.flags), context.host, findTrustedUsers(context));
  return await findSpoolPath(source).catch(() => undefined);
}

/**
 * The commands that take snapshots, or check that they can. For these commands, each cluster's configuration
 * must have the key `addr`, and must not contain unseal keys.
 */
const SNAPSHOT_COMMANDS = ['daemon', 'snapshot', 'check'];

interface LoadOverrides {
  readonly reload?: ReloadOptions | undefined;
  readonly isFileOptional?: false;
  readonly needsDestination?: false;
}

export async function loadConfiguration(
  context: CommandContext,
  overrides: LoadOverrides = {},
): Promise<ConfiguredClusters<DriverDefinition>> {
  const { name, flags, host } = context;
  const isForRuns = SNAPSHOT_COMMANDS.includes(name);
  const path = findConfig(flags);
  // systemd sets CREDENTIALS_DIRECTORY for the service. In a shell, it is not set, so default to the
  // directory where the credentials usually are. For a configuration in /etc/vault.d, that is
  // /etc/vault-snapshotd, which only root can change. For any other configuration, it is the directory of the
  // configuration file.
  const isServiceConfig = dirname(resolve(path)) === dirname(CONFIG_PATH);
  const env = { CREDENTIALS_DIRECTORY: dirname(isServiceConfig ? RECOVERY_CONFIG_PATH : path), ...host.env };
  const loaded = await load({
    ...sourceOf(path, host, findTrustedUsers(context)),
    env,
    isForRuns,
    clock: host.clock,
    callerUid: findCallerUid(host),
    ...overrides,
  }).catch((error: unknown) =>
    refuseUntrustedFile(withAccessAdvice(withMissingFileAdvice(error, flags), host)),
  );

  const configured = isForRuns ? refuseRecoveryKeys(loaded) : loaded;
  const clusters = configured.clusters.map((cluster) => ({
    ...cluster,
    warnings: [
      ...findHiddenConfig(path, cluster.files),
      ...findIgnoredDefaults(path, cluster.files),
      ...cluster.warnings,
    ],
  }));
  const { main } = configured;
  if (!main) return { ...configured, clusters };
  const hidden = findHiddenConfig(
    path,
    clusters.flatMap(({ files }) => files),
  );
  return { ...configured, clusters, main: { ...main, warnings: [...hidden, ...main.warnings] } };
}

/**
 * Changes the advice of a "no such file" error, if there is no default configuration. The usual advice is to run
 * `init`, which creates a new signing key. But an ordinary user cannot see whether that has been done, a second node
 * or a rebuilt host needs the existing key, and a recovery only needs Vault's URL and the destination.
 */
function withMissingFileAdvice(error: unknown, flags: Flags): unknown {
  const isMissing = error instanceof SnapshotError && isFileSystemError(error.cause, 'ENOENT');
  if (!isMissing || existsSync(findConfig(flags))) return error;
  const isRecovery = flags.config === RECOVERY_CONFIG_PATH;
  if (!isRecovery && flags.config !== undefined) return error;
  const directory = dirname(PRIVATE_CONFIG_PATH);
  if (isPrivateDirectoryClosed())
    return error.reworded({
      advice: `run this command with sudo to look in ${directory}, or set the path with --config FILE`,
    });
  // If variables configure everything, the missing file is one that they name.
  if (!error.message.startsWith(`${CONFIG_PATH}:`)) return error;
  return error.reworded({
    advice: isRecovery
      ? advise`put back your saved copy of ${directory} (${guideLink('docs/disaster-recovery.md')}), write Vault's
          URL and the destination to ${RECOVERY_CONFIG_PATH}, or pass --config FILE`
      : advise`copy ${directory} from another node or your saved copy, or pass --config FILE. For a first setup,
          run ${cli('init')}`,
  });
}

function isPrivateDirectoryClosed(): boolean {
  try {
    statSync(PRIVATE_CONFIG_PATH);
    return false;
  } catch (error) {
    return isFileSystemError(error, 'EACCES');
  }
}

/**
 * Changes the advice of a "permission denied" error, unless this process is the service. The default advice is
 * to let the service read the file. An ordinary user needs sudo instead. And if root has switched to another
 * user, the file might be one that only root may read.
 */
function withAccessAdvice(error: unknown, host: Host): unknown {
  if (!(error instanceof SnapshotError && isFileSystemError(error.cause, 'EACCES'))) return error;
  const distrust = readInheritedVerdict(host)?.distrust;
  if (distrust)
    return error.reworded({ advice: advise`root does not trust ${distrust.path}: ${distrust.fix}` });
  const isService = host.userName === 'vault-snapshotd' || host.env.INVOCATION_ID !== undefined;
  if (host.isRoot || isService) return error;
  return error.reworded({
    advice: 'run this command with sudo, or pass a file that you can read with --config FILE',
  });
}

/**
 * Warns if the configuration exists both as a JSON and as a YAML file, because only one of the two is read.
 * There is no warning if one file includes the other.
 */
function findHiddenConfig(path: string, filesRead: readonly string[]): readonly ConfigurationWarning[] {
  if (!/\.(json|yaml)$/.test(path)) return [];
  const json = path.replace(/yaml$/, 'json');
  const yaml = path.replace(/json$/, 'yaml');
  const twin = resolve(path === json ? yaml : json);
  if (!existsSync(twin) || filesRead.includes(twin)) return [];
  const fix = 'put all settings into one of the two files, and remove the other one';
  return [{ code: 'config_invalid', message: `${yaml}: hidden by ${json}`, fix }];
}

/**
 * Warns about the files in /etc/vault.d that have no effect, because the configuration is in /etc/vault-snapshotd.
 * These warnings have no code, so that the user `vault` cannot make `check` or a reload fail by creating a file.
 */
function findIgnoredDefaults(path: string, filesRead: readonly string[]): readonly ConfigurationWarning[] {
  if (!isPrivateConfig(path)) return [];
  const fix = `move the settings that you need to ${dirname(path)}, and remove this file once no other agent needs it`;
  return [findConfig({ config: CONFIG_PATH }), envFileOf(CONFIG_PATH)]
    .filter((file) => existsSync(file) && !filesRead.includes(file))
    .map((file) => ({ message: `${file}: ignored, because ${path} exists`, fix }));
}

export function isPrivateConfig(path: string): boolean {
  return path.replace(/yaml$/, 'json') === PRIVATE_CONFIG_PATH;
}

/**
 * Returns the users whose files this command can use. A command that has neither root's privileges nor keys to
 * lose can use any file.
 */
function findTrustedUsers(context: CommandContext): TrustedUsers {
  return context.host.isRoot || handlesKeys(context) ? trustedUsersOf(context.host) : 'everyone';
}

/**
 * Refuses the clusters that have unseal keys. Otherwise, an attacker who takes over the daemon would have both the
 * snapshots and the keys that open them. Throws if the main file has the keys, or if no cluster is left.
 */
function refuseRecoveryKeys(
  configured: ConfiguredClusters<DriverDefinition>,
): ConfiguredClusters<DriverDefinition> {
  const hasKeys = ({ recovery }: GeneralSettings) => Boolean(recovery.shares?.length);
  const { clusters, refused, main } = configured;
  const withKeys = clusters.filter(({ values }) => hasKeys(values));
  if (withKeys.length === 0) return configured;

  const advice =
    'move "recovery" to /etc/vault-snapshotd/recovery.json, which the daemon cannot read, ' +
    'and set its "base" to this file';
  const message = "recovery.shares: not allowed in the daemon's configuration";
  const error = new SnapshotError('config_invalid', message, { advice });
  if (withKeys.length === clusters.length || (main && hasKeys(main.valuesFor()))) throw error;
  return {
    ...configured,
    clusters: clusters.filter(({ values }) => !hasKeys(values)),
    refused: [
      ...refused,
      ...withKeys.map(({ key: name, source, values: { addr } }) => ({
        name,
        source,
        error,
        written: { name, addr },
      })),
    ],
  };
}
