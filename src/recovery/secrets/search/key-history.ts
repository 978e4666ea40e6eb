import { toShellWord } from '../../../base/text/shell-word.ts';
import { formatTime } from '../../../base/units.ts';
import { SnapshotError } from '../../../errors.ts';
import { matchesWantedPath } from '../../../snapshot/barrier/secret-reader.ts';
import type { Difference, RecoveryRequest } from '../difference.ts';
import { withNamespace } from '../live-cluster.ts';
import type { SnapshotSecrets } from '../read-secrets.ts';
import { findKeyLoss, parseKeyBackup, type StoredKey } from '../transit-key.ts';
import type { SearchContext } from './finder.ts';
import { HistoryReader } from './history-reader.ts';

/**
 * Follows the transit keys that look unchanged back through the snapshots, and returns an error for each one that
 * was trimmed, or deleted and created again. Such a key does not look lost, because its name is in every snapshot
 * and in Vault. But Vault lacks the old key material.
 */
export async function findLostKeyVersions(
  { recovery, live, sources: { walk } }: SearchContext,
  first: SnapshotSecrets,
  requests: readonly RecoveryRequest[],
  differences: readonly Difference[],
): Promise<readonly Difference[]> {
  const keyIn = ({ secrets }: SnapshotSecrets, path: string) => {
    const secret = secrets.get(withNamespace(live, path));
    return secret?.kind === 'transit key' && secret.value ? parseKeyBackup(secret.value.reveal()) : undefined;
  };
  // This reads all snapshots, so it skips a folder in which the lost key was already found.
  const resolved = requests.filter(({ path }) =>
    differences.some((item) => item.write && matchesWantedPath(item.path, path)),
  );
  /** The state of each key in the oldest snapshot that was read so far. */
  const followed = new Map<string, StoredKey>();
  for (const { path, state } of differences) {
    const key =
      state === 'same' && !resolved.some((request) => matchesWantedPath(path, request.path))
        ? keyIn(first, path)
        : undefined;
    if (key) followed.set(path, key);
  }
  if (followed.size === 0 || walk.request.snapshot) return [];

  const paths = [...followed.keys()].map((path) => withNamespace(live, path));
  const history = await HistoryReader.open(recovery, live, walk, { paths, engines: [] });
  const lost: Difference[] = [];
  for await (const contents of history.skim(first.takenAt)) {
    for (const [path, newer] of followed) {
      const older = keyIn(contents, path) ?? newer;
      followed.set(path, older);
      const loss = findKeyLoss(older, newer);
      if (!loss) continue;
      followed.delete(path);
      const command = `${recovery.formatCommand(contents.name, path)} --to ${toShellWord(`${path}-old`)}`;
      const fact = `was ${loss} after ${formatTime(contents.takenAt)}, so Vault lacks the old key`;
      const advice = `recover the old key under another name: ${command}`;
      lost.push({
        path,
        state: new SnapshotError('refused', fact, { subject: path, advice }),
        takenAt: contents.takenAt,
      });
    }
    if (followed.size === 0) break;
  }
  return lost;
}
