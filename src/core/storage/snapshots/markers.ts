// The fields of damage markers and drill records, which are stored next to the manifests. They are signed if
// there is a signing key. Otherwise, an attacker could mark intact snapshots as damaged.

import * as v from 'valibot';
import { Count, type Parsed, Timestamp } from '../../../base/schema.ts';
import { type ErrorCode, isErrorCode, SnapshotError } from '../../../errors.ts';
import { DisplayText, Id, orNull, Sha256, truncatedList } from '../../snapshot/record-fields.ts';

export const TestResultSchema = v.object({
  name: DisplayText,
  at: Timestamp,
  by: DisplayText,
  /**
   * The error, or null after a success. The field is required. Otherwise, a drill record, which has `name`,
   * `at` and `by` but no `error`, would be a valid result that reports a success.
   */
  error: v.nullable(v.object({ code: Id, message: DisplayText })),
});
export type TestResult = Parsed<typeof TestResultSchema>;

/**
 * How a drill was set up to read the restored data: with the flag `--keys`, with keys or credentials in its
 * configuration, or not at all.
 */
const DataAccessSchema = v.picklist(['flag', 'configuration', 'none']);
export type DataAccess = Parsed<typeof DataAccessSchema>;

/** The result of the latest drill, with what is known about the latest successful one. */
export const LastDrillSchema = v.object({
  ...TestResultSchema.entries,
  /** Unless this is `none`, only a drill that opens the snapshot resolves `error`. Older records lack it. */
  data_access: v.optional(DataAccessSchema),
  /** Whether the drill ran in Kubernetes, where `by` is no host that an operator could log in to. */
  in_pod: v.optional(v.boolean()),
  /**
   * When a drill last succeeded, how long it took, and the size of its snapshot. All three fields are null if
   * no drill has succeeded yet.
   */
  succeeded_at: orNull(Timestamp),
  success_seconds: orNull(Count),
  success_bytes: orNull(Count),
  /**
   * Identifies the emergency kit with which a drill last opened a snapshot. The kit itself is never stored at
   * a destination.
   */
  kit: orNull(v.object({ made_at: Timestamp, seal_fingerprint: orNull(Id), kms_fingerprint: orNull(Id) })),
});
export type LastDrill = Parsed<typeof LastDrillSchema>;

/**
 * When a drill record is read, only this many entries of its `checks` are kept. That limits memory, because
 * an attacker could add thousands of records with 1 MiB each.
 */
const MAX_CHECKS = 10;

/** The evidence that a restore was tested. A record is never changed after it was stored. */
export const DrillRecordSchema = v.object({
  at: Timestamp,
  by: DisplayText,
  /** Whether the drill ran on a node of the cluster. Auditors want restores to be tested elsewhere. */
  on_node: v.boolean(),
  /** The name of the tested snapshot, or null if none could be read. */
  name: orNull(DisplayText),
  taken_at: orNull(Timestamp),
  bytes: orNull(Count),
  result: DisplayText,
  /** The product and version of the isolated server that the snapshot was restored into. */
  server: orNull(DisplayText),
  checks: truncatedList(DisplayText, MAX_CHECKS),
  /**
   * How long the drill and its steps took. `total` starts with the download. `restore` ends when the server
   * responds to its first request. A step that was not reached is null.
   */
  seconds: v.object({ total: Count, download: orNull(Count), restore: orNull(Count) }),
  /**
   * The drill result that the `status` command and alerts show from now on. If this drill has tested an older
   * snapshot, the field keeps the earlier result.
   */
  latest: orNull(LastDrillSchema),
  /** The SHA-256 of the previous record, which reveals a missing record. */
  previous: orNull(Sha256),
});
export type DrillRecord = Parsed<typeof DrillRecordSchema>;

export function makeTestResult(
  name: string,
  { at, by, error }: { readonly at: Date; readonly by: string; readonly error: SnapshotError | undefined },
): TestResult {
  const failure = error ? { code: error.code, message: error.message } : null;
  return { name, at: at.toISOString(), by, error: failure };
}

/**
 * Returns the error in a result, with the default fix for its code. An unknown code, which a later version of
 * this program might have written, becomes `failed`.
 */
export function errorOfTestResult({ error }: TestResult): SnapshotError | undefined {
  if (error === null) return undefined;
  const code = isErrorCode(error.code) ? error.code : 'failed';
  return new SnapshotError(code, error.message);
}

/**
 * Returns how this drill was set up to read data. A record from version 2.2 or earlier does not say, but some
 * errors can only be found with the keys.
 */
export function dataAccessOf({ data_access, error }: LastDrill): DataAccess {
  if (data_access) return data_access;
  return error?.code === 'wrong_unseal_keys' || error?.code === 'check_failed' ? 'flag' : 'none';
}

/** Whether the error proves that a snapshot is damaged. An unreachable destination does not. */
export function isDamage({ code }: { readonly code: string }): boolean {
  return code === 'archive_corrupt' || code === 'storage_mismatch';
}

const SNAPSHOT_ERROR_CODES: readonly ErrorCode[] = [
  'restore_failed',
  'wrong_unseal_keys',
  'check_failed',
  'archive_corrupt',
  'storage_mismatch',
  'suspicious',
  'unsigned',
];

/** Whether a drill has found something wrong with the snapshot, and not with the host that has run it. */
export function isSnapshotAtFault({ code }: { readonly code: string }): boolean {
  return isErrorCode(code) && SNAPSHOT_ERROR_CODES.includes(code);
}
