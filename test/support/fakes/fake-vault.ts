// This folder has fakes for what a test cannot run, or must control exactly. The files here replace parts
// inside the process (Vault, the clock, the host, the log, a destination), or are small HTTP services
// (Infisical, Azure's identities, webhooks). gcs/, s3/ and vault/ have HTTP servers and proxies that
// misbehave on demand. Real servers are in ../servers/.

import { once } from 'node:events';
import type { Fields } from '../../../src/base/fields.ts';
import type { ClusterFacts, MountedEngine } from '../../../src/core/snapshot/manifest.ts';
import type { CanaryPath } from '../../../src/core/vault/canary.ts';
import type { Leadership } from '../../../src/core/vault/leader.ts';
import type { NodeStatus, RemoteLeader, Vault } from '../../../src/core/vault/vault.ts';
import { abortReason, SnapshotError } from '../../../src/errors.ts';
import { buildArchive } from '../fixtures/archive.ts';

export const LEADER: Leadership = {
  role: 'leader',
  reason: 'addr is this host',
  isAssumed: false,
  appliedIndex: 40,
};
export const STANDBY: Leadership = { role: 'standby', reason: 'another node is the leader' };

export const LEADER_ADDRESS = 'https://10.0.0.1:8200';

export const EXAMPLE_FACTS: ClusterFacts = {
  cluster_id: 'id-1',
  cluster_name: 'prod',
  product: 'vault',
  server_version: '1.21.0',
  seal_type: 'shamir',
  seal_shares: 5,
  seal_threshold: 3,
};

/** A call throws this error, or with `hang`, waits until its signal aborts. */
type ScriptedFailure = SnapshotError | 'hang';

/** Makes the download of an archive fail or hang after this many bytes. */
export interface ArchiveFailure {
  readonly afterBytes: number;
  readonly by: ScriptedFailure;
}

/** A Vault whose responses a test sets through its fields. */
export class FakeVault implements Vault {
  readonly internals = () => {
    throw new Error('a fake Vault has no session');
  };
  readonly checkCredentials = async () => [];
  readonly readNamespaceMounts = async () => [];
  /** Each call to `leadership` takes the next entry. The last entry is repeated. */
  leaderships: (Leadership | ScriptedFailure)[] = [LEADER];
  facts: ClusterFacts | ScriptedFailure = EXAMPLE_FACTS;
  /** Whether this node reaches the leader when it is a standby. By default, it does not. */
  routeToLeader: 'open' | ScriptedFailure = new SnapshotError('vault_unreachable', 'connection refused', {
    subject: 'vault',
    path: LEADER_ADDRESS,
  });
  clockSkewMs: number | undefined = 0;
  tokenExpiresAt: Date | undefined;
  tokenError: SnapshotError | undefined;
  readonly hasWorkingToken = true;
  /** The version of the canary's KV secrets engine, or how writing the canary fails. */
  canary: 1 | 2 | ScriptedFailure = 2;
  /** All canaries that were written, in order. */
  readonly canaries: { readonly place: CanaryPath; readonly fields: Fields }[] = [];
  /** The canary and the secret beside it, by path. Give the nodes of one cluster the same map. */
  secrets = new Map<string, Fields>();
  /** The paths of KV secrets engines by UUID, if the token can read them. */
  mounts: ReadonlyMap<string, string> = new Map();
  archive: Buffer | ScriptedFailure = buildArchive();
  archiveFailure: ArchiveFailure | undefined;
  /** This hook runs before each response, and with `chunk` before each chunk of an archive. */
  onCall: (call: string) => void = () => undefined;
  /** The names of all calls so far, in order. */
  readonly calls: string[] = [];
  /** The number of archives that are being read. */
  openArchives = 0;
  /** Whether a call is hanging, as the test has scripted it. */
  isHanging = false;

  async leadership(signal: AbortSignal): Promise<Leadership> {
    this.#record('leadership', signal);
    const next = this.leaderships.length > 1 ? this.leaderships.shift() : this.leaderships[0];
    return this.#playResponse(next ?? LEADER, signal);
  }

  async describe(signal: AbortSignal): Promise<ClusterFacts> {
    this.#record('describe', signal);
    return this.#playResponse(this.facts, signal);
  }

  async status(signal: AbortSignal): Promise<NodeStatus> {
    return { leadership: await this.leadership(signal), facts: await this.describe(signal) };
  }

  async readMounts(signal: AbortSignal): Promise<readonly MountedEngine[]> {
    this.#record('readMounts', signal);
    return [...this.mounts].map(([uuid, path]) => ({ uuid, path, namespace: '', type: 'kv' }));
  }

  async writeCanary(place: CanaryPath, fields: Fields, signal: AbortSignal): Promise<1 | 2> {
    this.#record('writeCanary', signal);
    const version = await this.#playResponse(this.canary, signal);
    this.canaries.push({ place, fields });
    this.secrets.set(place.path, fields);
    return version;
  }

  async readCanary({ path }: CanaryPath, signal: AbortSignal): Promise<Fields> {
    this.#record('readCanary', signal);
    return this.secrets.get(path) ?? {};
  }

  async openSnapshot(signal: AbortSignal): Promise<AsyncIterable<Uint8Array>> {
    this.#record('openSnapshot', signal);
    return this.#send(await this.#playResponse(this.archive, signal), signal);
  }

  async reachLeader(signal: AbortSignal): Promise<RemoteLeader> {
    this.#record('reachLeader', signal);
    await this.#playResponse(this.routeToLeader, signal);
    return {
      address: LEADER_ADDRESS,
      appliedIndex: 40,
      openSnapshot: (readSignal) => this.openSnapshot(readSignal),
    };
  }

  keepAlive(): void {
    this.calls.push('keepAlive');
  }

  resetLoginBackoff(): void {
    this.calls.push('resetLoginBackoff');
  }

  async close(): Promise<void> {
    this.calls.push('close');
  }

  #record(call: string, signal: AbortSignal): void {
    this.calls.push(call);
    this.onCall(call);
    if (signal.aborted) throw abortReason(signal);
  }

  async *#send(archive: Buffer, signal: AbortSignal): AsyncGenerator<Uint8Array, void, undefined> {
    const { afterBytes, by } = this.archiveFailure ?? { afterBytes: archive.length, by: undefined };
    const sentBytes = archive.subarray(0, afterBytes);
    this.openArchives++;
    try {
      for (
        let position = 0, size = 1;
        position < sentBytes.length;
        position += size, size = (size * 7) % 65_537
      ) {
        this.onCall('chunk');
        if (signal.aborted) throw abortReason(signal);
        yield sentBytes.subarray(position, position + size);
      }
      if (by !== undefined) await this.#playResponse(by, signal);
    } finally {
      this.openArchives--;
    }
  }

  async #playResponse<Answer>(scripted: Answer | ScriptedFailure, signal: AbortSignal): Promise<Answer> {
    if (scripted instanceof SnapshotError) throw scripted;
    if (scripted !== 'hang') return scripted as Answer;
    this.isHanging = true;
    if (!signal.aborted) await once(signal, 'abort');
    this.isHanging = false;
    throw abortReason(signal);
  }
}
