import { basename, resolve } from 'node:path';
import { writeHostLog } from '../../base/host-log.ts';
import type { Note } from '../../base/note.ts';
import { toShellWord } from '../../base/text/shell-word.ts';
import { takenAt } from '../../core/snapshot/name.ts';
import { advise, quotedCommand, SnapshotError } from '../../errors.ts';
import { withSnapshot } from '../../selection/choose.ts';
import { findDeletionWarning } from '../../selection/deletion-warning.ts';
import type { Snapshot } from '../../selection/read-snapshot.ts';
import { loadSingleCluster } from '../clusters/clusters.ts';
import type { CommandContext, Flags } from '../context.ts';
import { OutputFile } from '../files/output-file.ts';
import { type Result, withCluster } from '../result.ts';
import { withSelection } from '../selection.ts';

/** Selects a snapshot as a recovery does, and saves the archive as Vault sent it. It needs no unseal keys. */
export async function run(context: CommandContext): Promise<Result> {
  const { args, flags, host, progress, stop } = context;
  const [file = ''] = args;
  checkFileName(file, flags);
  const loaded = await loadSingleCluster(context);
  await using output = await OutputFile.prepare(file, host, stop);

  const request = { ...flags, purpose: 'use data', isSpoolOptional: true } as const;
  return await withSelection(loaded, context, (selection) =>
    withSnapshot(selection, request, async (snapshot) => {
      const warning = await findDeletionWarning(snapshot, flags, stop);
      // Vault's own encryption stays in place, so a broken log is no reason to refuse, as it is for a recovery.
      const action = `downloads ${snapshot.name} of ${snapshot.takenAt.toISOString()} to ${resolve(file)}`;
      if (!writeHostLog(action, host)) selection.print("cannot record this download in the host's log");

      await progress.track(`writing ${file}`, (onProgress) =>
        output.write(snapshot.read(stop), (bytes) => onProgress(bytes, snapshot.summary.bytes)),
      );
      const notes = warning
        ? [{ ...warning, fix: advise`${warning.fix}. Save it under another file name` }]
        : [];
      return withCluster(loaded.key, describeDownload(file, snapshot, notes));
    }),
  );
}

function checkFileName(file: string, { snapshot }: Flags): void {
  if (file === '' || file === '-' || file.endsWith('/'))
    throw new SnapshotError('usage', `"${file}": name a new file, such as vault.snap`);
  // `verify` takes a snapshot's name in this place. Here, that would save the latest one under an older name.
  const name = basename(file);
  if (snapshot === undefined && takenAt(name))
    throw new SnapshotError(
      'usage',
      `${file}: names the new file. For that snapshot, add --snapshot ${name}`,
    );
}

function describeDownload(file: string, snapshot: Snapshot, problems: readonly Note[]): Result {
  const { name, destination, manifest, summary } = snapshot;
  const program = (manifest?.product ?? summary.product) === 'openbao' ? 'bao' : 'vault';
  const command = `${program} operator raft snapshot restore ${toShellWord(file)}`;
  const row = {
    file,
    name,
    taken: snapshot.takenAt.toISOString(),
    destination: destination?.storage.name,
    signature: describeSignature(snapshot),
    size: summary.bytes,
    sha256: summary.sha256,
  };
  return {
    summary: [
      advise`Saved a verified snapshot. To replace all data in the cluster with it, run
      ${quotedCommand(command)}`,
    ],
    rows: [row],
    problems,
  };
}

function describeSignature({ trust }: Snapshot): string {
  if (trust === 'signed') return 'valid';
  return trust === 'unsigned' ? 'missing or invalid' : 'not checked';
}
