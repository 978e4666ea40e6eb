import { join } from 'node:path';
import { expect } from 'vitest';
import { until, untilSparingly } from '../../support/helpers/wait.ts';
import { runInProcess } from '../../support/program/in-process.ts';
import { type LogLine, linesOf } from '../../support/program/log-lines.ts';
import type { RunningProgram } from '../../support/program/program.ts';
import * as checks from './checks.ts';
import {
  type Action,
  type Check,
  type ExpectedEnd,
  type Experiment,
  LOSSES,
  type Verdict,
} from './experiments.ts';
import { Host } from './host.ts';
import type { Servers } from './servers.ts';

const RUN_ENDED = /"event":"run_(done|failed)"/;
const RUN_DONE = /"event":"run_done"/;
/** The faults after which a deletion is retried at once. */
const TRANSIENT_ACTIONS: readonly Action[] = ['cut', 'throttled', 'broken', 'unavailable'];

/**
 * Counts the checks of an experiment and collects their failures, so that one failure does not hide the
 * others.
 */
class Judge {
  readonly failures: string[] = [];
  checked = 0;

  async check(name: Check, work: () => unknown): Promise<void> {
    this.checked++;
    try {
      await work();
    } catch (error) {
      this.failures.push(`${name}: ${error instanceof Error ? error.message : String(error)}`);
    }
  }
}

/** Runs an experiment once, without retries. Never rejects. */
export async function runExperiment(experiment: Experiment, servers: Servers): Promise<Verdict> {
  const judge = new Judge();
  let host: Host | undefined;
  const programs: RunningProgram[] = [];
  try {
    host = await Host.open(experiment, servers);
    const { action } = experiment.fault;
    if (action === 'twice') await runTwoDaemons(host, judge, programs);
    else if (action in LOSSES)
      await runWithLoss(host, judge, programs, LOSSES[action as keyof typeof LOSSES]);
    else await runOneProgram(host, judge, programs);
  } catch (error) {
    judge.failures.push(
      `the experiment ended early: ${error instanceof Error ? error.message : String(error)}`,
    );
  } finally {
    for (const program of programs) program.signal('SIGKILL');
    await host?.repair().catch((error: unknown) => judge.failures.push(`not repaired: ${String(error)}`));
    await host?.close();
  }
  if (judge.failures.length > 0)
    judge.failures.push(...programs.map((program) => `log:\n${program.lines.join('\n')}`));
  return { id: experiment.id, checked: judge.checked, failures: judge.failures };
}

/** Runs the program into the fault, repairs the fault, and checks that a daemon recovers. */
async function runOneProgram(host: Host, judge: Judge, programs: RunningProgram[]): Promise<void> {
  const { fault } = host.experiment;
  const startProgram = (args: readonly string[] = []) => {
    const program = host.start(args);
    programs.push(program);
    return program;
  };

  const trigger = host.injectFault(() => programs[0]!);
  const faultyProgram = startProgram(fault.runs === 'once' ? ['--once', '--json'] : []);
  const { texts: outputs, daemon } =
    fault.runs === 'once'
      ? await finishOnce(host, faultyProgram, judge)
      : await finishFirstRun(host, faultyProgram, judge);

  // A daemon deletes old snapshots after its run.
  if (trigger !== undefined)
    await judge.check('happened', () => until('the fault', async () => trigger.hasFired, 20_000));
  await judgeSnapshots(host, judge);

  await host.repair();
  const lastDaemon = daemon ?? startProgram();
  await takeAnotherSnapshot(host, judge);
  await judge.check('recovered', () => checks.expectRecovered(host));
  if (TRANSIENT_ACTIONS.includes(fault.action))
    await judge.check('retried', () => expect(linesOf(faultyProgram, 'prune_failed')).toEqual([]));

  await waitForCleanup(host);
  outputs.push(JSON.stringify(await host.status()));
  await stopDaemon(lastDaemon, judge, outputs);
  await judgeEnd(host, judge, outputs);
}

/** Waits until `--once` has exited, and checks its log and exit code. */
async function finishOnce(
  { experiment }: Host,
  program: RunningProgram,
  judge: Judge,
): Promise<{ readonly texts: string[]; readonly daemon: undefined }> {
  const ended = await program.ended;
  const lines = linesOf(program);
  const end = endOf(experiment, lines);
  if (end.outcome !== 'killed') await judge.check('logged', () => checks.expectLogged(lines, end));
  await judge.check('ended', () => checks.expectEnded(ended, end));
  return { texts: [ended.stdout, ended.stderr], daemon: undefined };
}

/** Waits until the first run of a daemon has ended. */
async function finishFirstRun(
  host: Host,
  daemon: RunningProgram,
  judge: Judge,
): Promise<{ readonly texts: string[]; readonly daemon: RunningProgram }> {
  await daemon.line(RUN_ENDED);
  const lines = linesOf(daemon);
  const end = endOf(host.experiment, lines);
  await judge.check('logged', () => checks.expectLogged(lines, end));
  await judge.check('counted', () => checks.expectCounted(host, end));
  return { texts: [], daemon };
}

