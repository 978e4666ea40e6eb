// What is missing or unexpected at a destination. The nodes store these findings there, and all of them read the file. So no alert
// ends with a lost state directory, and all nodes know what was accepted.

import { isDeepStrictEqual } from 'node:util';
import type { Fields } from '../base/fields.ts';
import { ignoring, SnapshotError } from '../errors.ts';
import { HOLD } from '../snapshot/hold.ts';
import {
  count,
  id,
  listOf,
  objectOf,
  orNull,
  readFields,
  time,
  type ValuesOf,
} from '../snapshot/manifest-claims.ts';
import { FINDINGS_FILE } from '../snapshot/name.ts';
import type { StoredSnapshot } from '../snapshot/state.ts';
import { readSigned, type SnapshotFolder } from './folder.ts';
import { recordKey, storeSigned, UNUSABLE } from './results.ts';

const MISSING = { name: id, taken_at: time, stored_at: time, size: count, hold: orNull(objectOf(HOLD)) };

const FINDINGS = {
  /** Latest first. */
  missing: listOf(objectOf(MISSING)),
  /** Names of snapshots. */
  unexpected: listOf(id),
  /** Names of records. */
  missing_drills: listOf(id),
  /** When someone last accepted all of this. */
  accepted_at: orNull(time),
};
export type Findings = ValuesOf<typeof FINDINGS>;

export const NO_FINDINGS: Findings = { missing: [], unexpected: [], missing_drills: [], accepted_at: null };

export function describeFindings(found: {
  readonly missing: readonly StoredSnapshot[];
  readonly unexpected: readonly string[];
  readonly missing_drills?: readonly string[];
  readonly accepted_at?: string | undefined;
}): Findings {
  return readFields(FINDINGS, { ...found, missing_drills: found.missing_drills ?? [] });
}

export function missingIn({ missing }: Findings): readonly StoredSnapshot[] {
  return missing.map((one) => ({ ...one, hold: one.hold ?? undefined, state: 'verified' }));
}

/** The lists always count, because they can only make us refuse something. `accepted_at` needs a valid signature. */
export async function readFindings(folder: SnapshotFolder, signal: AbortSignal): Promise<Findings> {
  const key = recordKey(folder, FINDINGS_FILE);
  const read = async (from: SnapshotFolder, parse: (fields: Fields) => Findings) =>
    (await ignoring(readSigned(from, key, parse, signal), ...UNUSABLE, 'storage_denied'))?.content;
  const parseClaims = (fields: Fields) => readFields(FINDINGS, fields);
  const own = await read(folder, (fields) => {
    // An attacker could copy an acceptance from another destination.
    if (fields.destination === folder.storage.name) return parseClaims(fields);
    throw new SnapshotError('storage_mismatch', 'belongs to another destination');
  });
  if (own) return own;
  const claims = await read({ ...folder, signatures: undefined }, parseClaims);
  return { ...NO_FINDINGS, ...claims, accepted_at: null };
}

/** Another node can have accepted everything since the last listing, so this reads the file again. */
export async function updateFindings(
  folder: SnapshotFolder,
  change: (found: Findings) => Findings,
  signal: AbortSignal,
): Promise<void> {
  const found = await readFindings(folder, signal);
  const changed = change(found);
  if (isDeepStrictEqual(changed, found)) return;
  const key = recordKey(folder, FINDINGS_FILE);
  await storeSigned(folder, { key }, { destination: folder.storage.name, ...changed }, signal);
}

/** What was found before the last acceptance does not matter. The leader might not know about that acceptance. */
export function withoutAccepted(findings: Findings, at: string, listed: readonly StoredSnapshot[]): Findings {
  if ((findings.accepted_at ?? '') >= at) return findings;
  const later = listed.filter(({ stored_at }) => stored_at > at).map(({ name }) => name);
  const missing = findings.missing.filter(({ taken_at }) => taken_at > at);
  return { ...NO_FINDINGS, missing, unexpected: findings.unexpected.filter((name) => later.includes(name)) };
}

/** Adds missing snapshots, unless the findings already have them or they were accepted. */
export function withMissing(findings: Findings, more: Findings['missing']): Findings {
  const { missing, accepted_at } = findings;
  const known = new Set(missing.map(({ name }) => name));
  const added = more.filter(({ name, taken_at }) => !known.has(name) && taken_at > (accepted_at ?? ''));
  return { ...findings, missing: [...added, ...missing] };
}
