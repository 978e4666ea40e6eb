// A server shows that it has applied a snapshot, but not which one. So right before the upload, a bootstrap
// records the snapshot in a file beside its progress file. The record contains no secrets. It stays after the
// bootstrap is complete, until another bootstrap initializes the same server.

import { readFile, rm, writeFile } from 'node:fs/promises';
import * as v from 'valibot';
import { ignoreMissing } from '../../base/file-system.ts';
import { type Parsed, parseJson, tryParse } from '../../base/schema.ts';
import type { Snapshot } from '../../selection/read-snapshot.ts';

/** Snapshots are compared by their hash, because a file or a static name can get new contents. */
const SentSnapshotSchema = v.object({ name: v.string(), sha256: v.string() });

export type SentSnapshot = Parsed<typeof SentSnapshotSchema>;

export async function recordSentSnapshot(progressPath: string, { name, summary }: Snapshot): Promise<void> {
  const sent: SentSnapshot = { name, sha256: summary.sha256 };
  await writeFile(recordPathOf(progressPath), JSON.stringify(sent), { mode: 0o600, flush: true });
}

/** Ignores a record that was only partly written, because its upload has never begun. */
export async function readSentSnapshot(progressPath: string): Promise<SentSnapshot | undefined> {
  const text = await ignoreMissing(readFile(recordPathOf(progressPath), 'utf8'));
  return text === undefined ? undefined : tryParse(SentSnapshotSchema, parseJson(text));
}

export async function forgetSentSnapshot(progressPath: string): Promise<void> {
  await rm(recordPathOf(progressPath), { force: true });
}

/** Says where the data of an initialized server is from, if it is not known to be the selected snapshot. */
export function describeServerData(sent: SentSnapshot | undefined, selectedName: string): string {
  if (sent === undefined) return `is already initialized, and there is no record that it has ${selectedName}`;
  if (sent.name === selectedName) return `was bootstrapped from another snapshot named ${selectedName}`;
  return `was bootstrapped from ${sent.name}, not from ${selectedName}`;
}

function recordPathOf(progressPath: string): string {
  return `${progressPath}.json`;
}
