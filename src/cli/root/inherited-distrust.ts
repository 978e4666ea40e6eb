// When root runs a command as another user, it passes on which file it does not trust. The new process could
// not find that out itself: it trusts its own user's files, and in the systemd unit it cannot see their owners.

import * as v from 'valibot';
import type { Host } from '../../base/host.ts';
import { parseJson, TextPartsSchema, tryParse } from '../../base/schema.ts';
import type { Distrust } from '../../configuration/untrusted-file.ts';
import { RichText, textPartsOf } from '../../errors.ts';

const VARIABLE = 'VAULT_SNAPSHOTD_DISTRUST';
const DistrustSchema = v.object({ path: v.string(), reason: v.string(), fix: TextPartsSchema });

/** Returns the variable for the new process. Without `distrust`, it says that root trusts all files. */
export function passOnDistrust(distrust: Distrust | undefined): Record<string, string> {
  return { [VARIABLE]: JSON.stringify(distrust ? { ...distrust, fix: textPartsOf(distrust.fix) } : null) };
}

/** Whether root has checked the files for this process. */
export function hasInheritedVerdict({ env }: Host): boolean {
  return env[VARIABLE] !== undefined;
}

export function readInheritedDistrust({ env }: Host): Distrust | undefined {
  const distrust = tryParse(DistrustSchema, parseJson(env[VARIABLE] ?? 'null'));
  return distrust && { ...distrust, fix: new RichText(distrust.fix) };
}
