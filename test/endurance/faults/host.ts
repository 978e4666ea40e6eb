import { execFile } from 'node:child_process';
import { chmod, mkdir, rm, statfs } from 'node:fs/promises';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';
import { NEVER_ABORTED } from '../../../src/base/async/timeout.ts';
import { keyPrefix, objectKey } from '../../../src/base/object-key.ts';
import { controlSocketPath, sendControlRequest } from '../../../src/monitoring/http/control-client.ts';
import type { Status } from '../../support/fixtures/example-states.ts';
import {
  createProgramFixture,
  type ProgramFixture,
  type Settings,
} from '../../support/fixtures/program-fixture.ts';
import { NOBODY } from '../../support/helpers/child.ts';
import { mountSmallDisk } from '../../support/helpers/scratch.ts';
import {
  configurationOf,
  localDestination,
  namesAt,
  type TestDestination,
} from '../../support/program/destinations.ts';
import { linesOf, READABLE_LOG } from '../../support/program/log-lines.ts';
import { type Environment, type RunningProgram, startProgram } from '../../support/program/program.ts';
import {
  newDestination,
  type ProxiedDestination,
  recreateBucket,
} from '../../support/program/storage-servers.ts';
import { FaultProxy } from '../../support/proxies/fault-proxy.ts';
import { SftpFaultProxy } from '../../support/proxies/sftp-fault-proxy.ts';
import { type Experiment, type Store, storesFiles } from './experiments.ts';
import { injectFault } from './inject.ts';
import { PreloadServer } from './preload-server.ts';
import { type Servers, type TestVault, vaultFor } from './servers.ts';
import type { FaultTrigger } from './trigger.ts';

/** The `retain` setting of most experiments. */
export const RETAINED = 2;
const SMALL_DISK_BYTES = 1_000_000;
const LARGE_DISK_BYTES = 64_000_000;
const DAY_MS = 86_400_000;

interface FaultyDestination extends TestDestination {
  readonly proxy?: FaultProxy | SftpFaultProxy;
}

/**
 * The host of one experiment: the program, its Vault, and a destination with two good snapshots. Proxies
 * between them cause the fault.
 */
export class Host {
  readonly experiment: Experiment;
  readonly fixture: ProgramFixture;
  readonly vault: TestVault;
  readonly vaultProxy: FaultProxy;
  readonly preload: PreloadServer;
  readonly destination: FaultyDestination;
  /** The snapshots from before the fault, oldest first. */
  readonly existingSnapshots: readonly string[];
  readonly #programs: RunningProgram[] = [];
  #trigger: FaultTrigger | undefined;

  private constructor(
    parts: Pick<
      Host,
      'experiment' | 'fixture' | 'vault' | 'vaultProxy' | 'preload' | 'destination' | 'existingSnapshots'
    >,
  ) {
    this.experiment = parts.experiment;
    this.fixture = parts.fixture;
    this.vault = parts.vault;
    this.vaultProxy = parts.vaultProxy;
    this.preload = parts.preload;
    this.destination = parts.destination;
    this.existingSnapshots = parts.existingSnapshots;
  }

  static async open(experiment: Experiment, servers: Servers): Promise<Host> {
    const { fault, store } = experiment;
    const vault = await servers.vault(experiment);
    const [vaultProxy, preload] = await Promise.all([
      FaultProxy.start('vault', (await vault.leader()).address),
      PreloadServer.start(),
    ]);

    const settings = {
      ...READABLE_LOG,
      retain: RETAINED,
      ...fault.settings,
    };
    const fixture = await createProgramFixture(vaultProxy.address, vault.role, settings);
    const destination = await openDestination(store, fixture, servers);

    await Promise.all([mkdir(fixture.state), mkdir(fixture.destination)]);
    await mountDisk(experiment, fixture, vault);
    const existingSnapshots = await vault.storeExisting(destination);
    if (store === 'sftp') await giveToSftpUser(fixture);

    const host = new Host({
      experiment,
      fixture,
      vault,
      vaultProxy,
      preload,
      destination,
      existingSnapshots,
    });
    await host.configure();
    return host;
  }

  /** The proxy in front of the storage server, or undefined if the destination is a directory. */
  get storageProxy(): FaultyDestination['proxy'] {
    return this.destination.proxy;
  }

  /**
   * How many snapshots are kept at the end. With a wrong clock, retention is paused, so new ones are added.
   */
  get expectedSnapshotCount(): number {
    if (!this.experiment.fault.action.startsWith('clock')) return RETAINED;
    return RETAINED + this.#programs.flatMap((program) => linesOf(program, 'snapshot_delivered')).length;
  }

  async configure(overrides: Settings = {}): Promise<void> {
    await this.fixture.configure({
      local_storage: undefined,
      ...configurationOf([this.destination]),
      ...overrides,
    });
  }

