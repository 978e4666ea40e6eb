import { SnapshotError } from '../../../errors.ts';

/** `problem` continues the text "archive: ", for example "is incomplete". */
export function damagedArchiveError(problem: string, cause?: unknown): SnapshotError {
  return new SnapshotError('archive_corrupt', problem, {
    subject: 'archive',
    ...(cause !== undefined && { cause }),
  });
}
