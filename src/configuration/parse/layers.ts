// A configuration consists of *layers*, each of which overrides those below it. From the bottom, these are the
// `base` of the main file, the main file, the `base` of a cluster, and the cluster. Within a layer, a later
// source overrides an earlier one:
//
// 1. the keys in the file, each of which replaces the whole key below it,
// 2. the variables in the optional file beside it, such as `snapshot.env` for `snapshot.json`,
// 3. the variables in its `env_file`, and
// 4. only for the main file, the variables of the process.
//
// So the variables of the process count as part of the main file, and a cluster's own keys override them.

import { dirname, join, parse, resolve } from 'node:path';
import { parseEnv } from 'node:util';
import { isFileSystemError } from '../../base/file-system.ts';
import type { Environment } from '../../base/secret.ts';
import { type TrustedUsers, UntrustedFile } from '../../base/users/trusted-file.ts';
import { type SnapshotError, toSnapshotError } from '../../errors.ts';
import { FORMATS } from '../keys/formats.ts';
import type { DestinationKind } from '../keys/key-definition.ts';
import { applyVariables, type VariableSource } from './apply-variables.ts';
import { readConfigurationFile } from './configuration-files.ts';
import {
  type Entry,
  invalidConfiguration,
  PROCESS_ENVIRONMENT,
  parseEntries,
  positionOf,
} from './entries.ts';

/** The result of all layers so far. Nothing in it has been validated. */
export interface Layers {
  readonly entries: readonly Entry[];
  readonly environmentFiles: readonly EnvironmentFile[];
}

export interface EnvironmentFile extends VariableSource {
  /** Whether `env_file` names the file. Any other file is optional. */
  readonly isExplicit: boolean;
  /** Why the file cannot be read. It then has no variables. */
  readonly error?: SnapshotError;
}

export interface Layer {
  /** The file that has the entries. A relative `base` is in the same directory. */
  readonly path: string;
  readonly entries: readonly Entry[];
  readonly envFile: string;
  /** The name of the cluster, unless the key `cluster.name` is set. */
  readonly clusterName?: string;
  readonly processEnv?: Environment;
}

export interface LayerOptions {
  readonly kinds: readonly DestinationKind[];
  readonly trustedUsers: TrustedUsers;
}

export const NO_LAYERS: Layers = { entries: [], environmentFiles: [] };

export const VALID_CLUSTER_NAME = /^\w[\w.-]*$/;

export async function readLayer(path: string, { trustedUsers }: LayerOptions): Promise<Layer> {
  const entries = parseEntries(await readConfigurationFile(path, trustedUsers), path);
  return { path, entries, envFile: envFileOf(path) };
}

/** Puts a layer and its `base` on top of other layers. `includedBy` is the chain of files that lead to it. */
export async function addLayer(
  below: Layers,
  layer: Layer,
  options: LayerOptions,
  includedBy: readonly string[] = [],
): Promise<Layers> {
  const { kinds, trustedUsers } = options;
  const optionalFile = await readEnvironmentFile(layer.envFile, false, trustedUsers);
  const processSource = { file: PROCESS_ENVIRONMENT, variables: layer.processEnv ?? {} };
  const withVariables = (entries: readonly Entry[], files: readonly EnvironmentFile[]) =>
    [...files, processSource].reduce((result, source) => applyVariables(result, source, kinds), entries);

  const ownEntries = withVariables(layer.entries, [optionalFile]);
  const basePath = findBasePath(ownEntries, layer.path, includedBy);
  const inherited = basePath
    ? await addLayer(below, await readLayer(basePath, options), options, [layer.path, ...includedBy])
    : below;
  const extended = extendEntries(inherited.entries, layer.entries);

  const files = [optionalFile];
  const explicitPath = findExplicitPath(withVariables(extended, files), inherited, layer);
  if (explicitPath) files.push(rejectIncludes(await readEnvironmentFile(explicitPath, true, trustedUsers)));
  return {
    entries: withVariables(extended, files),
    environmentFiles: [...inherited.environmentFiles, ...files],
  };
}

/** If `base` is not a string, the validation reports that later, together with all other errors. */
function findBasePath(entries: readonly Entry[], path: string, includedBy: readonly string[]) {
  const base = entries.find(({ key }) => key === 'base');
  if (typeof base?.value !== 'string' || base.value === '') return undefined;
  const basePath = resolve(dirname(path), base.value);
  if ([path, ...includedBy].includes(basePath))
    throw invalidConfiguration([`${positionOf(base)}: base: ${basePath}: circular reference`]);
  return basePath;
}

/** A key in the extending file replaces the whole inherited key. A key with the value null replaces nothing. */
function extendEntries(base: readonly Entry[], ownEntries: readonly Entry[]): readonly Entry[] {
  const ownKeys = new Set(ownEntries.filter(({ value }) => value !== null).map(({ key }) => key));
  return [...base.filter(({ key }) => !ownKeys.has(key)), ...ownEntries];
}

/**
 * Returns the `env_file` that belongs to this layer: its own, or an inherited one with `{cluster}` in its path,
 * which the layers below might have been unable to complete.
 */
function findExplicitPath(entries: readonly Entry[], inherited: Layers, layer: Layer): string | undefined {
  const entry = entries.find(({ key, value }) => key === 'env_file' && value !== null);
  const path = FORMATS.path.read(entry?.value);
  if (!entry || !path) return undefined;
  if (!path.includes('{cluster}')) return inherited.entries.includes(entry) ? undefined : path;
  const name = findClusterName(entries) ?? layer.clusterName ?? '';
  return VALID_CLUSTER_NAME.test(name) ? path.replaceAll('{cluster}', name) : undefined;
}

/** An `env_file` is read last, so a further file that it names would be silently left out. */
function rejectIncludes(environmentFile: EnvironmentFile): EnvironmentFile {
  const { file, variables } = environmentFile;
  for (const name of ['VAULT_SNAPSHOTD_BASE', 'VAULT_SNAPSHOTD_ENV_FILE'])
    if (variables[name] && variables[name] !== file)
      throw invalidConfiguration([
        `${file}, ${name}: not allowed in an "env_file": set it where that key is`,
      ]);
  return environmentFile;
}

async function readEnvironmentFile(
  file: string,
  isExplicit: boolean,
  trustedUsers: TrustedUsers,
): Promise<EnvironmentFile> {
  try {
    return { file, isExplicit, variables: parseEnv(await readConfigurationFile(file, trustedUsers)) };
  } catch (thrown) {
    if (thrown instanceof UntrustedFile) throw thrown;
    const error = toSnapshotError(thrown);
    const isOptionalAndMissing = !isExplicit && isFileSystemError(error.cause, 'ENOENT');
    return { file, isExplicit, variables: {}, ...(!isOptionalAndMissing && { error }) };
  }
}

/** Returns the path of the file with the variables for a configuration file. */
export function envFileOf(path: string): string {
  const { dir, name } = parse(path);
  return join(dir, `${name}.env`);
}

export function findClusterName(entries: readonly Entry[]): string | undefined {
  const cluster = entries.find(({ key }) => key === 'cluster');
  const name = cluster?.entries.find(({ key }) => key === 'name')?.value;
  return typeof name === 'string' && name !== '' ? name : undefined;
}
