// A folder gets back what it lacks, but only replaces a value if the operator agrees. So the plan holds those
// writes back, and this file applies the answer. It does no I/O.

import type { Difference } from '../difference.ts';

/** `unanswered` is for a script that has passed neither `--overwrite` nor `--no-overwrite`. */
export type OverwriteAnswer = 'replace' | 'keep' | 'unanswered';

/** `overwrite` is true for `--overwrite`, and false for `--no-overwrite`. */
export function answerFromFlags({
  overwrite,
}: {
  readonly overwrite?: boolean | undefined;
}): OverwriteAnswer {
  if (overwrite === undefined) return 'unanswered';
  return overwrite ? 'replace' : 'keep';
}

/** Returns the items that the question about replacing values has to name. */
export function listReplaceable(differences: readonly Difference[]): readonly Difference[] {
  return differences.filter(({ heldBack }) => heldBack?.write && heldBack.isCovered);
}

export function applyAnswer(difference: Difference, answer: OverwriteAnswer): Difference {
  const { path, state, write, heldBack } = difference;
  // A secret that the operator has named needs no question, but `--no-overwrite` still protects it.
  if (answer === 'keep' && state === 'changed' && write) {
    const caveat = {
      subject: path,
      message: 'has another value',
      fix: 'to replace it, leave out --no-overwrite',
    };
    return { ...difference, write: undefined, caveats: [caveat] };
  }
  if (!heldBack) return difference;
  // Declining only settles a value that Vault serves. A deleted secret is still missing.
  if (!heldBack.isCovered || (answer === 'keep' && state === 'changed'))
    return { ...difference, hasOnlyWarnings: true };
  if (answer !== 'replace' || !heldBack.write) return difference;
  return { ...difference, write: heldBack.write, refusal: undefined };
}
