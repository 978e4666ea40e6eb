// This folder has the commands that use unseal keys, and connects them to the procedures in `src/recovery/`. The
// rest of the program only reaches it through `../recovery-part.ts`.
//
// - commands/ has a file for each command, and verify-keys.ts is `verify --keys`.
// - recovery.ts (this file) builds the `Recovery` that the procedures work with.
// - read-keys.ts reads unseal keys and emergency kits from files and from the configuration.
// - key-prompt.ts asks key holders to type their keys.
// - live-prompts.ts asks the operator for the cluster's name and for a Vault token.
// - choose-change.ts lets the operator choose which change `recover` undoes, and choose-items.ts for which secrets.
// - folder-result.ts says what `recover` has brought back in a folder, and what still differs.
// - bootstrap-sidecar.ts starts `bootstrap --sidecar`, and drill-report.ts formats the result of a drill.

import { type ClusterConfiguration, findWorldReadableSecrets } from '../../configuration/load.ts';
import type { DriverDefinition } from '../../core/storage/contract.ts';
import type { SnapshotError } from '../../errors.ts';
import type { Recovery } from '../../recovery/recovery.ts';
import type { CommandContext } from '../context.ts';
import { findCallerUid } from '../root/inherited-verdict.ts';
import { printSeriousWarnings, withSelection } from '../selection.ts';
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
  return await withSelection(loaded, context, async (selection) => {
    await warnOfReadableKeyFiles(context);
    const { shares } = loaded.values.recovery;
    const { unseal, keySetsToType, sharesError } = await readKeys(context, whenKeysAreMissing, shares);
    const ask: Recovery['askForKeys'] = (known, snapshots) =>
      askForKeys(known, snapshots, keySetsToType, context);
    const recovery: Recovery = { ...selection, unseal, askForKeys: keySetsToType > 0 ? ask : undefined };
    return await (sharesError ? onSharesError(recovery, sharesError) : recover(recovery));
  });
}

/** Warns if other users can read a file in `--keys`. */
async function warnOfReadableKeyFiles({ flags, host }: CommandContext): Promise<void> {
  const keyFiles = new Map(flags.keys?.map((file) => [file, ['unseal keys']]));
  printSeriousWarnings(await findWorldReadableSecrets(keyFiles, host.env, findCallerUid(host)), host);
}
