// The tests in this folder feed random and hostile input to our parsers, with fast-check. This file chooses
// the number of cases. edits.ts and damaged-archive.ts generate the damage, and tar-walk.ts reads archives
// independently of our verifier.

import type { Parameters } from 'fast-check';
import { SEED } from '../../support/helpers/seeded-random.ts';

/** Whether `npm run fuzz` is running. It uses twenty times as many cases as the full tests. */
export const isThorough = process.env.VAULT_SNAPSHOTD_TEST_FUZZ === '1';
const isFull = process.env.VAULT_SNAPSHOTD_TEST_FULL === '1';

/** Returns the options for fast-check. `cases` is the number for the full tests, and others use a tenth. */
export function runs<Case>(cases: number): Parameters<Case> {
  return { seed: SEED, numRuns: scaleCases(cases), endOnFailure: false };
}

function scaleCases(cases: number): number {
  if (isThorough) return cases * 20;
  return isFull ? cases : Math.ceil(cases / 10);
}
