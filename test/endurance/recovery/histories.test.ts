// This folder tests recoveries against a model, on real servers. history.ts generates what happens, model.ts
// keeps track of it, and real-cluster.ts does it. check-history.ts runs the recovery, operator.ts answers its
// questions, and judge.ts compares its result with what Vault served at each moment, which it gets from
// path-history.ts.

import fc from 'fast-check';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { SEED } from '../../support/helpers/seeded-random.ts';
import { startCluster, VaultCluster } from '../../support/servers/vault/cluster.ts';
import { startVault } from '../../support/servers/vault/vault.ts';
import { checkHistory, type Run } from './check-history.ts';
import { EXAMPLES } from './examples.ts';
import { type History, historiesOn } from './history.ts';

const DEFAULT_COUNT = process.env.VAULT_SNAPSHOTD_TEST_FULL === '1' ? 1000 : 24;
const HISTORY_COUNT = Number(process.env.VAULT_SNAPSHOTD_TEST_HISTORIES || DEFAULT_COUNT);
/** Each cluster plays its own histories, so that one can work while another waits for a restore or a failover. */
const SINGLE_NODE_CLUSTERS = 3;
const CLUSTER_COUNT = SINGLE_NODE_CLUSTERS + 1;
const THREE_NODE_HISTORIES = Math.ceil(HISTORY_COUNT / 8);
/** Each attempt to shrink a failed history plays it again. */
const MAX_SHRINKS = 40;
const TIMEOUT_MS = (HISTORY_COUNT + CLUSTER_COUNT * MAX_SHRINKS) * 20_000;

describe('a recovery', () => {
  /** The last cluster has three nodes. */
  let clusters: readonly VaultCluster[] = [];
  beforeAll(async () => {
    const startSingleNode = async () => new VaultCluster([await startVault()]);
    clusters = await Promise.all([
      ...Array.from({ length: SINGLE_NODE_CLUSTERS }, startSingleNode),
      startCluster(3),
    ]);
  });
  afterAll(() => Promise.all(clusters.map((cluster) => cluster.remove())));

  it.each(Object.entries(EXAMPLES))('%s', async (_, { runs, ...example }) => {
    const history: History = { kvVersion: 2, destinationCount: 1, goal: 'secret', ...example };

    expect(await checkHistory(clusters.at(history.threeNodes ? -1 : 0)!, history)).toEqual(runs);
  });

  it('writes the right data or nothing after a random history', { timeout: TIMEOUT_MS }, async () => {
    const tally = new Map<string, number>();
    const playHistories = async (cluster: VaultCluster, index: number) => {
      const nodeCount = cluster.nodes.length === 1 ? 1 : 3;
      const histories = fc.limitShrink(historiesOn(nodeCount), MAX_SHRINKS);
      const property = fc.asyncProperty(histories, async (history) => {
        const label = describeResult(history, await checkHistory(cluster, history));
        tally.set(label, (tally.get(label) ?? 0) + 1);
      });
      const singleNodeHistories = Math.ceil((HISTORY_COUNT - THREE_NODE_HISTORIES) / SINGLE_NODE_CLUSTERS);
      const numRuns = nodeCount === 1 ? singleNodeHistories : THREE_NODE_HISTORIES;
      await fc.assert(property, { seed: SEED * CLUSTER_COUNT + index, numRuns, unbiased: true });
    };

    const results = await Promise.allSettled(clusters.map(playHistories));

    const lines = [...tally.keys()]
      .sort()
      .map((label) => `${String(tally.get(label)).padStart(5)}  ${label}\n`);
    // The reporter would hide `console.log` in a test that passes.
    process.stdout.write(`recoveries with seed ${SEED}:\n${lines.join('')}`);
    const errors = results.flatMap((result) => (result.status === 'rejected' ? [result.reason] : []));
    if (errors.length > 0) throw new AggregateError(errors);
    expect([...tally.keys()].join()).toContain('recovered');
  });
});

function describeResult({ threeNodes, goal, dialog, before }: History, runs: readonly Run[]): string {
  const hasWritten = runs.some(({ written }) => Object.keys(written).length > 0);
  const success = hasWritten ? 'recovered' : 'no value to write';
  const result = runs.at(-1)!.code === 0 ? success : 'failed';
  const hasDialog = dialog && before === undefined && (goal === 'secret' || goal === 'folder');
  return `${threeNodes ? '3 nodes' : '1 node'}, ${goal}${hasDialog ? ' in a terminal' : ''}: ${result}${runs.length > 1 ? ', after a printed command' : ''}`;
}
