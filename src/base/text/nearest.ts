/**
 * A suggestion differs from the written word by at most this many typos. With more, unrelated words would
 * match.
 */
const MAX_TYPOS = 3;

export function findNearestWord(written: string, knownWords: readonly string[]): string | undefined {
  const lowerCase = written.toLowerCase();
  const maxTypos = Math.max(1, Math.min(MAX_TYPOS, Math.floor(lowerCase.length / 3)));
  for (let typos = 0; typos <= maxTypos; typos++) {
    const match = knownWords.find((word) => differsByAtMost(typos, lowerCase, word));
    if (match !== undefined) return match;
  }
  return undefined;
}

/** Whether the words differ by at most this many inserted, removed, replaced or swapped letters. */
function differsByAtMost(typos: number, from: string, to: string): boolean {
  if (from === to) return true;
  if (from[0] === to[0]) return differsByAtMost(typos, from.slice(1), to.slice(1));
  if (typos === 0) return false;

  // The first letters differ. Spend one typo on a removed, an inserted, a replaced or a swapped letter.
  const matchesAfterSkipping = (fromLetters: number, toLetters: number) =>
    differsByAtMost(typos - 1, from.slice(fromLetters), to.slice(toLetters));
  const isSwapped = from[0] === to[1] && from[1] === to[0];
  return (
    matchesAfterSkipping(1, 0) ||
    matchesAfterSkipping(0, 1) ||
    matchesAfterSkipping(1, 1) ||
    (isSwapped && matchesAfterSkipping(2, 2))
  );
}
