// This folder connects the procedures in src/recovery/ to the command line. It is shared by all commands that
// open snapshots, such as `restore`, `bootstrap`, `drill` and `recover`.
//
// - recovery.ts (this file) builds the `Recovery` that those procedures work with.
// - read-keys.ts reads unseal keys and emergency kits from files and from the configuration.
// - key-prompt.ts asks key holders to type their keys.
// - prompts.ts asks the operator for confirmations and for a Vault token.
// - choose-change.ts lets the operator choose which change `recover` undoes.
// - format-command.ts builds the command that a refusal suggests.
// - sign-check.ts checks a snapshot as a recovery would, before `verify --sign` signs it.
// - bootstrap-sidecar.ts starts `bootstrap --sidecar`, and drill-report.ts formats the result of a drill.

import type { Host } from '../../base/host.ts';
import { type ClusterConfiguration, findWorldReadableSecrets } from '../../configuration/load.ts';
import { findStateDirectory } from '../../configuration/state-directory.ts';
import { readSavedMemories, type SavedMemories } from '../../core/cluster/state/saved-memories.ts';
import { processesOf } from '../../core/snapshot/leftover.ts';
import { SpoolDirectory } from '../../core/snapshot/spool.ts';
import type { DriverDefinition } from '../../core/storage/contract.ts';
import { lazily } from '../../core/storage/storage.ts';
import type { SnapshotError } from '../../errors.ts';
import { openDestinations } from '../../open-cluster.ts';
import type { Recovery } from '../../recovery/recovery.ts';
import { selectNamed } from '../clusters/clusters.ts';
import type { CommandContext } from '../context.ts';
import { listDaemonDirectories } from '../daemon-client/ask-daemon.ts';
import { confirm } from '../prompts.ts';
import { printNotice } from '../render/print.ts';
import { formatCommandFor } from './format-command.ts';
import { askForKeys } from './key-prompt.ts';
import { readKeys, type WhenKeysAreMissing } from './read-keys.ts';

/**
 * Opens the destinations, reads the keys and emergency kits that are in files, and runs `recover`. If the keys
 * in the configuration are unusable, it runs `onSharesError` instead, or else rejects.
 */
export async function withRecovery<Result>(
  loaded: ClusterConfiguration<DriverDefinition>,
  context: CommandContext,
  whenKeysAreMissing: WhenKeysAreMissing,
  recover: (recovery: Recovery) => Promise<Result>,
  onSharesError: (recovery: Recovery, error: SnapshotError) => Promise<Result> = (_, error) =>
    Promise.reject(error),
): Promise<Result> {
  const { flags, host } = context;
  const { values } = loaded;
  await printWarnings(loaded, context);
  const stateDirectory = await findStateDirectory({ configured: values.spool_path, ...host });

  const selected = selectNamed('destination', loaded.destinations, flags.destination, ({ name }) => name);
  const versioned = selected.filter(({ kind }) => kind.hasVersions);
  const destinations = openDestinations({ ...loaded, destinations: selected }, host);
  const deleted = openDestinations({ ...loaded, destinations: versioned }, host, { isDeleted: true });
  try {
    const { unseal, keySetsToType, sharesError } = await readKeys(
      context,
      whenKeysAreMissing,
      values.recovery.shares,
    );
    const ask: Recovery['askForKeys'] = (known, snapshots) =>
      askForKeys(known, snapshots, keySetsToType, context);
    const recovery: Recovery = {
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
      unseal,
      askForKeys: keySetsToType > 0 ? ask : undefined,
      confirm: host.isStdinTerminal && !flags.yes ? (question) => confirm(question, context) : undefined,
    };
    return await (sharesError ? onSharesError(recovery, sharesError) : recover(recovery));
  } finally {
    for (const { storage } of [...destinations, ...deleted]) storage.close();
  }
}

async function readMemoryOrWarn(spoolPath: string | undefined, host: Host): Promise<SavedMemories> {
  const warning =
    'cannot read the saved state. If it is from the daemon for these snapshots, run this as root, ' +
    'or a deleted snapshot might go unnoticed';
  const directories = await listDaemonDirectories(spoolPath, host);
  return await readSavedMemories(directories, (path) => printNotice(`${path}: ${warning}`, host));
}

/**
 * Prints the serious warnings about the configuration, which are those with an error code. Also warns if
 * other users can read a file in `--keys`.
 */
async function printWarnings(
  loaded: ClusterConfiguration<DriverDefinition>,
  { flags, host }: CommandContext,
): Promise<void> {
  const keyFiles = new Map(flags.keys?.map((file) => [file, ['unseal keys']]));
  const warnings = [...loaded.warnings, ...(await findWorldReadableSecrets(keyFiles, host.env))];
  for (const { code, message, fix } of warnings) if (code) printNotice(`${message}: ${fix}`, host);
}
