// Connects `src/selection/` to the command line. Nothing here reads unseal keys.

import type { Host } from '../base/host.ts';
import type { Note } from '../base/note.ts';
import type { ClusterConfiguration } from '../configuration/load.ts';
import { findStateDirectory } from '../configuration/state-directory.ts';
import { readSavedMemories, type SavedMemories } from '../core/cluster/state/saved-memories.ts';
import { processesOf } from '../core/snapshot/leftover.ts';
import { SpoolDirectory } from '../core/snapshot/spool.ts';
import type { DriverDefinition } from '../core/storage/contract.ts';
import { lazily } from '../core/storage/storage.ts';
import { advise } from '../errors.ts';
import { openDestinations } from '../open-cluster.ts';
import type { SelectionContext } from '../selection/context.ts';
import { selectNamed } from './clusters/clusters.ts';
import type { CommandContext } from './context.ts';
import { listDaemonDirectories } from './daemon-client/ask-daemon.ts';
import { formatCommandFor } from './format-command.ts';
import { confirm } from './prompts.ts';
import { printNotice } from './render/print.ts';

/** Opens the destinations, or only the one in `--destination`, and closes them when `work` has finished. */
export async function withSelection<Result>(
  loaded: ClusterConfiguration<DriverDefinition>,
  context: CommandContext,
  work: (selection: SelectionContext) => Promise<Result>,
): Promise<Result> {
  const { flags, host } = context;
  const { values } = loaded;
  printSeriousWarnings(loaded.warnings, host);
  const stateDirectory = await findStateDirectory({ configured: values.spool_path, ...host });

  const selected = selectNamed('destination', loaded.destinations, flags.destination, ({ name }) => name);
  const versioned = selected.filter(({ kind }) => kind.hasVersions);
  const destinations = openDestinations({ ...loaded, destinations: selected }, host);
  const deleted = openDestinations({ ...loaded, destinations: versioned }, host, { isDeleted: true });
  try {
    return await work({
      loaded,
      destinations,
      deleted,
      spools: new SpoolDirectory(async () => stateDirectory, processesOf(host)),
      stateDirectory,
      recallMemories: lazily(() => readMemoryOrWarn(values.spool_path, host)),
      host,
      signal: context.stop,
      print: (line) => printNotice(line, host),
      formatCommand: (state, path, to) => formatCommandFor({ state, path, to, cluster: loaded.key }, context),
      progress: context.progress,
      confirm: host.isStdinTerminal && !flags.yes ? (question) => confirm(question, context) : undefined,
    });
  } finally {
    for (const { storage } of [...destinations, ...deleted]) storage.close();
  }
}

/** Prints the warnings that have an error code. */
export function printSeriousWarnings(warnings: readonly Note[], host: Host): void {
  for (const { code, message, fix } of warnings) if (code) printNotice(advise`${message}: ${fix}`, host);
}

async function readMemoryOrWarn(spoolPath: string | undefined, host: Host): Promise<SavedMemories> {
  const warning =
    'cannot read the saved state. If it is from the daemon for these snapshots, run this as root, ' +
    'or a deleted snapshot might go unnoticed';
  const directories = await listDaemonDirectories(spoolPath, host);
  return await readSavedMemories(directories, (path) => printNotice(`${path}: ${warning}`, host));
}
