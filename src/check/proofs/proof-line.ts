import { type Advice, SnapshotError } from '../../errors.ts';

/** One line in the output of `check` about a destination. */
export interface ProofLine {
  /**
   * What the line is about: `access`, `overwrite`, `cleanup`, or the key of a setting. `check --json` prints
   * it.
   */
  readonly subject: string;
  /**
   * `ok` means that the subject was proved, `FAIL` that it was disproved, and `skipped` that neither was
   * possible. A `note` describes a limitation of a destination that works. Only `FAIL` changes the exit code.
   */
  readonly result: 'ok' | 'FAIL' | 'skipped' | 'note';
  readonly detail: Advice;
  readonly location?: string;
  /** The error with its fix. Every `FAIL` has one. */
  readonly error?: SnapshotError;
}

export function disproved(setting: string, fact: string, advice?: Advice): ProofLine {
  const detail = `${setting}: ${fact}`;
  const error = new SnapshotError('storage_unprotected', detail, { advice });
  return { subject: setting, result: 'FAIL', detail, error };
}

export function unproved(setting: string, reason: string): ProofLine {
  return { subject: setting, result: 'skipped', detail: `${setting}: not proved: ${reason}` };
}
