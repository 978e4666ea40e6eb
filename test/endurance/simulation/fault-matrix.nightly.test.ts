// Plays every pair of faults twice: they begin together, or one after the other. checks/silence.ts has the rules.

import { SEED, SeededRandom } from '../../support/helpers/seeded-random.ts';
import { testFaultCases } from './checks/silence.ts';
import { listFaultPairs, listStaggeredPairs } from './events/fault-cases.ts';

testFaultCases([...listFaultPairs(), ...listStaggeredPairs(new SeededRandom(SEED))]);
