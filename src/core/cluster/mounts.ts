import { bestEffort } from '../../base/async/timeout.ts';
import { guideLink } from '../../base/guide.ts';
import { formatCount } from '../../base/units.ts';
import { advise, SnapshotError } from '../../errors.ts';
import type { ArchiveSummary } from '../snapshot/archive/archive.ts';
import type { ClusterFacts, MountedEngine } from '../snapshot/manifest.ts';
import type { Cluster } from './cluster.ts';

/**
 * Asks Vault for its secrets engines before a snapshot begins, if `mass_deletion.ignore` needs their paths.
 * An engine that is disabled during the snapshot is still in the archive, but Vault no longer lists it
 * afterwards. Without a path, no pattern would match it. Rejects only if the signal aborts.
 */
export async function findMountsBeforeSnapshot(
  cluster: Cluster,
  { product }: ClusterFacts,
  signal: AbortSignal,
): Promise<readonly MountedEngine[]> {
  if (cluster.ignoredEngines.length === 0) return [];
  return await readMounts(cluster, { includesNamespaces: product === 'openbao' }, signal);
}

/**
 * Asks Vault for the paths and types of the secrets engines in a new snapshot. `mountsBefore` fills in the
 * engines that Vault no longer lists. Rejects only if the signal aborts.
 */
export async function findMounts(
  cluster: Cluster,
  archive: ArchiveSummary,
  mountsBefore: readonly MountedEngine[],
  signal: AbortSignal,
): Promise<readonly MountedEngine[]> {
  const current = await readMounts(cluster, { includesNamespaces: archive.hasNamespaces }, signal);
  const currentUuids = new Set(current.map(({ uuid }) => uuid));
  const disabled = mountsBefore.filter(({ uuid }) => !currentUuids.has(uuid) && archive.engines.has(uuid));
  const mounts = [...current, ...disabled];
  if (cluster.ignoredEngines.length > 0) warnAboutUnknownPaths(cluster, archive, mounts);
  return mounts;
}

async function readMounts(
  cluster: Cluster,
  { includesNamespaces }: { readonly includesNamespaces: boolean },
  signal: AbortSignal,
): Promise<readonly MountedEngine[]> {
  const vault = cluster.vault!;
  const results = [await bestEffort((requestSignal) => vault.readMounts(requestSignal), signal)];
  if (includesNamespaces)
    results.push(await bestEffort((requestSignal) => vault.readNamespaceMounts(requestSignal), signal));
  return results.flatMap((result) => (result instanceof SnapshotError ? [] : result));
}

function warnAboutUnknownPaths(
  { log }: Cluster,
  archive: ArchiveSummary,
  mounts: readonly MountedEngine[],
): void {
  const mountedUuids = new Set(mounts.map(({ uuid }) => uuid));
  const unknownEngines = [...archive.engines].filter(
    ([uuid, counter]) => !mountedUuids.has(uuid) && counter.describe().count > 0,
  );
  if (unknownEngines.length === 0) return;
  const where = archive.hasNamespaces ? advise` in all namespaces (${guideLink('docs/alerts.md')})` : '';
  log.warn(
    {
      event: 'engine_paths_unknown',
      fix: advise`allow the token to read sys/mounts${where}`,
    },
    `cannot apply "mass_deletion.ignore" to ${formatCount(unknownEngines.length, 'secrets engine')}: path unknown`,
  );
}
