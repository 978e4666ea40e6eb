// Unseal keys come from files, or people type them. Gathering those key holders can take hours, so every
// recovery has the same order of steps, wherever its keys come from:
//
// 1. Choose and verify the snapshot (`withSnapshot`).
// 2. Make the checks that need no keys.
// 3. Get the keys (`getKeys`), and apply them to the snapshot (`unlockSnapshot`).
// 4. Make the other checks.
// 5. Write.
//
// Some checks in step 2 only try out a later step, for example by starting an empty server. They are skipped
// if nobody has to type keys, because then the later step fails just as soon.

import { hasUnknownSeal } from '../core/snapshot/archive/unknown-contents.ts';
import type { SnapshotError } from '../errors.ts';
import { confirmOrThrow } from '../selection/context.ts';
import type { Snapshot } from '../selection/read-snapshot.ts';
import { replaceKms } from './barrier/emergency-kit.ts';
import { findForgedSums } from './forged-sums.ts';
import type { Recovery } from './recovery.ts';
import { acceptsNoKeys } from './recovery-keys.ts';

/** Returns a recovery that has all its keys. If people have to type them, asks for those of `snapshots`. */
export async function getKeys(
  recovery: Recovery,
  ...snapshots: [Snapshot, ...Snapshot[]]
): Promise<Recovery> {
  const { askForKeys, unseal } = recovery;
  if (askForKeys === undefined) return recovery;
  if (snapshots.every((snapshot) => acceptsNoKeys(recovery, snapshot)))
    return { ...recovery, askForKeys: undefined };
  return { ...recovery, unseal: await askForKeys(unseal, snapshots), askForKeys: undefined };
}

/** Uses the keys to check the snapshot for a forgery. Returns the snapshot with any emergency kit applied. */
export async function unlockSnapshot(recovery: Recovery, snapshot: Snapshot): Promise<Snapshot> {
  const { unseal, print } = recovery;
  const { name, forgeryCheck } = snapshot;
  const forgerySign = checkForForgery(recovery, snapshot);
  if (forgerySign && forgeryCheck === 'warn') print(forgerySign.message);
  else if (forgerySign) await confirmOrThrow(recovery, forgerySign, `Use ${name}?`);
  const checked = { ...snapshot, doubt: snapshot.doubt ?? forgerySign };

  const { kit, seal, sealedRecords } = replaceKms(snapshot.summary, unseal);
  if (kit === undefined) return checked;
  if (!kit.isTemporary) print(`replacing the KMS with the emergency kit from ${kit.made_at.slice(0, 10)}`);
  const summary = { ...snapshot.summary, seal, sealedRecords, sealFingerprint: undefined };
  return { ...checked, summary, seal, kit };
}

function checkForForgery({ unseal, print }: Recovery, snapshot: Snapshot): SnapshotError | undefined {
  if (!hasUnknownSeal(snapshot.summary)) return findForgedSums(snapshot, unseal.keys);
  print(`${snapshot.name}: not checked for a forgery, because its seal has an unknown format`);
  return undefined;
}
