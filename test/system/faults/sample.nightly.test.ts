// Runs fault experiments from test/endurance/faults/. By default, it runs those where a bug would cost the
// most, and the full tests add a random sample. `npm run faults` chooses the experiments itself.

import { writeFile } from 'node:fs/promises';
import { afterAll, expect, it } from 'vitest';
import { type Experiment, POSSIBLE_EXPERIMENTS, type Verdict } from '../../endurance/faults/experiments.ts';
import { runExperiment } from '../../endurance/faults/run-experiment.ts';
import { Servers, VAULTS, vaultFor } from '../../endurance/faults/servers.ts';
import { SEED, SeededRandom } from '../../support/helpers/seeded-random.ts';

/**
 * scripts/faults.ts passes the IDs of the experiments to run, and the file that their results are appended
 * to.
 */
const { VAULT_SNAPSHOTD_TEST_FAULTS: requestedIds, VAULT_SNAPSHOTD_TEST_VERDICTS: verdictsFile } =
  process.env;
const CONCURRENCY = 6;
const SAMPLE_SIZE = process.env.VAULT_SNAPSHOTD_TEST_FULL === '1' ? 6 : 0;
const TIMEOUT_MS = 5_400_000;

const CRITICAL_IDS = [
  'local/commit/kill-after',
  's3/commit/cut-after',
  'sftp/commit/cut-after',
  'gcs/readback/kill',
  'azurite/prune/kill-after',
  's3/receive/sealed',
  'local/write/term',
  'local/run/twice',
  'local/run/emptied',
];

function chooseExperiments(): readonly Experiment[] {
  const shuffled = new SeededRandom(SEED).shuffled(POSSIBLE_EXPERIMENTS);
  if (requestedIds !== undefined) return shuffled.filter(({ id }) => requestedIds.split(' ').includes(id));
  const others = shuffled.filter(
    ({ id, fault }) => !CRITICAL_IDS.includes(id) && vaultFor(fault.action) !== 'cluster',
  );
  return [
    ...POSSIBLE_EXPERIMENTS.filter(({ id }) => CRITICAL_IDS.includes(id)),
    ...others.slice(0, SAMPLE_SIZE),
  ];
}

// If vitest is killed, its workers keep running and would disturb the next run.
process.once('disconnect', () => process.exit());

const servers = new Servers();

afterAll(() => servers.stop());

async function runAll(experiments: readonly Experiment[]): Promise<readonly Verdict[]> {
  const verdicts: Verdict[] = [];
  const runQueue = async (queue: Iterator<Experiment>) => {
    for (let next = queue.next(); next.done !== true; next = queue.next()) {
      const verdict = await runExperiment(next.value, servers);
      verdicts.push(verdict);
      if (verdictsFile !== undefined)
        await writeFile(verdictsFile, `${JSON.stringify(verdict)}\n`, { flag: 'a' });
    }
  };
  // Several workers take experiments from the queue of the shared Vault. The other Vaults have one worker
  // each.
  const queues = VAULTS.flatMap((name) => {
    const queue = experiments.filter(({ fault }) => vaultFor(fault.action) === name).values();
    return Array.from({ length: name === 'shared' ? CONCURRENCY : 1 }, () => runQueue(queue));
  });
  await Promise.all(queues);
  return verdicts;
}

it('passes every check in the chosen fault experiments', { timeout: TIMEOUT_MS }, async () => {
  const experiments = chooseExperiments();
  const verdicts = await runAll(experiments);
  expect(verdicts.filter(({ failures }) => failures.length > 0)).toEqual([]);
  expect(verdicts).toHaveLength(experiments.length);
});
