// Plays every single fault, and a sample of the pairs. checks/silence.ts has the rules.

import { SEED, SeededRandom } from '../../support/helpers/seeded-random.ts';
import { testFaultCases } from './checks/silence.ts';
import { listFaultPairs, listSingleFaults } from './events/fault-cases.ts';

const SAMPLE_SIZE = 200;

testFaultCases([
  ...listSingleFaults(),
  ...new SeededRandom(SEED).shuffled(listFaultPairs()).slice(0, SAMPLE_SIZE),
]);