/** Returns the expected end of the run. */
function endOf({ fault, point, store }: Experiment, lines: readonly LogLine[]): ExpectedEnd {
  const end = fault.end(point, store);
  const mayComplete = end.outcome === 'failed' && end.mayComplete === true;
  return mayComplete && lines.some(({ event }) => event === 'run_done') ? { outcome: 'complete' } : end;
}

async function judgeSnapshots(host: Host, judge: Judge): Promise<void> {
  await judge.check('complete', () => checks.expectComplete(host));
  await judge.check('kept', () => checks.expectKept(host));
}

/** Lets the daemon take one more snapshot, and waits until it is stored. */
async function takeAnotherSnapshot(host: Host, judge: Judge): Promise<void> {
  await untilSparingly('the daemon to answer', () => host.status());
  const { code, stdout, stderr } = await runInProcess(['snapshot', '--config', host.fixture.config]);
  await judge.check('next', () => expect(code, stdout + stderr).toBe(0));
}

/**
 * Waits until the cleanup job has nothing left to do. A killed process might have been in the middle of that
 * job. The next daemon then only retries it after a backoff, so the leftovers can still be there when its
 * first snapshot is done.
 */
async function waitForCleanup(host: Host): Promise<void> {
  await untilSparingly('the cleanup job to finish', async () => {
    const cleanup = (await host.status())?.jobs.cleanup;
    return cleanup !== undefined && cleanup.pending.length === 0;
  });
}

/**
 * Stops the daemon, checks its exit code, and adds its log to `outputs`, which are later searched for
 * secrets.
 */
async function stopDaemon(daemon: RunningProgram, judge: Judge, outputs: string[]): Promise<void> {
  daemon.signal('SIGTERM');
  const { code, signal, stderr } = await daemon.ended;
  outputs.push(stderr);
  await judge.check('ended', () => expect({ code, signal }).toEqual({ code: 0, signal: null }));
}

async function judgeEnd(host: Host, judge: Judge, outputs: readonly string[]): Promise<void> {
  await judge.check('tidy', () => checks.expectTidy(host));
  await judge.check('manifests', () => checks.expectManifests(host));
  await judge.check('leftovers', () => checks.expectNoLeftovers(host));
  const secrets = await host.vault.secrets();
  await judge.check('secret', () => checks.expectNoSecret(secrets, outputs));
}

/** Runs two independent daemons with the same destination. Both take two snapshots at the same time. */
async function runTwoDaemons(host: Host, judge: Judge, programs: RunningProgram[]): Promise<void> {
  const outputs: string[] = [];
  for (const state of [host.fixture.state, join(host.fixture.directory, 'state-2')]) {
    await host.configure({ spool_path: state });
    const daemon = host.start();
    programs.push(daemon);
    // The configuration can be changed for the second daemon once the first has read it.
    await daemon.line(/"event":"started"/);
  }

  const withBothDaemons = async (work: (daemon: RunningProgram) => Promise<unknown>) =>
    void (await Promise.all(programs.map(work)));
  await withBothDaemons(async (daemon) => {
    daemon.signal('SIGUSR1');
    await daemon.line(RUN_DONE);
  });
  await judge.check('next', () =>
    expect(programs.flatMap((daemon) => linesOf(daemon, 'run_failed'))).toEqual([]),
  );
  await judgeSnapshots(host, judge);

  await withBothDaemons((daemon) => stopDaemon(daemon, judge, outputs));
  // A stop cancels retention, which can leave the manifest of a deleted snapshot for the next time.
  await host.start(['prune']).ended;
  await judgeEnd(host, judge, outputs);
}

/** Deletes snapshots between two runs of a daemon. */
async function runWithLoss(
  host: Host,
  judge: Judge,
  programs: RunningProgram[],
  missingCount: number,
): Promise<void> {
  const daemon = host.start();
  programs.push(daemon);
  await daemon.line(RUN_DONE);
  // A busy machine might need more time for the first listing than for the run.
  const hasListed = async () => (await host.status())?.destinations[0]?.snapshots;
  await until('the daemon to know what is stored', hasListed, 20_000);

  await host.deleteSnapshots(async () => {
    daemon.signal('SIGUSR1');
    await daemon.line(RUN_ENDED);
  });

  await takeAnotherSnapshot(host, judge);
  await judge.check('noticed', () => checks.expectNoticed(host, missingCount));
  await judge.check('complete', () => checks.expectComplete(host));

  const outputs = [JSON.stringify(await host.status())];
  await stopDaemon(daemon, judge, outputs);
  await judge.check('leftovers', () => checks.expectNoLeftovers(host));
  const secrets = await host.vault.secrets();
  await judge.check('secret', () => checks.expectNoSecret(secrets, outputs));
}
