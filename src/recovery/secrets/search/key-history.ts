import { toShellWord } from '../../../base/text/shell-word.ts';
import { formatTime } from '../../../base/units.ts';
import { SnapshotError } from '../../../errors.ts';
import { matchesWantedPath } from '../../../snapshot/barrier/secret-reader.ts';
import { requireEngine } from '../../../vault/kv.ts';
import type { Difference, RecoveryRequest } from '../difference.ts';
import { type LiveCluster, withNamespace } from '../live-cluster.ts';
import type { SnapshotSecrets } from '../read-secrets.ts';
import { parseKeyBackup, type StoredKey, wasReplaced } from '../transit-key.ts';

/**
 * Follows transit keys back through the snapshots, to notice a key that was deleted and created again. Such a
 * key does not look lost, because its name is in every snapshot and in Vault. But Vault lacks the old key
 * material.
 */
export class KeyHistory {
  readonly #live: LiveCluster;
  readonly #requests: readonly RecoveryRequest[];
  /**
   * For each transit key, its state in the oldest snapshot that has been read so far. The map's keys are
   * paths that include the namespace.
   */
  readonly #oldestSeen = new Map<string, StoredKey>();

  constructor(live: LiveCluster, requests: readonly RecoveryRequest[]) {
    this.#live = live;
    this.#requests = requests;
  }

  follows(request: RecoveryRequest): boolean {
    return this.#requests.includes(request);
  }

  /**
   * Call this for each snapshot, latest first. Returns the paths of the keys that were replaced after this
   * snapshot.
   */
  add({ secrets }: SnapshotSecrets): readonly string[] {
    const root = withNamespace(this.#live, '');
    const replaced: string[] = [];
    for (const [name, { value }] of secrets) {
      if (!value || !this.#requests.some(({ path }) => matchesWantedPath(name, `${root}${path}`))) continue;
      const key = parseKeyBackup(value.reveal());
      if (key === undefined) continue;
      const newer = this.#oldestSeen.get(name);
      if (newer && wasReplaced(key, newer)) replaced.push(name.slice(root.length));
      this.#oldestSeen.set(name, key);
    }
    return replaced;
  }
}

export function describeReplacedKey(path: string, takenAt: Date): Difference {
  const before = new Date(takenAt.getTime() + 1).toISOString();
  const command = `vault-snapshotd recover ${toShellWord(path)} --before ${before} --to ${toShellWord(`${path}-old`)}`;
  const fact = `was created again after ${formatTime(takenAt)}, so Vault lacks the old key`;
  const advice = `recover the old key under another name: ${command}`;
  return { path, state: new SnapshotError('refused', fact, { subject: path, advice }), takenAt };
}

export async function findKeyRequests(live: LiveCluster, requests: readonly RecoveryRequest[]) {
  const keyRequests: RecoveryRequest[] = [];
  for (const request of requests) {
    if (request.path !== request.targetPath) continue;
    const store = await requireEngine(live, request.path);
    if (store.kind === 'keys') keyRequests.push(request);
  }
  return keyRequests;
}
