// Asks key holders to type their unseal or recovery keys on a terminal. The "threshold" is the number of keys
// that open a snapshot. If it is known, the prompt ends by itself. Otherwise, an empty line ends it.

import type { Secret } from '../../base/secret.ts';
import { parseSeal, RECOVERY_CONFIG_KEY } from '../../core/snapshot/archive/archive-contents.ts';
import { tryOrUndefined } from '../../errors.ts';
import {
  decodeUnsealKey,
  distinctShares,
  openBarrier,
  type SealedArchive,
} from '../../recovery/barrier/barrier.ts';
import type { EmergencyKit, UnsealKeys } from '../../recovery/barrier/emergency-kit.ts';
import type { SealedSnapshot } from '../../recovery/recovery.ts';
import type { CommandContext } from '../context.ts';
import { withHiddenInput } from '../prompts.ts';
import { printNotice } from '../render/print.ts';
import { splitIntoKeys } from './read-keys.ts';

/**
 * Asks for the keys of these snapshots, and returns them with the known keys. If `keySetCount` is more than
 * 1, asks for further sets, such as the keys from before a rekey.
 */
export async function askForKeys(
  known: UnsealKeys,
  [firstSnapshot, ...otherSnapshots]: readonly [SealedSnapshot, ...SealedSnapshot[]],
  keySetCount: number,
  context: CommandContext,
): Promise<UnsealKeys> {
  const print = (line: string) => printNotice(line, context.host);
  const { kits } = known;
  const keys = [...known.keys];

  const threshold = thresholdOfArchive(firstSnapshot.summary, kits);
  // The keys from a file might be part of the set that people are about to type, or might be a different set.
  // So with such keys, the number of keys left to type is unknown, and an empty line ends the prompt.
  const hasKeysFromFile = keys.length > 0;
  keys.push(...(await askForKeySet(context, hasKeysFromFile ? undefined : threshold)));

  // If the typed keys open the first snapshot but not a further snapshot, the cluster was rekeyed in between.
  // Ask for the further snapshot's keys, too.
  const canOpen = ({ summary }: SealedSnapshot) =>
    tryOrUndefined(() => openBarrier(summary, keys)) !== undefined;
  for (const snapshot of otherSnapshots) {
    if (snapshot.seal?.type !== 'shamir' || !canOpen(firstSnapshot) || canOpen(snapshot)) continue;
    print(`${snapshot.name} needs other keys`);
    keys.push(...(await askForKeySet(context, thresholdOfArchive(snapshot.summary, kits))));
  }

  for (let setNumber = 2; setNumber <= keySetCount; setNumber += 1) {
    print(`key set ${setNumber}:`);
    keys.push(...(await askForKeySet(context, undefined)));
  }
  return { keys, kits };
}

/** Asks for one key after the other, until there are `threshold` of them or someone enters an empty line. */
async function askForKeySet(
  { host, flags, stop }: CommandContext,
  threshold: number | undefined,
): Promise<readonly Secret[]> {
  const keys: Secret[] = [];
  // Echo stays off between the questions, because someone might paste all keys at once.
  return await withHiddenInput(host, 'pass the unseal keys with --keys FILE', async () => {
    for (let promptNumber = 1; threshold === undefined || keys.length < threshold; promptNumber += 1) {
      const hint = threshold === undefined ? '(press Enter when done)' : `of ${threshold}`;
      host.err(`Unseal or recovery key ${keys.length + 1} ${hint}: `);
      const line = await host.readLine(stop);
      host.err('\n');

      const typedKeys = splitIntoKeys(line ?? '');
      // "kubectl run" can hide the first prompt and tell the operator to press Enter. That empty line must
      // not end the input if the operator has passed `--keys`, and so intends to provide keys.
      const ignoresEmptyLine = line !== undefined && promptNumber === 1 && flags.keys !== undefined;
      if (typedKeys.length === 0 && !ignoresEmptyLine) return keys;
      for (const key of typedKeys) {
        const rejection = findRejection(key, keys);
        if (rejection) printNotice(rejection, host);
        else keys.push(key);
      }
    }

    // Read the rest of what was pasted. Otherwise, the next question or the operator's shell would get those
    // keys.
    const bufferedKeys = splitIntoKeys(host.terminal.readBufferedInput());
    const extraKeys = bufferedKeys.filter((key) => !findRejection(key, keys));
    const allKeys = [...keys, ...extraKeys];
    // The input is hidden, so without this warning, nobody would see that one key holder has pasted a whole
    // set of made-up keys.
    if (allKeys.length > threshold)
      printNotice(
        `${allKeys.length} keys were entered, ` +
          `but only ${threshold} ${threshold === 1 ? 'is' : 'are'} needed. ` +
          'If that is unexpected, press Ctrl-C.',
        host,
      );
    return allKeys;
  });
}

/**
 * Returns why a key is rejected, so that its holder can type it again. Returns undefined if it is accepted.
 */
function findRejection(key: Secret, acceptedKeys: readonly Secret[]): string | undefined {
  if (!decodeUnsealKey(key)) return 'That is not an unseal or recovery key.';
  const isNew = distinctShares([...acceptedKeys, key]).length > acceptedKeys.length;
  return isNew ? undefined : 'That key was already entered.';
}

/** Returns how many keys open this archive, or undefined if that is unknown. */
function thresholdOfArchive(
  { seal, sealedRecords }: SealedArchive,
  kits: readonly EmergencyKit[],
): number | undefined {
  if (seal?.type === 'shamir') return seal.threshold;
  return kits.length > 0
    ? thresholdOfKits(kits)
    : parseSeal(sealedRecords.get(RECOVERY_CONFIG_KEY))?.threshold;
}

/** Returns how many keys open the emergency kits, or undefined if the kits need different numbers. */
function thresholdOfKits(kits: readonly EmergencyKit[]): number | undefined {
  const thresholds = [...new Set(kits.map(({ seal_config }) => parseSeal(seal_config)?.threshold))];
  return thresholds.length === 1 ? thresholds[0] : undefined;
}
