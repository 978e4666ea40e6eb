// Simulates weeks and months (see model/simulate.ts). The name of each test has the variables that repeat only
// that simulation:
//
//   VAULT_SNAPSHOTD_TEST_SEED=7   the seed
//   SIM_DAYS=30                   one simulation of this length
//   SIM_LIFE=faulty               only this kind of simulation, or "ordinary"
//   SIM_PLAY="2 lead 1, 5.5 break near full 90"   these events instead of random ones

import { expect, it } from 'vitest';
import { SEED } from '../../support/helpers/seeded-random.ts';
import { simulate } from './model/simulate.ts';

const { SIM_DAYS, SIM_LIFE, SIM_PLAY } = process.env;

/** Four consecutive seeds cover all shapes of a cluster. */
const DEFAULT_RUNS = [
  { days: 20, seed: SEED },
  { days: 20, seed: SEED + 1 },
  { days: 20, seed: SEED + 2 },
  { days: 20, seed: SEED + 3 },
  { days: 182, seed: SEED + 4 },
];
const RUNS = SIM_DAYS ? [{ days: Number(SIM_DAYS), seed: SEED }] : DEFAULT_RUNS;

const LIVES = [
  { life: 'faulty', name: 'protects three nodes through faults, restarts and reloads' },
  { life: 'ordinary', name: 'sends no false alert in ordinary life' },
] as const;

for (const { days, seed } of RUNS)
  for (const { life, name } of LIVES.filter(({ life }) => life === (SIM_LIFE ?? life))) {
    const variables = `SIM_LIFE=${life} SIM_DAYS=${days} VAULT_SNAPSHOTD_TEST_SEED=${seed}`;
    it(`${name}: ${variables}`, { timeout: 0 }, async () => {
      expect(await simulate({ life, days, seed, events: SIM_PLAY?.split(/, */) })).toEqual([]);
    });
  }
