// Loses something during every single fault, and during a sample of the pairs. checks/silence.ts has the rules.

import { SEED, SeededRandom } from '../../support/helpers/seeded-random.ts';
import { testFaultCases } from './checks/silence.ts';
import { listFaultPairs, listSingleFaults, withLosses } from './events/fault-cases.ts';

const PAIR_COUNT = 300;

testFaultCases([
  ...withLosses(listSingleFaults()),
  ...new SeededRandom(SEED).shuffled(withLosses(listFaultPairs())).slice(0, PAIR_COUNT),
]);
