// Creates the clients of a cluster from its configuration. This is where the core gets its drivers: `core/` only
// knows their interface, and the daemon and the commands call `openCluster`.

import { hash } from 'node:crypto';
import { join } from 'node:path';
import { Semaphore } from './base/async/parallel.ts';
import type { Host } from './base/host.ts';
import { type Log, NO_LOG } from './base/log.ts';
import type { Progress } from './base/progress.ts';
import { DAY_MS } from './base/units.ts';
import type { ClusterConfiguration } from './configuration/load.ts';
import type { Cluster, Destination } from './core/cluster/cluster.ts';
import { lazyStateDirectory, openForCommand, type StateDirectory } from './core/cluster/state/ownership.ts';
import { SavedFile } from './core/cluster/state/saved-file.ts';
import { openStateFile, type StateFile } from './core/cluster/state/state-file.ts';
import { processesOf } from './core/snapshot/leftover.ts';
import { Signatures } from './core/snapshot/signature.ts';
import { SpoolDirectory } from './core/snapshot/spool.ts';
import type { DriverDefinition } from './core/storage/contract.ts';
import { VaultClient, type VaultDeps } from './core/vault/vault.ts';
import { openDestination } from './drivers/drivers.ts';

export interface OpenOptions {
  readonly host: Host;
  readonly log: Log;
  readonly progress?: Progress;
  readonly snapshotSlots?: Semaphore;
  readonly isWatcher?: boolean;
  /**
   * Whether to read the original versions of deleted and replaced objects, as `list --deleted` does. This
   * only works at destinations that keep versions.
   */
  readonly isDeleted?: boolean;
  /** The default is the configured directory, opened for a command. */
  readonly directory?: StateDirectory | undefined;
  readonly unwrapped?: VaultDeps['unwrapped'];
}

export interface ClusterHandle {
  readonly cluster: Cluster;
  readonly store: StateFile;
  /** Returns the path of the state file. Rejects if there is no usable state directory. */
  findStateFile(): Promise<string>;
  /** Revokes our token and ends all connections. Never rejects. */
  close(): Promise<void>;
}

/**
 * How long the loop waits for Vault or for a listing. This is long enough to wait for a leader election in
 * Vault, which takes ten seconds.
 */
const WAIT_TIMEOUT_MS = 20_000;

/** Creates the clients of a cluster from its configuration. It opens no connections or files yet. */
export function openCluster(
  configuration: ClusterConfiguration<DriverDefinition>,
  options: OpenOptions,
): ClusterHandle {
  const { host, log, isWatcher = false, unwrapped = new Map() } = options;
  const { values, name = '', key, fingerprint } = configuration;
  const directory = options.directory ?? openForCommand(values, host, isWatcher ? 'watcher' : 'daemon');
  const destinations = openDestinations(configuration, host, options);
  const findFile = async (kind: 'state' | 'login') =>
    join(await directory.find(), `${kind}-${fileIdOf(configuration, isWatcher)}.json`);
  const fileDeps = { owner: processesOf(host).owner, isReadOnly: () => directory.isReadOnly() };
  // Commands such as `check` pass no directory, so they always try to log in. This file logs nothing, because
  // the state file already reports a directory that does not work.
  const rejectionFile =
    options.directory && new SavedFile({ ...fileDeps, path: () => findFile('login'), log: NO_LOG });
  const vaultDeps = {
    log,
    stallTimeoutMs: values.stall_timeout,
    env: host.env,
    clock: host.clock,
    unwrapped,
    rejectionFile,
  };
  const vault = isWatcher ? undefined : new VaultClient(values, vaultDeps);
  const cluster: Cluster = {
    name,
    key,
    node: host.hostname,
    address: addressOf(configuration),
    vault,
    destinations,
    id: values.cluster.id,
    recipients: values.encrypt,
    identity: values.identity,
    canary: values.canary,
    ignoredEngines: values.mass_deletion.ignore ?? [],
    spools: new SpoolDirectory(() => directory.find(), processesOf(host)),
    listings: new Map(),
    snapshotSlots: options.snapshotSlots ?? new Semaphore(1),
    timeoutMs: values.snapshot_timeout ?? DAY_MS,
    waitTimeoutMs: WAIT_TIMEOUT_MS,
    clock: host.clock,
    log,
    progress: options.progress,
  };
  const file = new SavedFile({ ...fileDeps, path: () => findFile('state'), log });
  return {
    cluster,
    store: openStateFile(cluster, fingerprint, file),
    findStateFile: () => findFile('state'),
    async close() {
      for (const { storage } of destinations) storage.close();
      await vault?.close();
    },
  };
}

export function addressOf({ values }: ClusterConfiguration): string {
  return [values.addr].flat().join(', ');
}

/**
 * Several clusters can share the directory, so its files are named after Vault's URL. That way, a cluster keeps its
 * state under a new name or in another configuration file.
 */
function fileIdOf(configuration: ClusterConfiguration, isWatcher: boolean): string {
  const id = isWatcher ? `watcher ${configuration.key}` : addressOf(configuration);
  return hash('sha256', id).slice(0, 16);
}

/** Creates the clients for the destinations of a cluster. It opens no connections yet. */
export function openDestinations(
  configuration: ClusterConfiguration<DriverDefinition>,
  host: Host,
  { isDeleted = false, log }: Partial<Pick<OpenOptions, 'isDeleted' | 'log'>> = {},
): readonly Destination[] {
  const { values, name, destinations } = configuration;
  const { signing_key: signingKey, public_key: publicKeys } = values;
  const signatures =
    signingKey || publicKeys ? new Signatures({ cluster: name, signingKey, publicKeys }) : undefined;
  const deps = {
    env: host.env,
    rootHost: host.isRoot ? host : undefined,
    idleMs: values.stall_timeout,
    processes: processesOf(host),
    stateDirectory: lazyStateDirectory(values, host),
    isDeleted,
  };
  return destinations.map((destination) => {
    const { kind, settings, caCert, schedule: rule, hasInvalidFrequency } = destination;
    const { retain, expiresAfterMs, isWriteOnly, alias } = destination;
    const onAdapted = (message: string) =>
      log?.info({ event: 'destination_adapted', destination: destination.name }, message);
    const destinationDeps = { ...deps, caCert, onAdapted };
    const opened = openDestination(destination.name, kind, settings, destinationDeps);
    return {
      ...opened,
      signatures,
      cache: new Map(),
      rejectedCatalogs: new Map(),
      retain,
      rule,
      expiresAfterMs,
      isWriteOnly,
      hasInvalidFrequency,
      alias,
    };
  });
}
