// Reads environment variables from files, so that each cluster can have its own variables. There are three
// kinds of files, and a later kind overrides an earlier kind:
//
// 1. the optional file beside each configuration file, such as `snapshot.env` for `snapshot.json`,
// 2. the optional file that is named after the cluster, and
// 3. the file in the key `env_file`.
//
// The variables are never put into the environment of the process, which all clusters share.

import { parseEnv } from 'node:util';
import { isFileSystemError } from '../base/file-system.ts';
import type { Environment } from '../base/secret.ts';
import { type TrustedUsers, UntrustedFile } from '../base/users/trusted-file.ts';
import { toSnapshotError } from '../errors.ts';
import { type ClusterSource, envFileOf } from './clusters.ts';
import type { DestinationSettings } from './configuration.ts';
import { type Diagnostics, warnIgnored } from './diagnostics.ts';
import { FORMATS } from './keys/formats.ts';
import type { DestinationKind } from './keys/key-definition.ts';
import { readConfigurationFile } from './parse/configuration-files.ts';
import type { Entry } from './parse/entries.ts';
import { SECRET_STORES } from './stores/secret-stores.ts';

/**
 * Returns the variables of each environment file of a cluster, by its path, in the order above. A file that
 * cannot be read only causes a warning.
 */
export async function readEnvironmentFiles(
  cluster: ClusterSource,
  entries: readonly Entry[],
  trustedUsers: TrustedUsers,
  diagnostics: Diagnostics,
): Promise<ReadonlyMap<string, Environment>> {
  const optionalFiles = [...entries.map(({ file }) => envFileOf(file)), cluster.envFile];
  const explicitFiles = entries
    .filter(({ key, value }) => key === 'env_file' && FORMATS.path.read(value))
    .map(({ value }) => String(value));

  const byFile = new Map<string, Environment>();
  for (const path of new Set([...optionalFiles, ...explicitFiles])) {
    const text = await readConfigurationFile(path, trustedUsers).catch((thrown: unknown) => {
      if (thrown instanceof UntrustedFile) throw thrown;
      const { message, advice, cause } = toSnapshotError(thrown);
      const isOptionalAndMissing = !explicitFiles.includes(path) && isFileSystemError(cause, 'ENOENT');
      if (!isOptionalAndMissing) warnIgnored(diagnostics, message, advice);
      return '';
    });
    const variables = parseEnv(text);
    diagnostics.secrets.set(path, Object.keys(variables));
    byFile.set(path, variables);
  }
  return byFile;
}

/**
 * Warns about cloud credentials in an environment file that have no effect, because no key refers to them.
 * `check` only fails if a destination of that cloud has no credentials of its own.
 */
export function reportUnusedVariables(
  byFile: ReadonlyMap<string, Environment>,
  isUsed: (name: string) => boolean,
  kinds: readonly DestinationKind[],
  destinations: readonly DestinationSettings[],
  diagnostics: Diagnostics,
): void {
  for (const [path, variables] of byFile) {
    for (const [name, value] of Object.entries(variables)) {
      const cloud = kinds.find((kind) => kind.cloud?.variables.test(name))?.cloud;
      const isSameInProcess = diagnostics.env[name] === value;
      if (!cloud || isUsed(name) || isSameInProcess) continue;

      const message = `${path}: ${name}: has no effect here unless the configuration refers to it`;
      const fix = `remove it, or refer to it in a destination with {"env": "${name}"}`;
      const mightBeNeeded = destinations.some(
        ({ kind, settings }) => kind.cloud === cloud && !settings[cloud.credentialsKey],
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
