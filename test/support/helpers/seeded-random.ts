/**
 * The seed from which random tests choose their cases. It is fixed, so that a test never fails by chance.
 * Only `npm run test:full` and `npm run fuzz` draw a new one. See "Random tests" in test/README.md.
 */
export const SEED = parseSeed(process.env.VAULT_SNAPSHOTD_TEST_SEED || '1');

function parseSeed(text: string): number {
  if (!/^\d{1,9}$/.test(text))
    throw new Error(`VAULT_SNAPSHOTD_TEST_SEED must be a number with at most nine digits, not "${text}"`);
  return Number(text);
}

/** Generates the same random numbers for the same seed (mulberry32), so that a failure can be reproduced. */
export class SeededRandom {
  #state: number;

  constructor(seed: number) {
    this.#state = seed;
  }

  /** Returns a number from 0 up to, but not including, 1. */
  next(): number {
    this.#state = (this.#state + 0x6d2b79f5) | 0;
    let mixed = Math.imul(this.#state ^ (this.#state >>> 15), 1 | this.#state);
    mixed = (mixed + Math.imul(mixed ^ (mixed >>> 7), 61 | mixed)) ^ mixed;
    return ((mixed ^ (mixed >>> 14)) >>> 0) / 2 ** 32;
  }

  /** Returns an integer from 0 up to, but not including, `limit`. */
  integerBelow(limit: number): number {
    return Math.floor(this.next() * limit);
  }

  chance(probability: number): boolean {
    return this.next() < probability;
  }

  pick<Item>(items: readonly Item[]): Item {
    return items[this.integerBelow(items.length)]!;
  }

  shuffled<Item>(items: readonly Item[]): readonly Item[] {
    return items
      .map((item) => ({ item, rank: this.next() }))
      .sort((a, b) => a.rank - b.rank)
      .map(({ item }) => item);
  }
}
