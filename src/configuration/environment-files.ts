// Reads environment variables from files, so that each cluster can have its own variables. There are three
// kinds of files, and a later kind overrides an earlier kind:
//
// 1. the optional file beside each configuration file, such as `snapshot.env` for `snapshot.json`,
// 2. the optional file that is named after the cluster, and
// 3. the file in the key `env_file`.
//
// For root, there is one exception: a file that another user can change never overrides a file that only root
// can change. The variables are never put into the environment of the process, which all clusters share.

import { parseEnv } from 'node:util';
import { isFileSystemError } from '../base/file-system.ts';
import type { Environment } from '../base/secret.ts';
import { toSnapshotError } from '../errors.ts';
import { type ClusterSource, envFileOf } from './clusters.ts';
import type { DestinationSettings } from './configuration.ts';
import { type Diagnostics, warnIgnored } from './diagnostics.ts';
import { FORMATS } from './keys/formats.ts';
import type { ConfigurationFiles } from './parse/configuration-files.ts';
import type { Entry } from './parse/entries.ts';
import { SECRET_STORES } from './stores/secret-stores.ts';

/**
 * The environment variables of one cluster, grouped by who can change them. If this process is not root,
 * every file counts as trusted. Otherwise, passing `all` where `trusted` or `untrustedFiles` belongs could
 * give root's secrets to another user, or let that user redirect root's requests. See `root-rule.ts`.
 *
 * | field            | process | trusted files | untrusted files |
 * | ---------------- | ------- | ------------- | --------------- |
 * | `trustedFiles`   |         | yes           |                 |
 * | `untrustedFiles` |         |               | yes             |
 * | `trusted`        | yes     | yes           |                 |
 * | `all`            | yes     | yes           | yes             |
 */
export interface ClusterVariables {
  /** The variables from environment files that only root can change. */
  readonly trustedFiles: Environment;
  /** The variables from environment files that another user can change. */
  readonly untrustedFiles: Environment;
  /** The variables that no other user can influence. A file overrides the environment of the process. */
  readonly trusted: Environment;
  /** All variables. A trusted file overrides an untrusted file, which overrides the process. */
  readonly all: Environment;
  /** The variables of each environment file, by its path. */
  readonly byFile: ReadonlyMap<string, Environment>;
}

/**
 * Reads the environment files of a cluster, and combines them with the variables of the process, which are in
 * `diagnostics.env`. A file that cannot be read only causes a warning.
 */
export async function readEnvironmentFiles(
  cluster: ClusterSource,
  entries: readonly Entry[],
  diagnostics: Diagnostics,
  files: ConfigurationFiles,
): Promise<ClusterVariables> {
  // `explicitFiles` has the environment files in the key `env_file`, and `allFiles` adds the optional ones.
  // Both map the path of an environment file to the configuration file that it belongs to.
  const explicitFiles = new Map<string, string>();
  for (const { key, value, file } of entries) {
    if (key === 'env_file' && FORMATS.path.read(value)) explicitFiles.set(String(value), file);
  }
  const allFiles = new Map<string, string>();
  for (const { file } of entries) allFiles.set(envFileOf(file), file);
  allFiles.set(cluster.envFile, entries.at(-1)?.file ?? '');
  for (const [path, file] of explicitFiles) allFiles.set(path, file);

  const trustedFiles: Environment = {};
  const untrustedFiles: Environment = {};
  const byFile = new Map<string, Environment>();
  for (const [path, includedBy] of allFiles) {
    const text = await files.read(path, includedBy).catch((thrown: unknown) => {
      const { message, advice, cause } = toSnapshotError(thrown);
      const isOptionalAndMissing = !explicitFiles.has(path) && isFileSystemError(cause, 'ENOENT');
      if (!isOptionalAndMissing) warnIgnored(diagnostics, message, advice);
      return '';
    });

    // If only root can change the configuration file, ignore an environment file that another user can
    // change. With a variable such as VAULT_ADDR, that user could send root's token anywhere.
    const isUntrusted = files.untrustedOwners.has(path);
    if (text && isUntrusted && !files.untrustedOwners.has(includedBy)) {
      warnIgnored(
        diagnostics,
        `${path}: ignored, because another user can change it`,
        'let only root change it',
      );
      continue;
    }

    const variables = parseEnv(text);
    diagnostics.secrets.set(path, Object.keys(variables));
    Object.assign(isUntrusted ? untrustedFiles : trustedFiles, variables);
    byFile.set(path, variables);
  }

  const trusted = { ...diagnostics.env, ...trustedFiles };
  const all = { ...diagnostics.env, ...untrustedFiles, ...trustedFiles };
  return { trustedFiles, untrustedFiles, trusted, all, byFile };
}

/**
 * The cloud SDKs read these `variables` from the environment of the process, so setting them in an
 * environment file such as `snapshot.env` has no effect by itself. A destination of this `kind` does not need
 * them if it has the key `credentialsKey`.
 */
const CLOUDS = [
  { kind: 'aws', variables: /^AWS_(ACCESS|SECRET|SESSION|PROFILE)/, credentialsKey: 'access_key_id' },
  { kind: 'gcp', variables: /^GOOGLE_APPLICATION/, credentialsKey: 'credentials_file' },
  { kind: 'azure', variables: /^AZURE_(CLIENT|TENANT)/, credentialsKey: 'account_key' },
] as const;

/**
 * Warns about cloud credentials in an environment file that have no effect, because no key refers to them.
 * `check` only fails if a destination of that cloud has no credentials of its own.
 */
export function reportUnusedVariables(
  byFile: ClusterVariables['byFile'],
  isUsed: (name: string) => boolean,
  destinations: readonly DestinationSettings[],
  diagnostics: Diagnostics,
): void {
  for (const [path, variables] of byFile) {
    for (const [name, value] of Object.entries(variables)) {
      const cloud = CLOUDS.find((candidate) => candidate.variables.test(name));
      const isSameInProcess = diagnostics.env[name] === value;
      if (!cloud || isUsed(name) || isSameInProcess) continue;

      const message = `${path}: ${name}: has no effect here unless the configuration refers to it`;
      const fix = `remove it, or refer to it in a destination with {"env": "${name}"}`;
      const mightBeNeeded = destinations.some(
        ({ kind, settings }) => kind.kind === cloud.kind && !settings[cloud.credentialsKey],
      );
      if (mightBeNeeded) warnIgnored(diagnostics, message, fix);
      else diagnostics.warnings.push({ message, fix });
    }
  }
}

/**
 * Returns a function that tells whether the configuration uses a variable: either with a reference such as
 * `{"env": "NAME"}`, or by referring to a secret store that takes its credentials from that variable.
 */
export function makeUsageCheck(entries: readonly Entry[]): (name: string) => boolean {
  const json = JSON.stringify(entries);
  const usedStores = SECRET_STORES.filter((store) => json.includes(`"${store.name}":{`));
  return (name) =>
    json.includes(`"env":"${name}"`) ||
    usedStores.some(({ credentialVariables }) => credentialVariables.includes(name));
}
