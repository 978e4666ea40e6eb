import { rm } from 'node:fs/promises';
import { isDeepStrictEqual } from 'node:util';
import { expect } from 'vitest';
import type { RecoveryOutput } from '../../support/fixtures/recovery-fixture.ts';
import { scratchDirectory } from '../../support/helpers/scratch.ts';
import type { VaultCluster } from '../../support/servers/vault/cluster.ts';
import { removeVault, startEmptyVault } from '../../support/servers/vault/vault.ts';
import { FOLDER, type History, TARGET } from './history.ts';
import { judge, type Request, type Served, toServed } from './judge.ts';
import { countBack, Model } from './model.ts';
import { Operator } from './operator.ts';
import { RealCluster } from './real-cluster.ts';

/** The longest way is a folder, one of its choices, a snapshot despite a gap, and its overwritten secrets. */
const MAX_COMMANDS = 4;

/** A command's exit code, and the values that Vault newly serves after it, by the name of the secret. */
export interface Run {
  readonly code: number;
  readonly written: Readonly<Record<string, number>>;
}

/**
 * Plays a history, and runs its recovery. As long as a command prints others, this runs one of them, too. Throws
 * if any of them does something wrong.
 */
export async function checkHistory(servers: VaultCluster, history: History): Promise<readonly Run[]> {
  const directory = await scratchDirectory();
  const cluster = new RealCluster(servers, directory, history);
  const model = new Model(history, cluster);
  const emptyNode = history.goal === 'bootstrap' ? await startEmptyVault({ nodeId: 'new' }) : undefined;
  try {
    await cluster.prepare();
    for (const step of history.steps) await model.apply(step);
    expect(await cluster.readServed(), 'what Vault serves before the recovery').toEqual(
      toServed(model.engines),
    );
    if (emptyNode) {
      await cluster.replaceServer(emptyNode);
      model.engines = [];
    }

    const runs: Run[] = [];
    let args: readonly string[] | undefined = firstCommand(model, cluster);
    while (args) {
      expect(runs.length, `commands before: ${args.join(' ')}`).toBeLessThan(MAX_COMMANDS);
      const { run, printed } = await checkCommand(model, cluster, args, runs.length > 0);
      runs.push(run);
      const next = countBack(printed.toReversed(), history.choice ?? 0);
      args = next && isInTerminal(next) ? [...next, '--yes'] : next;
    }
    return runs;
  } finally {
    if (emptyNode) await removeVault(emptyNode);
    await rm(directory, { recursive: true });
  }
}

function firstCommand(model: Model, cluster: RealCluster): readonly string[] {
  const { history, mount, moments } = model;
  const hasDialog = history.dialog !== undefined && history.before === undefined;
  const overwrite = history.overwrite === undefined ? [] : [`--${history.overwrite ? '' : 'no-'}overwrite`];
  const command = {
    secret: ['recover', `${mount}${TARGET}`, ...(hasDialog ? [] : ['--yes'])],
    folder: ['recover', `${mount}${FOLDER}`, ...(hasDialog ? [] : ['--yes', ...overwrite])],
    engine: ['recover', mount, '--yes', '--confirm', cluster.name],
    restore: ['restore', '--confirm', cluster.name],
    bootstrap: ['bootstrap'],
  }[history.goal];
  const moment = history.before === undefined ? undefined : countBack(moments.slice(1), history.before);
  const before = moment ? ['--before', new Date(moment.startMs + 1).toISOString()] : [];
  return [...command, ...cluster.flagsFor(model.recoveryHost), ...before];
}

function isInTerminal(args: readonly string[]): boolean {
  return args[0] === 'recover' && !args.includes('--yes');
}

async function checkCommand(model: Model, cluster: RealCluster, args: readonly string[], isPrinted: boolean) {
  const { dialog, goal } = model.history;
  const operator = isInTerminal(args)
    ? new Operator(dialog!, goal === 'folder' ? FOLDER : undefined)
    : undefined;
  const output = await cluster.call(
    model.recoveryHost,
    args,
    operator && ((screen) => operator.answer(screen)),
  );
  const answers = operator && { named: operator.named, left: operator.left, overwrite: true };
  const request = { ...parseCommand(model, args), ...answers, isPrinted };
  const served = await cluster.readServed();
  const printed = listPrintedCommands(output);
  const violations = judge(model, request, {
    code: output.code,
    served,
    listedPaths: output.rows.map(({ path }) => String(path)),
    hasPrintedCommand: printed.length > 0,
    pointsToVersions: output.problems.some(({ fix }) => /recover \S+ --versions/.test(fix)),
  });
  const moment = (request.moment ?? request.snapshot)?.index;
  const context = `${args.join(' ')}\n${JSON.stringify({ moment, output, served })}\n`;
  expect(violations, `${context}${violations.join('\n')}\n`).toEqual([]);

  const written = listWritten(toServed(model.engines)[model.mount], served[model.mount]);
  if (args[0] === 'recover' && !operator && !isDeepStrictEqual(served, toServed(model.engines))) {
    const secondOutput = JSON.stringify(await cluster.call(model.recoveryHost, args));
    expect(await cluster.readServed(), `${context}after a second run: ${secondOutput}`).toEqual(served);
  }
  if (request.goal === 'folder' && printed.length > 0) await recordWrites(model, written, served);
  return { run: { code: output.code, written }, printed };
}

function parseCommand(model: Model, args: readonly string[]): Omit<Request, 'isPrinted'> {
  const readFlag = (flag: string) => (args.includes(flag) ? args[args.indexOf(flag) + 1] : undefined);
  const name = args[0] === 'recover' ? args[1]!.slice(model.mount.length) : '';
  const beforeMs = Date.parse(readFlag('--before') ?? '');
  return {
    goal: name === '' || name === FOLDER ? model.history.goal : 'secret',
    name,
    overwrite: args.includes('--no-overwrite') ? false : args.includes('--overwrite') || undefined,
    moment: model.moments.findLast(({ startMs }) => startMs < beforeMs),
    snapshot: model.snapshots.find((snapshot) => snapshot.name === readFlag('--snapshot')),
  };
}

/** Returns the arguments of each command that the output offers for a time or a snapshot. */
function listPrintedCommands({ problems }: RecoveryOutput): readonly (readonly string[])[] {
  return problems.flatMap(({ fix }) => {
    const [, command] = /run:? "?vault-snapshotd ([^"]+ --(?:before|snapshot) [^\s"]+)"?$/.exec(fix) ?? [];
    return command ? [command.split(' ')] : [];
  });
}

function listWritten(before: Served[string] = {}, after: Served[string] = {}): Run['written'] {
  const written: Record<string, number> = {};
  for (const [name, { value }] of Object.entries(after))
    if (typeof value === 'number' && value !== before[name]?.value) written[name] = value;
  return written;
}

/** A folder can get some secrets back, and print a command for another. The model needs them to judge that one. */
async function recordWrites(model: Model, written: Run['written'], served: Served): Promise<void> {
  for (const [name, value] of Object.entries(written)) {
    const current = model.engine!.secrets.get(name)?.at(-1);
    const isUndeleted = current?.value === value && current.number === served[model.mount]![name]!.number;
    if (isUndeleted) current.deletedAt = undefined;
    else model.addVersion(name, value);
  }
  await model.addMoment();
}
