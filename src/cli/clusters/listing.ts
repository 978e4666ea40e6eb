import { bestEffort } from '../../base/async/timeout.ts';
import { NO_LOG } from '../../base/log.ts';
import { type Note, toDestinationNote } from '../../base/note.ts';
import type { ListingRange } from '../../core/catalog/read/listing.ts';
import type { Cluster, Destination } from '../../core/cluster/cluster.ts';
import type { ClusterState } from '../../core/cluster/state/cluster-state.ts';
import { initialState, refreshState } from '../../core/cluster/state/refresh-state.ts';
import { SnapshotError } from '../../errors.ts';
import { type OpenOptions, openCluster } from '../../open-cluster.ts';
import type { DestinationContents } from '../../selection/missing-copies.ts';
import type { CommandContext } from '../context.ts';
import type { Result } from '../result.ts';
import { forEachCluster, selectNamed } from './clusters.ts';

export interface ListedCluster {
  readonly cluster: Cluster;
  readonly state: ClusterState;
  /** The destinations that `--destination` selects, or all of them, without skipped write-only ones. */
  readonly selected: readonly Destination[];
  /** A note for each selected destination that cannot be listed. */
  readonly unreadable: readonly Note[];
  /**
   * Returns a note that names the leader, if this destination is a local directory and this node is a
   * standby. It is normal that such a destination gets no new snapshots. Finding the leader takes a request
   * to Vault, but no token.
   */
  explainStandby(destination: Destination): Promise<Note | undefined>;
}

/**
 * Lists the destinations of each cluster, then runs a command with the result. These commands have to work
 * while Vault is down, so Vault is only contacted if `needsVault` is set.
 */
export async function forEachListing(
  context: CommandContext,
  use: (listed: ListedCluster) => Promise<Result>,
  {
    needsVault = false,
    listingRange,
  }: { needsVault?: boolean; listingRange?: ListingRange | undefined } = {},
): Promise<Result> {
  const { flags, host, stop } = context;
  return await forEachCluster(context, async (loaded) => {
    const options: OpenOptions = { host, log: NO_LOG, isDeleted: flags.deleted === true };
    const { cluster: opened, store, close } = openCluster(loaded, options);
    const vault = needsVault ? opened.vault : undefined;
    // Unlike the daemon, wait for a slow destination as long as it takes. The operator can press Ctrl-C.
    const cluster: Cluster = { ...opened, vault, listingRange, waitTimeoutMs: Number.POSITIVE_INFINITY };
    try {
      const named = selectDestinations(cluster.destinations, flags.destination);
      // To detect missing snapshots, compare with the state that the daemon on this host has saved.
      const saved = await store.load();
      const destinations = saved.destinations.map(({ listed_at: _, ...destination }) => destination);
      // Also reuse what the daemon has saved about Vault. It includes the cluster ID, which is needed to
      // recognize snapshots from another cluster.
      const previousState = { ...initialState(cluster), vault: saved.vault, destinations };
      const state = await refreshState(cluster, previousState, stop);

      const skipped = findSkipped(named, state, flags);
      const selected = named.filter((destination) => !skipped.includes(destination));
      const unreadable = state.destinations.flatMap(({ name, failure }): readonly Note[] => {
        const isSelected = selected.some(({ storage }) => storage.name === name);
        return failure && isSelected ? [{ ...toDestinationNote(name, failure), since: failure.since }] : [];
      });
      const explainStandby = (destination: Destination) => findStandbyNote(opened, destination, stop);
      const result = await use({ cluster, state, selected, unreadable, explainStandby });
      return { ...result, problems: [...result.problems, ...skipped.map(describeSkipped)] };
    } finally {
      await close();
    }
  });
}

/**
 * Returns the destinations with `write_only` that these credentials cannot list, which is expected. None is
 * skipped if the operator has named it, or if the command would have no other destination.
 */
function findSkipped(
  destinations: readonly Destination[],
  state: ClusterState,
  { from, to }: CommandContext['flags'],
): readonly Destination[] {
  const skipped = destinations.filter(({ isWriteOnly, storage }) => {
    if (!isWriteOnly || storage.name === from || storage.name === to) return false;
    const { listed_at, failure } = state.destinations.find(({ name }) => name === storage.name)!;
    return failure ? failure.code === 'storage_denied' : listed_at === undefined;
  });
  return skipped.length < destinations.length ? skipped : [];
}

function describeSkipped({ storage }: Destination): Note {
  const fix = 'to see its snapshots, use credentials that can list and read, such as those of a watcher';
  return { destination: storage.name, message: 'skipped, because it is write-only', fix };
}

async function findStandbyNote(
  { vault }: Cluster,
  { storage }: Destination,
  signal: AbortSignal,
): Promise<Note | undefined> {
  if (!vault || !storage.definition.isLocal) return undefined;
  const leadership = await bestEffort((timeoutSignal) => vault.leadership(timeoutSignal), signal);
  if (leadership instanceof SnapshotError || leadership.role !== 'standby') return undefined;
  return {
    destination: storage.name,
    message: `this node is a standby, and new snapshots are on the leader's disk: ${leadership.reason}`,
    fix: 'run this command there',
  };
}

export function selectDestinations(
  destinations: readonly Destination[],
  name?: string,
): readonly Destination[] {
  return selectNamed('destination', destinations, name, ({ storage }) => storage.name);
}

/**
 * Returns each destination with its view. A destination that could not be listed is left out.
 */
export function selectReadable(
  destinations: readonly Destination[],
  clusterState: ClusterState,
): readonly DestinationContents[] {
  const contents: DestinationContents[] = [];
  for (const destination of destinations) {
    const state = clusterState.destinations.find(({ name }) => name === destination.storage.name);
    if (state && !state.failure) contents.push({ ...state, destination });
  }
  return contents;
}
