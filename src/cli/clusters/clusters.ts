// A configuration can describe several clusters. This folder loads it, selects clusters with `--cluster`, and
// runs a command for each of them. This file does the selecting and running. `load-configuration.ts` finds
// and reads the configuration, and `listing.ts` lists the destinations of each cluster for the commands that
// work on stored snapshots.

import { existsSync } from 'node:fs';
import { inParallel } from '../../base/async/parallel.ts';
import { type Note, toNote } from '../../base/note.ts';
import { readConfiguration } from '../../configuration/configuration.ts';
import { selectSettingVariables } from '../../configuration/keys/variables.ts';
import type { ClusterConfiguration, ConfiguredClusters } from '../../configuration/load.ts';
import { envFileOf } from '../../configuration/parse/layers.ts';
import type { DriverDefinition } from '../../core/storage/contract.ts';
import { DRIVERS } from '../../drivers/drivers.ts';
import { SnapshotError, toExpectedError } from '../../errors.ts';
import { CONFIG_PATH, type CommandContext, RECOVERY_CONFIG_PATH } from '../context.ts';
import { mergeResults, type Result, withCluster } from '../result.ts';
import { findConfig, loadConfiguration } from './load-configuration.ts';

/**
 * Loads the configuration, and returns the clusters that `--cluster` selects. `refused` in the result has the
 * selected clusters whose configuration is invalid.
 */
export async function loadClusters(context: CommandContext): Promise<ConfiguredClusters<DriverDefinition>> {
  const { cluster, config = CONFIG_PATH, snapshot = '' } = context.flags;
  const isDefaultPath = config === CONFIG_PATH || config === RECOVERY_CONFIG_PATH;
  const hasNoFile = isDefaultPath && !existsSync(findConfig(context.flags));
  const readsOnlyFile = hasNoFile && snapshot.includes('/');
  if (readsOnlyFile && !hasSettingVariables(context))
    return { clusters: [createEmptyConfiguration(context)], refused: [] };
  if (hasNoFile && !readsOnlyFile && existsSync(snapshot))
    throw new SnapshotError('usage', `for the file, write ./${snapshot}`);

  const configured = await loadConfiguration(context, readsOnlyFile ? { needsDestination: false } : {});
  const refused = configured.refused.filter(({ name }) => cluster === undefined || name === cluster);
  if (cluster && refused[0]) throw refused[0].error;
  const clusters = selectNamed(
    'cluster',
    configured.clusters,
    cluster,
    ({ name }) => name ?? 'an unnamed cluster',
  );
  return { clusters, refused };
}

function hasSettingVariables({ host }: CommandContext): boolean {
  return selectSettingVariables(host.env).size > 0 || existsSync(envFileOf(CONFIG_PATH));
}

export function describeRefusedClusters({ refused }: ConfiguredClusters<DriverDefinition>): readonly Note[] {
  return refused.map(({ name: cluster, error }) => ({ cluster, ...toNote('configuration', error) }));
}

/**
 * Returns a configuration with only the defaults, for a command that reads a snapshot file. The environment
 * can still provide Vault's URL.
 */
function createEmptyConfiguration({ host: { env } }: CommandContext): ClusterConfiguration<DriverDefinition> {
  const noDiagnostics = { errors: [], warnings: [] };
  const defaults = readConfiguration([], DRIVERS, { ...noDiagnostics, env, secrets: new Map() });
  return {
    ...defaults,
    ...noDiagnostics,
    name: undefined,
    key: '',
    source: '',
    files: [],
    fingerprint: '',
    fileVersions: '',
    cachedSecrets: [],
    revealEnvironment: () => env,
  };
}

export async function loadSingleCluster(
  context: CommandContext,
): Promise<ClusterConfiguration<DriverDefinition>> {
  const [only, another] = (await loadClusters(context)).clusters;
  if (only && !another) return only;
  throw new SnapshotError('usage', 'the configuration has several clusters: add --cluster NAME');
}

/**
 * Runs a command for each selected cluster, and merges the results. With several clusters, an error in one
 * cluster is added to the result's problems instead of being thrown, so that the other clusters' results are
 * still shown.
 */
export async function forEachCluster(
  context: CommandContext,
  use: (loaded: ClusterConfiguration<DriverDefinition>) => Promise<Result>,
): Promise<Result> {
  const selected = await loadClusters(context);
  const [only] = selected.clusters;
  // If the configuration has only one cluster, that cluster's `key` is empty. Then there is nothing to merge,
  // and an error can be thrown as it is.
  if (only?.key === '') return await use(only);

  const { stop } = context;
  const runForCluster = async (loaded: ClusterConfiguration<DriverDefinition>): Promise<Result> => {
    const toFailedResult = (thrown: unknown): Result => ({
      rows: [],
      problems: [toNote(undefined, toExpectedError(thrown, stop))],
    });
    return withCluster(loaded.key, await use(loaded).catch(toFailedResult));
  };
  return mergeResults(
    await inParallel(selected.clusters, runForCluster, stop),
    describeRefusedClusters(selected),
  );
}

/**
 * Selects the cluster or destination that `--cluster` or `--destination` names. If `wantedName` is undefined,
 * returns all items. Throws if no item has that name. An empty `items` is not an error, because a command
 * that reads a snapshot file has no destinations.
 */
export function selectNamed<Item>(
  noun: 'cluster' | 'destination',
  items: readonly Item[],
  wantedName: string | undefined,
  nameOf: (item: Item) => string,
): readonly Item[] {
  const selected = items.filter((item) => wantedName === undefined || nameOf(item) === wantedName);
  if (selected.length > 0 || items.length === 0) return selected;
  const names = items.map(nameOf).join(', ');
  throw new SnapshotError('usage', `unknown ${noun} "${wantedName}": the configuration has ${names}`);
}
