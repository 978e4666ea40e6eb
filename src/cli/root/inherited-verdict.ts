// When root runs a command as another user, it passes on which file it does not trust. The new process could
// not find that out itself: it trusts its own user's files, and in the systemd unit it cannot see their owners.

import * as v from 'valibot';
import { type Host, isJournal } from '../../base/host.ts';
import type { Note } from '../../base/note.ts';
import { ErrorCodeSchema, parseJson, TextPartsSchema, tryParse } from '../../base/schema.ts';
import type { Distrust } from '../../configuration/untrusted-file.ts';
import { RichText, textPartsOf } from '../../errors.ts';

/** What root has found out about the files. */
interface Verdict {
  /** The first file of the command's configuration that root does not trust. */
  readonly distrust?: Distrust | undefined;
  /** The problems that `inspectHost` has found. The list is empty unless the command is `check`. */
  readonly notes: readonly Note[];
}

const VARIABLE = 'VAULT_SNAPSHOTD_DISTRUST';
const FixSchema = v.pipe(
  TextPartsSchema,
  v.transform((parts) => new RichText(parts)),
);
const VerdictSchema = v.object({
  distrust: v.optional(v.object({ path: v.string(), reason: v.string(), fix: FixSchema })),
  notes: v.array(v.object({ code: v.exactOptional(ErrorCodeSchema), message: v.string(), fix: FixSchema })),
});

/** Returns the variable for the new process. */
export function passOnVerdict({ distrust, notes }: Verdict): Record<string, string> {
  const verdict = {
    distrust: distrust && { ...distrust, fix: textPartsOf(distrust.fix) },
    notes: notes.map((note) => ({ ...note, fix: textPartsOf(note.fix) })),
  };
  return { [VARIABLE]: JSON.stringify(verdict) };
}

/** Returns undefined unless root has started this process. */
export function readInheritedVerdict({ env }: Host): Verdict | undefined {
  return tryParse(VerdictSchema, parseJson(env[VARIABLE] ?? 'null'));
}

/** Returns the user who will run the fixes that this process prints. For a service, that is root. */
export function findCallerUid(host: Host): number {
  return readInheritedVerdict(host) || isJournal(host) ? 0 : Number(host.env.SUDO_UID ?? host.uid);
}