  start(args: readonly string[] = []): RunningProgram {
    const program = startProgram([...args, '--config', this.fixture.config], this.#environment());
    this.#programs.push(program);
    return program;
  }

  injectFault(program: () => RunningProgram): FaultTrigger | undefined {
    this.#trigger = injectFault(this, program);
    return this.#trigger;
  }

  /**
   * Deletes snapshots like another process. `meanwhile` is called while the bucket does not exist. The next
   * run creates a missing directory itself.
   */
  async deleteSnapshots(meanwhile: () => Promise<void>): Promise<void> {
    const { action } = this.experiment.fault;
    const { snapshots, manifests } = await namesAt(this.destination);
    const names = action === 'deleted' ? this.existingSnapshots.slice(-1) : snapshots;
    const files =
      action === 'without manifests'
        ? manifests.map((file) => `manifests/${file}`)
        : names.flatMap((name) => [name, `manifests/${name}.json`]);
    const keys = files.map((file) => objectKey(`${keyPrefix(this.destination.prefix)}${file}`));
    for (const key of keys) await this.destination.storage.delete(key, NEVER_ABORTED);
    if (action !== 'recreated') return;
    const { store } = this.experiment;
    if (storesFiles(store)) await rm(this.fixture.destination, { recursive: true });
    else await recreateBucket(this.destination as ProxiedDestination, meanwhile);
    // The SFTP user has no permission to create the directory.
    if (store === 'sftp') await giveToSftpUser(this.fixture);
  }

  /** Shrinks the experiment's disk, so that the snapshot no longer fits. */
  async fillDisk(): Promise<void> {
    const path = this.fixture[diskOf(this.experiment)!];
    const { blocks, bfree, bsize } = await statfs(path);
    await resizeDisk(path, (blocks - bfree) * bsize + SMALL_DISK_BYTES);
  }

  /** Returns the daemon's status. Undefined if no daemon is running. */
  async status(): Promise<Status['clusters'][number] | undefined> {
    const status = await sendControlRequest(
      controlSocketPath(this.fixture.state),
      'GET',
      '/status',
      NEVER_ABORTED,
    );
    return (status as Status | undefined)?.clusters[0];
  }

  /** Ends the fault: frees disk space and restarts servers. */
  async repair(): Promise<void> {
    this.#trigger?.disable();
    const { fault } = this.experiment;
    const disk = diskOf(this.experiment);
    if (disk) await resizeDisk(this.fixture[disk], LARGE_DISK_BYTES);
    if (vaultFor(fault.action) !== 'shared') {
      await this.#trigger?.settled();
      await this.vault.repair();
    }
    // Later runs have the default timeouts and use the new leader.
    const leader = fault.action === 'moved' && { addr: (await this.vault.leader()).address };
    await this.configure({ snapshot_timeout: undefined, stall_timeout: undefined, ...leader });
  }

  async close(): Promise<void> {
    this.vaultProxy.stop();
    this.storageProxy?.stop();
    await this.preload.close();
    // Disks are unmounted at the end of the test.
    if (!diskOf(this.experiment)) await rm(this.fixture.directory, { recursive: true, force: true });
  }

  /** Returns the variables that load preload.ts into the program, if the experiment needs it. */
  #environment(): Environment {
    // Only the first program gets the fault.
    if (this.#programs.length > 0) return {};
    const { store, fault } = this.experiment;
    let jumpMs = 0;
    if (fault.action === 'clock back') jumpMs = -DAY_MS;
    if (fault.action === 'clock forward') jumpMs = DAY_MS;
    if (store !== 'local' && jumpMs === 0) return {};

    const preload = {
      NODE_OPTIONS: `--import=${pathToFileURL(join(import.meta.dirname, 'preload.ts'))}`,
      FAULTS_SERVER: this.preload.address,
    };
    return {
      ...preload,
      FAULTS_CLOCK_MS: String(jumpMs),
      ...(store === 'local' && { FAULTS_DIRECTORY: this.fixture.destination }),
    };
  }
}

async function openDestination(
  store: Store,
  fixture: ProgramFixture,
  servers: Servers,
): Promise<FaultyDestination> {
  if (!storesFiles(store)) return await newDestination(store === 's3-small' ? 's3' : store);
  const directory = localDestination(store, fixture.destination);
  if (store === 'local') return directory;
  // The checks read the SFTP server's directory from the disk.
  const proxy = await SftpFaultProxy.start(await servers.openSsh());
  return {
    ...directory,
    block: 'sftp_storage',
    settings: { ...directory.settings, ...proxy.settings },
    proxy,
  };
}

/** Creates the destination's directory if necessary, and lets the user of the SFTP server own it. */
async function giveToSftpUser({ directory, destination }: ProgramFixture): Promise<void> {
  await chmod(directory, 0o711);
  await mkdir(destination, { recursive: true });
  await promisify(execFile)('chown', ['-R', `${NOBODY}:${NOBODY}`, destination]);
}

/**
 * Returns the directory that needs a separate mount. On the same mount as the spool, the snapshot would be
 * linked instead of written and read back.
 */
function diskOf({ point, store }: Experiment): 'state' | 'destination' | undefined {
  if (point === 'spool') return 'state';
  if (store === 'sftp' && point === 'write') return 'destination';
  return store === 'local' && (point === 'write' || point === 'readback') ? 'destination' : undefined;
}

/**
 * Mounts a real disk if the experiment needs one, so that it can be full. For a bucket, the proxy
 * returns that error instead.
 */
async function mountDisk(experiment: Experiment, fixture: ProgramFixture, vault: TestVault): Promise<void> {
  const disk = diskOf(experiment);
  if (disk === undefined) return;
  const existingBytes = disk === 'destination' ? RETAINED * vault.snapshotBytes : 0;
  const bytes = experiment.fault.action === 'full' ? existingBytes + SMALL_DISK_BYTES : LARGE_DISK_BYTES;
  await mountSmallDisk(fixture[disk], bytes);
}

async function resizeDisk(path: string, bytes: number): Promise<void> {
  await promisify(execFile)('mount', ['-o', `remount,size=${bytes}`, path]);
}
