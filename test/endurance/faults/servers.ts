import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect } from 'vitest';
import { objectKey } from '../../../src/base/object-key.ts';
import type { Storage } from '../../../src/core/storage/storage.ts';
import { createProgramFixture, snapshotsIn } from '../../support/fixtures/program-fixture.ts';
import type { TestDestination } from '../../support/program/destinations.ts';
import { runProgram } from '../../support/program/program.ts';
import { AZURITE_KEY } from '../../support/servers/storage/azurite.ts';
import { PASSWORD, type SftpServer, startOpenSsh } from '../../support/servers/storage/file-servers.ts';
import { startCluster, VaultCluster } from '../../support/servers/vault/cluster.ts';
import { removeVault, startVault } from '../../support/servers/vault/vault.ts';
import { type AppRole, appRole, fillVault } from '../../support/servers/vault/vault-data.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';
import { put } from '../../support/storage/operations.ts';
import type { Action, Experiment } from './experiments.ts';

/** S3 gets a snapshot of this size in two parts, and its manifest in one request. */
const LARGE_SNAPSHOT_BYTES = 5_500_000;
/** A snapshot of this size still takes many reads and writes, but much less processor time. */
const SMALL_SNAPSHOT_BYTES = 1_500_000;
const DAY_MS = 86_400_000;
/** The ages of the existing snapshots. They are older than any clock jump of the tests. */
const EXISTING_AGES_MS = [20 * DAY_MS, 10 * DAY_MS];

/**
 * Most experiments share a Vault. Those that seal or restart it use `disturbed`, and those that change the
 * leader use `cluster`. Each of these two serves one experiment at a time.
 */
export const VAULTS = ['shared', 'disturbed', 'cluster'] as const;
type VaultName = (typeof VAULTS)[number];

export function vaultFor(action: Action): VaultName {
  if (action === 'moved') return 'cluster';
  return action === 'sealed' || action === 'restarted' ? 'disturbed' : 'shared';
}

/** Returns the large size where an upload in several parts makes a difference. */
function snapshotBytesFor({ store, point }: Experiment): number {
  const usesParts = store === 's3' || store === 'azurite';
  const isAfterUpload = point === 'manifest' || point === 'prune';
  return usesParts && !isAfterUpload ? LARGE_SNAPSHOT_BYTES : SMALL_SNAPSHOT_BYTES;
}

/** A Vault server or cluster, with a role and a snapshot of it. */
export class TestVault {
  readonly role: AppRole;
  readonly #cluster: VaultCluster;
  readonly #archive: Buffer;
  readonly #manifest: Readonly<Record<string, unknown>>;

  private constructor(
    cluster: VaultCluster,
    role: AppRole,
    archive: Buffer,
    manifest: Readonly<Record<string, unknown>>,
  ) {
    this.#cluster = cluster;
    this.role = role;
    this.#archive = archive;
    this.#manifest = manifest;
  }

  static async start(name: VaultName, snapshotBytes: number): Promise<TestVault> {
    const cluster =
      name === 'cluster'
        ? await startCluster(2, { hasElections: true })
        : new VaultCluster([await startVault()]);
    const leader = await cluster.leader();
    await fillVault(leader, snapshotBytes);
    const role = await appRole(leader);
    const { config, destination } = await createProgramFixture(leader.address, role);
    const { code, stderr } = await runProgram(['--once', '--config', config]);
    expect(code, stderr).toBe(0);
    const [snapshot = ''] = await snapshotsIn(destination);
    const manifest = await readFile(join(destination, `manifests/${snapshot}.json`), 'utf8');
    return new TestVault(cluster, role, await readFile(join(destination, snapshot)), JSON.parse(manifest));
  }

  get snapshotBytes(): number {
    return this.#archive.length;
  }

  leader(): Promise<VaultNode> {
    return this.#cluster.leader();
  }

  async stepDown(): Promise<void> {
    await this.#cluster.stepDown();
  }

  /** Starts and unseals all servers again. */
  async repair(): Promise<void> {
    for (const node of this.#cluster.nodes) {
      if (!node.isRunning) await node.start();
      if ((await node.request('GET', 'sys/seal-status')).json.sealed === true) await node.unseal();
    }
    await this.#cluster.leader();
  }

  /** Returns the secrets that must never appear in the program's output. */
  async secrets(): Promise<readonly string[]> {
    const { rootToken, keys } = await this.leader();
    return [this.role.secretId, rootToken, ...keys, AZURITE_KEY, PASSWORD, 'test-secret-key-of-seaweedfs'];
  }

  /** Stores good snapshots from earlier days, and returns their names, oldest first. */
  async storeExisting({ storage, prefix }: TestDestination): Promise<readonly string[]> {
    const folder = prefix === '' ? '' : `${prefix}/`;
    const names: string[] = [];
    for (const ageMs of EXISTING_AGES_MS)
      names.push(await this.#storeSnapshot(storage, folder, new Date(Date.now() - ageMs)));
    return names;
  }

  async remove(): Promise<void> {
    await Promise.all(this.#cluster.nodes.map((node) => removeVault(node)));
  }

  async #storeSnapshot(storage: Storage, folder: string, takenAt: Date): Promise<string> {
    const name = `raft_snapshot-${takenAt.getTime()}000000.snap`;
    const manifest = {
      ...this.#manifest,
      name,
      taken_at: takenAt.toISOString(),
    };
    await put(storage, this.#archive, { key: objectKey(`${folder}${name}`) });
    const key = objectKey(`${folder}manifests/${name}.json`);
    await put(storage, JSON.stringify(manifest), { key, role: 'manifest' });
    return name;
  }
}

/** The servers of all experiments. Each Vault starts when the first experiment needs it. */
export class Servers {
  readonly #vaults = new Map<string, Promise<TestVault>>();
  #openSsh: Promise<SftpServer> | undefined;

  async vault(experiment: Experiment): Promise<TestVault> {
    const name = vaultFor(experiment.fault.action);
    const snapshotBytes = snapshotBytesFor(experiment);
    const key = `${name} ${snapshotBytes}`;
    const vault = this.#vaults.get(key) ?? TestVault.start(name, snapshotBytes);
    this.#vaults.set(key, vault);
    return await vault;
  }

  async openSsh(): Promise<SftpServer> {
    this.#openSsh ??= startOpenSsh();
    return await this.#openSsh;
  }

  async stop(): Promise<void> {
    const openSsh = await this.#openSsh?.catch(() => undefined);
    await openSsh?.stop();
    const vaults = await Promise.allSettled(this.#vaults.values());
    await Promise.all(
      vaults.map((vault) => (vault.status === 'fulfilled' ? vault.value.remove() : undefined)),
    );
  }
}
