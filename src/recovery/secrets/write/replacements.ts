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

/** An item that the operator leaves on purpose does not make the command fail, even if it is not recoverable. */
export function leaveItem({ heldBack: _, ...difference }: Difference): Difference {
  return { ...difference, write: undefined, caveats: [], isLeft: true };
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
    return { ...leaveItem(difference), caveats: [caveat] };
  }
  if (!heldBack) return difference;
  // Declining only settles a value that Vault serves. A deleted secret is still missing.
  if (answer === 'keep' && state === 'changed') return { ...difference, hasOnlyWarnings: true };
  if (answer !== 'replace' || !heldBack.write) return difference;
  return { ...difference, write: heldBack.write, refusal: undefined };
}
