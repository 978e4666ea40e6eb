// Tells an operator which files to restore from an archive tier before a snapshot can be read. A repository
// stores the contents of a snapshot as *blobs* in *packs*, which are files with random names. So the operator
// cannot guess which files a snapshot needs.

import { createInterface } from 'node:readline';
import { Readable } from 'node:stream';
import * as v from 'valibot';
import { toSingleCommand } from '../../base/text/shell-word.ts';
import { formatCount } from '../../base/units.ts';
import { parseFields, parseRecord, Sha256, truncatedList } from '../../core/snapshot/record-fields.ts';
import {
  type Advice,
  advise,
  bareCommand,
  quotedCommand,
  SnapshotError,
  throwIfAborted,
} from '../../errors.ts';
import { type ResticProgram, readRestic, runRestic } from './program.ts';
import { parseS3Location } from './rustic.ts';

/** A blob has at least 512 KiB, so this many blobs are enough for a snapshot of 500 GB. */
const MAX_BLOBS = 1_000_000;
const TreeSchema = v.object({
  nodes: truncatedList(v.object({ content: truncatedList(Sha256, MAX_BLOBS) })),
});

/**
 * A line of `rustic list indexcontent` has the ID of a blob, and then the ID of the pack file that contains
 * the blob.
 */
const INDEX_LINE = /^Data \S*?([0-9a-f]{64})\S* \S*?([0-9a-f]{64})/;

/** This names the files to restore, but neither reads them nor requests their restore. */
export async function explainArchived(
  program: ResticProgram,
  repository: string,
  snapshotId: string,
  signal: AbortSignal,
): Promise<SnapshotError> {
  let packs: readonly string[] = [];
  try {
    packs = await findPacks(program, snapshotId, signal);
  } catch {
    // Continue without the names of the files. Callers must still get the error `object_cold`, or they would
    // mistake an archived snapshot for a failed read.
    throwIfAborted(signal);
  }
  const files = packs.length > 0 ? formatCount(packs.length, 'file') : 'its files';
  const message = `is in an archive tier, and cannot be read until you restore ${files} in ${repository}`;
  return new SnapshotError('object_cold', message, { advice: restoreAdvice(repository, snapshotId, packs) });
}

/**
 * Returns the paths of the pack files that hold the snapshot's data. If there is a hot repository, this reads
 * nothing from the archived cold repository.
 */
async function findPacks(
  program: ResticProgram,
  snapshotId: string,
  signal: AbortSignal,
): Promise<readonly string[]> {
  const tree = await runRestic(program, ['cat', 'tree', snapshotId], signal);
  const { nodes } = parseRecord(TreeSchema, parseFields(Buffer.from(tree)));
  const blobs = new Set(nodes.flatMap(({ content }) => content));
  const paths = new Set<string>();
  // Stream the index, because it can have millions of lines in a shared repository.
  const index = Readable.from(readRestic(program, ['list', 'indexcontent'], signal));
  for await (const line of createInterface({ input: index })) {
    const [, blob = '', pack = ''] = INDEX_LINE.exec(line) ?? [];
    if (blobs.has(blob)) paths.add(`data/${pack.slice(0, 2)}/${pack}`);
  }
  return [...paths].sort();
}

function restoreAdvice(repository: string, snapshotId: string, packs: readonly string[]): Advice {
  const wait = 'wait for the restore, which can take hours, and run this again';
  if (packs.length === 0)
    return advise`request them with
        ${quotedCommand('rustic restore --dry-run --dry-run-warmup --warm-up-command')} for snapshot
        ${snapshotId.slice(0, 8)}, ${wait}`;
  const location = parseS3Location(repository);
  if (!location) return `request these files, ${wait}: ${packs.join(' ')}`;
  const { endpoint, bucket, prefix } = location;
  const key = prefix ? `${prefix}/$file` : '$file';
  const request =
    `aws s3api restore-object --endpoint-url ${endpoint} --bucket ${bucket} --key "${key}" ` +
    '--restore-request Days=7';
  const command = toSingleCommand(`for file in ${packs.join(' ')}; do ${request}; done`);
  return advise`request the files with this command, ${wait}: ${bareCommand(command)}`;
}
