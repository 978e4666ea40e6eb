// A configuration consists of *layers*, each of which overrides those below it. From the bottom, these are the
// `base` of the main file, the main file, the `base` of a cluster, and the cluster. Within a layer, a later
// source overrides an earlier one:
//
// 1. the keys in the file, each of which replaces the whole key below it,
// 2. the variables in the optional file beside it, such as `snapshot.env` for `snapshot.json`,
// 3. the variables in its `env_file`, and
// 4. only for the main file, the variables of the process.
//
// The environment variables of the process belong to the main file's layer, so a cluster's keys override them.

import { lstat } from 'node:fs/promises';
import { dirname, join, parse, resolve } from 'node:path';
import { parseEnv } from 'node:util';
import { isFileSystemError, unlessFileSystemHangs } from '../../base/file-system.ts';
import type { Environment } from '../../base/secret.ts';
import type { TrustedUsers } from '../../base/users/trusted-file.ts';
import { SnapshotError } from '../../errors.ts';
import { FORMATS } from '../keys/formats.ts';
import type { DestinationKind } from '../keys/key-definition.ts';
import { selectSettingVariables } from '../keys/variables.ts';
import { isLoadedBySystemd } from '../service.ts';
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
  /** The variables of the top layer that set a key. */
  readonly settingVariables: ReadonlyMap<string, string>;
}

export interface EnvironmentFile extends VariableSource {
  /** Whether `env_file` names the file. Any other file is optional. */
  readonly isExplicit: boolean;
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
  /** During a reload, these are the files of the running configuration. None of them is optional. */
  readonly filesInUse?: ReadonlySet<string> | undefined;
}

export const NO_LAYERS: Layers = { entries: [], environmentFiles: [], settingVariables: new Map() };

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
  const optionalFiles = await readEnvironmentFile(layer.envFile, false, options);
  const processSource = { file: PROCESS_ENVIRONMENT, variables: layer.processEnv ?? {} };

  // First, find the other files that the layer names. Variables can set `base` and `env_file`, too.
  const ownEntries = applySources(layer.entries, [...optionalFiles, processSource], options);
  const basePath = findBasePath(ownEntries, layer.path, includedBy);
  const inherited = basePath
    ? await addLayer(below, await readLayer(basePath, options), options, [layer.path, ...includedBy])
    : below;
  const fileEntries = extendEntries(inherited.entries, layer.entries);
  const clusterName = findClusterName(ownEntries) ?? findClusterName(fileEntries) ?? layer.clusterName;
  const explicitPath = findExplicitPath(ownEntries, inherited.entries, clusterName);
  const explicitFiles = explicitPath ? await readEnvironmentFile(explicitPath, true, options) : [];
  explicitFiles.forEach(rejectIncludes);

  // A later source overrides an earlier one, and each of them overrides the keys in the file.
  const sources = [...optionalFiles, ...explicitFiles, processSource];
  return {
    entries: applySources(fileEntries, sources, options),
    environmentFiles: [...inherited.environmentFiles, ...optionalFiles, ...explicitFiles],
    settingVariables: new Map(sources.flatMap(({ variables }) => [...selectSettingVariables(variables)])),
  };
}

function applySources(
  entries: readonly Entry[],
  sources: readonly VariableSource[],
  { kinds }: LayerOptions,
) {
  return sources.reduce((result, source) => applyVariables(result, source, kinds), entries);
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
function findExplicitPath(
  ownEntries: readonly Entry[],
  inheritedEntries: readonly Entry[],
  clusterName = '',
): string | undefined {
  const isEnvFile = ({ key, value }: Entry) => key === 'env_file' && value !== null;
  const ownEntry = ownEntries.find(isEnvFile);
  const path = FORMATS.path.read((ownEntry ?? inheritedEntries.find(isEnvFile))?.value);
  if (!path?.includes('{cluster}')) return ownEntry ? path : undefined;
  return VALID_CLUSTER_NAME.test(clusterName) ? path.replaceAll('{cluster}', clusterName) : undefined;
}

/** An `env_file` is read last, so a further file that it names would be silently left out. */
function rejectIncludes({ file, variables }: EnvironmentFile): void {
  for (const name of ['VAULT_SNAPSHOTD_BASE', 'VAULT_SNAPSHOTD_ENV_FILE'])
    if (variables[name] && variables[name] !== file)
      throw invalidConfiguration([
        `${file}, ${name}: not allowed in an "env_file": set it where that key is`,
      ]);
}

/**
 * Throws if the file cannot be read, because it might set a key such as `encrypt`. Returns an empty list if the
 * configuration is complete without it: either it is optional and does not exist, or systemd has already put
 * its variables into the process.
 */
async function readEnvironmentFile(
  file: string,
  isExplicit: boolean,
  { trustedUsers, filesInUse }: LayerOptions,
): Promise<readonly EnvironmentFile[]> {
  try {
    return [{ file, isExplicit, variables: parseEnv(await readConfigurationFile(file, trustedUsers)) }];
  } catch (error) {
    if (!(error instanceof SnapshotError)) throw error;
    const isInUse = filesInUse?.has(file);
    if (isFileSystemError(error.cause, 'EACCES') && !isInUse && (await isLoadedBySystemd(file))) return [];
    if (!isFileSystemError(error.cause, 'ENOENT')) throw error;

    const missing = (fix: string) => invalidConfiguration([`${file}: no such file: ${fix}`]);
    if (isExplicit) throw missing('create it, or correct "env_file"');
    if (isInUse) throw missing('restore it, or restart the daemon to run without it');
    const isBrokenLink = await unlessFileSystemHangs(file, () => lstat(file)).catch(() => undefined);
    if (isBrokenLink) throw missing('create the target of this link, or remove the link');
    return [];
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
