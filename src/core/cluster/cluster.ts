import type { Semaphore } from '../../base/async/parallel.ts';
import type { Log } from '../../base/log.ts';
import type { Progress } from '../../base/progress.ts';
import type { SecretSource } from '../../base/secret.ts';
import type { Clock } from '../../base/time/clock.ts';
import type { ScheduleRule } from '../../base/time/schedule.ts';
import type { GeneralSettings } from '../../configuration/keys/keys.ts';
import type { Recipients } from '../../configuration/keys/recipients.ts';
import type { SnapshotError } from '../../errors.ts';
import type { ListingRange } from '../catalog/read/listing.ts';
import type { CataloguedFolder } from '../catalog/read/read-view.ts';
import type { ListedView } from '../catalog/view.ts';
import type { SpoolDirectory } from '../snapshot/spool.ts';
import type { Vault } from '../vault/vault.ts';
import type { Locations, Time } from './state/cluster-state.ts';

/**
 * The settings and clients of a cluster, which only change with a reload. What changes over time is in
 * `ClusterState`.
 */
export interface Cluster {
  readonly name: string;
  readonly key: string;
  /** The name of this host. */
  readonly node: string;
  readonly address: string;
  /** Undefined on a watcher. */
  readonly vault: Vault | undefined;
  readonly destinations: readonly Destination[];
  /** The ID that Vault must report for this cluster, if `cluster.id` is configured. */
  readonly id: string | undefined;
  readonly recipients: Recipients | undefined;
  readonly spools: Pick<SpoolDirectory, 'open' | 'measureDisk' | 'sweep'>;
  /**
   * The secret key that decrypts snapshots. Taking a snapshot does not need it. Without the key, the
   * verification of an encrypted snapshot only compares the stored bytes.
   */
  readonly identity: SecretSource | undefined;
  readonly canary: GeneralSettings['canary'];
  /** Patterns for the paths of the secrets engines that are not checked for mass deletions. */
  readonly ignoredEngines: readonly string[];
  /**
   * The unfinished listings of snapshots, by the name of the destination. If a listing is slow, the loop
   * continues without it. The listing then stays here until a later refresh of the state has used its result.
   */
  readonly listings: Map<string, Promise<ListingResult>>;
  /** A command that only needs some of the snapshots sets this. */
  readonly listingRange?: ListingRange | undefined;
  readonly snapshotSlots: Semaphore;
  /** The timeout for a whole run of the snapshot job. */
  readonly timeoutMs: number;
  /**
   * How long the loop waits for something that might hang, such as Vault or a listing, before it continues
   * without it.
   */
  readonly waitTimeoutMs: number;
  readonly clock: Clock;
  readonly log: Log;
  /** Shows slow steps to the operator. It is undefined in the daemon. */
  readonly progress?: Progress | undefined;
}

/**
 * A place where the snapshots of a cluster are stored, such as a bucket or a directory, with its settings.
 */
export interface Destination extends CataloguedFolder {
  /**
   * Identifies where the snapshots are stored. If a reload changes the location, the saved state of the
   * destination no longer applies.
   */
  readonly location: string;
  /** The setting `write_only`: the daemon does not expect to list, read or delete snapshots there. */
  readonly isWriteOnly?: boolean | undefined;
  readonly rule: ScheduleRule;
  /**
   * Whether the configured `frequency` is invalid, so that `rule` is only a fallback. In that case, retention
   * is paused, so no snapshot is deleted.
   */
  readonly hasInvalidFrequency?: boolean | undefined;
  readonly alias?: string | undefined;
}

export interface DestinationListing extends ListedView {
  /** When the listing began. */
  readonly listed_at: Time;
}

/** Takes the place of a listing at a write-only destination that has accepted this node's credentials. */
export interface LoginTest {
  readonly login_tested_at: Time;
}

export type ListingResult = DestinationListing | LoginTest | SnapshotError;

/** Whether this process expects to list a destination. A watcher is useless otherwise, so it ignores `write_only`. */
export function canList({ vault }: Cluster, { isWriteOnly }: Destination): boolean {
  return !isWriteOnly || vault === undefined;
}

/**
 * Whether the daemon keeps a catalog at a destination, and deletes old snapshots there. With a static name, each
 * snapshot replaces the previous one instead. With `write_only`, the daemon can do neither.
 */
export function hasCatalog({ staticName, isWriteOnly }: Destination): boolean {
  return staticName === undefined && !isWriteOnly;
}

export function locationsOf({ destinations }: Cluster): Locations {
  return Object.fromEntries(destinations.map(({ storage, location }) => [storage.name, location]));
}
