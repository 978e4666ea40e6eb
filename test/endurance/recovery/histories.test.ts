// This folder tests recoveries against a model, on real servers. history.ts generates what happens, model.ts
// keeps track of it, and real-cluster.ts does it. predict.ts says what the recovery must do, and
// check-history.ts compares that with what Vault serves afterwards.

import fc from 'fast-check';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { SEED } from '../../support/helpers/seeded-random.ts';
import { removeVault, startVault } from '../../support/servers/vault/vault.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';
import { checkHistory } from './check-history.ts';
import { type History, histories, SIBLING, type Step, TARGET } from './history.ts';
import type { Outcome } from './predict.ts';

const DEFAULT_COUNT = process.env.VAULT_SNAPSHOTD_TEST_FULL === '1' ? 1000 : 32;
const HISTORY_COUNT = Number(process.env.VAULT_SNAPSHOTD_TEST_HISTORIES || DEFAULT_COUNT);
/** Each server plays its own histories, so that one can work while another waits for a restore. */
const SERVER_COUNT = 4;
/** Each attempt to shrink a failed history plays it again. */
const MAX_SHRINKS = 40;
const TIMEOUT_MS = (HISTORY_COUNT + SERVER_COUNT * MAX_SHRINKS) * 20_000;

const write: Step = { kind: 'write', name: TARGET };
const destroy: Step = { kind: 'destroy', name: TARGET, back: 0 };
const remove: Step = { kind: 'delete metadata', name: TARGET };
const snapshot: Step = { kind: 'snapshot' };
const damagePrevious: Step = {
  kind: 'fault',
  fault: 'flipped byte',
  back: 1,
  destinations: [0],
  percent: 50,
};

/** The expected results are written out, so that the examples also test the model. */
interface Example extends Partial<History> {
  readonly steps: readonly Step[];
  readonly outcome: Outcome;
  /** The values that the recovery writes. The first write of a history stores 1, the second 2. */
  readonly values: readonly number[];
}

const EXAMPLES: Readonly<Record<string, Example>> = {
  'finds a destroyed version in an earlier snapshot': {
    steps: [write, write, snapshot, destroy, snapshot],
    outcome: 'recovered',
    values: [2],
  },
  'refuses if no snapshot has the destroyed version': {
    steps: [write, snapshot, write, destroy],
    outcome: 'refused',
    values: [],
  },
  'refuses to skip a damaged snapshot': {
    steps: [write, snapshot, write, snapshot, remove, snapshot, damagePrevious],
    outcome: 'refused',
    values: [],
  },
  'uses the intact copy of a damaged snapshot': {
    destinationCount: 2,
    steps: [write, snapshot, write, snapshot, remove, snapshot, damagePrevious],
    outcome: 'recovered',
    values: [2],
  },
  'finds a value that only the safety snapshot has': {
    steps: [write, snapshot, remove, snapshot, write, { kind: 'restore', back: 0 }],
    outcome: 'recovered',
    values: [2],
  },
  'fails for a folder if there is no snapshot before the chosen time': {
    goal: 'folder',
    before: { back: 0, isIncluded: false },
    steps: [write, snapshot],
    outcome: 'not found',
    values: [],
  },
  'follows a moved engine': {
    steps: [write, snapshot, { kind: 'move' }, remove],
    outcome: 'recovered',
    values: [1],
  },
  'refuses to recover an engine as empty if a damaged snapshot might have its secrets': {
    goal: 'engine',
    steps: [write, snapshot, remove, snapshot, { kind: 'disable' }, damagePrevious],
    outcome: 'refused',
    values: [],
  },
  'prints a command that works for an engine that was moved and then disabled': {
    goal: 'engine',
    steps: [write, snapshot, { kind: 'move' }, write, destroy, snapshot, { kind: 'disable' }],
    outcome: 'refused',
    values: [],
  },
  'leaves out a secret that was deleted before the rest of its folder': {
    goal: 'folder',
    steps: [write, { ...write, name: SIBLING }, snapshot, { ...remove, name: SIBLING }, snapshot, remove],
    outcome: 'recovered',
    values: [1],
  },
};

describe('a recovery', () => {
  let nodes: readonly VaultNode[] = [];
  beforeAll(async () => {
    nodes = await Promise.all(Array.from({ length: SERVER_COUNT }, () => startVault()));
  });
  afterAll(() => Promise.all(nodes.map(removeVault)));

  it.each(Object.entries(EXAMPLES))('%s', async (_, { outcome, values, ...example }) => {
    const history: History = { kvVersion: 2, destinationCount: 1, goal: 'secret', ...example };

    const prediction = await checkHistory(nodes[0]!, history);

    expect(prediction.outcome).toBe(outcome);
    expect([...(prediction.writes?.values() ?? [])].map(({ value }) => value)).toEqual(values);
  });

  it('writes the right data or nothing after a random history', { timeout: TIMEOUT_MS }, async () => {
    const tally = new Map<string, number>();
    const playHistories = async (node: VaultNode, index: number) => {
      const property = fc.asyncProperty(fc.limitShrink(histories, MAX_SHRINKS), async (history) => {
        const { outcome, canUndelete } = await checkHistory(node, history);
        const label = `${history.goal}: ${outcome}${canUndelete ? ', shows how to undelete' : ''}`;
        tally.set(label, (tally.get(label) ?? 0) + 1);
      });
      const numRuns = Math.ceil(HISTORY_COUNT / SERVER_COUNT);
      await fc.assert(property, { seed: SEED * SERVER_COUNT + index, numRuns, unbiased: true });
    };

    const results = await Promise.allSettled(nodes.map(playHistories));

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
