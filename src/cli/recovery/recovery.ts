// This folder connects the procedures in src/recovery/ to the command line. It is shared by all commands that
// open snapshots, such as `restore`, `bootstrap`, `drill` and `recover`.
//
// - recovery.ts (this file) builds the `Recovery` that those procedures work with.
// - read-keys.ts reads unseal keys and emergency kits from files and from the configuration.
// - key-prompt.ts asks key holders to type their keys.
// - prompts.ts asks the operator for confirmations and for a Vault token.
// - bootstrap-sidecar.ts starts `bootstrap --sidecar`, and drill-report.ts formats the result of a drill.

import { toOneLine } from '../../base/text/one-line.ts';
import { openDestinations } from '../../cluster/open.ts';
import { type ClusterConfiguration, findWorldReadableSecrets } from '../../configuration/load.ts';
import { findStateDirectory } from '../../configuration/state-directory.ts';
import { writeAuditLog } from '../../recovery/host-log.ts';
import type { Recovery } from '../../recovery/recovery.ts';
import { checkKms } from '../../recovery/secrets/preflight.ts';
import { type ChoiceRules, type Snapshot, withPreparedSnapshot } from '../../recovery/select/choose.ts';
import type { AddTypedKeys } from '../../recovery/typed-keys.ts';
import { processesOf } from '../../snapshot/leftover.ts';
import { SpoolDirectory } from '../../snapshot/spool.ts';
import type { DriverDefinition } from '../../storage/contract.ts';
import { selectNamed } from '../clusters/clusters.ts';
import type { CommandContext } from '../context.ts';
import { askForKeys } from './key-prompt.ts';
import { confirm } from './prompts.ts';
import { readKeys, type WhenKeysAreMissing } from './read-keys.ts';

/** What a command checks before anyone types a key, so that the key holders are not gathered in vain. */
export interface Preflight {
  /** The snapshots that the command opens first. They are downloaded and verified. */
  readonly snapshots: readonly ChoiceRules[];
  /**
   * Runs the checks that need no snapshot. Returns the recovery with a connection to the running cluster,
   * which helps to choose the snapshots.
   */
  begin?(recovery: Recovery): Promise<Recovery>;
  /** Runs the checks that need a snapshot. It is called for each of `snapshots`. */
  check?(recovery: Recovery, snapshot: Snapshot): Promise<unknown>;
}

/**
 * Opens the destinations, reads or asks for the unseal keys and emergency kits, and runs `recover`. If people
 * have to type keys, the checks in `preflight` run before the prompt. Without a terminal, `recover` might get
 * no keys at all.
 */
export async function withRecovery<Result>(
  loaded: ClusterConfiguration<DriverDefinition>,
  context: CommandContext,
  recover: (recovery: Recovery) => Promise<Result>,
  whenKeysAreMissing: WhenKeysAreMissing = 'ask',
  preflight?: Preflight,
): Promise<Result> {
  return await withRecoveryBeforeKeys(loaded, context, whenKeysAreMissing, async (recovery, addTypedKeys) => {
    if (addTypedKeys === undefined) return await recover(recovery);
    const askAndRecover = async (checked: Recovery) => await recover(await addTypedKeys(checked));
    if (preflight === undefined) return await askAndRecover(recovery);
    const connected = (await preflight.begin?.(recovery)) ?? recovery;
    return await withCheckedSnapshots(connected, preflight, askAndRecover);
  });
}

/**
 * Works like `withRecovery`, but leaves it to `recover` whether and when to ask for the keys. `addTypedKeys`
 * is undefined if no keys have to be typed.
 */
export async function withRecoveryBeforeKeys<Result>(
  loaded: ClusterConfiguration<DriverDefinition>,
  context: CommandContext,
  whenKeysAreMissing: WhenKeysAreMissing,
  recover: (recovery: Recovery, addTypedKeys: AddTypedKeys | undefined) => Promise<Result>,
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
    const { unseal, keySetsToType } = await readKeys(context, whenKeysAreMissing, values.recovery.shares);
    const recovery: Recovery = {
      loaded,
      destinations,
      deleted,
      spools: new SpoolDirectory(async () => stateDirectory, processesOf(host)),
      stateDirectory,
      host,
      signal: context.stop,
      print: (line) => host.err(`${toOneLine(line)}\n`),
      onProgress: (bytes, total) => context.progress.update('all snapshots', bytes, total),
      unseal,
      confirm: host.isStdinTerminal && !flags.yes ? (question) => confirm(question, context) : undefined,
    };
    const addTypedKeys: AddTypedKeys = async (checked) => ({
      ...checked,
      unseal: await askForKeys(checked, keySetsToType, context),
    });
    return await recover(recovery, keySetsToType === 0 ? undefined : addTypedKeys);
  } finally {
    for (const { storage } of [...destinations, ...deleted]) storage.close();
  }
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
  for (const { code, message, fix } of warnings) if (code) host.err(`${message}: ${fix}\n`);
}

/**
 * Downloads and checks the preflight's snapshots one after the other, then runs `work`. This is recursive, so
 * that all of them stay in their temporary files until `work` has finished.
 */
async function withCheckedSnapshots<Result>(
  recovery: Recovery,
  preflight: Preflight,
  work: (recovery: Recovery) => Promise<Result>,
): Promise<Result> {
  const [rules, ...remaining] = preflight.snapshots;
  if (rules === undefined) return await work(recovery);
  return await withPreparedSnapshot(recovery, rules, async (prepared, snapshot) => {
    await preflight.check?.(prepared, snapshot);
    await checkKms(prepared, snapshot);
    // Nothing may be decrypted while the host's log does not work. Writing this entry now reveals a broken
    // log before people type their keys in vain.
    writeAuditLog(`asks for the keys of ${snapshot.name}`, recovery.host);
    return await withCheckedSnapshots(prepared, { ...preflight, snapshots: remaining }, work);
  });
}
