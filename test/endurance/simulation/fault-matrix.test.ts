// Plays every single fault, and samples of the pairs and of the losses. checks/silence.ts has the rules.

import { SEED, SeededRandom } from '../../support/helpers/seeded-random.ts';
import { testFaultCases } from './checks/silence.ts';
import { listFaultPairs, listSingleFaults, withLosses } from './events/fault-cases.ts';

const PAIR_COUNT = 200;
const LOSS_COUNT = 40;

const random = new SeededRandom(SEED);

testFaultCases([
  ...listSingleFaults(),
  ...random.shuffled(listFaultPairs()).slice(0, PAIR_COUNT),
  ...random.shuffled(withLosses(listSingleFaults())).slice(0, LOSS_COUNT),
]);
