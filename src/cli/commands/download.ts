import { basename, resolve } from 'node:path';
import { countBytes } from '../../base/async/chunks.ts';
import { unlessAborted } from '../../base/async/timeout.ts';
import { writeHostLog } from '../../base/host-log.ts';
import { type Note, toNote } from '../../base/note.ts';
import { toShellWord } from '../../base/text/shell-word.ts';
import { takenAt } from '../../core/snapshot/name.ts';
import { advise, quotedCommand, reasonOf, SnapshotError } from '../../errors.ts';
import { isUnsigned } from '../../selection/candidates.ts';
import { withSnapshot } from '../../selection/choose.ts';
import { findDeletionWarning } from '../../selection/deletion-warning.ts';
import type { Snapshot } from '../../selection/read-snapshot.ts';
import { loadSingleCluster } from '../clusters/clusters.ts';
import type { CommandContext, Flags } from '../context.ts';
import { OutputFile } from '../files/output-file.ts';
import { printNotice, printPlan } from '../render/print.ts';
import { type Result, type Row, withCluster } from '../result.ts';
import { withSelection } from '../selection.ts';

/** Selects a snapshot as a recovery does, and saves the archive as Vault sent it. It needs no unseal keys. */
export async function run(context: CommandContext): Promise<Result | number> {
  const [file = ''] = context.args;
  if (file !== '-') return await saveToFile(file, context);
  // The result goes to stderr, because stdout has the archive.
  printPlan(await writeToStdout(context), context.host);
  return 0;
}

async function saveToFile(file: string, context: CommandContext): Promise<Result> {
  const { flags, host, progress, stop } = context;
  checkFileName(file, flags);
  const loaded = await loadSingleCluster(context);
  await using output = await OutputFile.prepare(file, host, stop);

  const request = { ...flags, purpose: 'use data', isSpoolOptional: true } as const;
  return await withSelection(loaded, context, (selection) =>
    withSnapshot(selection, request, async (snapshot) => {
      const warning = await findDeletionWarning(snapshot, flags, stop);
      recordDownload(snapshot, resolve(file), context);
      await progress.track(`writing ${file}`, (onProgress) =>
        output.write(snapshot.read(stop), (bytes) => onProgress(bytes, snapshot.summary.bytes)),
      );
      const notes = warning
        ? [{ ...warning, fix: advise`${warning.fix}. Save it under another file name` }]
        : [];
      return withCluster(loaded.key, describeSavedFile(file, snapshot, notes));
    }),
  );
}

/** A reader can use the bytes before it sees the exit code, so this only writes a trusted snapshot, from a spool. */
async function writeToStdout(context: CommandContext): Promise<Result> {
  const { flags, host, progress, stop } = context;
  if (flags.json)
    throw new SnapshotError('usage', '--json: cannot share stdout with the snapshot. Name a file');
  if (host.isStdoutTerminal)
    throw new SnapshotError('usage', 'stdout is a terminal', {
      advice: 'redirect it to a file or a pipe. With "kubectl exec" or "ssh", leave out -t',
    });
  const loaded = await loadSingleCluster(context);

  return await withSelection(loaded, context, (selection) =>
    withSnapshot(selection, { ...flags, purpose: 'use data' }, async (snapshot) => {
      if (isUnsigned(snapshot))
        throw new SnapshotError('unsigned', 'has no valid signature, so nothing was written', {
          subject: snapshot.name,
          advice: 'choose another snapshot. To examine this one, name a file instead of "-"',
        });
      const warning = await findDeletionWarning(snapshot, flags, stop);
      recordDownload(snapshot, 'stdout', context);
      await progress.track('writing to stdout', async (onProgress) => {
        const chunks = countBytes(snapshot.read(stop), (bytes) => onProgress(bytes, snapshot.summary.bytes));
        for await (const chunk of chunks)
          await unlessAborted(host.outBytes(chunk).catch(throwBrokenStream), stop);
      });
      return withCluster(loaded.key, {
        summary: ['Wrote a verified snapshot to stdout. Check that your copy has this SHA-256.'],
        rows: [describeSnapshot(snapshot)],
        problems: warning ? [warning] : [],
      });
    }),
  );
}

function checkFileName(file: string, { snapshot }: Flags): void {
  if (file === '' || file.endsWith('/'))
    throw new SnapshotError('usage', `"${file}": name a new file, such as vault.snap`);
  // `verify` takes a snapshot's name in this place. Here, that would save the latest one under an older name.
  const name = basename(file);
  if (snapshot === undefined && takenAt(name))
    throw new SnapshotError(
      'usage',
      `${file}: names the new file. For that snapshot, add --snapshot ${name}`,
    );
}

/** Vault's own encryption stays in place, so a broken log is no reason to refuse, as it is for a recovery. */
function recordDownload(snapshot: Snapshot, target: string, { host }: CommandContext): void {
  const action = `downloads ${snapshot.name} of ${snapshot.takenAt.toISOString()} to ${target}`;
  if (!writeHostLog(action, host)) printNotice("cannot record this download in the host's log", host);
}

function throwBrokenStream(cause: unknown): never {
  throw new SnapshotError('storage_failed', `cannot write to stdout: ${reasonOf(cause)}`, {
    cause,
    advice: 'delete the incomplete copy, check the program or disk that receives it, and run this again',
  });
}

function describeSavedFile(file: string, snapshot: Snapshot, problems: readonly Note[]): Result {
  const { name, manifest, summary } = snapshot;
  const rows = [{ file, ...describeSnapshot(snapshot) }];
  if (isUnsigned(snapshot)) {
    const error = new SnapshotError('unsigned', 'has no valid signature', {
      advice: 'do not use the file until you know who has stored this snapshot',
    });
    return {
      summary: ['Saved the file, but it might be forged.'],
      rows,
      problems: [toNote(name, error), ...problems],
    };
  }

  const program = (manifest?.product ?? summary.product) === 'openbao' ? 'bao' : 'vault';
  const command = `${program} operator raft snapshot restore ${toShellWord(file)}`;
  return {
    summary: [
      advise`Saved a verified snapshot. To replace all data in the cluster with it, run
      ${quotedCommand(command)}`,
    ],
    rows,
    problems,
  };
}

function describeSnapshot(snapshot: Snapshot): Row {
  const { name, destination, summary } = snapshot;
  return {
    name,
    taken: snapshot.takenAt.toISOString(),
    destination: destination?.storage.name,
    signature: describeSignature(snapshot),
    size: summary.bytes,
    sha256: summary.sha256,
  };
}

function describeSignature({ trust }: Snapshot): string {
  if (trust === 'signed') return 'valid';
  return trust === 'unsigned' ? 'missing or invalid' : 'not checked';
}
