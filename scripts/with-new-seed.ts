// Runs Node with the given arguments, and with a new seed for the random tests. If the seed is already set,
// it repeats that one. See "Random tests" in test/README.md.

import { randomInt } from 'node:crypto';
import { runNode } from './run.ts';

const MAX_SEED = 100_000_000;

const seed = process.env.VAULT_SNAPSHOTD_TEST_SEED || `${randomInt(MAX_SEED)}`;
const hint = `to repeat the random tests of this run, set VAULT_SNAPSHOTD_TEST_SEED=${seed}`;

console.log(hint);
process.exitCode = await runNode(process.argv.slice(2), { VAULT_SNAPSHOTD_TEST_SEED: seed });
// The log of a long run is often truncated, so a failed run prints its seed again.
if (process.exitCode !== 0) console.log(hint);
