// Environment files give each cluster its own variables. `parse/layers.ts` reads them, and applies the variables
// that set a key. This file is about all other variables: those that references such as `{"env": "NAME"}` use,
// those of other tools such as VAULT_ADDR, and those that have no effect. Among these, `env_file` overrides the
// optional files, which override the process.
//
// The variables are never put into the environment of the process, which all clusters share.

import type { Environment } from '../base/secret.ts';
import type { Configuration } from './configuration.ts';
import { type Diagnostics, warnIgnored } from './diagnostics.ts';
import type { DestinationKind } from './keys/key-definition.ts';
import { findUnknownVariables, selectSettingVariables } from './keys/variables.ts';
import type { VariableSource } from './parse/apply-variables.ts';
import type { Entry } from './parse/entries.ts';
import type { EnvironmentFile } from './parse/layers.ts';
import { SECRET_STORES } from './stores/secret-stores.ts';

/** Returns the variables of each environment file of a cluster, by its path, in the order above. */
export function collectVariables(
  files: readonly EnvironmentFile[],
  isUsed: (name: string) => boolean,
  diagnostics: Diagnostics,
): ReadonlyMap<string, Environment> {
  for (const { file, variables } of files) {
    // A variable that sets a key is recorded later, and only if its value turns out to be a secret.
    const settings = selectSettingVariables(variables);
    diagnostics.secrets.set(
      file,
      Object.keys(variables).filter((name) => !settings.has(name) || isUsed(name)),
    );
  }
  // Like any other key, a later `env_file` replaces an earlier one.
  const explicitFile = files.filter(({ isExplicit }) => isExplicit).slice(-1);
  const ordered = [...files.filter(({ isExplicit }) => !isExplicit), ...explicitFile];
  return new Map(ordered.map(({ file, variables }) => [file, variables]));
}

/** Like an unknown key, an unknown variable is only an error if ignoring it would put the snapshots at risk. */
export function reportUnknownVariables(
  sources: readonly VariableSource[],
  isUsed: (name: string) => boolean,
  kinds: readonly DestinationKind[],
  diagnostics: Diagnostics,
): void {
  for (const { file, variables } of new Map(sources.map((source) => [source.file, source])).values()) {
    for (const { name, fix, isDangerous } of findUnknownVariables(variables, kinds)) {
      if (isUsed(name)) continue;
      const fact = `${file}, ${name}: unknown variable`;
      if (isDangerous) diagnostics.errors.push(`${fact}: ${fix}`);
      else warnIgnored(diagnostics, fact, fix);
    }
  }
}

/**
 * Warns about cloud credentials in an environment file that have no effect, because no key refers to them.
 * `check` only fails if a destination of that cloud has no credentials of its own. Otherwise, there is no warning
 * with "drill.seal_file", because the variables can be meant for the KMS.
 */
export function reportUnusedVariables(
  byFile: ReadonlyMap<string, Environment>,
  isUsed: (name: string) => boolean,
  kinds: readonly DestinationKind[],
  { destinations, values }: Pick<Configuration<DestinationKind>, 'destinations' | 'values'>,
  diagnostics: Diagnostics,
): void {
  for (const [path, variables] of byFile) {
    for (const [name, value] of Object.entries(variables)) {
      const cloud = kinds.find((kind) => kind.cloud?.variables.test(name))?.cloud;
      const isSameInProcess = diagnostics.env[name] === value;
      if (!cloud || isUsed(name) || isSameInProcess) continue;
      const { ownVariables, credentialsKey } = cloud;
      const inCloud = destinations.filter(({ kind }) => kind.cloud === cloud);
      if (inCloud.some(({ settings }) => ownVariables?.areUsed(settings))) continue;

      const exception = ownVariables ? '' : ' unless the configuration refers to it';
      const message = `${path}: ${name}: has no effect here${exception}`;
      const fix = ownVariables?.fix ?? `remove it, or refer to it in a destination with {"env": "${name}"}`;
      const mightBeNeeded = inCloud.some(({ settings }) => !settings[credentialsKey]);
      if (mightBeNeeded) warnIgnored(diagnostics, message, fix);
      else if (!values.drill.seal_file) diagnostics.warnings.push({ message, fix });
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
