import { rm } from 'node:fs/promises';
import { expect } from 'vitest';
import { clusterNameOf, type RecoveryOutput } from '../../support/fixtures/recovery-fixture.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import { removeVault, startEmptyVault } from '../../support/servers/vault/vault.ts';
import type { VaultNode } from '../../support/servers/vault/vault-node.ts';
import { FOLDER, type History, TARGET } from './history.ts';
import { countBack, Model } from './model.ts';
import { type Prediction, predict, predictChosen } from './predict.ts';
import { RealCluster, type Served } from './real-cluster.ts';

const EXIT_REFUSED = 5;

/** Plays a history on a server, and throws unless its recovery does what the model predicts. */
export async function checkHistory(node: VaultNode, history: History): Promise<Prediction> {
  const directory = await scratchDirectory();
  const cluster = new RealCluster(node, directory, history);
  const model = new Model(history, cluster);
  const emptyNode = history.goal === 'bootstrap' ? await startEmptyVault({ nodeId: 'new' }) : undefined;
  try {
    await cluster.prepare();
    for (const step of history.steps) await model.apply(step);
    expect(await cluster.readServed(), 'what Vault serves before the recovery').toEqual(servedBy(model));
    if (emptyNode) {
      await cluster.replaceServer(emptyNode);
      model.engines = [];
    }

    const args = [...commandFor(model, await clusterNameOf(node)), ...cluster.commonFlags];
    const prediction = predict(model);
    const output = await checkCommand(model, cluster, [...args, ...beforeFlag(model, cluster)], prediction);
    if (prediction.outcome === 'refused') await checkPrintedCommand(model, cluster, args, output);
    return prediction;
  } finally {
    if (emptyNode) await removeVault(emptyNode);
    await rm(directory, { recursive: true });
  }
}

function servedBy({ engines }: Model): Served {
  const served: Served = {};
  for (const { mount, secrets } of engines) {
    served[mount] = {};
    for (const [name, versions] of secrets) {
      const { number, state, value } = versions.at(-1)!;
      served[mount][name] = `v${number}: ${state === 'readable' ? value : state}`;
    }
  }
  return served;
}

function commandFor({ history, mount }: Model, clusterName: string): readonly string[] {
  return {
    secret: ['recover', `${mount}${TARGET}`, '--yes'],
    folder: ['recover', `${mount}${FOLDER}`, '--yes'],
    engine: ['recover', mount, '--yes', '--confirm', clusterName],
    restore: ['restore', '--confirm', clusterName],
    bootstrap: ['bootstrap'],
  }[history.goal];
}

function beforeFlag({ history: { before } }: Model, { snapshots }: RealCluster): readonly string[] {
  if (!before) return [];
  // A snapshot's name has the nanoseconds since 1970, so its first 13 digits are the milliseconds.
  const takenAtMs = Number(/\d{13}/.exec(countBack(snapshots, before.back)!.name));
  return ['--before', new Date(before.isIncluded ? takenAtMs + 1 : takenAtMs).toISOString()];
}

/** Runs a recovery, applies the prediction to the model, and compares the two. */
async function checkCommand(
  model: Model,
  cluster: RealCluster,
  args: readonly string[],
  { outcome, source, writes = new Map(), canUndelete }: Prediction,
): Promise<RecoveryOutput> {
  const isRollback = args[0] !== 'recover';
  if (outcome === 'recovered' && isRollback) model.rollBack(source!);
  if (outcome === 'recovered' && !isRollback) model.addEngine();
  for (const [name, { value }] of writes) model.addVersion(name, value);

  const output = await cluster.call(args);
  const context = `"${outcome}" was predicted for: ${args.join(' ')}\n${JSON.stringify(output)}\n`;
  expect(await cluster.readServed(), `${context}what Vault serves`).toEqual(servedBy(model));

  if (outcome === 'refused' || canUndelete) {
    expect(
      output.problems.map(({ code }) => code),
      context,
    ).toContain('refused');
    expect(output.code, context).not.toBe(0);
  }
  if (outcome === 'not found') expect(output.code, context).not.toBe(0);
  else if (outcome !== 'nothing to do, with faults')
    expect(output.code, context).toBe(outcome === 'refused' || canUndelete ? EXIT_REFUSED : 0);
  if (canUndelete) expect(output.problems.map(({ fix }) => fix).join(), context).toContain('kv undelete');
  // An engine is reported in a single row, which has no version.
  if (model.history.kvVersion === 2 && model.history.goal !== 'engine')
    for (const [name, { number }] of writes)
      expect(output.rows.find(({ path }) => path === `${model.mount}${name}`)?.version, context).toBe(number);

  if (!isRollback) {
    const secondOutput = JSON.stringify(await cluster.call(args));
    expect(await cluster.readServed(), `${context}after a second run: ${secondOutput}`).toEqual(
      servedBy(model),
    );
  }
  return output;
}

/** Returns the arguments of the command that continues despite a refusal. */
function findPrintedCommand({ problems }: RecoveryOutput): readonly string[] | undefined {
  for (const { fix } of problems) {
    const [, command] = /run: vault-snapshotd (.+ --snapshot \S+)$/.exec(fix) ?? [];
    if (command) return command.split(' ');
  }
  return undefined;
}

/** The printed command has the same arguments, except that `--snapshot` replaces any `--before`. */
async function checkPrintedCommand(
  model: Model,
  cluster: RealCluster,
  refusedArgs: readonly string[],
  refusal: RecoveryOutput,
): Promise<void> {
  const context = `the command in the refusal ${JSON.stringify(refusal)}`;
  const args = findPrintedCommand(refusal) ?? [];
  expect(args, context).toEqual([...refusedArgs, '--snapshot', expect.any(String)]);

  const index = cluster.snapshots.findIndex(({ name }) => name === args.at(-1));
  const prediction = predictChosen(model, model.snapshots[index]!);
  expect(prediction.outcome, context).toBe('recovered');
  await checkCommand(model, cluster, args, prediction);
}
